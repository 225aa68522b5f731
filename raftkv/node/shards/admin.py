"""The operations of RAFTKV.SHARD. They check what only the leader knows; `kv.shards.steps` checks the state."""

from collections import deque
from collections.abc import Sequence
from typing import Final

import msgspec

from raftkv.errors import Busy, InvalidRequest
from raftkv.kv.shards.state import Group, GroupMember, Phase
from raftkv.kv.shards.steps import OVERLAPS, Cut, Disable, Enable, Learn, Resume, Retire, Suspend
from raftkv.kv.versions import OLDEST_LIVE_VERSION
from raftkv.node.shards.former_members import with_former_members
from raftkv.node.shards.local_group import LocalGroup
from raftkv.raft.types import Index, NodeId
from raftkv.support.text.advice import Advice

MAX_PAUSE_MS: Final = 600_000
MAX_LAG: Final = 1_000
"""A standby that lags by at most this many entries counts as caught up, since its report is up to a heartbeat old."""
MAX_LAG_MS: Final = 1_000
"""It must also have applied what the leader had this long ago, because even a few large entries can outlast the pause."""


class ShardAdmin:
    """Implements the router's `ShardAdminInterface`, which documents the methods."""

    def __init__(self, group: LocalGroup) -> None:
        self._group = group
        self._replica = group.replica
        self._applied: deque[tuple[int, Index]] = deque([(0, 0)])
        """Times, with the applied index at each. Only the first is older than `MAX_LAG_MS`."""

    def record_progress(self, now_ms: int) -> None:
        """Sample the applied index, for comparison with the standbys."""
        self._applied.append((now_ms, self._replica.applied_index))
        while self._applied[1][0] <= now_ms - MAX_LAG_MS:
            self._applied.popleft()

    def describe(self) -> bytes:
        machine, group = self._replica.machine, self._group
        return msgspec.json.encode((machine.shards, group.record(group.nodes()), machine.unique_id))

    def enable(self) -> Index:
        self.check()
        return self._group.propose(Enable())

    def check(self) -> None:
        if self._replica.stays_single:
            raise InvalidRequest(self._replica.stays_single)
        self._group.require_lead()
        if self._replica.versions.applied < OLDEST_LIVE_VERSION:
            raise Busy("the leader has not applied its first write yet; try again shortly")
        if self._replica.machine.shards is None:
            self._check_no_embedded_member()

    def _check_no_embedded_member(self) -> None:
        """A dispensable member may be embedded too. If it returns, the leader makes it stop (`membership.join`)."""
        needed = sorted({*self._replica.raft.view.nodes}.difference(self._replica.versions.dispensable()))
        reports = {name: self._group.context.health(name) for name in needed}
        if embedded := [name for name, health in reports.items() if health is not None and health.embedded]:
            raise InvalidRequest(
                f"a sharded cluster cannot have embedded nodes, and this one has {', '.join(embedded)}; "
                "replace them with raftkv node, and let the programs connect as clients"
            )
        if missing := [name for name, health in reports.items() if health is None]:
            raise Busy(f"all members must be running to enable sharding; start or remove {', '.join(missing)}")

    def disable(self) -> Index:
        self._check_settled()
        return self._group.propose(Disable())

    def split(self, first: int, last: int, pause_ms: int, names: Sequence[NodeId]) -> str:
        self._check_settled()
        if not 1 <= pause_ms <= MAX_PAUSE_MS:
            raise InvalidRequest(f"the pause must be between 1 and {MAX_PAUSE_MS} ms")
        if len(set(names)) < len(names):
            raise InvalidRequest("a node is named twice")
        child, raft = "g" + self._group.context.rng.randbytes(4).hex(), self._replica.raft
        cut = Cut(child, first, last, tuple(GroupMember(name, 0, "") for name in names), pause_ms)
        self._group.preview(cut)  # these refusals are more basic than those about a node
        members = tuple(map(self._standby, sorted(names)))
        if raft.configuration.outgoing or raft.membership.index > raft.committed:
            raise Busy("a membership change is in progress; wait until it is complete")
        joining = sorted({*raft.configuration.learners} - {*raft.configuration.standbys})
        if joining and not 0 < self._replica.kept_voters() <= len(raft.configuration.voters):
            raise Busy(f"{joining[0]} is joining as a voter; wait until it is one, or remove it")
        self._group.propose(msgspec.structs.replace(cut, members=members))
        return child

    def _check_settled(self) -> None:
        self._group.require_lead()
        if self._group.is_pending(Cut) or self._group.departed():
            raise Busy("a split is in progress")
        if self._group.is_pending(Enable) or self._group.is_pending(Disable):
            raise Busy("sharding is being enabled or disabled")

    def _standby(self, name: NodeId) -> GroupMember:
        """Return the member `name`, or raise if it cannot become a node of a new group."""
        raft = self._replica.raft
        member = raft.view.member(name)
        if member is None or name not in raft.configuration.standbys:
            raise InvalidRequest(
                f"{name[:63]} is not a standby of group {self._group.state.group}; "
                "start the nodes of a new group with --join and --standby"
            )
        health, progress = self._group.context.health(name), raft.progress()[name]
        if health is None:
            raise Busy(f"{name} is not connected to the leader")
        if health.incarnation != member.incarnation:
            raise InvalidRequest(f"{name} has lost its data; {Advice.MEMBER_REPLACE.code(name)}")
        needs_snapshot = health.quarantined is not None or progress.match < raft.log.begin.index
        needed = max(raft.committed - MAX_LAG, self._applied[0][1])
        if needs_snapshot or not progress.counts or min(progress.match, health.applied) < needed:
            raise Busy(f"{name} has not caught up: it has applied entry {health.applied} of {raft.committed}")
        return GroupMember(name, member.incarnation, member.peer_address, health.client_address)

    def suspend(self) -> Index:
        return self._group.propose(Suspend(OVERLAPS))

    def resume(self, step: Resume) -> Index:
        return self._group.propose(step)

    def meet(self, groups: Sequence[Group]) -> Index:
        state = self._group.state
        if not state.slots:  # its claims must name the epoch that logged its CUT
            raise InvalidRequest(state.refusal)
        if unknown := [one.name for one in groups if one.name not in state.ranges]:
            raise InvalidRequest(f"group {state.group} knows no group {unknown[0][:63]}")
        records = tuple(with_former_members(one, state.groups) for one in groups)
        return self._group.propose(Learn(state.family, (), records))

    def retire(self) -> Index:
        self._group.require_lead()
        state = self._group.state
        if state.phase is not Phase.WAITING:
            raise InvalidRequest(f"group {state.group} is not waiting for its slots")
        return self._group.propose(Retire(state.group))
