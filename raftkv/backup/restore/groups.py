"""Which groups of a sharded cluster belong together at a moment.

A split begins a log, and a restore to before the split leaves that log behind, with no heir. So the slot maps decide: a
restore takes the home group, the groups in its map, those in their maps, and so on. For any other group:

==============================================================  ============================================
the group                                                       result
==============================================================  ============================================
began after the moment                                          it is left out
has not written since a later epoch took its slots              it is *abandoned*: left out, with a warning
was split off after the last upload of its parent's log         it is taken, with a warning
shares slots with a selected group in any other way             an error
==============================================================  ============================================
"""

from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from itertools import permutations
from typing import NamedTuple

from msgspec.structs import replace

from raftkv.backup.continuous.catalog import Catalog, are_groups
from raftkv.backup.continuous.log import Log
from raftkv.backup.continuous.times import began_ms, check_not_abandoned, last_write_ms, log_at
from raftkv.backup.full.manifest import GroupMap, Source
from raftkv.backup.history.protocol import Time
from raftkv.backup.restore.replay import Replay
from raftkv.backup.stores.location import no_warning
from raftkv.errors import BackupError
from raftkv.support.slots import HOME, SLOTS


def map_of(source: Source) -> GroupMap:
    """Return the slot map of a state. An unsharded cluster is a home group with all slots."""
    return source.shards or GroupMap(HOME, source.unique_id, {HOME: (0, SLOTS - 1)})


def with_slots(found: GroupMap, slots: range) -> GroupMap:
    """Return a map in which the group of `found` owns `slots`."""
    return replace(found, slots=found.slots | {found.group: (slots[0], slots[-1])})


class _State(NamedTuple):
    """A state of one group, and the log that holds it."""

    log: Log
    source: Source

    def slots_of(self, group: str) -> range:
        first, last = map_of(self.source).slots.get(group, (0, -1))
        return range(first, last + 1)

    def knows(self, other: _State) -> bool:
        return bool(self.slots_of(other.log.group))

    def shared_with(self, other: _State) -> range:
        """Return slots of `other` that this group holds, or that its map gives to a group from another past."""
        holders, wanted = [self.log.group], other.slots_of(other.log.group)
        if not self.knows(other):  # a group knows all that had its slots before it
            holders += [group for group in map_of(self.source).slots if not other.slots_of(group)]
        shared = (
            range(max(one.start, wanted.start), min(one.stop, wanted.stop)) for one in map(self.slots_of, holders)
        )
        return max(shared, key=len)

    def ends_before_split_of(self, child: _State) -> bool:
        """A new group inherits its parent's epoch, and every restore raises the epoch."""
        is_same_run = child.source.epoch == self.source.epoch and not child.log.ancestors
        return is_same_run and child.knows(self) and not self.knows(child)

    def has_undone(self, other: _State) -> bool:
        if self.knows(other) or not self.shared_with(other) or self.source.epoch <= other.source.epoch:
            return False
        return last_write_ms(other.log) <= began_ms(self.log)


def is_undone(log: Log, ends: Iterable[Log]) -> bool:
    """Return whether one of `ends` has taken back the slots of `log`, as of their last full backups."""
    others = (_State(end, end.source) for end in ends if end.source and are_groups([log, end]))
    return any(log.source and one.has_undone(_State(log, log.source)) for one in others)


def describe_undone(log: Log) -> str:
    """Say why the group of `log` is abandoned."""
    return f"group {log.group} (--log {log.name}) is abandoned, because a restore has undone its split"


@contextmanager
def naming_group(log: Log) -> Iterator[None]:
    """Add the group and its log to a `BackupError`, whose advice applies only to that log."""
    try:
        yield
    except BackupError as error:
        raise BackupError(f"group {log.group} (--log {log.name}): {error}") from error


class Groups:
    """The newest logs `ends` of a cluster's groups, at `time` or at their ends. It blocks, and raises `BackupError`."""

    def __init__(self, catalog: Catalog, ends: list[Log], time: Time | None, warn: Callable[[str], None]) -> None:
        self._catalog = catalog
        self._ends = {log.group: log for log in ends}
        self._time = time
        self._warn = warn

    def select(self, *, reads_data: bool) -> tuple[list[Log], dict[str, range]]:
        """Return the `logs` and the `kept_slots` of a `Selection`."""
        with suppress(BackupError):  # an outdated map may name a group that is not needed
            states = self._follow_maps(self._recorded)
            # Within a log, a group's slots only shrink. So if the manifests fit together, the later states do too.
            if states.keys() == self._ends.keys() and not _overlaps(states.values()):
                return [*self._ends.values()], {}
        read = self._replayed if reads_data else self._recorded
        states = self._follow_maps(read)
        others = [group for group in self._ends if group not in states and self._is_in_use(group, states)]
        states |= {group: read(group) for group in others}
        return [log for group, log in self._ends.items() if group in states], self._settle_overlaps(states)

    def _follow_maps(self, read: Callable[[str], _State]) -> dict[str, _State]:
        states: dict[str, _State] = {}
        named = {HOME}
        while waiting := (named & self._ends.keys()) - states.keys():
            state = states[min(waiting)] = read(min(waiting))
            named.update(map_of(state.source).slots)
        return states

    def _plan(self, group: str) -> Replay:
        if self._time is not None:
            check_not_abandoned(self._catalog, self._ends[group], self._time, no_warning)
        return Replay(self._catalog, self._ends[group], self._time)

    def _recorded(self, group: str) -> _State:
        """Return the group's state at a full backup before the moment."""
        log = self._ends[group]
        if self._time is None and log.source is not None:
            return _State(log, log.source)
        replay = self._plan(group)
        if replay.plan.base is None:  # the header may have been written after the moment
            return _State(replay.log, replace(replay.source, shards=None))
        return _State(replay.log, replay.source)

    def _replayed(self, group: str) -> _State:
        """Return a state in which the group has the slots of the moment."""
        with naming_group(self._ends[group]):
            replay = self._plan(group)
            if replay.may_move_slots():
                replay.verify()
        return _State(replay.log, replay.source)

    def _is_in_use(self, group: str, states: dict[str, _State]) -> bool:
        """Return whether a group that none of `states` knows may have served at the moment."""
        log = self._ends[group]
        if self._time is not None:
            log = log_at(self._catalog.logs, log, self._time, no_warning)
            if began_ms(log) > self._time.ms:
                return False
        for state in states.values():
            if log.source and state.has_undone(_State(log, log.source)):
                self._warn(describe_undone(log))
                return False
        return True

    def _settle_overlaps(self, states: dict[str, _State]) -> dict[str, range]:
        """Return what the parents have kept of their slots, as `raftkv shard resume` will decide it."""
        kept: dict[str, range] = {}
        for one, other in _overlaps(states.values()):
            shared, group = one.shared_with(other), one.log.group
            slots = f"the slots {shared[0]}-{shared[-1]}"
            if one.ends_before_split_of(other):
                name = self._ends[group].name
                kept[name] = min(kept.get(name, range(SLOTS)), other.slots_of(group), key=len)
                self._warn(f"the backup of group {group} ends before a split, so {slots} come from {other.log.group}")
            elif not other.ends_before_split_of(one):
                raise BackupError(
                    f"the groups {group} and {other.log.group} disagree on who holds {slots}, because they were restored to "
                    "different sides of a split. Give --at a time before that restore, or choose the log of each group "
                    f"that you keep:{self._catalog.options_for(self._ends.values())}"
                )
        return kept


def _overlaps(states: Iterable[_State]) -> list[tuple[_State, _State]]:
    return [(one, other) for one, other in permutations(states, 2) if one.shared_with(other)]
