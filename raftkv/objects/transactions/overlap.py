"""Which reads of a transaction a write is likely to change.

The answer only chooses queues. It never decides whether a transaction commits.
"""

from collections.abc import Iterable, Mapping
from typing import Any, Final

from raftkv.objects.transactions.queries import Args

_NAMES: Final = {
    b"HSET": slice(2, None, 2),
    b"HDEL": slice(2, None),
    b"SADD": slice(2, None),
    b"SREM": slice(2, None),
    b"HSETNX": slice(2, 3),
    b"HINCRBY": slice(2, 3),
    b"RAFTKV.HCAS": slice(2, 3),
    b"HPEXPIRE": slice(5, None),
    b"HPERSIST": slice(4, None),
}
"""Where a write names its fields or members."""
_AT_THE_FRONT: Final = frozenset({b"LPUSH", b"LPOP", b"LTRIM"})
_AT_THE_BACK: Final = frozenset({b"RPUSH", b"RPOP"})


def changed_reads(seen: Mapping[Args, Any], writes: Iterable[Args]) -> set[Args]:
    """Return the reads in the read set `seen` that `writes` are likely to change."""
    changed: set[Args] = set()
    others: dict[Args, set[bytes]] = {}
    for write in writes:
        if write[0] in _NAMES and len(write) > 2:
            changed.update(read for read in _reads_of_items(seen, write) if read in seen)
        else:
            others.setdefault(write[3:4] if write[0] == b"EVAL" else write[1:2], set()).add(write[0])
    for read, reply in [*seen.items()] if others else ():  # another thread of a task may be reading
        if others.get(read[1:2], set()) - _harmless_writes(read, reply):
            changed.add(read)
    return changed


def _reads_of_items(seen: Mapping[Args, Any], write: Args) -> list[Args]:
    command, key = write[:2]
    names = write[_NAMES[command]]
    if command in (b"SADD", b"SREM"):
        return [(b"SMEMBERS", key), (b"SCARD", key), *[(b"SISMEMBER", key, name) for name in names]]
    if command == b"HSET":  # storing the same value again causes no conflict
        pairs = zip(names, write[3::2], strict=False)
        names = tuple(name for name, value in pairs if seen.get((b"HGET", key, name)) != value)
    expiries: list[Args] = [(b"HPEXPIRETIME", key, b"FIELDS", b"1", name) for name in names]
    if command in (b"HPEXPIRE", b"HPERSIST"):
        return expiries
    values: list[Args] = [(b"HGET", key, name) for name in names]
    if command == b"HDEL" or None in map(seen.get, values):
        values.append((b"HLEN", key))
    return [(b"HGETALL", key), *values, *expiries]


def _harmless_writes(read: Args, reply: object) -> frozenset[bytes]:
    """Return the writes to the same object that leave the reply to `read` as it is."""
    if read[0] == b"LLEN":
        return frozenset({b"LSET"})
    if read[0] == b"LINDEX" and reply is not None:
        return _AT_THE_FRONT if int(read[2]) < 0 else _AT_THE_BACK
    return frozenset()
