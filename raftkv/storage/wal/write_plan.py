"""Validates writes against the log and plans the batch that will hold them. Does no I/O.

An invalid write would otherwise be discovered at the next start, as a log that cannot be opened. Checking first means
that a bug in a higher layer stops the node while its disk is still intact.
"""

from collections.abc import Sequence

from msgspec import Struct

from raftkv.codec.wal_record import Record, entry_record, record_configuration, reset_record
from raftkv.errors import InvalidRequest, InvariantBroken
from raftkv.raft.types import Configuration, Entry, EntryId, EntryKind, HardState, Index, SnapshotMeta, Term
from raftkv.storage.wal.index import LogIndex


class LogWrite(Struct, frozen=True):
    """The data that one Ready requires to be durable.

    Attributes:
        number: the Ready's number. The log does not interpret it.
        snapshot: a snapshot that was installed. If the log contains its entry, the log is unchanged. Otherwise the log
            is emptied and begins after the snapshot.
        entries: consecutive entries. They replace any existing entries from their first index on.
        commit: the known commit index.
    """

    number: int
    hard_state: HardState | None = None
    snapshot: SnapshotMeta | None = None
    entries: tuple[Entry, ...] = ()
    commit: Index = 0


class Plan(Struct, frozen=True):
    """The content of one batch, and the log's last entry and commit index after it.

    `configurations` maps positions in `records` to their decoded configurations.
    """

    hard_state: HardState | None
    reset: SnapshotMeta | None
    records: list[Record]
    configurations: dict[int, Configuration]
    last: EntryId
    commit: Index


def plan_batch(index: LogIndex, commit: Index, writes: Sequence[LogWrite], max_entry_bytes: int) -> Plan:
    """Plan one batch for all of `writes`. `commit` is the largest commit index known to the log.

    A snapshot that the log does not contain discards everything planned before it, so a `RESET` record is always the
    first in its batch.

    Raises:
        InvalidRequest: an entry exceeds `max_entry_bytes`.
        InvariantBroken: the entries do not follow the log, have decreasing terms, or overwrite committed entries.
    """
    planner = _Planner(index, max_entry_bytes, index.begin.index, index.last, commit)
    hard_state = None
    for write in writes:
        if write.hard_state is not None:
            hard_state = write.hard_state
        if write.snapshot is not None:
            planner.install(write.snapshot)
        if write.entries:
            planner.append(write.entries)
        planner.commit = max(planner.commit, write.commit)
    return Plan(
        hard_state,
        planner.reset,
        planner.records,
        planner.configurations,
        planner.last,
        min(planner.commit, planner.last.index),
    )


class _Planner(Struct):
    """Tracks the log as it will be after the planned writes, in enough detail to validate them.

    `terms` holds the terms of the planned entries, which supersede those in `index`.
    """

    index: LogIndex
    max_entry_bytes: int
    begin: Index
    last: EntryId
    commit: Index
    terms: dict[Index, Term] = {}
    reset: SnapshotMeta | None = None
    records: list[Record] = []
    configurations: dict[int, Configuration] = {}

    def install(self, snapshot: SnapshotMeta) -> None:
        if snapshot.index <= self.begin or self._term_at(snapshot.index) == snapshot.term:
            return
        if snapshot.index <= min(self.commit, self.last.index):
            raise InvariantBroken(
                f"snapshot {snapshot.index} (term {snapshot.term}) contradicts the log, which holds term "
                f"{self._term_at(snapshot.index)} there and knows {self.commit} to be committed"
            )
        self.reset = snapshot
        self.last = EntryId(snapshot.index, snapshot.term)
        self.commit = max(self.commit, snapshot.index)
        self.begin = snapshot.index
        self.terms = {snapshot.index: snapshot.term}
        self.records = [reset_record(snapshot)]
        self.configurations = {}

    def append(self, entries: tuple[Entry, ...]) -> None:
        first = entries[0].index
        if not min(self.commit, self.last.index) < first <= self.last.index + 1:
            raise InvariantBroken(
                f"entry {first} (term {entries[0].term}) does not follow the log, which ends at {self.last.index} and "
                "knows "
                f"{self.commit} to be committed"
            )
        term = self.last.term if first == self.last.index + 1 else self._term_at(first - 1)
        if term is None:
            raise InvariantBroken(f"entry {first} comes before the log, which begins at {self.begin + 1}")
        for index, entry in enumerate(entries, first):
            if entry.index != index or entry.term < term:
                raise InvariantBroken(
                    f"entry {entry.index} (term {entry.term}) follows entry {index - 1} (term {term})"
                )
            if len(entry.payload) > self.max_entry_bytes:
                raise InvalidRequest(
                    f"the payload of entry {index} has {len(entry.payload)} bytes; the log takes at most "
                    f"{self.max_entry_bytes}"
                )
            term = self.terms[index] = entry.term
            if entry.kind is EntryKind.CONFIGURATION:
                self.configurations[len(self.records)] = _configuration(entry)
            self.records.append(entry_record(entry))
        self.last = entries[-1].id

    def _term_at(self, index: Index) -> Term | None:
        if index > self.last.index:
            return None
        term = self.terms.get(index)
        return self.index.term_at(index) if term is None and self.reset is None else term


def _configuration(entry: Entry) -> Configuration:
    try:
        return record_configuration(entry_record(entry))
    except ValueError as error:
        raise InvariantBroken(f"entry {entry.index} is a configuration and cannot be decoded: {error}") from error
