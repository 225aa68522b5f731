"""Exchanges reports with the other groups, stores what is new in them, and detects two owners of a slot.

A leader sends its report to every node of every other group: at once when it changes, and otherwise at an interval that
grows with the number of groups. A node therefore gets at most about ten unchanged reports a second.

Leaders and health are hints, and stay in memory. Splits and members are stored by a LEARN entry, which also suspends the
group if the maps overlap. That entry is checked at its place in the log, so a lagging replica cannot suspend its group.

A restore or forced recovery creates a *copy* of a group. The original may still run, and know nothing of it. A node that
hears both serve passes the newer one's report to the older one, which suspends itself.
"""

import hashlib
from collections.abc import Callable, Sequence
from typing import Final

import msgspec
from msgspec.structs import replace

from raftkv.codec.group_messages import GroupBackup, Report
from raftkv.kv.acl.users import OPEN_DEFAULT, UserTable
from raftkv.kv.cluster_settings import encode_settings
from raftkv.kv.shards.state import Group, ShardState, Split
from raftkv.kv.shards.steps import REPLACED, Learn, Suspend
from raftkv.node.shards.former_members import present_members, with_former_members
from raftkv.node.shards.local_group import LocalGroup

MIN_INTERVAL_MS: Final = 1_000
INTERVAL_PER_GROUP_MS: Final = 100
REPORT_LIFETIME: Final = 3
"""A report counts for this many intervals."""
RETRY_MS: Final = 200
"""The interval of reports to a node whose link has failed. It may have restarted, and then knows no leaders."""


def proves_overlap(splits: Sequence[Split], state: ShardState, clock_ms: int | None) -> bool:
    """Return whether `splits` contradict `state`, even if that is the state of a lagging replica.

    The log clock never goes back. A state whose `clock_ms` is past a RELEASE of its own group must include it. None stands
    for a state that is known not to lag.
    """
    unknown = set(splits) - set(state.splits)
    may_lag = clock_ms is not None and any(
        split.parent == state.group and split.clock_ms >= clock_ms for split in unknown
    )
    return bool(unknown) and not may_lag and state.overlaps(splits)


class Gossip:
    """What this node has heard from the other groups, and what it has sent them as leader."""

    def __init__(self, group: LocalGroup) -> None:
        self._group = group
        self._heard: dict[str, tuple[Report, int]] = {}
        self._unstored: dict[str, Report] = {}
        """The reports that may hold something that the state lacks."""
        self.contradicted_by = ""
        """A group that owns slots of this one, until this group is suspended."""
        self._sent: tuple[Report, ShardState] | None = None
        self._send_at_ms = self._retry_at_ms = 0
        self._failed: set[str] = set()
        self._users: tuple[UserTable | None, bytes] = None, b""
        self.backup: Callable[[], GroupBackup | None] = lambda: None
        """Returns `Report.backup`."""

    @property
    def _interval_ms(self) -> int:
        return max(MIN_INTERVAL_MS, INTERVAL_PER_GROUP_MS * len(self._group.state.groups))

    def latest(self, name: str) -> Report | None:
        """Return the newest report of the group `name`, however old."""
        return self._heard[name][0] if name in self._heard else None

    def current(self, name: str, now_ms: int) -> Report | None:
        """Return that report, unless it has expired."""
        report, heard_ms = self._heard.get(name, (None, 0))
        return report if now_ms - heard_ms < REPORT_LIFETIME * self._interval_ms else None

    def newest(self, stored: Group, now_ms: int) -> Group:
        """Return the best known record of another group, given the `stored` one."""
        report = self.current(stored.name, now_ms)
        return replace(stored, members=present_members(stored)) if report is None else report.group

    def users_hash(self) -> bytes:
        """Return a hash of this group's users, which does not depend on when they were changed."""
        table = self._group.context.users()
        if table is not self._users[0]:
            users = [replace(one, passwords=tuple(sorted(one.passwords))) for one in table.users if one != OPEN_DEFAULT]
            self._users = table, hashlib.sha256(b"".join(sorted(map(msgspec.msgpack.encode, users)))).digest()[:16]
        return self._users[1]

    def settings(self) -> dict[str, bytes]:
        """Return this node's values of the settings that must be the same in all groups that use them."""
        machine = self._group.replica.machine
        stored = encode_settings(replace(machine.settings, moving_from=None, dropped_backup_to=""))
        found = {
            "notify_keyspace_events": machine.notification_flags.encode(),
            "a value of `raftkv config set`": hashlib.sha256(stored).digest()[:8],
        }
        backup_key = self._group.context.backup_key
        return found if backup_key is None else found | {"backup_key_file": backup_key}

    # Receiving.

    def heard(self, report: Report, now_ms: int) -> None:
        """Record `report`, unless a newer one has overtaken it."""
        state, name, raft = self._group.state, report.group.name, self._group.replica.raft
        if name == state.group:
            own = self._group.context
            if not (state.suspended or report.is_suspended) and _copy(report) > (own.epoch, own.cluster_id):
                self._group.try_propose(Suspend(REPLACED))
            return
        if (before := self.current(name, now_ms)) is not None and self._choose(before, report) is not report:
            return
        report = replace(report, group=_with_clients(report.group, state))
        self._heard[name], self._unstored[name] = (report, now_ms), report
        leader = None if raft.leader is None or raft.leader == raft.node else raft.view.member(raft.leader)
        if leader is not None and name not in state.ranges:  # a restored group has members that the sender cannot know
            self._group.context.send(leader.peer_address, report)

    def _choose(self, before: Report, report: Report) -> Report:
        """Return the one that counts of two reports of a group. If they show two serving copies, notify the older."""
        if _copy(before) == _copy(report):
            return max(report, before, key=lambda one: (one.term, one.group.index))
        loser, winner = sorted((before, report), key=lambda one: (not one.is_suspended, _copy(one)))
        for member in loser.group.members:
            if member.name == loser.leader and not loser.is_suspended:
                self._group.context.send(member.peer, winner)
        return winner

    @property
    def has_news(self) -> bool:
        """Whether `store` has anything to check."""
        return bool(self._unstored)

    def store(self) -> None:
        """Compare the reports with the state. Set `contradicted_by`, and as leader propose what is new."""
        group, state = self._group, self._group.state
        is_certain = self.contradicted_by or group.cannot_lag
        self.contradicted_by, clock_ms = "", None if is_certain else group.replica.machine.clock_ms
        for name, report in list(self._unstored.items()):
            step = _news_in(report, state)
            if step is None:
                del self._unstored[name]
                continue
            if proves_overlap(step.splits, state, clock_ms):
                self.contradicted_by = name
            elif not group.leads and not step.splits:
                del self._unstored[name]
            group.try_propose(step)

    # Sending.

    def link_failed(self, address: str) -> None:
        """Send the report to `address` again soon."""
        self._failed.add(address)

    def report(self, state: ShardState, now_ms: int) -> None:
        """As leader, send this group's report to the nodes for which it is due."""
        if not (self._group.leads and state.groups and state.slots and state.family):
            self._failed.clear()
            return
        report = self._own_report(state)
        content = replace(report, group=replace(report.group, index=0)), state
        to_all = content != self._sent or now_ms >= self._send_at_ms
        if to_all:
            self._sent, self._send_at_ms = content, now_ms + self._interval_ms
        elif not self._failed or now_ms < self._retry_at_ms:
            return
        failed, self._failed, self._retry_at_ms = self._failed, set(), now_ms + RETRY_MS
        for stored in state.groups:
            if members := [one for one in self.newest(stored, now_ms).members if to_all or one.peer in failed]:
                message = replace(report, others=self._unknown_to(stored.name, state))
                for member in members:
                    self._group.context.send(member.peer, message)

    def _own_report(self, state: ShardState) -> Report:
        group, nodes = self._group, self._group.nodes()
        return Report(
            family=state.family,
            group=group.record(nodes),
            leader=group.replica.node,
            term=group.replica.term,
            memberships={node.name: node.membership for node in nodes if node.membership != "voter"},
            online=tuple(node.name for node in nodes if node.online),
            is_suspended=bool(state.suspended),
            users=self.users_hash(),
            splits=state.splits,
            cluster_id=group.context.cluster_id,
            settings=self.settings(),
            backup=self.backup(),
        )

    def _unknown_to(self, name: str, state: ShardState) -> tuple[Group, ...]:
        """Return the groups whose splits the group `name` has not reported."""
        report = self.latest(name)
        unknown = {split.child for split in {*state.splits} - {*(report.splits if report else ())}} - {name}
        return tuple(group for group in state.groups if group.name in unknown)


def _copy(report: Report) -> tuple[int, bytes]:
    """Identify and order the copies of a group. Two survivors that are recovered separately get the same epoch."""
    return report.group.epoch, report.cluster_id


def _with_clients(record: Group, state: ShardState) -> Group:
    """Fill in the stored client addresses. A restarted leader does not know those of the members that are down."""
    known = {one.peer: one.client for group in state.groups if group.name == record.name for one in group.members}
    return replace(
        record, members=tuple(replace(one, client=one.client or known.get(one.peer, "")) for one in record.members)
    )


def _news_in(report: Report, state: ShardState) -> Learn | None:
    """Return the step that stores what `report` adds to `state`, or None if it adds nothing."""
    record, stored = with_former_members(report.group, state.groups), {group.name: group for group in state.groups}
    old = stored.get(record.name)
    if report.family != state.family or not report.splits:
        return None
    if not state.slots and (old is None or old.epoch != record.epoch):
        return None  # the claims of a waiting child must name the epoch that logged its CUT
    groups = [other for other in report.others if other.name not in stored and other.name != state.group]
    if old is None or (record.recency >= old.recency and replace(record, index=old.index) != old):
        groups.append(record)
    # The map of a suspended group is about to be replaced, and must not suspend the groups that have resumed already.
    is_obsolete = report.is_suspended and record.name in state.ranges
    adds_splits = state.slots and not (state.suspended or is_obsolete) and not {*report.splits} <= {*state.splits}
    return Learn(report.family, report.splits if adds_splits else (), tuple(groups)) if adds_splits or groups else None
