"""DUMP and RESTORE, in Redis's payload format (`kv.rdb`), so that data can move between Redis and raftkv.

RESTORE is logged with its payload as sent, and every replica decodes it. A small compressed payload can produce a large
value, so decoding is charged to the budget.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import chain
from typing import ClassVar, Final

from raftkv.kv.arguments import INT64_MAX, SYNTAX_ERROR, integer
from raftkv.kv.command import MAX_REPLY_BYTES, Command, Read, Write
from raftkv.kv.commands.declaration import NONDETERMINISTIC, Family
from raftkv.kv.commands.hashes import SetFields
from raftkv.kv.commands.lists import ListPush
from raftkv.kv.commands.sets import AddMembers
from raftkv.kv.commands.strings import MAX_STRING_BYTES
from raftkv.kv.key_events import EventClass, Events, Outcome
from raftkv.kv.limits.cost_limits import MAX_STEPS
from raftkv.kv.limits.size_limits import SIZE_LIMITS
from raftkv.kv.rdb.format import Content, decode_dump, encode_dump
from raftkv.kv.rdb.stream_dump import stream_content, write_stream
from raftkv.kv.rdb.stream_format import StreamContent, decode_stream_dump, encode_stream_dump, is_stream_dump
from raftkv.kv.replies import OK, Reply, fail
from raftkv.kv.rows.encoding import HASH, LIST, SET, SORTED_SET, STATE_LAYOUT, STATE_ROW, STREAM, STRING, Value
from raftkv.kv.state.keyspace import ELEMENTS_PER_COMMAND, Changes, Keyspace
from raftkv.kv.types.collection import Collection, decode_collection
from raftkv.kv.types.hash_set import check_names, live_fields, members
from raftkv.kv.types.hash_ttl import set_field_expiry
from raftkv.kv.types.list import between
from raftkv.kv.types.zset import ByRank, range_elements, store
from raftkv.kv.versions import FIRST_VERSION

FAMILY: Final = Family("generic")


_LONGEST_NUMBER: Final = 21
"""Longer arguments are truncated to this length, at which they are still invalid integers."""
_CHECKSUM_SHIFT: Final = 7
"""Checksumming 2**7 bytes costs as much as visiting one element."""

_WRONG_TTL: Final = "Invalid TTL value, must be >= 0"


class Dump(Read, frozen=True, array_like=True, gc=False, tag=51):
    """DUMP. Replies with the payload, or nil."""

    key: bytes

    def read(self, keys: Keyspace) -> Reply:
        value = keys.value(self.key)
        if value is None:
            return None
        if value.type == STREAM:
            return _dumped_stream(keys, self.key)
        content = _content(keys, self.key, value)
        if not content.elements:  # all fields of the hash have expired
            return None
        keys.spend(sum(map(len, content.elements)) >> _CHECKSUM_SHIFT)
        return encode_dump(content)


FAMILY.declare(
    "dump",
    2,
    "readonly",
    lambda args: Dump(args[1]),
    "Serialize a value for RESTORE",
    since="2.6.0",
    tips=NONDETERMINISTIC,
    differs="writes the format of Redis 7.0, which omits the TTLs of hash fields; a stream with a field or value "
    "of exactly 16,378 or 2,097,146 bytes loads only in recent servers; at most "
    f"{MAX_REPLY_BYTES >> 20} MiB",
)


class Restore(Write, frozen=True, array_like=True, gc=False, tag=52):
    """RESTORE. As in Redis, `ttl` is parsed only after the check for an existing key. With `absolute` it is a Unix time
    in ms."""

    logged_as: ClassVar[str] = "RESTORE"
    slow: ClassVar[bool] = True
    recreates = True
    replaces = True

    key: bytes
    ttl: bytes
    data: bytes
    replace: bool
    absolute: bool

    def apply(self, changes: Changes) -> Reply:
        before = changes.metadata(self.key)
        if before is not None and not self.replace:
            fail("Target key name already exists.", "BUSYKEY")
        ttl_ms = integer(self.ttl)
        if ttl_ms < 0:
            fail(_WRONG_TTL)
        changes.budget.step(0)
        sizes = changes.limits
        limits = sizes.string_bytes, sizes.elements, changes.budget.step, changes.work, sizes.lzf_tokens
        decode = decode_stream_dump if is_stream_dump(self.data, changes.version) else decode_dump
        content = decode(self.data, *limits, changes.version)
        due_ms = ttl_ms + (0 if self.absolute or not ttl_ms else changes.clock_ms)
        if due_ms > INT64_MAX:
            fail(_WRONG_TTL)
        if due_ms and self.absolute:
            due_ms = changes.to_log_time(due_ms)
        if before is not None:
            changes.delete(self.key, before)
        if 0 < due_ms <= changes.clock_ms:
            return OK
        if isinstance(content, StreamContent):
            write_stream(changes, self.key, content)
        else:
            changes.budget.step(len(content.elements))
            changes.budget.write(self.key, sum(map(len, content.elements)))
            _write(changes, self.key, content)
        made = changes.value(self.key, joined=False)
        if due_ms and made is not None:
            changes.put(self.key, made.type, made.data, due_ms, made)
        return OK

    def events(self, outcome: Outcome) -> Events:
        return outcome.stored(EventClass.GENERIC, "restore")


def _content(keys: Keyspace, key: bytes, value: Value) -> Content:
    """Read the whole `value` of `key`."""
    if value.type == STRING:
        return Content(STRING, [value.data])
    collection = decode_collection(key, value)
    if value.type == SORTED_SET:
        elements = list(range_elements(keys, collection, ByRank(0, -1), backwards=False))
        return Content(SORTED_SET, _bounded(keys, (member for member, _ in elements)), [score for _, score in elements])
    return Content(value.type, _bounded(keys, _ELEMENTS[value.type](keys, collection)))


def _dumped_stream(keys: Keyspace, key: bytes) -> bytes:
    data = encode_stream_dump(stream_content(keys, key, keys.limits.reply_bytes), _machine_version(keys))
    keys.spend(len(data) >> _CHECKSUM_SHIFT)
    return data


def _machine_version(keys: Keyspace) -> int:
    """Return the version in force. Even outside the log, DUMP must write what this cluster's RESTORE accepts."""
    if isinstance(keys, Changes):
        return keys.version
    row = keys.row(STATE_ROW)
    return FIRST_VERSION if row is None else int(STATE_LAYOUT.unpack(row)[-2])


def _bounded(keys: Keyspace, elements: Iterable[bytes]) -> list[bytes]:
    found = []
    size = 0
    for element in elements:
        size += len(element)
        if size > keys.limits.reply_bytes:
            fail(f"DUMP found more than {keys.limits.reply_bytes} bytes; read the value in parts")
        found.append(element)
    return found


def _fields(keys: Keyspace, collection: Collection) -> Iterator[bytes]:
    return chain.from_iterable(live_fields(keys, collection))


_ELEMENTS: Final[dict[int, Callable[[Keyspace, Collection], Iterator[bytes]]]] = {
    LIST: lambda keys, collection: between(keys, collection, 0, collection.count),
    SET: members,
    HASH: _fields,
}


def _write(changes: Changes, key: bytes, content: Content) -> None:
    """Create `content` at `key`, which must not exist."""
    elements = content.elements
    if content.kind == STRING:
        changes.put_string(key, elements[0])
    elif content.kind == LIST:
        ListPush(key, tuple(elements), left=False).apply(changes)
    elif content.kind == HASH:
        check_names("field", elements[::2], changes.limits.name_bytes)
        _write_hash(changes, key, content)
    elif content.kind == SET:
        check_names("member", elements, changes.limits.name_bytes)
        AddMembers(key, tuple(elements)).apply(changes)
    else:
        check_names("member", elements, changes.limits.member_bytes)
        store(changes, key, list(zip(elements, content.scores, strict=True)))


def _write_hash(changes: Changes, key: bytes, content: Content) -> None:
    """Like `_write` for a hash. Fields that have already expired are skipped."""
    elements = content.elements
    if not content.due_ms:
        SetFields(key, tuple(elements), counted=False).apply(changes)
        return
    changes.budget.step(changes.limits.steps_per_field_ttl * sum(map(bool, content.due_ms)))
    times = [wall_ms and changes.to_log_time(wall_ms) for wall_ms in content.due_ms]
    made = [
        field
        for field in zip(elements[::2], elements[1::2], times, strict=True)
        if not 0 < field[2] <= changes.clock_ms
    ]
    if not made:
        return
    SetFields(key, tuple(part for name, value, _ in made for part in (name, value)), counted=False).apply(changes)
    collection = changes.open(key, HASH)
    for name, _, due_ms in made:
        if due_ms:
            set_field_expiry(changes, collection, name, due_ms)
    changes.save(collection)


def _parse_restore(args: Sequence[bytes]) -> Command:
    replace = absolute = False
    given = b""
    at = 4
    while at < len(args):
        option, more = args[at].upper(), at + 1 < len(args)
        if option == b"REPLACE":
            replace = True
        elif option == b"ABSTTL":
            absolute = True
        elif option in (b"IDLETIME", b"FREQ") and more and given in (b"", option):
            number, given = integer(args[at + 1]), option
            if number < 0 or (option == b"FREQ" and number > 255):
                fail(f"Invalid {option.decode()} value, must be >= 0" + (" and <= 255" if option == b"FREQ" else ""))
            at += 1
        else:
            fail(SYNTAX_ERROR)
        at += 1
    return Restore(args[1], args[2][:_LONGEST_NUMBER], args[3], replace, absolute)


_MAX_FIELD_TTLS: Final = MAX_STEPS // (SIZE_LIMITS.steps_per_field_ttl + 2)
"""The most fields with a TTL that fit into the budget of one RESTORE."""

FAMILY.declare(
    "restore",
    -4,
    "write denyoom",
    _parse_restore,
    "Create a key from a DUMP payload of raftkv or Redis",
    since="2.6.0",
    key_flags="OW update",
    categories="keyspace dangerous",
    differs=f"at most {MAX_STRING_BYTES >> 20} MiB and {ELEMENTS_PER_COMMAND:,} elements, about 20 MiB of "
    f"compressed text, 70,000 stream entries, or {_MAX_FIELD_TTLS // 1000},000 fields with a TTL; a TTL "
    "that overflows is an error; IDLETIME and FREQ are ignored",
)
