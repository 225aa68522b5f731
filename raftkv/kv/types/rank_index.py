"""The rank index of a large sorted set: a counted B-tree over its order rows. It exists since version 2.

The order rows are divided into *buckets* of at most `Keyspace.bucket_rows` rows. A node lists its children, which are
buckets or other nodes, with the number of members in each and the row keys that separate them. So finding a rank, or
the member at a rank, reads one node per level and part of one bucket. Each node is two rows under the set's prefix, and
most writes change only the short one::

    u  node u64  ->  MessagePack [separators, child nodes, nodes allocated]     the root is node 0
    v  node u64  ->  MessagePack [count, …]

Commands do not write these rows. They record the order rows that they add and remove in `Changes.rank_moves`. `settle`
brings the index up to date once per entry, or earlier if a command of the entry needs it.

Invariants, after `settle`:

- Every count is exact and above 0.
- A set that fits one bucket has no index, and its writes record nothing.
- Only a set written at version 1 has an oversized bucket, which is its last or only one. Searches that end there return
  None, and the caller scans instead. `kv.types.rank_migration` divides that bucket.
"""

from bisect import bisect_right
from collections.abc import Iterator
from itertools import accumulate, islice, pairwise
from typing import Final, NamedTuple

import msgspec

from raftkv.kv.rows.encoding import raise_truncated
from raftkv.kv.state.keyspace import Changes, Keyspace
from raftkv.kv.types.collection import Collection, RankMove

SCORES: Final = b"s"
SCORES_END: Final = b"t"
"""The order rows of a set lie between its prefix followed by `SCORES` and by `SCORES_END`."""

_LINKS: Final = b"u"
_COUNTS: Final = b"v"
_ROOT: Final = 0

_MIN_WIDTH: Final = 4
_NODE_BYTES: Final = 32 << 10
"""A node holds half as many children as a bucket holds rows, or fewer if its separators would exceed this size."""

_MIGRATED_BYTES: Final = 2 << 20
"""One call of `divide_oversized` stops after reading about this many bytes."""

_SEARCH_STEPS: Final = 30
"""Steps of work charged for one search, and again if it has to settle the index first."""

_encode = msgspec.msgpack.Encoder().encode
_decode_links = msgspec.msgpack.Decoder(tuple[list[bytes], list[int], int]).decode
_decode_counts = msgspec.msgpack.Decoder(list[int]).decode


class Bucket(NamedTuple):
    """The `size` order rows with start <= row < end. `rank` is that of the first one."""

    start: bytes
    end: bytes
    rank: int
    size: int


class _Node:
    """A decoded node. Child n starts at `separators[n - 1]`. `children` is empty if the children are buckets."""

    __slots__ = ("allocated", "children", "counts", "number", "relinked", "separators")

    def __init__(self, number: int, separators: list[bytes], children: list[int], counts: list[int]) -> None:
        self.number = number
        self.separators = separators
        self.children = children
        self.counts = counts
        self.allocated = 0
        """In the root: the highest node number in use so far."""
        self.relinked = False
        """Whether more than the counts has changed."""

    def bounds(self, at: int, start: bytes, end: bytes) -> tuple[bytes, bytes]:
        """Return the range of child `at`, given the node's own range."""
        separators = self.separators
        return separators[at - 1] if at else start, separators[at] if at < len(separators) else end

    def remove(self, at: int) -> None:
        """Remove child `at`. Its range passes to the previous child, or to the next one if it is the first."""
        del self.counts[at], self.children[at : at + 1], self.separators[max(at - 1, 0) : max(at, 1)]
        self.relinked = True

    def divide(self, at: int, separators: list[bytes], children: list[int], counts: list[int]) -> None:
        """Replace child `at` with several."""
        self.separators[at:at], self.children[at : at + 1], self.counts[at : at + 1] = separators, children, counts
        self.relinked = True


def _load(keys: Keyspace, prefix: bytes, number: int) -> _Node | None:
    name = number.to_bytes(8)
    links = keys.row(prefix + _LINKS + name)
    if links is None:
        return None
    try:
        separators, children, allocated = _decode_links(links)
        node = _Node(number, separators, children, _decode_counts(keys.row(prefix + _COUNTS + name) or b""))
    except msgspec.DecodeError:
        raise_truncated(links)
    node.allocated = allocated
    return node


def _child(keys: Keyspace, prefix: bytes, number: int) -> _Node:
    return _load(keys, prefix, number) or raise_truncated(b"")


# Searching


def find_bucket(keys: Keyspace, found: Collection, target: bytes | int) -> Bucket | None:
    """Return the bucket that covers `target`, which is a row key or an existing rank.

    Returns:
        None if the set is small, or if that part of it is not indexed yet.
    """
    if found.count <= keys.bucket_rows:
        return None
    prefix = found.prefix
    keys.work(_SEARCH_STEPS)
    if isinstance(keys, Changes) and prefix in keys.rank_moves:
        keys.work(_SEARCH_STEPS)
        settle(keys, prefix)
    start, end, rank = prefix + SCORES, prefix + SCORES_END, 0
    node = _load(keys, prefix, _ROOT)
    while node is not None:
        if isinstance(target, int):
            at = bisect_right([*accumulate(node.counts)], target - rank)
        else:
            at = bisect_right(node.separators, target)
        start, end = node.bounds(at, start, end)
        rank += sum(node.counts[:at])
        if not node.children:
            return Bucket(start, end, rank, node.counts[at]) if node.counts[at] <= keys.bucket_rows else None
        node = _child(keys, prefix, node.children[at])
    return None


def is_indexed(keys: Keyspace, found: Collection) -> bool:
    """Return whether the set has no oversized bucket."""
    return (
        bool(found.packed) or found.count <= keys.bucket_rows or find_bucket(keys, found, found.count - 1) is not None
    )


# Updating


def moves_of(changes: Changes, found: Collection) -> list[RankMove]:
    """Return the list in which the current command records its changes to the order rows of `found`.

    Every change must be recorded from the first one at which the set exceeds one bucket.
    """
    pending, prefix = changes.rank_moves, found.prefix
    commands = pending.setdefault(prefix, [])
    if not commands or commands[-1][0] is not found:

        def undo() -> None:
            commands.pop()
            if not commands:
                del pending[prefix]

        commands.append((found, []))
        changes.on_rollback(undo)
    return commands[-1][1]


def settle(changes: Changes, prefix: bytes) -> None:
    """Apply the recorded moves of the set with `prefix` to its index."""
    pending = changes.rank_moves
    commands = pending.pop(prefix)
    changes.on_rollback(lambda: pending.update({prefix: commands}))
    found, _ = commands[-1]
    _Update(changes, found).run([move for _, moves in commands for move in moves])


def settle_all(changes: Changes) -> None:
    """Update every index, after the last command of an entry."""
    for prefix in sorted(changes.rank_moves):
        changes.budget.begin_command()
        settle(changes, prefix)


def divide_oversized(changes: Changes, found: Collection, rows: int) -> None:
    """Index about `rows` more members of a set for which `is_indexed` has just returned False."""
    _Update(changes, found, max(rows, changes.bucket_rows)).run([(found.prefix + SCORES_END, 0)])


class _Update:
    """One update of an index. If `migrated_rows` is not 0, that many rows of an oversized bucket are divided."""

    def __init__(self, changes: Changes, found: Collection, migrated_rows: int = 0) -> None:
        self._changes = changes
        self._prefix = found.prefix
        self._count = found.count
        self._owner = Collection(found.key, 0, found.number, 0, 0, 0)  # without a type, so no bounds are cached
        self._migrated_rows = migrated_rows
        self._allocated = 0

    def run(self, moves: list[RankMove]) -> None:
        """Apply `moves`, which the order rows and the set's count already include."""
        prefix = self._prefix
        stored = _load(self._changes, prefix, _ROOT)
        if self._count <= self._changes.bucket_rows:
            if stored is not None:
                self._delete_tree(stored)
            return
        root = stored or _Node(_ROOT, [], [], [self._count - sum(change for _, change in moves)])
        self._allocated = root.allocated
        self._apply(root, prefix + SCORES, prefix + SCORES_END, moves)
        if stored is None and not root.separators:
            return  # the set awaits its migration, or this entry has deleted it
        while root.relinked and len(parts := self._cuts(root)) > 2:
            root.number = self._allocate()
            root = _Node(_ROOT, *self._write_parts(root, parts))
            root.relinked = True
        while len(root.children) == 1:
            root = _child(self._changes, prefix, root.children[0])
            self._delete(root)
            root.number, root.relinked = _ROOT, True
        root.relinked |= root.allocated != self._allocated
        root.allocated = self._allocated
        self._write(root)

    def _apply(self, node: _Node, start: bytes, end: bytes, moves: list[RankMove]) -> None:
        """Apply `moves` to `node`, which covers start <= row < end. Writes the nodes below it, but not `node`."""
        if not node.children:
            self._apply_to_buckets(node, start, end, moves)
            return
        separators = node.separators
        groups: dict[int, list[RankMove]] = {}
        for move in moves:
            groups.setdefault(bisect_right(separators, move[0]), []).append(move)
        for at in sorted(groups, reverse=True):  # changing a child shifts only those after it
            self._apply_to_child(node, at, start, end, groups[at])

    def _apply_to_child(self, node: _Node, at: int, start: bytes, end: bytes, moves: list[RankMove]) -> None:
        child = _child(self._changes, self._prefix, node.children[at])
        self._apply(child, *node.bounds(at, start, end), moves)
        if not child.counts:
            self._delete(child)
            node.remove(at)
        elif child.relinked and len(parts := self._cuts(child)) > 2:
            node.divide(at, *self._write_parts(child, parts))
        else:
            node.counts[at] = sum(child.counts)
            self._write(child)

    def _apply_to_buckets(self, node: _Node, start: bytes, end: bytes, moves: list[RankMove]) -> None:
        separators, counts, most = node.separators, node.counts, self._changes.bucket_rows
        growth: dict[int, int] = {}
        for row, change in moves:
            at = bisect_right(separators, row)
            growth[at] = growth.get(at, 0) + change
        half = most // 2
        for at in sorted(growth, reverse=True):
            size = counts[at] = counts[at] + growth[at]
            if size > most:
                if size - growth[at] <= most or self._migrated_rows:
                    self._divide_bucket(node, at, *node.bounds(at, start, end))
            elif not size:
                node.remove(at)
            elif size < half and at + 1 < len(counts) and size + counts[at + 1] <= half:
                counts[at] += counts[at + 1]
                node.remove(at + 1)

    def _divide_bucket(self, node: _Node, at: int, start: bytes, end: bytes) -> None:
        """Divide a bucket into half-full ones. The last one takes the remainder."""
        size, half = node.counts[at], self._changes.bucket_rows // 2
        rows = islice(self._changes.walk(start, end), size)
        names = self._first_names(rows) if self._migrated_rows else [name for name, _ in rows]
        cuts = range(half, len(names) - half + 1, half)
        separators = [_separator(names[cut - 1], names[cut]) for cut in cuts]
        node.divide(at, separators, [], [half] * len(cuts) + [size - half * len(cuts)])

    def _first_names(self, rows: Iterator[tuple[bytes, bytes]]) -> list[bytes]:
        names: list[bytes] = []
        size = 0
        for name, _ in islice(rows, self._migrated_rows):
            names.append(name)
            size += len(name)
            if size > _MIGRATED_BYTES and len(names) >= self._changes.bucket_rows:
                break
        self._changes.read_bytes += size
        return names

    def _cuts(self, node: _Node) -> list[int]:
        """Return the boundaries of the half-full parts into which `node` must be split; only its ends if it fits."""
        longest = max(map(len, node.separators), default=1)
        width = max(min(self._changes.bucket_rows // 2, _NODE_BYTES // longest), _MIN_WIDTH)
        size = len(node.counts)
        parts = 1 if size <= width else size // (width // 2)
        return [size * part // parts for part in range(parts + 1)]

    def _write_parts(self, node: _Node, cuts: list[int]) -> tuple[list[bytes], list[int], list[int]]:
        """Write `node` as several nodes, and return their separators, numbers and counts."""
        numbers, counts = [], []
        for low, high in pairwise(cuts):
            number = self._allocate() if low else node.number
            part = _Node(number, node.separators[low : high - 1], node.children[low:high], node.counts[low:high])
            part.relinked = True
            self._write(part)
            numbers.append(number)
            counts.append(sum(part.counts))
        return [node.separators[cut - 1] for cut in cuts[1:-1]], numbers, counts

    def _allocate(self) -> int:
        self._allocated += 1
        return self._allocated

    def _write(self, node: _Node) -> None:
        if node.relinked:
            self._put(_LINKS, node, _encode((node.separators, node.children, node.allocated)))
        self._put(_COUNTS, node, _encode(node.counts))

    def _delete(self, node: _Node) -> None:
        self._put(_LINKS, node, None)
        self._put(_COUNTS, node, None)

    def _delete_tree(self, node: _Node) -> None:
        for number in node.children:
            self._delete_tree(_child(self._changes, self._prefix, number))
        self._delete(node)

    def _put(self, kind: bytes, node: _Node, value: bytes | None) -> None:
        self._changes.put_element(self._owner, self._prefix + kind + node.number.to_bytes(8), value)


def _separator(low: bytes, high: bytes) -> bytes:
    """Return the shortest prefix of `high` that is above `low`."""
    size = min(len(low), len(high))
    differing_bits = (int.from_bytes(low[:size]) ^ int.from_bytes(high[:size])).bit_length()
    return high[: size - (differing_bits + 7) // 8 + 1]
