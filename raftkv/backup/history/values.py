"""The versions of one key that a rewind compares, and the commands that build a value from nothing."""

from collections.abc import Callable, Iterable, Iterator
from functools import cached_property
from itertools import zip_longest
from typing import NamedTuple, cast

from raftkv.backup.history.later import Written
from raftkv.backup.history.protocol import Edit, Element, Elements, Words
from raftkv.backup.history.removals import Removed
from raftkv.kv.rdb.stream_dump import group_content
from raftkv.kv.rdb.stream_format import GroupContent, StreamContent, encode_stream_dump
from raftkv.kv.rows.encoding import HASH, LIST, SORTED_SET, STREAM, STRING, TYPE_NAMES, Value
from raftkv.kv.state.keyspace import Keyspace
from raftkv.kv.types import hash_set, hash_ttl, stream, zset
from raftkv.kv.types.collection import Collection, decode_collection
from raftkv.kv.types.list import between
from raftkv.kv.types.stream_groups import all_groups

Entry = tuple[stream.Id, stream.Fields]


class Version:
    """The `value` of `key` in the state `keys`. `tick` is called for each element that is read, and may raise."""

    def __init__(self, keys: Keyspace, key: bytes, value: Value, now_ms: int, tick: Callable[[], None]) -> None:
        self._keys = keys
        self._key = key
        self._now_ms = now_ms
        self._tick = tick
        self.value = value
        self.type = value.type
        self.expires_ms = value.expiry_ms and keys.to_wall_time(value.expiry_ms)
        self.has_expired = 0 < value.expiry_ms < now_ms
        self.removed: Removed | None = None
        """The entries of a stream that it is read without."""

    @cached_property
    def collection(self) -> Collection:
        """The header of any value but a string."""
        return decode_collection(self._key, self.value)

    @cached_property
    def header(self) -> stream.Stream:
        """The counters of a stream."""
        return cast("stream.Stream", stream.find(self._keys, self._key))

    @cached_property
    def groups(self) -> list[GroupContent]:
        """The consumer groups of a stream."""
        groups = [group_content(self._keys, group) for group in all_groups(self._keys, self.header)]
        return [*map(self.removed.without_acknowledged, groups)] if self.removed else groups

    @property
    def length(self) -> int:
        """The number of elements; 0 for a string."""
        return 0 if self.type == STRING else self.header.length if self.type == STREAM else self.collection.count

    def without(self, removed: Removed) -> Version:
        """Return this stream without the entries that are `removed`. Its `length` still counts them."""
        version = Version(self._keys, self._key, self.value, self._now_ms, self._tick)
        version.removed, version.expires_ms, version.has_expired = removed, self.expires_ms, self.has_expired
        return version

    def continues(self, other: Version) -> bool:
        """Return whether both are versions of one collection, which was not deleted in between."""
        return self.type == other.type != STRING and self.collection.number == other.collection.number

    def _ticking[Each](self, found: Iterable[Each]) -> Iterator[Each]:
        for each in found:
            self._tick()
            yield each

    def elements(self) -> Iterator[tuple[bytes, Element]]:
        """Yield the elements of a hash, set or sorted set that have not expired by now."""
        if self.type == SORTED_SET:
            for name, score in self._ticking(zset.elements_of(self._keys, self.collection)):
                yield name, (b"%r" % score, 0)
            return
        for name, value in self._ticking(hash_set.items(self._keys, self.collection)):
            if element := self._unless_expired(name, value):
                yield name, element

    def element(self, name: bytes) -> Element | None:
        """Return one of `elements`, or None."""
        if self.type == SORTED_SET:
            score = zset.score_of(self._keys, self.collection, name)
            return None if score is None else (b"%r" % score, 0)
        value = hash_set.value_of(self._keys, self.collection, name)
        return None if value is None else self._unless_expired(name, value)

    def _unless_expired(self, name: bytes, value: bytes) -> Element | None:
        if self.type != HASH:
            return b"", 0
        due_ms = hash_ttl.due_ms(self._keys, self.collection, name)
        return None if 0 < due_ms < self._now_ms else (value, due_ms and self._keys.to_wall_time(due_ms))

    def items(self, start: int = 0, stop: int | None = None, *, backwards: bool = False) -> Iterator[bytes]:
        """Iterate over a slice of a list."""
        stop = self.length if stop is None else stop
        found = between(self._keys, self.collection, start, stop, backwards=backwards) if start < stop else ()
        return self._ticking(found)

    def entries(self) -> Iterator[Entry]:
        """Iterate over the entries of a stream."""
        found = self._ticking(stream.entries(self._keys, self.header, stream.LEAST_ID, stream.GREATEST_ID))
        return (entry for entry in found if not (self.removed and self.removed.has_entry(entry[0])))

    def entry(self, entry_id: stream.Id) -> stream.Fields | None:
        """Return the fields of an entry of a stream, or None."""
        if self.removed and self.removed.has_entry(entry_id):
            return None
        return stream.find_entry(self._keys, self.header, entry_id)

    def commands(self) -> Iterator[Words]:
        """Iterate over the commands that build the value, one for each element."""
        if self.type == STRING:
            return iter([(b"SET", self.value.data)])
        if self.type == LIST:
            return ((b"RPUSH", item) for item in self.items())
        if self.type == STREAM:
            header = self.header
            return stream_commands(self.groups, self.entries(), header.last, header.added, header.deleted)
        kind = TYPE_NAMES[self.type]
        return (words for name, element in self.elements() for words in Edit(name, None, element).commands(kind))

    def has_content_of(self, other: Version) -> bool:
        """Return whether both are equal, but for the key's TTL and the order of a hash or set."""
        if self.type != other.type:
            return False
        if self.type in (STRING, LIST, STREAM):
            return all(one == its for one, its in zip_longest(self.commands(), other.commands()))
        both = (self, other), (other, self)
        return all(second.element(name) == element for first, second in both for name, element in first.elements())


def stream_commands(
    groups: list[GroupContent], entries: Iterable[Entry], last: stream.Id, added: int, deleted: stream.Id
) -> Iterator[Words]:
    """Yield commands that create a stream with its consumer groups, add the entries, and set its counters."""
    yield b"RESTORE", b"0", encode_stream_dump(StreamContent([], stream.LEAST_ID, stream.LEAST_ID, 0, groups))
    for entry_id, fields in entries:
        yield b"XADD", stream.format_id(entry_id), *fields
    yield b"XSETID", stream.format_id(last), b"ENTRIESADDED", b"%d" % added, b"MAXDELETEDID", stream.format_id(deleted)


class Versions(NamedTuple):
    """A key at the moment and in the present. To `undo` a write, also just `after` it, and what was `written` since."""

    old: Version | None
    new: Version | None
    undo: bool = False
    after: Version | None = None
    written: Written | None = None


class Rebuilt(NamedTuple):
    """A value that takes the place of the present one. `commands` builds it, and can be called repeatedly."""

    elements: Elements
    commands: Callable[[], Iterator[Words]]
