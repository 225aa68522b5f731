"""Selects the logs that hold a moment of a location. Every command and every start calls `select`, so all agree.

1. `Catalog.choose` finds the newest log of each group, or reports a fork. A backup that has moved is refused too.
2. `Groups` leaves out the groups that were not part of the cluster at that moment.
3. `check_not_abandoned` refuses a moment that only an abandoned log holds.

`Replay` then follows each log's line of descent back to the moment.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field

from raftkv.backup.continuous.catalog import Catalog
from raftkv.backup.continuous.log import Log
from raftkv.backup.continuous.times import check_not_abandoned
from raftkv.backup.full.manifest import GroupMap, Source
from raftkv.backup.history.protocol import Moment, Place, Time
from raftkv.backup.restore.groups import Groups, describe_undone, is_undone, map_of, naming_group, with_slots
from raftkv.backup.restore.replay import Replay, absolute
from raftkv.backup.stores.location import no_warning
from raftkv.backup.stores.moved import why_moved
from raftkv.errors import BackupError
from raftkv.support.slots import HOME


@dataclass(frozen=True)
class Selection:
    """What a restore of `moment` takes. `moment` is not an age.

    Attributes:
        logs: one for each group. A moment before a log began is in one of its ancestors.
        kept_slots: by the name of a log that ends before a split, the slots that its group has kept.
    """

    catalog: Catalog
    moment: Moment | None
    logs: list[Log]
    warn: Callable[[str], None]
    kept_slots: dict[str, range] = field(default_factory=dict)

    def replays(self) -> list[Replay]:
        """Plan the replay of each log. Blocks, and raises `BackupError`."""
        if len(self.logs) == 1:
            return [Replay(self.catalog, self.logs[0], self.moment, self.warn)]
        replays = []
        for log in self.logs:
            with self.catalog.reading(), naming_group(log):
                replays.append(Replay(self.catalog, log, self.moment, self.warn))
        return replays

    def maps(self, sources: Sequence[Source]) -> list[GroupMap]:
        """Return the slots that each group contributes. `sources` describes a state of each of `logs`."""
        pairs = zip(self.logs, map(map_of, sources), strict=True)
        return [
            with_slots(one, self.kept_slots[log.name]) if log.name in self.kept_slots else one for log, one in pairs
        ]


def fixed_moment(at: Moment | None) -> Moment | None:
    """Return the moment that `at` means now, so that an age does not move when a reader chooses again."""
    return absolute(at) if isinstance(at, Time) else at


def select(
    catalog: Catalog,
    at: Moment | None = None,
    name: str | None = None,
    warn: Callable[[str], None] = no_warning,
    *,
    reads_data: bool = True,
) -> Selection:
    """Return the logs of the moment `at`, or of the newest state. Blocks, and raises `BackupError`.

    Args:
        name: take only this log.
        reads_data: False if the passphrase is missing. The groups are then those of the last full backups.
    """
    catalog.check_none_missed()
    with catalog.reading():
        return _select(catalog, fixed_moment(at), name, warn, reads_data=reads_data)


def _select(
    catalog: Catalog, moment: Moment | None, name: str | None, warn: Callable[[str], None], *, reads_data: bool
) -> Selection:
    logs, kept_slots = catalog.choose(name), dict[str, range]()
    if name is None and (source := logs[0].source) and (moved := why_moved(catalog.location, source.cluster_name)):
        advice = "Give that location to `raftkv backup restore`. To give those writes up, give it this one with"
        raise BackupError(f"{moved}, which has the newer writes. {advice}:{catalog.options_for(logs)}")
    if len(logs) > 1:
        groups = Groups(catalog, logs, moment if isinstance(moment, Time) else None, warn)
        logs, kept_slots = groups.select(reads_data=reads_data)
    if len(logs) > 1 and isinstance(moment, Place):
        raise BackupError("a position belongs to one group; give a time in --at, or choose the group with --log")
    if moment is not None:
        for log in logs:
            check_not_abandoned(catalog, log, moment, warn)
    else:
        _warn_of_omissions(catalog, logs, warn, is_named=name is not None)
    return Selection(catalog, moment, logs, warn, kept_slots)


def _warn_of_omissions(catalog: Catalog, logs: list[Log], warn: Callable[[str], None], *, is_named: bool) -> None:
    if not is_named:
        named = {group for log in logs if log.source for group in map_of(log.source).slots}
        for group in sorted(named - {log.group for log in catalog.logs.values()}):
            warn(f"{catalog.location} has no backup of group {group}")
    elif logs[0].group != HOME and is_undone(logs[0], catalog.ends()):
        warn(f"{describe_undone(logs[0])}. If it resumes, its keys replace the newer ones in its slots")
    if archived := sorted(log.name for log in catalog.logs.values() if log.archived):
        more = f" and {len(archived) - 3:,} more" if len(archived) > 3 else ""
        warn(f"skipped the archived files of {', '.join(archived[:3])}{more}")
