"""Keeps the replies to repeated reads of a collection, such as a leaderboard's top ten, and to PFCOUNT.

Every change of an element rewrites the collection's value row with a new revision. So a reply is current while that row
is the same, and neither the key nor one of its fields has expired. Nothing has to be invalidated, and writes pay nothing.

Invariants:

- The cache belongs to one `KvMachine`, and so to one history. A snapshot or a restore creates another machine.
- Only reads on the event loop use it, and it affects no entry.
- A kept reply is charged like the read that computed it. It is shared, so no caller may change it.
"""

from collections.abc import Callable
from functools import wraps
from typing import Any, Final

from msgspec import msgpack
from xxhash import xxh3_64_intdigest

from raftkv.kv.replies import Reply, reply_bytes
from raftkv.kv.rows.encoding import HASH
from raftkv.kv.types.collection import VALUE_ROW

MAX_BYTES: Final = 4 << 20
"""The cache starts again at this size, by `reply_bytes`. Short elements take several times that in memory."""
_READ_BYTES: Final = 128
"""What a read counts for, apart from its arguments and its reply."""
_MAX_SEEN: Final = 16_384

_Read = Callable[[Any, Any], Reply]
"""Takes a command and a `Keyspace`, whose module imports this one."""

_Kept = tuple[Reply, int, int]
"""A reply, and the visits and bytes that its read was charged."""


class RepeatedReads:
    """A cache of replies that costs little where it cannot help.

    The first read leaves only its hash, so a poll with a moving bound pays almost nothing and displaces no reply. The
    second keeps its reply. After a change, a reply is kept only once two reads have found the same value row.
    """

    def __init__(self) -> None:
        self._seen: set[int] = set()
        self._known: dict[tuple[bytes, bytes], tuple[bytes, _Kept | None]] = {}
        """By value row and encoded command: how that row began at the last read, and the reply if it is kept."""
        self._size_bytes = 0

    def read(self, read: _Read, command: Any, keys: Any) -> Reply:
        """Return ``read(command, keys)``. See `repeatable`."""
        if (mark := xxh3_64_intdigest(encoded := msgpack.encode(command))) not in (seen := self._seen):
            if len(seen) >= _MAX_SEEN:
                seen.clear()
            seen.add(mark)
            return read(command, keys)
        key, *others = getattr(command, "keys", None) or (command.key,)
        row = None if others else keys.row(name := keys.space.value_key(key))
        if row is None or len(row) < VALUE_ROW.size:
            return read(command, keys)
        head = row[: VALUE_ROW.size]
        known, kept = self._known.get((name, encoded), (None, None))
        if known is not None and known != head:
            self._known[name, encoded] = head, None
            return read(command, keys)
        kind, _, _, expiry_ms, _, _, first = VALUE_ROW.unpack(head)
        if 0 < expiry_ms < keys.clock_ms or (kind == HASH and 0 < first < keys.clock_ms):
            return read(command, keys)
        if kept is None:
            visits, read_bytes = keys.visits_left, keys.read_bytes
            reply = read(command, keys)
            self._keep(name, encoded, head, (reply, visits - keys.visits_left, keys.read_bytes - read_bytes))
            return reply
        reply, visits, read_bytes = kept
        keys.spend(visits)  # the loop's budget also bounds the encoding of replies
        keys.read_bytes += read_bytes
        keys.lookups += 1
        return reply

    def _keep(self, name: bytes, encoded: bytes, head: bytes, kept: _Kept) -> None:
        self._size_bytes += _READ_BYTES + len(name) + len(encoded) + reply_bytes(kept[0])
        if self._size_bytes <= MAX_BYTES:
            self._known[name, encoded] = head, kept
        else:
            self._seen, self._known, self._size_bytes = set(), {}, 0


def repeatable[Command, Keys](read: Callable[[Command, Keys], Reply]) -> Callable[[Command, Keys], Reply]:
    """Mark the `read` method of a command whose reply depends only on the value at its `key` or `keys`.

    The reply to a read of several keys is never kept.
    """

    @wraps(read)
    def remembering(command: Any, keys: Any) -> Reply:
        repeated: RepeatedReads | None = keys.repeated
        return read(command, keys) if repeated is None else repeated.read(read, command, keys)

    return remembering
