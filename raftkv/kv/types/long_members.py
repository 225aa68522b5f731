"""The sorted set members that are too long for a row key. They exist since version 5.

Such a member is stored once, and its other rows hold a *stand-in* of bounded length::

    l  id                 ->  the member              the body row; id is xxh3_64(member) sha256(member)
    m  id                 ->  score f64, label        the member row
    s  score  stand-in    ->  (empty)                 the order row; the stand-in is  head  label  0x00  id

So ranks, counts, removals and changes of score read no body. `Collection.first` counts the long members.

The *head* is the first `HEAD_BYTES` of the member, and no other member is longer. It orders the stand-in among those,
and among the stand-ins with another head. Members with the same score and head are *tied*, and the *label* orders them.
It is a sequence of u64 digits, chosen between the labels of the neighbours, which a binary search finds.

Invariant: stand-ins and short members with the same score are in the order of the members. All of this is a machine
rule. `kv.types.zset` writes the rows and counts the members.
"""

from hashlib import sha256
from typing import Final

from xxhash import xxh3_64_digest

from raftkv.kv.algorithms.floats import SCORE_BYTES
from raftkv.kv.rows.encoding import HASH_BYTES, raise_truncated
from raftkv.kv.state.keyspace import NAME_SHIFT, Keyspace
from raftkv.kv.types.collection import PREFIX_BYTES, Collection

HEAD_BYTES: Final = 64 << 10
"""A longer member is *long*, and a longer name in an order row is a stand-in."""

_BODIES: Final = b"l"

_ID_BYTES: Final = HASH_BYTES + 32
_LABEL_AT: Final = PREFIX_BYTES + 1 + SCORE_BYTES + HEAD_BYTES
_LABEL_END: Final = -1 - _ID_BYTES

_DIGIT_BYTES: Final = 8
_FIRST_DIGIT: Final = (1 << 63).to_bytes(_DIGIT_BYTES)
"""Digits count up and down from here, so none ever starts with 0x00 or 0xFF."""


def id_of(keys: Keyspace, member: bytes) -> bytes:
    """Return the id of a long member, and charge for hashing it."""
    keys.work(len(member) >> NAME_SHIFT)
    return xxh3_64_digest(member) + sha256(member).digest()


def stand_in_for(member: bytes, label: bytes, member_id: bytes) -> bytes:
    """Return the stand-in of a long `member`."""
    return b"".join((member[:HEAD_BYTES], label, b"\0", member_id))


def id_in(stand_in: bytes) -> bytes:
    """Return the id at the end of a stand-in, an order row or a member row."""
    return stand_in[-_ID_BYTES:]


def body_row(found: Collection, member_id: bytes) -> bytes:
    """Return the key of the row that holds a long member."""
    return found.prefix + _BODIES + member_id


def read(keys: Keyspace, found: Collection, name: bytes) -> bytes:
    """Return the member whose id ends `name`, and charge for visiting it."""
    member = _body(keys, found, name)
    keys.visit(len(member))
    return member


def _body(keys: Keyspace, found: Collection, name: bytes) -> bytes:
    member = keys.row(body_row(found, id_in(name))) or raise_truncated(b"")
    keys.read_bytes += len(member)
    return member


def neighbours(keys: Keyspace, found: Collection, tied: bytes, member: bytes) -> tuple[bytes, bytes | None]:
    """Find the place of `member` among the order rows that continue `tied`, which ends with its head.

    Returns:
        The label of the last member below it (empty if there is none), and that of the next (None if there is none).
    """
    below, above = b"", None
    start, end = tied + b"\0", tied + b"\xff"
    while (first := _edge(keys, start, end, False)) is not None:
        last = _edge(keys, start, end, True) or first
        if above is None and not below:  # most members go after the last one
            probe = last
        else:
            probe = _edge(keys, tied + _halfway(_label(first), _label(last)), end, False) or last
        other = _body(keys, found, probe)
        keys.visit_value(len(other))
        if other < member:
            below, start = _label(probe), probe + b"\0"
        else:
            above, end = _label(probe), probe
    return below, above


def _edge(keys: Keyspace, start: bytes, end: bytes, backwards: bool) -> bytes | None:
    return next((row for row, _ in keys.elements(start, end, backwards=backwards)), None)


def _label(order_row: bytes) -> bytes:
    return order_row[_LABEL_AT:_LABEL_END]


def _halfway(low: bytes, high: bytes) -> bytes:
    """Return the mean of two labels, read as fractions."""
    size = max(len(low), len(high))
    total = int.from_bytes(low.ljust(size, b"\0")) + int.from_bytes(high.ljust(size, b"\0"))
    return (total >> 1).to_bytes(size)


def label_between(low: bytes, high: bytes | None) -> bytes:
    """Return a label between two `neighbours`. An ascending or descending run of insertions adds one digit at most."""
    for end in range(_DIGIT_BYTES, len(low) + 1, _DIGIT_BYTES):
        label = _plus(low[:end], 1)
        if high is None or label < high:
            return label
    if high is not None and high.startswith(low):
        return _plus(high[: len(low) + _DIGIT_BYTES], -1)
    return low + _FIRST_DIGIT


def _plus(label: bytes, amount: int) -> bytes:
    return (int.from_bytes(label) + amount).to_bytes(len(label))
