"""Compares the keys of a past state with the present, and yields the changes that put the old values back.

Values are compared by content, so a key that has been put back no longer differs. No change deletes a later key or
element unless the request asks for that. A collection is read and written a step at a time.
"""

import heapq
import re
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from itertools import chain, islice, starmap
from typing import Final

import msgspec
from msgspec.structs import replace

from raftkv.backup.history import elements, files, lists, streams
from raftkv.backup.history.later import Written
from raftkv.backup.history.protocol import (
    EXPIRED,
    REMOVED,
    REPLACE_ADVICE,
    STAGING_PREFIX,
    Edit,
    Edits,
    Elements,
    Item,
    KeyChange,
    PlanRewind,
    Push,
    Step,
    StreamEnd,
    Strings,
    Words,
    joined,
)
from raftkv.backup.history.replay import Undone
from raftkv.backup.history.selection import DIRECTORIES, FILES, Matcher
from raftkv.backup.history.values import Rebuilt, Version, Versions
from raftkv.kv.rows.databases import DATABASES
from raftkv.kv.rows.encoding import (
    CHUNKED_STRING,
    HASH,
    HASH_BYTES,
    LIST,
    SET,
    SORTED_SET,
    STREAM,
    STRING,
    TYPE_NAMES,
    Value,
    decode_value,
)
from raftkv.kv.state.keyspace import Keyspace
from raftkv.kv.types import stream

STEP_ELEMENTS = 2_000
STEP_BYTES: Final = 512 << 10

_JOURNAL_PART: Final = re.compile(rb"(.*):(?:checkpoint|[0-9a-f]{16})", re.DOTALL)
_STAGED: Final = re.compile(STAGING_PREFIX + rb"[0-9a-f]{32}\Z")
_STEPS_PER_QUOTA: Final = 64
_SIGNATURE_BYTES: Final = 32
_NAMED: Final = (HASH, SET, SORTED_SET)


class Comparison:
    """Compares `past`, whose last entry is `index`, with `present`. `tick` is called often, and may raise.

    With `undone`, `past` is the state before that write, and only what the write changed goes back. With `slots`, only
    their keys are compared, so the sweep after a split is no change.
    """

    def __init__(
        self,
        request: PlanRewind,
        past: Keyspace,
        index: int,
        present: Keyspace,
        tick: Callable[[], None],
        undone: Undone | None,
        quota_bytes: int | None,
        slots: range | None = None,
    ) -> None:
        self._request = request
        self._past = past
        self._index = index
        self._present = present
        self._tick = tick
        self._undone = undone
        self._step_bytes = min(STEP_BYTES, quota_bytes // _STEPS_PER_QUOTA) if quota_bytes else STEP_BYTES
        self._matcher = Matcher(request.selection, slots)
        self._states = [past, present, *([undone.after] if undone else [])]
        self.found_write = False
        """Whether the undone write has changed anything that is selected. It is known after `items`."""

    def items(self) -> Iterator[Item]:
        """Yield the changes of all selected databases."""
        for database in filter(self._matcher.covers, range(DATABASES)):
            for keys in self._states:
                keys.select(database)
            directories, strings, size = [], Strings(database), 0
            for key, old, new, after in self._candidates():
                if key.startswith(DIRECTORIES) and not self._matcher.is_foreign(database, key):
                    directories.append(key)
                elif key.startswith(FILES) or _STAGED.search(key) or not self._matcher.covers(database, key):
                    continue
                elif old and not new and not after and self._is_plain_string(key, old):
                    self.found_write = True
                    strings.keys.append(key)
                    strings.values.append(old.data if self._request.content else b"")
                    strings.expires_ms.append(old.expiry_ms and self._past.to_wall_time(old.expiry_ms))
                    if (size := size + len(key) + len(old.data)) >= self._step_bytes or len(
                        strings.keys
                    ) >= STEP_ELEMENTS:
                        yield strings
                        strings, size = Strings(database), 0
                else:
                    yield from self._key_items(key, old, new, after)
            if strings.keys:
                yield strings
            changed = files.differences(self._matcher, self._past, self._states[-1], directories)
            self.found_write |= bool(changed)
            yield from files.changes(self._request, self._past, self._present, changed, self._undone)

    def _candidates(self) -> Iterator[tuple[bytes, Value | None, Value | None, Value | None]]:
        """Yield each key that may have to change, with its values then, now, and after the undone write."""
        if literal := self._matcher.literal_keys:
            found: Iterable[_Values] = ((key, [keys.value(key) for keys in self._states]) for key in literal)
        else:
            found = _scan_together(self._states)
        for key, values in found:
            self._tick()
            old, other = values[0], values[-1]
            # A revision says nothing about consumer groups, or about the rest of an entry that was applied in part.
            if old != other or (old and (old.type == STREAM or old.revision >= self._index)):
                yield key, old, values[1], other if self._undone else None

    def _is_plain_string(self, key: bytes, old: Value) -> bool:
        """Return whether a key that is missing now can be created together with others."""
        return (
            old.type == STRING
            and self._request.by_element
            and len(old.data) < self._step_bytes
            and not 0 < old.expiry_ms < self._present.clock_ms
            and not (self._undone and self._undone.later.of(self._past.database, key))
            and not self._is_journal_part(key)
        )

    def _is_journal_part(self, key: bytes) -> bool:
        """Return whether `key` is the snapshot or the snapshot pointer of a `Machine` or a `SyncObj`."""
        part = _JOURNAL_PART.fullmatch(key)
        return part is not None and any(_is_journal(keys, part[1]) for keys in self._states)

    def _key_items(self, key: bytes, *values: Value | None) -> Iterator[Item]:
        past, present, undone = self._past, self._present, self._undone
        old, new, after = (
            None if value is None else Version(keys, key, value, present.clock_ms, self._tick)
            for keys, value in zip((past, present, self._states[-1]), values, strict=True)
        )
        if undone and _is_same(old, after):
            return
        self.found_write = True
        shown, is_lost = old or new or after, False
        written = undone.later.of(past.database, key) if undone else None
        if undone and after and (past.database, key) in undone.later.expired and not self._request.replace:
            last = self._before_expiry(undone.later.expired[past.database, key], key, old, after)
            old, is_lost = last or old, last is None
        if old and old.type == STREAM and written and written.removed and not self._request.replace:
            old = old.without(written.removed)
        if shown is None or (_is_same(old, new) and not is_lost):
            return
        change = KeyChange(past.database, key, TYPE_NAMES[shown.type], "skip", revision=present.revision(key))
        if after and after.has_expired and not (new and new.continues(after)):
            after = None
        has_stream = any(value and value.type == STREAM for value in values)
        if old is None and not (undone or self._request.delete_new):
            yield replace(change, action="keep")
        elif self._is_journal_part(key) or (has_stream and any(_is_journal(keys, key) for keys in self._states)):
            yield replace(change, reason="a machine's journal goes back only through a restore")
        elif written and written.is_settled and not self._request.replace:
            yield replace(change, action="keep", elements=Elements(kept=1)) if new else replace(change, reason=REMOVED)
        elif is_lost:
            yield replace(change, reason=f"it was written before this write's TTL deleted it; {REPLACE_ADVICE}")
        else:
            versions = Versions(old, new, bool(undone), after, written)
            yield from _KeyPlan(self._request, change, versions, self._step_bytes, present).items()

    def _before_expiry(self, state: Keyspace | None, key: bytes, old: Version | None, after: Version) -> Version | None:
        """Return `key` as it was in `state` with its old TTL, if the undone write has changed nothing but that."""
        if state is None or old is None or not old.has_content_of(after):
            return None
        state.select(self._past.database)
        if (value := state.value(key)) is None or value.expiry_ms != after.value.expiry_ms:
            return None
        return Version(state, key, value._replace(expiry_ms=old.value.expiry_ms), self._present.clock_ms, self._tick)


class _KeyPlan:
    """Decides how one key goes back. `change` names the key."""

    def __init__(
        self, request: PlanRewind, change: KeyChange, versions: Versions, step_bytes: int, present: Keyspace
    ) -> None:
        self._step_bytes = step_bytes
        self._request = request
        self._skip = change
        self._versions = versions
        old, new, undo, after, written = versions
        self._is_untouched = undo and written is None and _is_same(after, new)
        self._is_whole = request.replace or not request.by_element
        expires_ms, self._has_expired = (old.expires_ms, old.has_expired) if old else (0, False)
        if written and written.expiry_ms is not None and not self._is_whole:  # a later TTL stays
            expires_ms = written.expiry_ms and present.to_wall_time(written.expiry_ms)
            self._has_expired &= not after
        self._change = replace(
            change,
            action="replace" if new else "create",
            expires_ms=expires_ms,
            found_expires_ms=new.expires_ms if new else 0,
        )

    def items(self) -> Iterable[Item]:
        """Return the change, and with the request's `content`, its steps."""
        old, new, undo, after, written = self._versions
        may_delete = self._is_whole or self._request.delete_new or self._is_untouched
        if old is None and may_delete:
            return [replace(self._skip, action="delete", elements=Elements(deleted=new.length if new else 0))]
        is_edited = new and new.type == HASH and not self._is_whole
        if self._has_expired or (old and old.type == HASH and not is_edited and not any(old.elements())):
            return [replace(self._skip, reason=f"{EXPIRED}, and its present value stays" if new else EXPIRED)]
        kind, *others = {version.type for version in (old, new, after) if version}
        if old and self._is_whole:
            return self._replaced(old)
        if undo and not may_delete and (others or kind == STRING or (written and written.deleted)):
            is_back = kind == STREAM and not others and new and isinstance(streams.merge(self._versions, new), Elements)
            return [] if is_back else self._skipped("it has been written since")
        if old and (others or kind == STRING):
            loses_elements = new and new.length and not may_delete
            return self._skipped("it has another type now") if loses_elements else self._replaced(old)
        if kind in _NAMED:
            return self._edited()
        if old and (source := after if undo else new) and old.has_content_of(source):
            return self._only_ttl(Elements()) or self._skipped("it has been written since")
        return self._list(may_delete) if kind == LIST else self._stream(may_delete)

    def _skipped(self, reason: str) -> list[Item]:
        return [replace(self._skip, reason=f"{reason}; {REPLACE_ADVICE}")]

    def _with_steps(self, change: KeyChange, steps: Iterable[Item]) -> Iterable[Item]:
        return chain([change], steps if self._request.content else ())

    def _only_ttl(self, counts: Elements) -> list[Item]:
        """Return the change of a collection in which no element goes back."""
        change = replace(self._change, elements=counts, in_place=True)
        if self._versions.new and change.expires_ms != change.found_expires_ms:
            return [*self._with_steps(change, [Edits([], last=True)])]
        if counts.left:
            return self._skipped("its elements have been written since")
        return [replace(change, action="keep")] if counts.kept else []

    def _edited(self) -> Iterable[Item]:
        counts, delete_new = Elements(), self._request.delete_new
        left_names: list[bytes] = []
        batches = _batches(elements.edits(self._versions, delete_new, counts, left_names), Edit.size, self._step_bytes)
        first, is_last = next(batches)
        for _ in batches:  # the counts precede the steps
            pass
        self._change = replace(self._change, left_names=tuple(left_names))
        self._skip = replace(self._skip, left_names=tuple(left_names))
        if not first:
            return self._only_ttl(counts)
        again = _batches(elements.edits(self._versions, delete_new, Elements()), Edit.size, self._step_bytes)
        steps = [Edits(first, last=True)] if is_last else (Edits(*batch) for batch in again)
        return self._with_steps(replace(self._change, elements=counts, in_place=True), steps)

    def _list(self, may_delete: bool) -> Iterable[Item]:
        old, new, _, _, written = self._versions
        step = STEP_ELEMENTS, self._step_bytes
        merged = lists.merge(self._versions) or lists.unfinished(self._versions, step)
        if (
            old
            and isinstance(merged, lists.Ends)
            and (count := lists.count_returning(old, merged, written)) is not None
        ):
            length = new.length if new else 0
            kept = lists.count_changes(old, new).deleted if new and new.continues(old) else 0
            counts = Elements(count, kept=max(kept, length + sum(merged) - old.length))
            if not (counts.kept and may_delete):
                change = replace(self._change, elements=counts, in_place=True)
                steps = _pushes(old, new, merged, written, range(length, length + count), step)
                return self._with_steps(change, steps) if count else self._only_ttl(counts)
        if old and may_delete:
            return self._replaced(old)
        if isinstance(merged, Rebuilt):
            return self._rebuilt(self._change, merged)
        return self._skipped("its old and later elements have no clear order")

    def _stream(self, may_delete: bool) -> Iterable[Item]:
        old, new = self._versions[:2]
        last = stream.format_id(max(version.header.last for version in (old, new) if version))
        self._change = replace(
            self._change, end=StreamEnd(last, new.length, len(new.groups)) if new else StreamEnd(last)
        )
        if old and (may_delete or new is None):
            return self._replaced(old)
        merged = streams.merge(self._versions, new) if new else None
        if merged is None:
            return self._skipped("its consumer groups or entry IDs have been used since")
        return self._rebuilt(self._change, merged) if isinstance(merged, Rebuilt) else self._only_ttl(merged)

    def _replaced(self, old: Version) -> Iterable[Item]:
        new, counts = self._versions.new, Elements()
        if new is None or new.type != old.type or old.type == STRING:
            counts = Elements(old.length, deleted=new.length if new else 0)
        elif old.type in _NAMED:
            batches = _batches(elements.edits(Versions(old, new), True, counts), Edit.size, self._step_bytes)
            first, is_last = next(batches)
            if is_last and not self._request.replace:  # so that a dict's watch sees only the fields that differ
                step = Step(joined(words for edit in first for words in edit.commands(self._change.kind)), last=True)
                return self._with_steps(replace(self._change, elements=counts, in_place=True), [step])
            for _ in batches:
                pass
        else:
            counts = lists.count_changes(old, new) if old.type == LIST else streams.count_changes(old, new)
        return self._rebuilt(self._change, Rebuilt(counts, old.commands))

    def _rebuilt(self, change: KeyChange, value: Rebuilt) -> Iterable[Item]:
        size = sum(map(_size, value.commands())) if self._versions.new else 0
        steps = (Step(joined(commands), last) for commands, last in _batches(value.commands(), _size, self._step_bytes))
        return self._with_steps(replace(change, elements=value.elements, copy_bytes=size), steps)


def _is_same(one: Version | None, other: Version | None) -> bool:
    if one is None or other is None:
        return one is other
    return one.expires_ms == other.expires_ms and one.has_content_of(other)


_Values = tuple[bytes, list[Value | None]]


def _scan_together(states: list[Keyspace]) -> Iterator[_Values]:
    """Yield each key of any of `states`, with its value in each. All list their keys in one order."""
    current, values = b"", list[Value | None]()
    for name, number, value in heapq.merge(*starmap(_live_values, enumerate(states))):
        if name != current:
            if values:
                yield current[HASH_BYTES:], values
            current, values = name, [None] * len(states)
        values[number] = value
    if values:
        yield current[HASH_BYTES:], values


def _live_values(number: int, keys: Keyspace) -> Iterator[tuple[bytes, int, Value]]:
    start = len(keys.space.values)
    for name, row in keys.scan(0):
        if not 0 < (value := decode_value(row)).expiry_ms < keys.clock_ms:
            yield name[start:], number, keys.joined(row) if value.type == CHUNKED_STRING else value


def _pushes(
    old: Version, new: Version | None, ends: lists.Ends, written: Written | None, lengths: range, step: tuple[int, int]
) -> Iterator[Push]:
    def batches() -> Iterator[tuple[list[bytes], bool]]:
        for left in True, False:
            for batch in lists.steps(old, ends, left, step):
                if items := [*lists.returning(batch, written)]:
                    yield items, left

    is_first = {hash(items[0]) for items, _ in batches()}.__contains__
    copies = Counter(filter(is_first, map(hash, new.items() if new else ())))
    length = lengths.start
    for items, left in batches():
        yield Push(items, left, length, last=length + len(items) == lengths.stop, copies=copies[hash(items[0])])
        length += len(items)
        copies.update(filter(is_first, map(hash, items)))


def _size(words: Words) -> int:
    return sum(map(len, words)) + 8 * len(words)


def _batches[Each](
    parts: Iterable[Each], size_of: Callable[[Each], int], step_bytes: int
) -> Iterator[tuple[list[Each], bool]]:
    """Split `parts` into at least one batch that fits a write, and yield each with whether it is the last."""
    batch: list[Each] = []
    total = 0
    for part in parts:
        size = size_of(part)
        if batch and (len(batch) >= STEP_ELEMENTS or total + size > step_bytes):
            yield batch, False
            batch, total = [], 0
        batch.append(part)
        total += size
    yield batch, True


def _is_journal(keys: Keyspace, key: bytes) -> bool:
    value = keys.value(key)
    if value is None or value.type != STREAM or (found := stream.find(keys, key)) is None:
        return False
    for _, fields in islice(stream.entries(keys, found, found.last, found.last), 1):
        if len(fields) == 2 and fields[0] == b"records":
            for start in (0, _SIGNATURE_BYTES):
                with suppress(ValueError):
                    return bool(msgspec.msgpack.decode(fields[1][start:], type=dict[str, bytes]))
    return False
