"""Drives a split from CUT to its end, in the parent and in the child. `kv.shards.steps` shows the phases.

Invariants:

- The parent releases the slots only after all of the child's members have its first entry on disk.
- The parent's log alone decides. Any of its nodes answers a claim, but only from an applied state that includes the
  split's CUT, and never while the group is suspended. A decision is final, so a late answer is still right.
- Nothing here is stored. The child repeats its claim until it is answered, and a new leader continues from the state.
"""

import contextlib
from typing import Final

from raftkv.codec.group_messages import Claim, Decision
from raftkv.errors import InvalidRequest, Refused
from raftkv.kv.shards.state import Attempt, Phase, ShardState
from raftkv.kv.shards.steps import Abort, Open, Release, Retire
from raftkv.node.shards.gossip import Gossip
from raftkv.node.shards.local_group import LocalGroup
from raftkv.raft.changes import Change

CLAIM_INTERVAL_MS: Final = 200
RETIRE_DELAY_MS: Final = 2_000
"""How long a node of an aborted child keeps running, so that the other members can apply RETIRE."""


def decision_on(claim: Claim, state: ShardState, epoch: int, applied_index: int) -> Decision | None:
    """Return the answer to `claim` from a state at `applied_index` of `epoch`, or None if that state cannot give it."""
    if state.suspended or state.group != claim.parent:
        return None
    if (split := state.split_of(claim.child)) is not None:
        return Decision(state.family, claim.child, split.clock_ms)
    if state.attempt is not None and state.attempt.split.child == claim.child:
        is_aborted = state.phase is Phase.OPEN
    else:  # the log of another epoch may have lost both CUT and RELEASE
        is_aborted = epoch == claim.epoch and applied_index >= claim.index
    return Decision(state.family, claim.child, None) if is_aborted else None


class Parent:
    """Decides a split, answers the claims, and removes the standbys."""

    def __init__(self, group: LocalGroup) -> None:
        self._group = group
        self._claim: Claim | None = None
        """The last claim of a child that is ready for the split in progress."""

    def claimed(self, claim: Claim) -> None:
        """Answer `claim`, or keep it until the split has been decided."""
        attempt = self._group.state.attempt
        if not self._answer(claim) and claim.is_ready and attempt is not None and attempt.split.child == claim.child:
            self._claim = claim

    def _answer(self, claim: Claim) -> bool:
        group = self._group
        decision = decision_on(claim, group.state, group.context.epoch, group.replica.applied_index)
        if decision is not None:
            group.context.send(claim.reply_to, decision)
        return decision is not None

    def advance(self, state: ShardState, attempt: Attempt, now_ms: int) -> None:
        """Take the next step, if one is due."""
        group, child = self._group, attempt.split.child
        if self._claim is not None and self._answer(self._claim):
            self._claim = None
        if not group.leads:
            return
        if state.phase is not Phase.CUT:
            if departed := group.departed():
                with contextlib.suppress(Refused, InvalidRequest):  # another change is in progress
                    group.replica.propose_change(Change(removed=departed))
        elif self._claim is not None and self._claim.child == child:
            group.try_propose(Release(child))
        elif group.context.log().clock_ms(now_ms) >= attempt.deadline_ms:
            group.try_propose(Abort(child))


class Child:
    """Claims the slots, and then opens the group or stops its nodes.

    Every node asks for the decision, so that it also stops if too few standbys have forked to elect a leader.
    """

    def __init__(self, group: LocalGroup, gossip: Gossip) -> None:
        self._group = group
        self._gossip = gossip
        self._decision: Decision | None = None
        self._claim_at_ms = 0
        self._was_ready = False
        self._stop_at_ms: int | None = None
        self._is_stopping = False

    def decided(self, decision: Decision) -> None:
        """Record the parent's answer."""
        if decision.child == self._group.state.group:
            self._decision = decision

    def advance(self, state: ShardState, attempt: Attempt, now_ms: int) -> None:
        """Take the next step, if one is due."""
        if state.phase is Phase.RETIRED:
            self._stop(state, now_ms)
        elif state.phase is not Phase.WAITING or state.suspended:
            return
        elif self._decision is None:
            self._claim(state, attempt, now_ms)
        elif self._decision.released_ms is None:
            self._group.try_propose(Retire(state.group))
            self._stop(state, now_ms)
        else:
            self._group.try_propose(Open(state.group, self._decision.released_ms))

    def _is_ready(self, attempt: Attempt) -> bool:
        """Return whether this node leads, and all other members have acknowledged an entry after CUT."""
        peers = self._group.replica.raft.progress().values()
        return self._group.leads and all(peer.counts and peer.match > attempt.index for peer in peers)

    def _claim(self, state: ShardState, attempt: Attempt, now_ms: int) -> None:
        is_ready, context = self._is_ready(attempt), self._group.context
        if now_ms < self._claim_at_ms and is_ready == self._was_ready:
            return
        self._claim_at_ms, self._was_ready = now_ms + CLAIM_INTERVAL_MS, is_ready
        parent = next(group for group in state.groups if group.name == attempt.split.parent)
        claim = Claim(
            state.family, state.group, parent.name, parent.epoch, attempt.index, is_ready, context.peer_address
        )
        for member in self._gossip.newest(parent, now_ms).members:
            context.send(member.peer, claim)

    def _stop(self, state: ShardState, now_ms: int) -> None:
        if self._stop_at_ms is None:
            self._stop_at_ms = now_ms + RETIRE_DELAY_MS
        if now_ms >= self._stop_at_ms and not self._is_stopping:
            self._is_stopping = True
            reason = (
                f"the split that created group {state.group} was aborted, and its parent keeps the slots; "
                "to try again, empty this node's data directory and start it with --join and --standby"
            )
            self._group.replica.events.warning("node_removed", reason=reason)
            self._group.context.dismiss(reason)
