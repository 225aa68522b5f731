"""Checks every record of a file before any is written, and holds the records in a temporary file until then.

So the input is parsed once, and what is written is what was checked. Memory grows by 8 bytes per key, to find duplicates.
"""

from array import array
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from itertools import chain
from typing import IO, Final

import msgspec

from raftkv.admin.reporter import SILENT, Hint, Reporter
from raftkv.admin.transfer.records import (
    PART_BYTES,
    REGISTRY,
    SCALARS,
    BadFile,
    Item,
    Library,
    Note,
    Record,
    Unsupported,
)
from raftkv.admin.transfer.stream_state import stream_state
from raftkv.kv.algorithms.floats import parse_score
from raftkv.kv.arguments import parse_integer
from raftkv.kv.command import MAX_KEY_BYTES
from raftkv.kv.coordination import registry
from raftkv.kv.limits.size_limits import MAX_VALUE_BYTES
from raftkv.kv.rdb.stream_format import StreamContent
from raftkv.kv.rows.databases import DATABASES
from raftkv.kv.types.hash_set import MAX_NAME_BYTES
from raftkv.kv.types.stream import LEAST_ID, parse_id

BATCH_KEYS: Final = 1000
_WORD_BYTES: Final = 64
"""What each word of an element adds to the size of a batch, so that a batch has a bounded number of them."""
_BUCKETS: Final = 256
_decode_batch: Final = msgspec.msgpack.Decoder(list[Record]).decode


class CheckedFile:
    """The records of one file, in batches that each fit one write to one database.

    A part of a large collection is a batch of its own.

    Args:
        spool: An empty temporary file.
        db: The database for all keys, in place of the file's.
        to_registry: Whether strings become registry keys.
        reporter: Spells the commands that errors advise.
    """

    def __init__(
        self, spool: IO[bytes], db: int | None = None, *, to_registry: bool = False, reporter: Reporter = SILENT
    ) -> None:
        self._spool = spool
        self._reporter = reporter
        self.db = db
        self.to_registry = to_registry
        self._source_db: int | None = None
        self._hashes = [array("q") for _ in range(_BUCKETS)]
        self._last_id, self._entries = LEAST_ID, 0
        self._stream: StreamContent | None = None
        self.remarks: list[Unsupported | Note] = []
        self.libraries: list[bytes] = []
        self.databases: set[int] = set()

    @property
    def keys(self) -> int:
        """The number of keys."""
        return sum(map(len, self._hashes))

    def fill(self, items: Iterable[Item], progress: Callable[[], None]) -> None:
        """Check and store `items`, and call `progress` after each batch. Raises `BadFile`."""
        batches: list[list[Record]] = [[] for _ in range(DATABASES)]
        sizes = [0] * DATABASES
        unfinished: Record | None = None
        for item in items:
            if isinstance(item, Library):
                self.libraries.append(item.source)
                continue
            if not isinstance(item, Record):
                if not isinstance(item, Note) or item not in self.remarks:
                    self.remarks.append(item)
                continue
            try:
                size = self._check(item, unfinished)
            except ValueError as error:
                hint = ""
                if not item.line:
                    command = self._reporter.hint(Hint.IMPORT_REDIS, "URL")
                    hint = f"; `{command}` copies the other keys from a running server"
                raise BadFile(f"{error}{hint}", item.line, item.key) from error
            if item.type != REGISTRY:
                self.databases.add(item.db)
            if unfinished is None:
                hashed = hash(_identity(item))
                self._hashes[hashed % _BUCKETS].append(hashed)
            if item.more or unfinished is not None:
                unfinished = (unfinished or item) if item.more else None
                self._store([item])
                progress()
                continue
            db = item.db
            sizes[db] += size
            if sizes[db] > PART_BYTES or len(batches[db]) == BATCH_KEYS:
                self._store(batches[db])
                progress()
                batches[db], sizes[db] = [], size
            batches[db].append(item)
        if unfinished is not None:
            raise BadFile("the file ends before the last part of this key", unfinished.line, unfinished.key)
        for batch in batches:
            self._store(batch)
        self._check_duplicates()

    def batches(self) -> Iterator[list[Record]]:
        """Yield the batches. The parts of a collection are consecutive."""
        self._spool.seek(0)
        while length := self._spool.read(8):
            yield _decode_batch(self._spool.read(int.from_bytes(length)))

    def _store(self, batch: list[Record]) -> None:
        if batch:
            data = msgspec.msgpack.encode(batch)
            self._spool.writelines((len(data).to_bytes(8), data))

    def _check(self, record: Record, first: Record | None) -> int:
        """Assign `record` its destination, and return its size. `first` is the first part, if this is a later one."""
        if self.to_registry or record.type == REGISTRY:
            _check_registry_key(record)
            record.type, record.db = REGISTRY, 0
        elif self.db is not None:
            if self._source_db not in (None, record.db):
                raise ValueError(f"the file has several databases, which cannot all go into database {self.db}")
            self._source_db, record.db = record.db, self.db
        elif record.db >= DATABASES:
            raise ValueError(f"it is in database {record.db}, and raftkv has databases 0 to {DATABASES - 1}")
        if first is not None:
            names = ("key", "db", "type", "expires_at_ms")
            if record.stream or any(getattr(record, name) != getattr(first, name) for name in names):
                raise ValueError(f"expected the next part of the key on line {first.line}")
        size = len(record.key) + len(record.value)
        if size > MAX_KEY_BYTES:
            _check_size("the key", len(record.key), MAX_KEY_BYTES)
            _check_size("the value", len(record.value), MAX_VALUE_BYTES)
        if record.type in SCALARS:
            return size
        if record.type == "stream":
            size += self._check_stream(record, first or record)
        return size + _check_elements(record)

    def _check_stream(self, record: Record, first: Record) -> int:
        """Check what XADD, XSETID and RESTORE would refuse, and return the size of the consumer groups."""
        if record is first:
            self._last_id, self._entries, self._stream = LEAST_ID, 0, stream_state(record)
        for entry in record.elements:
            entry_id = parse_id(entry[0])
            if entry_id <= self._last_id or len(entry) < 3 or len(entry) % 2 == 0:
                raise ValueError(f"entry {entry[0].decode()} must have a rising ID, and pairs of fields and values")
            _check_size("an entry", sum(map(len, entry[2:])), MAX_VALUE_BYTES)
            self._last_id, self._entries = entry_id, self._entries + 1
        if (found := self._stream) and (found.last < max(self._last_id, found.deleted) or found.added < self._entries):
            raise ValueError("the stream's last ID or its number of added entries is too low")
        _check_size("the state of the consumer groups", len(record.stream), MAX_VALUE_BYTES)
        return len(record.stream)

    def _check_duplicates(self) -> None:
        buckets = (bucket for bucket in self._hashes if len(set(bucket)) < len(bucket))
        repeated = {one for bucket in buckets for one, count in Counter(bucket).most_common(2) if count > 1}
        if not repeated:
            return
        lines: dict[object, int] = {}
        for record in chain.from_iterable(self.batches()):
            if not record.more and hash(identity := _identity(record)) in repeated:
                if identity in lines:
                    first = f", also on line {lines[identity]}" if record.line else ""
                    raise BadFile(f"the file has this key twice{first}", record.line, record.key)
                lines[identity] = record.line


def _identity(record: Record) -> tuple[bytes, int]:
    return record.key, DATABASES if record.type == REGISTRY else record.db


def _check_size(what: str, size: int, limit: int) -> None:
    if size > limit:
        raise ValueError(f"{what} has {size:,} bytes; the limit is {limit:,}")


def _check_registry_key(record: Record) -> None:
    if record.type not in SCALARS or record.expires_at_ms or not record.key:
        raise ValueError("the registry holds only strings, with a key that is not empty and without a TTL")
    _check_size("the registry key", len(record.key), registry.MAX_KEY_BYTES)
    _check_size("the registry value", len(record.value), registry.MAX_VALUE_BYTES)


def _check_elements(record: Record) -> int:
    """Check the elements of a collection, and return their size in a batch."""
    kind, elements = record.type, record.elements
    if not elements and kind != "stream":
        raise ValueError(f"a {kind} cannot be empty")
    sizes = [*map(len, chain.from_iterable(elements))]
    if (size := sum(sizes)) > MAX_NAME_BYTES:
        _check_size("an element", max(sizes), MAX_VALUE_BYTES)
        if kind in ("hash", "set"):
            _check_size("a field or member", max(len(each[0]) for each in elements), MAX_NAME_BYTES)
    if kind == "zset" and any(parse_score(score) is None for _, score in elements):
        raise ValueError("a score is not a number")
    has_times = kind == "hash" and len(sizes) > 2 * len(elements)
    if has_times and not all(0 < (parse_integer(ms) or 0) < 1 << 48 for each in elements for ms in each[2:]):
        raise ValueError("the expiry time of a field is out of range")
    return size + _WORD_BYTES * len(sizes)
