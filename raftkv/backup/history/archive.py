"""All spans of a node, in the directory `past`: adding applied entries, taking checkpoints, and deleting the oldest.

Invariants:

- All spans belong to one log. The file `origin` names the node, its epoch, the unique id and the generation of the
  state. Everything is deleted when one of them changes, except for a new generation of a cluster that is known to be
  the same.
- Nothing else depends on these files, so they may be deleted at any time, and an error here never stops the node.
- The limit in bytes does not count the oldest checkpoint. Otherwise deleting a large state would delete its history.
- The history gives way to the disk, but not to the quota: a mistake that fills the quota must not erase its history.
"""

import shutil
from collections.abc import Callable, Sequence
from contextlib import suppress
from copy import copy
from pathlib import Path
from typing import Final

import msgspec
from msgspec import Struct

from raftkv.backup.history.spans import STATE, Record, Span, span_name, tables_in
from raftkv.errors import Corrupt
from raftkv.kv.batch import decode_batch
from raftkv.kv.state_machine import Position, decode_position
from raftkv.node.replica.disk_space import HEADROOM_BYTES
from raftkv.raft.types import Entry, EntryKind
from raftkv.storage.damaged import STATE_PATH
from raftkv.storage.state.directory import StateDirectory

DIRECTORY: Final = "past"
SPAN_ENTRIES = 100_000
SPAN_BYTES: Final = 128 << 20
"""A span ends at either size, which bounds a replay."""
SPANS: Final = 6
"""A span also ends after this fraction of the limit in time or in bytes, because it is deleted as a whole."""
RESUME_MS: Final = 10_000
"""The pause after everything had to be deleted, so that a full disk does not cause a checkpoint at every update."""

_READ_BYTES: Final = 1 << 20
_NO_DIGEST: Final = bytes(16)


class Origin(Struct, frozen=True, array_like=True):
    """Where entries come from. `unique_id` is empty until the cluster has one."""

    owner: str
    unique_id: bytes
    generation: str

    def continues(self, earlier: Origin) -> bool:
        """Return whether the entries belong to the same log as those of `earlier`."""
        if self.unique_id and earlier.unique_id:
            return (self.owner, self.unique_id) == (earlier.owner, earlier.unique_id)
        return (self.owner, self.generation) == (earlier.owner, earlier.generation)


class Update(Struct, frozen=True):
    """What a node has applied since the last update, and how things stand.

    Attributes:
        now_ms: the present, on the log's clock.
        reserve_bytes: the free space that the node needs for itself.
        size_bytes: about the memory that `records` take.
    """

    origin: Origin
    records: Sequence[Record]
    position: Position
    now_ms: int
    reserve_bytes: int = 0
    size_bytes: int = 0


class Archive:
    """The history of one node. Its methods block, raise `OSError` or `RaftkvError`, and must not run concurrently.

    Args:
        root: the data directory.
        state: the state directory in it.
        read_log: returns the WAL's entries from one index to another, up to some bytes; none if it lacks the first.
        keep_ms, max_bytes: the limits.
        is_uploaded: whether a continuous backup reads the entries.
    """

    def __init__(
        self,
        root: Path,
        state: StateDirectory,
        read_log: Callable[[int, int, int], Sequence[Entry]],
        keep_ms: int,
        max_bytes: int,
        is_uploaded: bool = False,
    ) -> None:
        self.path = root / DIRECTORY
        self.spans: list[Span] = []
        self.size_bytes = 0
        """The space that deleting the history would free."""
        self.limited_by = ""
        """Why the last span to be deleted was still needed: "bytes" or "disk". Empty if it was not."""
        self._root = root
        self._state = state
        self._read_log = read_log
        self.keep_ms = keep_ms
        self._max_bytes = max_bytes
        self.is_uploaded = is_uploaded
        self._origin: Origin | None = None
        self._resume_ms = 0

    def snapshot(self) -> list[Span]:
        """Return the spans as they are now, for reading in another thread."""
        return [*map(copy, self.spans)]

    def update(self, update: Update) -> None:
        """Add the entries of `update`, take a checkpoint if one is due, and enforce the limits."""
        self._adopt(update.origin)
        self._add(update)
        self._trim(update)
        if self._needs_checkpoint(update) and not self._shortage(update):
            self._begin_span(update)
            self._trim(update)

    def clear(self, resume_ms: int = 0) -> None:
        """Delete everything. No span begins before `resume_ms` on the log's clock."""
        self.spans, self.size_bytes, self._origin, self._resume_ms = [], 0, None, resume_ms
        with suppress(FileNotFoundError):
            (self.path / "origin").unlink()  # first, so that the next start deletes whatever remains
        with suppress(FileNotFoundError):
            shutil.rmtree(self.path)

    def _adopt(self, origin: Origin) -> None:
        """Load the spans at first, and delete them unless `origin` continues them."""
        if origin == self._origin:
            return
        if self._origin is None:
            with suppress(OSError, ValueError, Corrupt):
                self._load()
        if self._origin is None or not origin.continues(self._origin):
            self.clear(self._resume_ms)
        elif not origin.unique_id:  # after a crash, the state may be from before the entry that stored it
            origin = msgspec.structs.replace(origin, unique_id=self._origin.unique_id)
        before, self._origin = self._origin, origin
        if self.spans and origin != before:
            self._store_origin()

    def _store_origin(self) -> None:
        self.path.mkdir(0o700, exist_ok=True)
        (self.path / "origin.new").write_bytes(msgspec.msgpack.encode(self._origin))
        (self.path / "origin.new").replace(self.path / "origin")

    def _load(self) -> None:
        origin = msgspec.msgpack.decode((self.path / "origin").read_bytes(), type=Origin)
        spans = []
        for path in self.path.iterdir():
            if path.name[0].isdigit():
                spans.append(Span(path))
            elif path.is_dir():
                shutil.rmtree(path)
        spans.sort(key=lambda span: span.index)
        for span in spans:
            span.load(verify=span is spans[-1])
        self.spans, self._origin = spans, origin

    # Adding.

    def _add(self, update: Update) -> None:
        records, at = update.records, update.position
        if not self.spans:
            return
        newest = self.spans[-1]
        again = [record.digest for record in records if record.index == newest.last]
        if newest.digest != _NO_DIGEST and {*again, *([at.digest] if at.index == newest.last else [])} - {
            newest.digest
        }:
            self.clear()  # the node has applied that entry again, with another result
            self._adopt(update.origin)
            return
        # A checkpoint is ahead of the entries that were still on their way, so the span before it may lack some.
        for span, end in zip(self.spans, [*(span.index for span in self.spans[1:]), at.index], strict=True):
            if span.last < (end := min(end, at.index)):
                self._extend(span, {record.index: record for record in records}, end, update)

    def _extend(self, span: Span, known: dict[int, Record], end: int, update: Update) -> None:
        """Add the entries up to `end`. Those that are not `known` come from the WAL, as far as it has them."""
        at = update.position
        while span.last < end:
            run: list[Record] = []
            while (index := span.last + len(run) + 1) <= end and index in known:
                run.append(known[index])
            if not run:
                clock_ms, missing = span.last_ms, min([end, *(one - 1 for one in known if one > index)])
                for entry in self._read_log(index, missing, _READ_BYTES):
                    if entry.kind is EntryKind.BATCH:
                        clock_ms = max(clock_ms, decode_batch(entry.payload).stamp_ms)
                    digest = at.digest if entry.index == at.index else b""
                    run.append(Record(entry.index, entry.term, entry.kind, entry.payload, clock_ms, digest))
            if not run:
                return
            span.append(run)
            if self.is_uploaded and any(record.kind != EntryKind.BATCH for record in run):
                span.unstamped_ms = update.now_ms

    def _needs_checkpoint(self, update: Update) -> bool:
        if not self.spans:
            return update.now_ms >= self._resume_ms
        span = self.spans[-1]
        return (
            span.last < update.position.index
            or span.last - span.index >= SPAN_ENTRIES
            or span.log_bytes >= min(SPAN_BYTES, self._max_bytes // SPANS)
            or 0 < span.first_ms < update.now_ms - self.keep_ms // SPANS
        )

    def _begin_span(self, update: Update) -> None:
        new, at = self.path / "new", update.position
        if not self.spans:
            self._store_origin()
        shutil.rmtree(new, ignore_errors=True)
        new.mkdir()
        if at.index:
            generation, position_row = self._state.link_checkpoint(f"{DIRECTORY}/new/{STATE}")
            if generation != update.origin.generation or position_row is None:
                shutil.rmtree(new)  # a snapshot has replaced the state; the next update says where that is from
                return
            at = decode_position(position_row)
        if self.spans:
            if at.index <= self.spans[-1].index:
                shutil.rmtree(new)
                return
            self.spans[-1].sync()
        (new / "log").touch()
        self.spans = [*self.spans, Span(new.rename(self.path / span_name(at)))]

    # Deleting.

    def _trim(self, update: Update) -> None:
        while self.spans:
            size = self._measure()
            if self._oldest_is_unneeded(update.now_ms, size):
                self.limited_by = ""
            elif self._shortage(update):
                self.limited_by, self._resume_ms = "disk", update.now_ms + RESUME_MS
            elif size - self._unshared(self.spans[:1]) > self._max_bytes:
                self.limited_by = "bytes"
            else:
                return
            oldest, *self.spans = self.spans
            shutil.rmtree(self.path / "old", ignore_errors=True)
            shutil.rmtree(oldest.path.rename(self.path / "old"))  # a crash must not leave half a span
        self.size_bytes = 0
        if self._shortage(update):
            self.limited_by = "disk"

    def _oldest_is_unneeded(self, now_ms: int, size: int) -> bool:
        oldest, *later = self.spans
        since_ms = now_ms - self.keep_ms
        if later:
            # A no-op or a configuration has the clock of the last write, so on an idle cluster it looks expired at once.
            # No query needs it, but without it the continuous backup would have a gap.
            is_recent = since_ms < oldest.unstamped_ms <= now_ms
            return (later[0].clock_ms <= since_ms and not is_recent) or not oldest.since_ms
        # An idle node's checkpoint may hold deleted rows that the state has dropped. A new one has the same content.
        return oldest.last == oldest.index and oldest.clock_ms <= since_ms and size > 0

    def _measure(self) -> int:
        copied = sum(span.copied_bytes for span in self.spans[1:])  # an empty history has one checkpoint, and no size
        self.size_bytes = self._unshared(self.spans) + copied + sum(span.log_bytes for span in self.spans)
        return self.size_bytes

    def _unshared(self, spans: Sequence[Span]) -> int:
        """Return the size of the tables of `spans` that the live state no longer has."""
        tables = {inode: size for span in spans for inode, size in span.tables.items()}
        if tables:
            with suppress(FileNotFoundError):  # a snapshot is replacing it
                for inode in tables_in(self._root / STATE_PATH / self._state.generation):
                    tables.pop(inode, None)
        return sum(tables.values())

    def _shortage(self, update: Update) -> bool:
        """Return whether the disk has no room for the history."""
        return self._state.free_bytes() < update.reserve_bytes + HEADROOM_BYTES
