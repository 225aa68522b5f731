"""A running hash of everything that the state machine writes, used to detect diverged replicas immediately.

The digest after an entry is the xxh3-128 of the previous digest and the entry's effects: the ranges that it clears, and
its rows in the order of their first change. Lengths are included, so different effects never hash the same bytes.
Replicas with equal digests at an index hold the same state; replicas with different digests diverged at or before that
index.

This module only computes and compares. `replica.consistency_check` acts on a mismatch.
"""

import struct
from collections import Counter, deque
from collections.abc import Mapping, Sequence
from typing import Final

from msgspec import Struct
from xxhash import xxh3_128, xxh3_128_digest

from raftkv.kv.rows.store import Ranges, Writes

EMPTY: Final = bytes(16)
"""The digest of the empty state."""

Pair = tuple[int, bytes]
"""(applied index, digest)."""

_DELETED: Final = 0xFFFFFFFF

_LONG_BYTES: Final = 1 << 10
"""Parts of at least this average size are hashed one by one, which is faster than joining them and gives the same
result."""

_JOINED_PARTS: Final = 16_384
"""The most parts that are joined at once. Joining holds the GIL, and takes 80 bytes of memory for each part."""


def advance(digest: bytes, about: bytes, cleared: Ranges, writes: Writes) -> bytes:
    """Return the digest after an entry.

    Args:
        digest: the digest before the entry.
        about: the entry's metadata, in a self-delimiting encoding.
        cleared: the ranges deleted before `writes`.
        writes: the rows written; their order matters.
    """
    values = [*filter(None, writes.values())]
    sizes = [_DELETED if value is None else len(value) for value in writes.values()]
    lengths = struct.pack(f"<{2 * len(writes) + 2}I", len(cleared), len(writes), *map(len, writes), *sizes)
    ranges = [struct.pack("<II", len(start), len(end)) + start + end for start, end in cleared] if cleared else ()
    parts = [digest, about, lengths, *ranges, *writes, *values]
    count = len(parts)
    short = sum(map(len, values)) < _LONG_BYTES * count
    if short and count <= _JOINED_PARTS:
        return xxh3_128_digest(b"".join(parts))
    hashed = xxh3_128()
    if short:
        for start in range(0, count, _JOINED_PARTS):
            hashed.update(b"".join(parts[start : start + _JOINED_PARTS]))
    else:
        for part in parts:
            hashed.update(part)
    return hashed.digest()


class DigestRing:
    """A bounded history of digests.

    It keeps the newest `size`, plus `size` older ones at multiples of `stride`, so that a lagging node still has an
    index in common with the others.
    """

    def __init__(self, size: int = 128, stride: int = 128) -> None:
        self._stride = stride
        self._recent: deque[Pair] = deque(maxlen=size)
        self._sparse: deque[Pair] = deque(maxlen=size)

    def add(self, index: int, digest: bytes) -> None:
        """Record the digest at `index`. Indices must increase."""
        pair = index, digest
        self._recent.append(pair)
        if index % self._stride == 0:
            self._sparse.append(pair)

    def pairs(self) -> list[Pair]:
        """Return all recorded pairs, oldest first."""
        oldest = self._recent[0][0] if self._recent else 0
        return [pair for pair in self._sparse if pair[0] < oldest] + list(self._recent)

    def report(self, count: int) -> list[Pair]:
        """Return at most `count` pairs to send to peers, oldest first: half are the newest, half are spread over the
        past."""
        recent = list(self._recent)[-max(count - count // 2, 1) :]
        oldest = recent[0][0] if recent else 0
        older = [pair for pair in self._sparse if pair[0] < oldest]
        return (older[-(count - len(recent)) :] if count > len(recent) else []) + recent


class Verdict(Struct, frozen=True):
    """The finding that replicas have diverged.

    `index` is the first index at which they are known to differ. `wrong` lists the nodes that differ from the majority,
    sorted. It is empty if no majority agrees, in which case the correct state is unknown.
    """

    index: int
    wrong: tuple[str, ...]


def verdict(reports: Mapping[str, Sequence[Pair]], members: Sequence[str]) -> Verdict | None:
    """Compare the digests that nodes have reported.

    Args:
        reports: each node's (index, digest) pairs.
        members: the nodes that vote. A majority is more than half of them, whether or not they reported. Other nodes
            are checked, but do not vote.

    Returns:
        None if no two reports differ at the same index.
    """
    reported = set().union(*reports.values())
    if len(dict(reported)) == len(reported):
        return None  # the normal case: one digest per index
    at: dict[int, dict[str, bytes]] = {}
    for node, pairs in reports.items():
        for index, digest in pairs:
            at.setdefault(index, {})[node] = digest
    diverged = [index for index in sorted(at) if len(set(at[index].values())) > 1]
    if not diverged:
        return None
    wrong: set[str] = set()
    for index in diverged:
        digest, votes = max(
            Counter(at[index][node] for node in members if node in at[index]).items(), key=_votes, default=(b"", 0)
        )
        if 2 * votes > len(members):
            wrong.update(node for node, other in at[index].items() if other != digest)
    return Verdict(diverged[0], tuple(sorted(wrong)))


def _votes(item: tuple[bytes, int]) -> tuple[int, bytes]:
    return item[1], item[0]
