"""Changes part of a string, whether it is stored in one row or in chunks (`kv.types.chunked_string`)."""

from raftkv.kv.rows.encoding import CHUNKED_STRING, STRING
from raftkv.kv.state.keyspace import Changes
from raftkv.kv.types.chunked_string import ChunkedString

Buffer = bytearray | ChunkedString
"""A string whose slices can be overwritten."""


class StringEdit:
    """One command's change to the string at `key`. A missing key counts as an empty string, and a TTL is kept.

    Raises:
        CommandError: WRONGTYPE, or the budget is exhausted.
    """

    __slots__ = ("_changes", "_key", "before", "old")

    def __init__(self, changes: Changes, key: bytes) -> None:
        self._changes = changes
        self._key = key
        self.before = changes.value(key, joined=False)
        self.old = b"" if self.before is None else changes.sliceable(key, self.before)
        """The string, until `buffer` or `write` is called."""

    def buffer(self, length: int) -> Buffer:
        """Return the string for editing, padded with zeros to at least `length` bytes."""
        if isinstance(self.old, bytes):
            return bytearray(self.old.ljust(length, b"\0"))
        self.old.pad(length)
        return self.old

    def differs(self, buffer: Buffer) -> bool:
        """Return whether saving `buffer` would change the string."""
        return buffer.differs() if isinstance(buffer, ChunkedString) else bytes(buffer) != self.old

    def save(self, new: bytes | Buffer) -> None:
        """Store the edited string."""
        changes, before = self._changes, self.before
        expiry_ms = 0 if before is None else before.expiry_ms
        if isinstance(new, ChunkedString):
            changes.put(self._key, CHUNKED_STRING, new.write_chunks(changes), expiry_ms, before)
        else:
            changes.rewrite(self._key, STRING, bytes(new), expiry_ms, before)

    def write(self, offset: int, data: bytes) -> int:
        """Store the string with `data` at `offset`, and return its new length."""
        string, end = self.old, offset + len(data)
        if isinstance(string, bytes):
            string = b"".join((string[:offset].ljust(offset, b"\0"), data, string[end:]))
        else:
            string.pad(end)
            string[offset:end] = data
        length = len(string)
        self.save(string)
        return length
