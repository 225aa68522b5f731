"""Decides whether a node may campaign.

Normally it must be a voter, have the incarnation that the configuration records, and not be in a degraded state. There
are three exceptions, because each of these nodes may be the only electable one: a voter whose removal is not committed
yet and, as a last resort, a quarantined node or a learner.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from raftkv.raft.membership import View

if TYPE_CHECKING:
    from raftkv.raft.node import Raft

LAST_RESORT_TIMEOUTS: Final = 4
"""A last-resort campaign starts after this many minimum election timeouts without a leader. By then every other node
has campaigned twice."""


def may_campaign(raft: Raft) -> bool:
    """Return whether `raft` may start an election."""
    return (
        (raft.node in raft.view.voting or _is_leaving(raft) or _is_needed(raft))
        and raft.view.knows(raft.node, raft.incarnation)
        and raft.uncertain_through is None
        and (raft.old_copy is None or raft.old_copy.allows_vote(raft.term + 1, raft.log.last, raft.log.last_term))
        and (raft.quarantined is None or is_last_resort(raft))
        and raft.snapshot is None
        and not raft.disk_hangs
        and not raft.listening_ticks
        and (raft.view.formed or not raft.cluster_exists)
    )


def _is_leaving(raft: Raft) -> bool:
    """Return whether this node lost its vote in a configuration that may not be committed.

    It may be the only node with that entry and therefore the only electable one, although its own vote does not count
    (thesis, section 4.2.2).
    """
    index = raft.membership.index
    return index > raft.log.committed and raft.node in View(raft.membership.at(index - 1)).voting


def _is_needed(raft: Raft) -> bool:
    """Return whether this node is a learner that must campaign because no voter can win.

    This happens when a candidate's log ends in a configuration that was never committed and makes this node a voter,
    and this node has rejected the candidate because its own log is newer. Only this node can then be elected, by the
    other nodes' votes. It transfers leadership immediately.

    The configuration must record this node's exact incarnation: if it could refer to two nodes of this name, only one
    of them can have been asked for a vote.
    """
    view = raft.view
    is_meant = raft.node in view.configuration.learners and view.incarnations[raft.node] == raft.incarnation
    return is_meant and raft.last_refusal > raft.last_led and is_last_resort(raft)


def is_last_resort(raft: Raft) -> bool:
    """Return whether the cluster has been without a leader for so long that the other nodes must have failed to win.

    This node may then hold the only log with all committed entries. As leader it can catch up another node and transfer
    leadership to it. Otherwise PreVote would keep the only electable node from ever being elected.
    """
    silence = raft.ticks - raft.last_led
    return silence >= LAST_RESORT_TIMEOUTS * raft.config.election_ticks and bool(raft.view.voting - {raft.node})
