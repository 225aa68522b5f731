"""Whether a node may stand for election: it votes, is the one that the configuration means, and has no doubt about itself.

Three nodes may of which one would not think so: one that is about to leave, and, when nobody else seems to be electable, one without a
state or without a vote. Each may be the only one that can be elected.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from raftkv.raft.membership import View

if TYPE_CHECKING:
    from raftkv.raft.node import Raft

LAST_RESORT_TIMEOUTS: Final = 4
"""How many least election timeouts nobody must have led before a fenced node campaigns: by then everybody else has tried twice."""


def may_campaign(raft: Raft) -> bool:
    """Whether `raft` could lead."""
    return (
        (raft.node in raft.view.voting or _is_leaving(raft) or _is_needed(raft))
        and raft.view.knows(raft.node, raft.incarnation)
        and raft.suspect is None
        and (raft.restored is None or raft.restored.allows_vote(raft.term + 1, raft.log.last, raft.log.last_term))
        and (raft.fenced is None or is_last_resort(raft))
        and raft.snapshot is None
        and not raft.disk_hangs
        and not raft.listening_ticks
        and (raft.view.formed or not raft.cluster_exists)
    )


def _is_leaving(raft: Raft) -> bool:
    """Whether this node had a vote until a configuration that may not be committed. It may be the only one that has that entry, and so the
    only one that can be elected, though not by itself (thesis, section 4.2.2)."""
    index = raft.membership.index
    return index > raft.log.committed and raft.node in View(raft.membership.at(index - 1)).voting


def _is_needed(raft: Raft) -> bool:
    """Whether this node has no vote, and others cannot do without it all the same: it was asked for one, by a node whose log ends with a
    configuration that never was committed, and refused, for its own log is newer. Then nobody but itself can be elected, by the others. It
    hands the leadership over at once.

    The configuration has to say which node of this name it means: of two that it may mean, only one can have been asked."""
    view = raft.view
    is_meant = raft.node in view.configuration.learners and view.incarnations[raft.node] == raft.incarnation
    return is_meant and raft.last_refusal > raft.last_led and is_last_resort(raft)


def is_last_resort(raft: Raft) -> bool:
    """Whether others have campaigned in vain, so that this node may be the only one with everything that is committed: it can bring another
    node up to date, and hand over to it (HAZARDS 45)."""
    silence = raft.ticks - raft.last_led
    return silence >= LAST_RESORT_TIMEOUTS * raft.config.election_ticks and bool(raft.view.voting - {raft.node})
