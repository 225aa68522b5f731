"""Long strings, stored in chunks so that a command reads and writes only the part that it needs.

The value row has the type `CHUNKED_STRING` and the layout of a `Collection`, whose `count` is the length in bytes and
whose `first` is the size of a chunk. The element rows are::

    e  ID, number u32  ->  the bytes from number * size on

Invariants:

* Every chunk exists, and all but the last are full.
* A string that replaces a chunked one takes over its ID. So rewriting a key overwrites rows, and leaves no tombstones.
* No command is charged more steps or bytes than for the same string in one row.

Only entries of version 6 or later write this form. `Keyspace.value`, `string` and `metadata` hide it from commands.
"""

from collections.abc import Callable, Iterable, Iterator
from typing import Final, NamedTuple, Protocol

from raftkv.kv.limits.cost_limits import LONG_BYTES, Budget
from raftkv.kv.rows.encoding import CHUNKED_STRING, raise_truncated
from raftkv.kv.rows.store import Writes
from raftkv.kv.types.collection import VALUE_ROW, Collection


class Chunking(NamedTuple):
    """A string longer than `threshold_bytes` is written in chunks of `chunk_bytes`."""

    threshold_bytes: int
    chunk_bytes: int


CHUNKING: Final = Chunking(LONG_BYTES, 64 << 10)
"""A machine rule, as are the numbers below."""

NO_CHUNKING: Final = Chunking(1 << 29, 1 << 29)
"""No string is this long."""

_MANY_ROWS: Final = 50_000
_FEW_CHUNKS: Final = 4
"""Once a batch has changed `_MANY_ROWS` rows, more chunks than this are deleted as a range, which bounds its memory.
Until then they are deleted one by one, because a range deletion empties the store's caches."""

_DELETED_CHUNK_BYTES: Final = 2 << 10
"""For the limit of `kv.apply.expiry`, deleting a chunk counts as reading this much."""


class Reader(Protocol):
    """What this module needs of a `Keyspace`."""

    def chunk_rows(self, names: list[bytes]) -> list[bytes | None]:
        """Return the rows `names`."""

    def charge_string_read(self, key: bytes, size: int) -> None:
        """Charge for having read `size` bytes of the string at `key`."""


class Writer(Protocol):
    """What this module needs of `Changes`."""

    rows: Writes
    budget: Budget
    read_bytes: int

    @property
    def in_transaction(self) -> bool:
        """Whether a transaction or script is running."""

    def put_element(self, collection: Collection, name: bytes, value: bytes | None) -> None:
        """Set or delete an element row."""

    def drop_range(self, collection: Collection, start: bytes, end: bytes) -> None:
        """Delete a range of element rows."""


# Whole strings


def new(key: bytes, number: bytes, chunking: Chunking) -> Collection:
    """Return an empty string with the ID `number`."""
    return Collection(key, CHUNKED_STRING, number, 0, chunking.chunk_bytes, 0)


def decode(key: bytes, row: bytes) -> Collection:
    """Decode the value row of a chunked string."""
    if len(row) != VALUE_ROW.size:
        raise_truncated(row)
    _, _, _, expiry_ms, number, length, chunk_bytes = VALUE_ROW.unpack(row)
    return Collection(key, CHUNKED_STRING, number, length, chunk_bytes, expiry_ms)


def length_of(row: bytes) -> int:
    """Return the length of the string with the value row `row`."""
    return decode(b"", row).count


def chunk_bytes_of(row: bytes) -> int:
    """Return the size of its first chunk, which is the most that an edit of one byte rewrites."""
    string = decode(b"", row)
    return min(string.count, string.first)


def chunk_names(string: Collection) -> list[bytes]:
    """Return the row keys of all chunks."""
    prefix = string.prefix
    return [prefix + number.to_bytes(4) for number in range(_chunk_count(string))]


def join(row: bytes, look_up: Callable[[list[bytes]], Iterable[bytes | None]]) -> bytes:
    """Return the whole string with the value row `row`. `look_up` returns the rows with the given names.

    Raises:
        StateDamaged: a chunk is missing or has the wrong size.
    """
    string = decode(b"", row)
    data = b"".join(filter(None, look_up(chunk_names(string))))
    return data if len(data) == string.count else raise_truncated(data)


def replace(changes: Writer, string: Collection, data: bytes) -> None:
    """Make `data` the content of `string`; b"" deletes all chunks. The caller writes or deletes the value row."""
    old_count, size = _chunk_count(string), string.first
    string.count = len(data)
    new_count = _chunk_count(string)
    for number in range(new_count):
        _put_chunk(changes, string, number, data[number * size : (number + 1) * size])
    if new_count < old_count:
        _delete_chunks(changes, string, range(new_count, old_count))


def _chunk_count(string: Collection) -> int:
    return (string.count + string.first - 1) // string.first


def _name(string: Collection, number: int) -> bytes:
    return string.prefix + number.to_bytes(4)


def _put_chunk(changes: Writer, string: Collection, number: int, chunk: bytes) -> None:
    name = _name(string, number)
    if changes.in_transaction:
        # The undo log keeps the first value that each row loses. If that were a chunk, a script would hold every
        # temporary string that it has deleted.
        changes.rows.setdefault(name, None)
    changes.put_element(string, name, chunk)


def _delete_chunks(changes: Writer, string: Collection, numbers: range) -> None:
    changes.read_bytes += len(numbers) * _DELETED_CHUNK_BYTES
    if len(numbers) > _FEW_CHUNKS and len(changes.rows) >= _MANY_ROWS:
        changes.drop_range(string, _name(string, numbers.start), string.end)
        return
    changes.budget.layout(len(numbers))
    for number in numbers:
        changes.put_element(string, _name(string, number), None)


# Parts of strings


class ChunkedString:
    """One command's view of a chunked string. It is sliced like a `bytearray`, and reads each chunk at most once.

    Changes stay in this object until `write_chunks`.
    """

    def __init__(self, keys: Reader, string: Collection) -> None:
        self._keys = keys
        self._string = string
        self._length = string.count
        self._stored: dict[int, bytes] = {}
        self._edited: dict[int, bytearray] = {}

    def __len__(self) -> int:
        return self._length

    def __getitem__(self, span: slice) -> bytes:
        parts = []
        for number, start, end in self._parts(span):
            chunk = self._edited.get(number) or self._stored_chunk(number)
            parts.append(chunk[start:end])
        return b"".join(parts)

    def __setitem__(self, span: slice, data: bytes) -> None:
        """Overwrite `span` with as many bytes."""
        done = 0
        for number, start, end in self._parts(span):
            self._edited_chunk(number)[start:end] = data[done : done + end - start]
            done += end - start

    def pad(self, length: int) -> None:
        """Append zeros until the string has at least `length` bytes."""
        if length > self._length:
            added = slice(self._length, length)
            self._length = length
            for number, start, end in self._parts(added):
                self._edited_chunk(number).extend(bytes(end - start))

    def differs(self) -> bool:
        """Return whether the content is no longer the stored one."""
        return any(chunk != self._stored_chunk(number) for number, chunk in self._edited.items())

    def write_chunks(self, changes: Writer) -> bytes:
        """Write the edited chunks, and return the data for the value row. This object must not be used again.

        Raises:
            CommandError: the budget for rewriting long values is exhausted.
        """
        string = self._string
        changes.budget.write_part(string.key, sum(map(len, self._edited.values())), self._length)
        for number, chunk in self._edited.items():
            _put_chunk(changes, string, number, bytes(chunk))
        string.count = self._length
        return string.encode()

    def _parts(self, span: slice) -> Iterator[tuple[int, int, int]]:
        """Yield the number of each chunk that `span` touches, and the start and end of `span` within it."""
        position, end, _ = span.indices(self._length)
        size = self._string.first
        while position < end:
            number, start = divmod(position, size)
            taken = min(size - start, end - position)
            yield number, start, start + taken
            position += taken

    def _stored_chunk(self, number: int) -> bytes:
        """Return a chunk as it is stored, or b"" beyond the stored length."""
        if number in self._stored:
            return self._stored[number]
        string = self._string
        size = min(string.first, string.count - number * string.first)
        if size <= 0:
            return b""
        [chunk] = self._keys.chunk_rows([_name(string, number)])
        if chunk is None or len(chunk) != size:
            raise_truncated(chunk or b"")
        self._keys.charge_string_read(string.key, size)
        self._stored[number] = chunk
        return chunk

    def _edited_chunk(self, number: int) -> bytearray:
        if number not in self._edited:
            self._edited[number] = bytearray(self._stored_chunk(number))
        return self._edited[number]


Sliceable = bytes | ChunkedString
"""A string in either form, for a command that needs only its length and slices of it."""
