"""Makes an earlier state of a backup its newest, as a restore would that uploads its first backup and then stops.

Invariants:

- A rollback only adds files: the header of a new log, and one full backup. That backup's manifest is the commit point,
  because a log without a backup continues nothing.
- The header records how far every other log reached before the state was read. One that grows after that is a fork.
- The new log's numbers are above those of all other logs, so no fencing token is issued twice.
- A program with `take_over` is fenced first, by a claim, and the logs are read again after that.
"""

import secrets
from collections.abc import Callable
from typing import Final

from msgspec import UNSET
from msgspec.structs import replace

from raftkv import __version__
from raftkv.admin.effects import note_change
from raftkv.backup.continuous.catalog import Catalog, read_whole
from raftkv.backup.continuous.claims import check_claim, claim_above, list_claims, write_claim
from raftkv.backup.continuous.header import Ancestor, Header
from raftkv.backup.continuous.log import Log
from raftkv.backup.full.archive import Progress, no_progress
from raftkv.backup.full.manifest import Source, state_facts
from raftkv.backup.full.unpack import begin_state
from raftkv.backup.history.protocol import Moment
from raftkv.backup.restore.automatic import publish
from raftkv.backup.restore.groups import is_undone
from raftkv.backup.restore.replay import Replay, header_of
from raftkv.backup.restore.source import select
from raftkv.backup.stores.location import Location, no_warning
from raftkv.errors import BackupError
from raftkv.kv.rows.store import Store
from raftkv.kv.state_machine import KvMachine, read_position
from raftkv.raft.membership import encode_configuration
from raftkv.raft.types import Configuration
from raftkv.support.slots import HOME

_AGAIN: Final = "stop the program, and roll back again"


class Rollback:
    """A rollback of `location` to the moment `at` of the log `log`. Only `commit` writes there.

    The constructor loads the state into the empty `store`. All methods block, and raise `BackupError`.

    Attributes:
        replay: the state that becomes the newest.
        ends: the logs that were the newest before. A rollback to one of them undoes this one.
        fences: whether the program has `take_over`.
    """

    def __init__(
        self,
        location: Location,
        passphrase: bytes | None,
        store: Store,
        at: Moment | None = None,
        log: str | None = None,
        warn: Callable[[str], None] = no_warning,
        progress: Progress = no_progress,
    ) -> None:
        self._catalog = catalog = read_whole(location, passphrase)
        self._store = store
        self._at = at
        self.ends = _ends(catalog)
        for end in self.ends:
            _check_unsharded(end.source)
        self.fences = any(end.claim() for end in self.ends)
        selection = select(catalog, at, log, warn)
        for chosen in selection.logs:
            if chosen.group != HOME:
                _check_unsharded(chosen.source)
        [chosen], [self.replay] = selection.logs, selection.replays()
        self._ancestors = _ancestors(catalog, chosen)
        self.replay.highest_index = max(map(catalog.highest_index, [chosen, *self.ends]))
        self.replay.load(store, progress)
        _check_unsharded(self.replay.source)

    def superseded(self) -> list[Log]:
        """Return the logs with writes that are in a newest state now, and will not be afterwards."""
        target, logs = self.replay.log, self._catalog.logs
        current = {name for end in self.ends for name in _line(end)}
        names = (current - set(_line(target))) | {end.name for end in self.ends}
        place = self.replay.plan.place
        names.discard(target.name)
        if place.index < target.as_ancestor().index or place.commands is not None:
            names.add(target.name)
        return sorted(
            (logs[name] for name in names if name in logs), key=lambda log: (log.as_ancestor().index, log.name)
        )

    def commit(self, passphrase: bytes | None, now_us: int, progress: Progress = no_progress) -> Header:
        """Upload the state, encrypted with `passphrase`, at the Unix time `now_us`. Return the header of its log."""
        claim = self._fence() if self.fences else ""
        store, old = self._store, self.replay.source
        # The members stay, so that a single node still refuses to restore a larger cluster by itself.
        members = read_position(store).configuration or encode_configuration(Configuration())
        position = begin_state(self.replay, store, now_us, members, keeps_location=True)  # the restore decides
        KvMachine(store)  # fails now if a node could not load the state
        epochs = [log.source.epoch for log in self._catalog.logs.values() if log.source]
        source = replace(
            old,
            cluster_id=secrets.token_hex(16),
            epoch=max(max(epochs) + 1, position.index // 1_000_000),
            release=__version__,
            created_ms=now_us // 1_000,
            clock_ms=position.clock_ms,
            estimated_rows=store.estimated_rows(),
            claim=claim or UNSET,
            **state_facts(store),
        )
        header = replace(header_of(self._ancestors, source), rolled_back_to_ms=old.created_ms)
        note_change()
        try:
            publish(self._catalog.location, passphrase, header, store, progress)
        except BackupError as error:
            raise BackupError(f"{error}. The rollback may have happened; `raftkv backup list` shows whether") from error
        try:
            if claim:
                check_claim(self._catalog.location, claim)
        except BackupError as error:
            raise BackupError(f"the program may have started without the rollback ({error}); {_AGAIN}") from error
        return header

    def _fence(self) -> str:
        """Write a claim, and account for all that the program has acknowledged since the state was loaded."""
        location, loaded = self._catalog.location, self.replay
        claim = claim_above(max([self._catalog.highest_claim(), *list_claims(location)]))
        note_change()
        write_claim(location, claim)
        self._catalog = catalog = read_whole(location, loaded.log.passphrase)
        ends = _ends(catalog)
        if [end.name for end in ends] != [end.name for end in self.ends]:
            raise BackupError(f"another instance has started since the backup was read, and is now fenced; {_AGAIN}")
        [chosen] = catalog.choose(self._ancestors[0].log)
        self._ancestors = _ancestors(catalog, chosen)
        if self._at is None:
            self.replay = Replay(catalog, chosen, None, loaded.warn)
            self.replay.load_after(loaded, self._store)
        self.replay.highest_index = max(map(catalog.highest_index, [chosen, *ends]))
        return claim


def _ends(catalog: Catalog) -> list[Log]:
    """Return the newest logs, without the groups of undone splits."""
    ends = catalog.ends()
    return [end for end in ends if not is_undone(end, ends)]


def _check_unsharded(source: Source | None) -> None:
    if source is not None and source.shards is not None:
        raise BackupError(
            "the backup is of a sharded cluster, which cannot be rolled back in one step; "
            'follow "Restore a cluster that has disks" in docs/operations/bad-release.md'
        )


def _line(log: Log) -> list[str]:
    return [log.name, *(one.log for one in log.ancestors if one.restored_us)]


def _ancestors(catalog: Catalog, chosen: Log) -> tuple[Ancestor, ...]:
    """Return the line of descent through `chosen`, and then all that it does not cover, which is set aside."""
    (parent, *earlier), fenced = catalog.line_of(chosen), catalog.fenced()
    line = [replace(chosen.reach(), fence=parent.fence), *(one for one in earlier if one.restored_us)]
    covered = {one.log for one in line if one.log in fenced or not catalog.logs[one.log].has_grown_since(one)}
    others = [log for name, log in sorted(catalog.logs.items()) if name not in covered and not log.is_empty()]
    return *line, *(log.reach() for log in others if log.group == HOME)  # the slot maps decide on other groups
