"""The members of sorted sets, in either of two layouts, and range queries over them. Callers need not know which.

From version 3, a small set starts *packed* into its value row (`kv.types.packed_zset`). The write that takes it beyond
that row, or beyond one bucket of a rank index, converts it for good, unless `kv.types.conversion` postpones that. Then
each member has two rows under its prefix::

    m  xxh3_64(member) member     ->  score f64      the member row, for lookups
    s  score (8, sortable) member ->  (empty)        the order row, for ranges

Both rows are always written together, with the same score. Members are ordered by score, then by their bytes. The
rows of a long member hold a stand-in (`kv.types.long_members`). Private functions here return and take those as if they
were the members.

Ranks, counts and offsets in a large set come from its index (`kv.types.rank_index`). Without one, as at version 1, they
are found by scanning.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator, Sequence
from itertools import islice
from typing import Final

from msgspec import Struct
from xxhash import xxh3_64_digest

from raftkv.kv.algorithms.floats import SCORE_BYTES, bound, decode, encode, from_sortable, sortable_after, to_sortable
from raftkv.kv.arguments import integer
from raftkv.kv.replies import fail
from raftkv.kv.rows.encoding import HASH_BYTES, SORTED_SET, raise_truncated
from raftkv.kv.state.keyspace import ROW_STEPS, Changes, Keyspace
from raftkv.kv.types import conversion, long_members, packed_zset
from raftkv.kv.types.collection import PREFIX_BYTES, Collection
from raftkv.kv.types.hash_set import charge_search, visited
from raftkv.kv.types.long_members import HEAD_BYTES
from raftkv.kv.types.rank_index import SCORES, SCORES_END, find_bucket, moves_of

MEMBERS: Final = b"m"

_SCORE_AT: Final = PREFIX_BYTES + 1
_MEMBER_AT: Final = _SCORE_AT + SCORE_BYTES
_PAGE_ROWS: Final = 512
_COMPARED_BYTES: Final = _MEMBER_AT + 32

_DECODE_SHIFT: Final = 9
"""Decoding 2**9 bytes of a packed set is one step of work."""

_BEFORE: Final = -1
_CLOSED: Final = 0
_OPEN: Final = 1
_AFTER: Final = 2

Element = tuple[bytes, float]
"""A member and its score."""


class ByRank(Struct, frozen=True, array_like=True, tag=1, gc=False):
    """The ranks from `start` to `stop`, inclusive. Negative ranks count from the end, -1 being the last."""

    start: int
    stop: int

    def within(self, count: int) -> tuple[int, int]:
        """Return the half-open range of ranks in a set of `count` members."""
        start = max(self.start + count, 0) if self.start < 0 else self.start
        stop = self.stop + count if self.stop < 0 else self.stop
        return start, min(stop, count - 1) + 1


class ByScore(Struct, frozen=True, array_like=True, tag=2, gc=False):
    """The scores from `low` to `high`. An open bound is excluded."""

    low: float
    low_open: bool
    high: float
    high_open: bool

    def rows(self, found: Collection) -> tuple[bytes, bytes]:
        """Return the half-open range of order rows."""
        prefix = found.prefix + SCORES
        low = sortable_after(self.low) if self.low_open else to_sortable(self.low)
        high = to_sortable(self.high) if self.high_open else sortable_after(self.high)
        return prefix + low, prefix + high

    def ranks(self, found: Collection) -> tuple[int, int]:
        """Return the half-open range of ranks in a packed set."""
        scores = packed_zset.scores(found.packed, found.count)
        start = (bisect_right if self.low_open else bisect_left)(scores, self.low)
        return start, max(start, (bisect_left if self.high_open else bisect_right)(scores, self.high))


class LexBound(Struct, frozen=True, array_like=True, gc=False):
    """One bound of a lexicographic range. `kind` is 0 for `[member`, 1 for `(member`, -1 for `-` and 2 for `+`."""

    kind: int
    member: bytes

    def is_above(self, member: bytes) -> bool:
        """Return whether `member` satisfies this bound, taken as the upper one."""
        if self.kind in (_BEFORE, _AFTER):
            return self.kind == _AFTER
        return member < self.member if self.kind == _OPEN else member <= self.member

    def is_below(self, member: bytes) -> bool:
        """Return whether `member` satisfies this bound, taken as the lower one."""
        if self.kind in (_BEFORE, _AFTER):
            return self.kind == _BEFORE
        return member > self.member if self.kind == _OPEN else member >= self.member


class ByMember(Struct, frozen=True, array_like=True, tag=3, gc=False):
    """The members from `low` to `high` in lexicographic order, meant for sets whose scores are all equal.

    If the scores differ, the result matches Redis: it starts at the first member, in set order, that is not below the
    range, skips the offset, and continues while members are within the range.
    """

    low: LexBound
    high: LexBound

    def is_empty(self) -> bool:
        """Return whether the range can contain no member."""
        low, high = self.low, self.high
        if low.kind in (_BEFORE, _AFTER) or high.kind in (_BEFORE, _AFTER):
            return low.kind == _AFTER or high.kind == _BEFORE
        return low.member > high.member or (low.member == high.member and _OPEN in (low.kind, high.kind))

    def rows(self, keys: Keyspace, found: Collection, score: float) -> tuple[bytes, bytes]:
        """Return the half-open range of order rows in a set whose members all have `score`. The range must not be
        empty."""
        low, high = self.low, self.high
        start, end = _rows(found)
        if low.kind != _BEFORE:
            start = _rows_from(keys, found, low.member + b"\0" * (low.kind == _OPEN), score)
        if high.kind != _AFTER:
            end = _rows_from(keys, found, high.member + b"\0" * (high.kind == _CLOSED), score)
        return start, end

    def ranks(self, keys: Keyspace, found: Collection) -> tuple[int, int] | None:
        """Return the half-open range of ranks in a packed set, or None if its scores differ."""
        members, scores = _decoded(keys, found)
        if scores[0] != scores[-1]:
            return None
        start = bisect_left(members, True, key=self.low.is_below)
        return start, bisect_left(members, True, start, key=lambda member: not self.high.is_above(member))


Span = ByRank | ByScore | ByMember
"""A range of a sorted set."""


def by_rank(start: bytes, stop: bytes) -> ByRank:
    """Parse a range of ranks."""
    return ByRank(integer(start), integer(stop))


def by_score(low: bytes, high: bytes) -> ByScore:
    """Parse a range of scores."""
    return ByScore(*bound(low), *bound(high))


def by_member(low: bytes, high: bytes) -> ByMember:
    """Parse a lexicographic range."""
    return ByMember(_lex_bound(low), _lex_bound(high))


def _lex_bound(data: bytes) -> LexBound:
    if data[:2] in (b"-", b"-\0"):
        return LexBound(_BEFORE, b"")
    if data[:2] in (b"+", b"+\0"):
        return LexBound(_AFTER, b"")
    if data[:1] not in (b"(", b"["):
        fail("min or max not valid string range item")
    return LexBound(_OPEN if data.startswith(b"(") else _CLOSED, data[1:])


# Single members


def sorted_set(keys: Keyspace, key: bytes) -> Collection | None:
    """Return the sorted set at `key`, or None.

    Raises:
        CommandError: WRONGTYPE.
    """
    return keys.collection(key, SORTED_SET)


def open_sorted_set(changes: Changes, key: bytes, adding: int) -> Collection:
    """Like `Changes.open`, for a command that puts up to `adding` members. That decides the layout of a new set."""
    found = changes.open(key, SORTED_SET)
    if not found.count and adding <= changes.bucket_rows and changes.rules.packs_small_collections:
        found.packed = packed_zset.EMPTY
    return found


def by_hash(found: Collection) -> Collection:
    """Return the member rows as a collection of their own, which is laid out like a set and can be scanned and sampled
    like one."""
    rows = Collection(found.key, found.kind, found.number, found.count, 0, found.expiry_ms, None, found.packed)
    rows.prefix += MEMBERS
    return rows


def member_at(row: bytes) -> bytes:
    """Return the member inside the key of a member row or an order row."""
    return row[_MEMBER_AT:]


def with_long_members(
    keys: Keyspace, found: Collection, rows: Iterable[tuple[bytes, bytes]]
) -> Iterable[tuple[bytes, bytes]]:
    """Return the member `rows` as they would be if long members were stored like the others."""
    if not found.first:
        return rows
    return (
        (row[: _SCORE_AT + HASH_BYTES] + long_members.read(keys, found, row), value[:SCORE_BYTES])
        if len(value) > SCORE_BYTES
        else (row, value)
        for row, value in rows
    )


def score_of(keys: Keyspace, found: Collection, member: bytes) -> float | None:
    """Return the score of `member`, or None."""
    if found.packed:
        charge_search(keys, found)
        return packed_zset.score_of(found.packed, found.count, member)
    if found.first and len(member) > HEAD_BYTES:
        row = keys.row(found.prefix + MEMBERS + long_members.id_of(keys, member))
        return None if row is None else _score(row[:SCORE_BYTES])
    row = keys.row(_member_row(found, member))
    return None if row is None else _score(row)


def _stored_name(keys: Keyspace, found: Collection, member: bytes) -> bytes:
    """Return an existing `member`, or its stand-in."""
    return _stand_in(keys, found, member, long_members.id_of(keys, member)) if len(member) > HEAD_BYTES else member


def _stand_in(keys: Keyspace, found: Collection, member: bytes, member_id: bytes) -> bytes:
    row = keys.row(found.prefix + MEMBERS + member_id) or raise_truncated(b"")
    return long_members.stand_in_for(member, row[SCORE_BYTES:], member_id)


def _resolved(keys: Keyspace, found: Collection, elements: Iterator[Element]) -> Iterator[Element]:
    """Replace the stand-ins among `elements` with their members."""
    return ((_member(keys, found, name), score) for name, score in elements) if found.first else elements


def _member(keys: Keyspace, found: Collection, name: bytes) -> bytes:
    return long_members.read(keys, found, name) if len(name) > HEAD_BYTES else name


def put(changes: Changes, found: Collection, member: bytes, before: float | None, score: float) -> None:
    """Set the score of `member`. `before` is its current score, or None if it is new."""
    if before is None:
        changes.pushed[found.key] = None
    if found.packed:
        if before is not None:
            remove(changes, found, member, before)
        _add_packed(changes, found, member, score)
    else:
        _put_rows(changes, found, member, before, score)


def _add_packed(changes: Changes, found: Collection, member: bytes, score: float) -> None:
    """Add a new member. If it does not fit, convert the set to rows."""
    packed = found.count < changes.bucket_rows and packed_zset.insert(found.packed, found.count, member, score)
    if not packed and conversion.is_postponed(changes, found, len(member)):
        packed = packed_zset.insert(found.packed, found.count, member, score, any_size=True)
    if packed:
        found.packed = packed
        found.count += 1
        return
    if changes.exempts_layout:
        changes.layout_work(ROW_STEPS * found.count)
        elements = list(zip(*_decoded(changes, found), strict=True))
    else:
        elements = _ranks(changes, found, 0, found.count, False)
    found.packed, found.count = b"", 0
    for name, number in (*elements, (member, score)):
        _put_rows(changes, found, name, None, number)


def _put_rows(changes: Changes, found: Collection, member: bytes, before: float | None, score: float) -> None:
    if len(member) > HEAD_BYTES:
        member = _put_long(changes, found, member, before, score)
    else:
        if before is not None:
            drop_order_row(changes, found, member, before)
        changes.put_element(found, _member_row(found, member), encode(score))
    if before is None:
        found.count += 1
    row = _order_row(found, member, score)
    changes.put_element(found, row, b"")
    if found.count > changes.bucket_rows or found.prefix in changes.rank_moves:
        moves_of(changes, found).append((row, 1))


def _put_long(changes: Changes, found: Collection, member: bytes, before: float | None, score: float) -> bytes:
    """Write all rows of a long member but its new order row, and return the stand-in for that."""
    member_id = long_members.id_of(changes, member)
    if before is None:
        changes.put_element(found, long_members.body_row(found, member_id), member)
        found.first += 1
    else:
        drop_order_row(changes, found, _stand_in(changes, found, member, member_id), before)
    tied = _order_row(found, member[:HEAD_BYTES], score)
    label = long_members.label_between(*long_members.neighbours(changes, found, tied, member))
    changes.put_element(found, found.prefix + MEMBERS + member_id, encode(score) + label)
    return long_members.stand_in_for(member, label, member_id)


def remove(changes: Changes, found: Collection, member: bytes, score: float) -> None:
    """Remove `member`, which has `score`."""
    _remove(changes, found, _stored_name(changes, found, member) if found.first else member, score)


def _remove(changes: Changes, found: Collection, name: bytes, score: float) -> None:
    if found.packed:
        found.packed = packed_zset.remove(found.packed, found.count, name)
    else:
        if len(name) > HEAD_BYTES:
            member_id = long_members.id_in(name)
            changes.put_element(found, long_members.body_row(found, member_id), None)
            changes.put_element(found, found.prefix + MEMBERS + member_id, None)
            found.first -= 1
        else:
            changes.put_element(found, _member_row(found, name), None)
        drop_order_row(changes, found, name, score)
    found.count -= 1


def drop_order_row(changes: Changes, found: Collection, member: bytes, score: float) -> None:
    """Delete the order row of `member` at `score`. `found.count` must still include the member."""
    row = _order_row(found, member, score)
    changes.put_element(found, row, None)
    if found.count > changes.bucket_rows or found.prefix in changes.rank_moves:
        moves_of(changes, found).append((row, -1))


def remove_all(changes: Changes, found: Collection, elements: Sequence[Element]) -> None:
    """Remove existing `elements` and save the set.

    Raises:
        CommandError: the budget is exhausted.
    """
    changes.budget.step(changes.limits.steps_per_member * len(elements))
    for member, score in elements:
        remove(changes, found, member, score)
    changes.save(found)


def remove_range(changes: Changes, found: Collection, span: Span) -> int:
    """Like `remove_all` for the members in `span`, without reading the long ones. Return their number."""
    elements = list(_range(changes, found, span, False))
    if elements:
        changes.budget.step(changes.limits.steps_per_member * len(elements))
        for name, score in elements:
            _remove(changes, found, name, score)
        changes.save(found)
    return len(elements)


def remove_whole(changes: Changes, found: Collection) -> None:
    """Delete the whole sorted set, at a bounded cost."""
    before = changes.metadata(found.key)
    if before is not None:
        changes.delete(found.key, before)


def store_charged(changes: Changes, key: bytes, elements: Sequence[Element]) -> int:
    """Like `store`, but charge for the elements, which come from the state.

    Raises:
        CommandError: the budget is exhausted.
    """
    changes.budget.step(changes.limits.steps_per_member * len(elements))
    return store(changes, key, elements)


def store(changes: Changes, key: bytes, elements: Sequence[Element]) -> int:
    """Replace `key` with a sorted set of the distinct `elements`, or delete it if there are none. Return
    their number."""
    before = changes.metadata(key)
    if before is not None:
        changes.delete(key, before)
    made = open_sorted_set(changes, key, len(elements))
    for member, score in elements:
        put(changes, made, member, None, score)
    if made.count:
        changes.save(made)
    return made.count


# Ranges


def range_elements(
    keys: Keyspace, found: Collection, span: Span, backwards: bool, offset: int = 0, limit: int = -1
) -> Iterator[Element]:
    """Iterate over the elements in `span`. With `backwards`, ranks count from the highest score.

    `offset` and `limit` apply to score and lexicographic ranges only. A negative `limit` means all; a negative `offset`
    means none.
    """
    return _resolved(keys, found, _range(keys, found, span, backwards, offset, limit))


def _range(
    keys: Keyspace, found: Collection, span: Span, backwards: bool, offset: int = 0, limit: int = -1
) -> Iterator[Element]:
    if isinstance(span, ByRank):
        return iter(_ranks(keys, found, *span.within(found.count), backwards))
    if offset < 0 or not limit:
        return iter(())
    count = found.count
    if (found.packed or offset > keys.bucket_rows) and (ranks := _indexed_ranks(keys, found, span)) is not None:
        start, stop = (count - ranks[1], count - ranks[0]) if backwards else ranks
        start += offset
        return iter(_ranks(keys, found, start, stop if limit < 0 else min(start + limit, stop), backwards))
    if isinstance(span, ByMember):
        return islice(_members(keys, found, span, backwards, offset), count if limit < 0 else min(limit, count))
    return islice(
        _scores(keys, found, span, backwards), min(offset, count), count if limit < 0 else min(offset + limit, count)
    )


def count_range(keys: Keyspace, found: Collection, span: ByScore | ByMember) -> int:
    """Return the number of members in `span`."""
    if found.packed and (ranks := _indexed_ranks(keys, found, span)) is not None:
        return ranks[1] - ranks[0]
    elements = _range(keys, found, span, False)
    count = sum(1 for _ in islice(elements, keys.bucket_rows // 8 + 1))  # a short range is quicker to scan
    if count <= keys.bucket_rows // 8:
        return count
    ranks = _indexed_ranks(keys, found, span)
    return count + sum(1 for _ in elements) if ranks is None else ranks[1] - ranks[0]


def _indexed_ranks(keys: Keyspace, found: Collection, span: ByScore | ByMember) -> tuple[int, int] | None:
    """Return the half-open range of the ranks in `span`, or None if they must be found by scanning."""
    if found.packed:
        return span.ranks(found) if isinstance(span, ByScore) else span.ranks(keys, found)
    if found.count <= keys.bucket_rows:
        return None
    if isinstance(span, ByScore):
        start, end = span.rows(found)
    else:
        (_, lowest), (_, highest) = _end(keys, found, False), _end(keys, found, True)
        if lowest != highest or span.is_empty():
            return None
        start, end = span.rows(keys, found, lowest)
    if start >= end:
        return 0, 0
    stop = _rows_before(keys, found, end)
    first = None if stop is None else _rows_before(keys, found, start)
    return None if first is None or stop is None else (first, stop)


def _rows_before(keys: Keyspace, found: Collection, row: bytes) -> int | None:
    """Return the number of order rows below `row`, or None if the index cannot supply it."""
    bucket = find_bucket(keys, found, row)
    if bucket is None:
        return None
    if isinstance(keys, Changes):  # the rows that an entry visits are charged, so they are part of the machine's rules
        return bucket.rank + sum(1 for _ in keys.elements(bucket.start, row))
    low, own, high = (
        int.from_bytes(name[:_COMPARED_BYTES].ljust(_COMPARED_BYTES, b"\0")) for name in (bucket.start, row, bucket.end)
    )
    if own - low <= high - own:  # that side probably has fewer rows
        return bucket.rank + keys.count_few(bucket.start, row)
    return bucket.rank + bucket.size - keys.count_few(row, bucket.end)


def covers_all(keys: Keyspace, found: Collection, span: Span) -> bool:
    """Return True only if `span` covers every member. False is not conclusive."""
    if isinstance(span, ByRank):
        start, stop = span.within(found.count)
        return start == 0 and stop == found.count
    if isinstance(span, ByMember):
        return span.low.kind == _BEFORE and span.high.kind == _AFTER
    if found.packed:
        return span.ranks(found) == (0, found.count)
    start_row, end_row = span.rows(found)
    first, last = _end_row(keys, found, False), _end_row(keys, found, True)
    return start_row <= first and last < end_row


def rank_of(keys: Keyspace, found: Collection, member: bytes, backwards: bool) -> int | None:
    """Return the rank of `member`, from the lowest score or with `backwards` from the highest; None if it is absent.

    Without an index it scans pages from both ends alternately, so it visits about twice the distance to the nearer end.
    """
    score = score_of(keys, found, member)
    if score is None:
        return None
    own = _order_row(found, _stored_name(keys, found, member) if found.first else member, score)
    place = packed_zset.find(found.packed, found.count, member) if found.packed else None
    rank = _rows_before(keys, found, own) if place is None else place[0]
    if rank is not None:
        return found.count - 1 - rank if backwards else rank
    start, end = _rows(found)
    before, behind = _Side(keys, start, own, False), _Side(keys, own + b"\0", end, True)
    while True:
        if before.advance():
            return found.count - 1 - before.count if backwards else before.count
        if behind.advance():
            return behind.count if backwards else found.count - 1 - behind.count


class _Side:
    """Counts the order rows on one side of a member, a page at a time, starting from the end of the set."""

    def __init__(self, keys: Keyspace, start: bytes, end: bytes, backwards: bool) -> None:
        self._keys = keys
        self._start = start
        self._end = end
        self._backwards = backwards
        self.count = 0

    def advance(self) -> bool:
        """Count one more page, and return whether the member has been reached."""
        page = list(islice(self._keys.elements(self._start, self._end, backwards=self._backwards), _PAGE_ROWS))
        self.count += len(page)
        if len(page) < _PAGE_ROWS:
            return True
        last, _ = page[-1]
        if self._backwards:
            self._end = last
        else:
            self._start = last + b"\0"
        return False


def _ranks(keys: Keyspace, found: Collection, start: int, stop: int, backwards: bool) -> list[Element]:
    """Return the elements with start <= rank < stop, scanning from the nearer end or from a bucket."""
    if start >= stop:
        return []
    rest = found.count - stop
    if found.packed:
        keys.spend(stop - start)
        members, scores = _decoded(keys, found)
        if backwards:
            members, scores = members[::-1], scores[::-1]
        return list(zip(members[start:stop], scores[start:stop], strict=False))
    skipped, descending = min(rest, start), backwards != (rest < start)
    low, high = _rows(found)
    lowest_rank = rest if backwards else start
    if skipped > keys.bucket_rows // 2 and (bucket := find_bucket(keys, found, lowest_rank)) is not None:
        low, skipped, descending = bucket.start, lowest_rank - bucket.rank, False
    keys.expect(skipped + stop - start)
    rows = keys.elements(low, high, backwards=descending)
    elements = [_element(name) for name, _ in islice(rows, skipped, skipped + stop - start)]
    if descending != backwards:
        elements.reverse()
    return elements


def _decoded(keys: Keyspace, found: Collection) -> tuple[list[bytes], Sequence[float]]:
    """Return the members and scores of a packed set."""
    if steps := len(found.packed) >> _DECODE_SHIFT:
        keys.layout_work(steps)
    return packed_zset.members(found.packed, found.count), packed_zset.scores(found.packed, found.count)


def _scores(keys: Keyspace, found: Collection, span: ByScore, backwards: bool) -> Iterator[Element]:
    start, end = span.rows(found)
    if start < end:
        for name, _ in keys.elements(start, end, backwards=backwards):
            yield _element(name)


def _members(keys: Keyspace, found: Collection, span: ByMember, backwards: bool, offset: int) -> Iterator[Element]:
    if span.is_empty():
        return
    (first, lowest), (last, highest) = _end(keys, found, False), _end(keys, found, True)
    low, high = span.low, span.high
    if found.first and lowest == highest:
        start, end = span.rows(keys, found, lowest)
        rows = keys.elements(start, end, backwards=backwards) if start < end else ()
        yield from (_element(name) for name, _ in islice(rows, min(offset, found.count), None))
        return

    def compared(name: bytes) -> bytes:
        """A stand-in compares like its member, except with a long bound."""
        return _member(keys, found, name) if max(len(low.member), len(high.member)) > HEAD_BYTES else name

    if not low.is_below(compared(last)) or not high.is_above(compared(first)):
        return
    if lowest == highest:  # never in a packed set, whose range is then found by rank
        start, end = _rows(found)
        if low.kind != _BEFORE:
            start = _order_row(found, low.member, lowest)
        if high.kind != _AFTER:
            end = _order_row(found, high.member, lowest) + b"\0"
        elements: Iterator[Element] = (_element(name) for name, _ in keys.elements(start, end, backwards=backwards))
    else:
        elements = _all(keys, found, backwards)
    begun = False
    for name, score in elements:
        member = compared(name) if found.first else name
        near, far = low.is_below(member), high.is_above(member)
        if backwards:
            near, far = far, near
        if not begun and not near:
            continue
        if not far and (not begun or not offset):
            return
        begun = True
        if offset:
            offset -= 1
        else:
            yield name, score


def _end(keys: Keyspace, found: Collection, backwards: bool) -> Element:
    """Return the first element, or with `backwards` the last."""
    if found.packed:
        return _ranks(keys, found, 0, 1, backwards)[0]
    return _element(_end_row(keys, found, backwards))


def _end_row(keys: Keyspace, found: Collection, backwards: bool) -> bytes:
    """Return the first order row, or with `backwards` the last."""
    for name, _ in keys.elements(*_rows(found), backwards=backwards):
        return name
    return raise_truncated(b"")


def elements_of(keys: Keyspace, found: Collection, *, backwards: bool = False) -> Iterator[Element]:
    """Iterate over all elements, ascending or descending."""
    return _resolved(keys, found, _all(keys, found, backwards))


def _all(keys: Keyspace, found: Collection, backwards: bool) -> Iterator[Element]:
    if found.packed and keys.exempts_layout:
        elements = list(zip(*_decoded(keys, found), strict=True))
        return visited(keys, found, reversed(elements) if backwards else elements)
    if found.packed:
        return iter(_ranks(keys, found, 0, found.count, backwards))
    return (_element(name) for name, _ in keys.elements(*_rows(found), backwards=backwards))


# Row keys


def _rows(found: Collection) -> tuple[bytes, bytes]:
    return found.prefix + SCORES, found.prefix + SCORES_END


def _member_row(found: Collection, member: bytes) -> bytes:
    return found.prefix + MEMBERS + xxh3_64_digest(member) + member


def _order_row(found: Collection, member: bytes, score: float) -> bytes:
    return found.prefix + SCORES + to_sortable(score) + member


def _rows_from(keys: Keyspace, found: Collection, member: bytes, score: float) -> bytes:
    """Return the row key that divides the members with `score` into those below `member` and the others."""
    if not found.first or len(member) <= HEAD_BYTES:
        return _order_row(found, member, score)
    tied = _order_row(found, member[:HEAD_BYTES], score)
    return tied + long_members.neighbours(keys, found, tied, member)[0] + b"\1"


def _element(name: bytes) -> Element:
    return name[_MEMBER_AT:], from_sortable(name[_SCORE_AT:_MEMBER_AT])


def _score(row: bytes) -> float:
    return decode(row) if len(row) == SCORE_BYTES else raise_truncated(row)
