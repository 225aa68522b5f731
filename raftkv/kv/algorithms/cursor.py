"""Cursor paging over rows in hash order: keys for SCAN, and elements for HSCAN, SSCAN and ZSCAN.

A cursor is the upper 52 bits of the next name's hash. It needs no state on the node, is valid on every node, and
survives clients that store numbers as doubles. Names that share these 52 bits are always returned by the same call. A
name that exists throughout a scan is returned exactly once.
"""

import struct
from collections.abc import Callable, Iterable, Sequence
from typing import Final

from msgspec import Struct

from raftkv.kv.algorithms.glob import Pattern
from raftkv.kv.arguments import SYNTAX_ERROR, integer
from raftkv.kv.replies import fail
from raftkv.kv.rows.encoding import HASH_BYTES
from raftkv.kv.state.keyspace import Keyspace
from raftkv.kv.types.collection import Collection
from raftkv.kv.types.hash_set import rows_of

DEFAULT_COUNT: Final = 10
MAX_COUNT: Final = 1000
"""COUNT is only a hint, and is capped at this many rows."""

SMALL: Final = 128
"""A collection of up to this many elements is returned in one call, as in Redis. So is a packed one."""

MAX_STEPS: Final = 4 << 20
"""A call stops once its bytes read plus its pattern-matching steps exceed this, but always visits at least one row."""

MAX_PATTERN_BYTES: Final = 4096

MATCHED_SHIFT: Final = 9
"""2**9 pattern-matching steps cost as much as visiting one element."""

_SHORT_PATTERN_BYTES: Final = 64
_COMPILE_STEPS: Final = 15
"""The work of compiling one byte of a longer pattern. Short ones are mostly found in the cache of
regular expressions."""

_BUCKET_BITS: Final = 52
_BUCKET_SHIFT: Final = 64 - _BUCKET_BITS

_u64 = struct.Struct(">Q")

_Rows = Iterable[tuple[bytes, bytes]]


class Options(Struct, frozen=True):
    """The options of a scan. `pattern` and `of_type` are None if there is no such filter."""

    count: int = DEFAULT_COUNT
    pattern: bytes | None = None
    of_type: str | None = None


def read_options(options: Sequence[bytes], *, typed: bool = False) -> Options:
    """Parse COUNT and MATCH, and TYPE if `typed`. Raises `CommandError` for anything else."""
    count = DEFAULT_COUNT
    pattern: bytes | None = None
    kind: str | None = None
    for position in range(0, len(options), 2):
        option = options[position].upper()
        if position + 1 == len(options):
            fail(SYNTAX_ERROR)
        argument = options[position + 1]
        if option == b"COUNT":
            count = integer(argument)
            if count < 1:
                fail(SYNTAX_ERROR)
        elif option == b"MATCH":
            check_pattern(argument)
            pattern = None if argument == b"*" else argument
        elif option == b"TYPE" and typed:
            kind = argument.lower().decode("latin-1")
        else:
            fail(SYNTAX_ERROR)
    return Options(count, pattern, kind)


def check_pattern(data: bytes) -> None:
    """Raise `CommandError` if a pattern is too long."""
    if len(data) > MAX_PATTERN_BYTES:
        fail(f"pattern is longer than {MAX_PATTERN_BYTES} bytes")


def first_hash(cursor: int) -> int | None:
    """Return the hash at which a scan resumes, or None if the cursor is past the end."""
    return None if cursor >> _BUCKET_BITS else cursor << _BUCKET_SHIFT


def compiled(keys: Keyspace, match: bytes) -> Pattern:
    """Compile the pattern `match`, and charge for that."""
    keys.work(len(match) if len(match) <= _SHORT_PATTERN_BYTES else _COMPILE_STEPS * len(match))
    return Pattern(match)


def page(
    keys: Keyspace, rows: Iterable[tuple[bytes, bytes]], prefix_bytes: int, count: int, match: bytes | None
) -> tuple[bytes, list[tuple[bytes, bytes]]]:
    """Read one page of `rows`. Each row key is a prefix of `prefix_bytes`, a hash and a name.

    Returns:
        The next cursor, and the (name, value) pairs that match.

    Raises:
        CommandError: inside a transaction, pattern matching exhausts the budget.
    """
    pattern = None if match is None else compiled(keys, match)
    found: list[tuple[bytes, bytes]] = []
    steps = 0
    last_bucket = -1
    most, counts_names = min(count, MAX_COUNT), keys.rules.counts_name_bytes
    for visited, (row, value) in enumerate(rows):
        bucket: int = _u64.unpack_from(row, prefix_bytes)[0] >> _BUCKET_SHIFT
        if visited and bucket != last_bucket and (visited >= most or steps > MAX_STEPS):
            return b"%d" % bucket, found
        name = row[prefix_bytes + HASH_BYTES :]
        steps += len(value) + len(name) * counts_names
        if pattern is not None:
            cost = pattern.cost(name)
            keys.spend(cost >> MATCHED_SHIFT)
            steps += cost
        last_bucket = bucket
        if pattern is None or pattern.matches(name):
            found.append((name, value))
    return b"0", found


def scan_elements(
    keys: Keyspace,
    collection: Collection,
    cursor: int,
    options: Sequence[bytes],
    resolve: Callable[[_Rows], _Rows] = iter,
) -> tuple[bytes, list[tuple[bytes, bytes]]]:
    """Run one call of HSCAN, SSCAN or ZSCAN. `options` are parsed only here, because Redis ignores them for a missing
    key. `resolve` puts the names into element rows that only refer to them.

    Returns:
        The next cursor, and the (name, value) pairs of the elements.

    Raises:
        CommandError: the options are invalid.
    """
    read = read_options(options)
    start = first_hash(cursor)
    if start is None:
        return b"0", []
    first = collection.prefix + _u64.pack(start)
    if collection.packed:
        return _packed_page(keys, collection, first, read.pattern, read.count)
    most = SMALL if collection.count <= SMALL else read.count
    return page(keys, resolve(keys.elements(first, collection.end)), len(collection.prefix), most, read.pattern)


def _packed_page(
    keys: Keyspace, collection: Collection, first: bytes, match: bytes | None, count: int
) -> tuple[bytes, list[tuple[bytes, bytes]]]:
    """Page by hash, so that a cursor means the same in both layouts, but list the page in the order of insertion."""
    rows = [row for row in rows_of(keys, collection, count) if row[0] >= first]
    place, found = page(keys, sorted(rows), len(collection.prefix), MAX_COUNT, match)
    names = {name for name, _ in found}
    name_at = len(collection.prefix) + _u64.size
    return place, [(name, value) for row, value in rows if (name := row[name_at:]) in names]
