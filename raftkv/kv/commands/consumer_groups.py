"""Consumer group commands: XGROUP, XREADGROUP, XACK, XPENDING, XCLAIM and XAUTOCLAIM.

`kv.types.stream_groups` defines the rows. Delivery times and idle times use the log clock, so all replicas agree on
them.

XREADGROUP with BLOCK is logged like a blocking pop (`kv.commands.blocking`): each entry goes to one consumer, and the
blocked clients of a group share one queue.

Claiming an entry that the stream no longer has removes it from the pending entries. A claim that gets nothing neither
creates its consumer nor updates the time at which it was last seen.

Redis reports some argument errors only if the stream and the group exist. Such an error travels in the command's
`refusal` field.
"""

from collections.abc import Sequence
from itertools import islice
from typing import Annotated, ClassVar, Final

from msgspec import Meta, Struct

from raftkv.kv.arguments import INT64_MAX, INT64_MIN, SYNTAX_ERROR, integer, parse_integer, printable_text
from raftkv.kv.command import MAX_KEY_BYTES, Command, Read, Trait, Write
from raftkv.kv.commands.blocking import Blocking
from raftkv.kv.commands.declaration import NO_KEYS, NONDETERMINISTIC, Family, parse_unchanged, subcommand
from raftkv.kv.commands.streams import (
    DEFAULT_BLOCKED_COUNT,
    STEPS_PER_STREAM,
    EntryId,
    block_timeout,
    entry_reply,
    entry_reply_at,
    keys_after_streams,
)
from raftkv.kv.key_events import Event, EventClass, Events, Outcome
from raftkv.kv.replies import NO_ARRAY, OK, CommandError, Named, Reply, fail, reply_bytes
from raftkv.kv.rows.encoding import STREAM
from raftkv.kv.state.keyspace import Changes, Keyspace
from raftkv.kv.types.stream import (
    GREATEST_ID,
    LEAST_ID,
    MAX_ID_PART,
    Id,
    Stream,
    entries,
    find,
    following_id,
    format_id,
    open_stream,
    parse_bound,
    parse_id,
    preceding_id,
    save,
)
from raftkv.kv.types.stream_groups import (
    UNKNOWN,
    Consumer,
    Group,
    Pending,
    advance,
    all_consumers,
    consumer_at,
    create_consumer,
    create_group,
    delete_consumer,
    deliver,
    destroy_group,
    find_consumer,
    find_group,
    find_pending,
    owned,
    pending,
    release,
    save_group,
    touch_consumer,
)

FAMILY: Final = Family("stream")


# Groups, reading and acknowledging

MAX_DELIVERED: Final = 10_000
"""The most entries that one command delivers. The next read continues from there."""
_STEPS_PER_ENTRY: Final = 15
"""Steps (`kv.limits.cost_limits`) charged for delivering one entry."""

_Read = Annotated[int, Meta(ge=UNKNOWN, le=INT64_MAX)]
_Count = Annotated[int, Meta(ge=0, le=INT64_MAX)]


def group_of(keys: Keyspace, key: bytes, name: bytes) -> Group:
    """Return the group `name` of the stream at `key`.

    Raises:
        CommandError: WRONGTYPE or NOGROUP.
    """
    stream = find(keys, key)
    group = None if stream is None else find_group(keys, stream, name)
    return group or fail(f"No such key '{printable_text(key)}' or consumer group '{printable_text(name)}'", "NOGROUP")


def _xgroup_target(keys: Keyspace, key: bytes, name: bytes) -> Group:
    """Like `group_of`, with the error texts of XGROUP."""
    group = find_group(keys, _existing(find(keys, key)), name)
    return group or fail(
        f"No such consumer group '{printable_text(name)}' for key name '{printable_text(key)}'", "NOGROUP"
    )


def _existing(stream: Stream | None) -> Stream:
    return stream or fail(
        "The XGROUP subcommand requires the key to exist. Note that for CREATE you may want to use the "
        "MKSTREAM option to create an empty stream automatically."
    )


class CreateGroup(Write, frozen=True, array_like=True, gc=False, tag=207):
    """XGROUP CREATE. `after` is None for `$`; `make` is MKSTREAM."""

    logged_as: ClassVar[str] = "XGROUP"

    key: bytes
    group: bytes
    after: EntryId | None
    make: bool
    read: _Read
    refusal: str

    def apply(self, changes: Changes) -> Reply:
        stream = find(changes, self.key)
        if not self.make:
            _existing(stream)
        if self.refusal:
            fail(self.refusal)
        if stream is None:
            stream = open_stream(changes, self.key)
            save(changes, stream)
        if find_group(changes, stream, self.group) is not None:
            fail("Consumer Group name already exists", "BUSYGROUP")
        create_group(changes, stream, self.group, stream.last if self.after is None else self.after, self.read)
        return OK

    def events(self, outcome: Outcome) -> Events:
        yield Event(EventClass.STREAM, "xgroup-create", self.key)


class SetGroup(Write, frozen=True, array_like=True, gc=False, tag=208):
    """XGROUP SETID. `after` is None for `$`."""

    logged_as: ClassVar[str] = "XGROUP"
    grows = False

    key: bytes
    group: bytes
    after: EntryId | None
    read: _Read
    refusal: str

    def apply(self, changes: Changes) -> Reply:
        group = _xgroup_target(changes, self.key, self.group)
        if self.refusal:
            fail(self.refusal)
        group.last = group.stream.last if self.after is None else self.after
        group.read = self.read
        save_group(changes, group)
        return OK

    def events(self, outcome: Outcome) -> Events:
        yield Event(EventClass.STREAM, "xgroup-setid", self.key)


class DestroyGroup(Write, frozen=True, array_like=True, gc=False, tag=209):
    """XGROUP DESTROY."""

    logged_as: ClassVar[str] = "XGROUP"
    grows = False

    key: bytes
    group: bytes

    def apply(self, changes: Changes) -> Reply:
        group = find_group(changes, _existing(find(changes, self.key)), self.group)
        if group is None:
            return 0
        destroy_group(changes, group)
        changes.pushed[self.key] = None  # wake the group's blocked clients, so that they get an error
        return 1

    def events(self, outcome: Outcome) -> Events:
        if outcome.reply:
            yield Event(EventClass.STREAM, "xgroup-destroy", self.key)


class CreateConsumer(Write, frozen=True, array_like=True, gc=False, tag=210):
    """XGROUP CREATECONSUMER."""

    logged_as: ClassVar[str] = "XGROUP"

    key: bytes
    group: bytes
    consumer: bytes

    def apply(self, changes: Changes) -> Reply:
        group = _xgroup_target(changes, self.key, self.group)
        if find_consumer(changes, group, self.consumer) is not None:
            return 0
        create_consumer(changes, group, self.consumer)
        save_group(changes, group)
        return 1


class DeleteConsumer(Write, frozen=True, array_like=True, gc=False, tag=211):
    """XGROUP DELCONSUMER. Replies with the number of entries that were pending for the consumer."""

    logged_as: ClassVar[str] = "XGROUP"
    grows = False

    key: bytes
    group: bytes
    consumer: bytes

    def apply(self, changes: Changes) -> Reply:
        group = _xgroup_target(changes, self.key, self.group)
        consumer = find_consumer(changes, group, self.consumer)
        if consumer is None:
            return 0
        count = consumer.pending
        delete_consumer(changes, group, consumer)
        save_group(changes, group)
        return count

    def events(self, outcome: Outcome) -> Events:
        return outcome.edited(EventClass.STREAM, "xgroup-delconsumer")


class Acknowledge(Write, frozen=True, array_like=True, gc=False, tag=212):
    """XACK. `entry_ids` is None if an ID was invalid, which is an error only if the group exists."""

    logged_as: ClassVar[str] = "XACK"
    grows = False

    key: bytes
    group: bytes
    entry_ids: tuple[EntryId, ...] | None

    def apply(self, changes: Changes) -> Reply:
        stream = find(changes, self.key)
        group = None if stream is None else find_group(changes, stream, self.group)
        if group is None:
            return 0
        if self.entry_ids is None:
            return parse_id(b"")[0]
        count = 0
        for entry_id in self.entry_ids:
            found = find_pending(changes, group, entry_id)
            if found is not None:
                release(changes, group, entry_id, found)
                count += 1
        if count:
            save_group(changes, group)
        return count


class DeliveryLimit:
    """How many more entries and bytes one command may deliver; false once exhausted. The last entry may exceed the
    bytes."""

    __slots__ = ("_changes", "bytes", "entries")

    def __init__(self, changes: Changes) -> None:
        self._changes = changes
        self.entries = MAX_DELIVERED
        self.bytes = changes.limits.reply_bytes

    def __bool__(self) -> bool:
        return self.entries > 0 and self.bytes > 0

    def use(self, entry: Reply) -> None:
        """Account for delivering `entry`.

        Raises:
            CommandError: the budget is exhausted.
        """
        self._changes.budget.step(_STEPS_PER_ENTRY)
        self.entries -= 1
        self.bytes -= reply_bytes(entry)


class GroupReadRequest(Struct, frozen=True, array_like=True, gc=False):
    """The arguments of XREADGROUP: up to `count` entries (0 for all) of each stream.

    In `after`, the greatest ID stands for `>`, which requests new entries. Any other ID requests the consumer's pending
    entries after it. `refusal`, if not empty, is the parse error for the last key's ID; a missing group takes
    precedence over it.
    """

    group: bytes
    consumer: bytes
    keys: tuple[bytes, ...]
    after: tuple[EntryId, ...]
    count: _Count
    no_ack: bool
    refusal: str

    def take(self, changes: Changes, *, waiting: bool) -> Reply:
        """Deliver the entries and return them, or a nil array if there are none."""
        changes.spend(STEPS_PER_STREAM * (len(self.keys) - 1))
        for key in self.keys:
            self._group(changes, key, waiting)
        if self.refusal:
            fail(self.refusal)
        found: list[tuple[Reply, Reply]] = []
        allowance = DeliveryLimit(changes)
        for key, after in zip(self.keys, self.after, strict=True):
            group = self._group(changes, key, waiting)
            if not allowance:
                break  # omit this stream from the reply altogether
            if after != GREATEST_ID:
                found.append((key, self._redeliver(changes, group, after, allowance)))
            elif new := self._deliver(
                changes, group, self.count or (DEFAULT_BLOCKED_COUNT if waiting else None), allowance
            ):
                found.append((key, new))
        if not found:
            return NO_ARRAY
        changes.budget.answer(changes.limits.reply_bytes - allowance.bytes)
        return Named(found)

    def _group(self, changes: Changes, key: bytes, waiting: bool) -> Group:
        value = changes.value(key) if waiting else None
        if waiting and (value is None or value.type != STREAM):
            fail("the stream key no longer exists", "UNBLOCKED")
        stream = find(changes, key)
        group = None if stream is None else find_group(changes, stream, self.group)
        if group is not None:
            return group
        if waiting:
            fail("the consumer group this client was blocked on no longer exists", "NOGROUP")
        names = f"'{printable_text(key)}' or consumer group '{printable_text(self.group)}'"
        return fail(f"No such key {names} in XREADGROUP with GROUP option", "NOGROUP")

    def _deliver(self, changes: Changes, group: Group, count: int | None, allowance: DeliveryLimit) -> list[Reply]:
        """Deliver new entries, and make them pending for the consumer unless NOACK was given."""
        start = following_id(group.last)
        replies: list[Reply] = []
        consumer: Consumer | None = None
        for entry_id, fields in (
            () if start is None else islice(entries(changes, group.stream, start, GREATEST_ID), count)
        ):
            if not allowance:
                break
            replies.append(entry_reply(entry_id, fields))
            allowance.use(replies[-1])
            advance(group, entry_id)
            consumer = consumer or touch_consumer(changes, group, self.consumer)
            if not self.no_ack:
                now = Pending(consumer.number, changes.clock_ms, 1)
                deliver(changes, group, consumer, entry_id, find_pending(changes, group, entry_id), now)
        if replies:
            save_group(changes, group)
        return replies

    def _redeliver(self, changes: Changes, group: Group, after: Id, allowance: DeliveryLimit) -> list[Reply]:
        """Return the consumer's pending entries, and count another delivery of each that the stream still has."""
        consumer = touch_consumer(changes, group, self.consumer)
        replies: list[Reply] = []
        start = following_id(after) or GREATEST_ID
        for entry_id, before in islice(owned(changes, group, consumer, start, GREATEST_ID), self.count or None):
            if not allowance:
                break
            entry = entry_reply_at(changes, group.stream, entry_id)
            allowance.use(entry)
            if entry is not None:
                now = Pending(consumer.number, changes.clock_ms, before.deliveries + 1)
                deliver(changes, group, consumer, entry_id, before, now)
            replies.append([format_id(entry_id), NO_ARRAY] if entry is None else entry)
        save_group(changes, group)
        return replies


class ReadGroup(Write, frozen=True, array_like=True, gc=False, tag=213):
    """XREADGROUP without BLOCK."""

    logged_as: ClassVar[str] = "XREADGROUP"
    grows = False
    pops = True

    request: GroupReadRequest

    def apply(self, changes: Changes) -> Reply:
        return self.request.take(changes, waiting=False)


class AwaitGroup(Blocking, frozen=True, array_like=True, gc=False, tag=214):
    """One attempt of XREADGROUP with BLOCK."""

    logged_as: ClassVar[str] = "XREADGROUP"
    of: ClassVar[int] = STREAM
    grows = False
    pops = True

    request: GroupReadRequest

    @property
    def sources(self) -> tuple[bytes, ...]:
        return self.request.keys

    @property
    def group(self) -> bytes:
        return self.request.group

    def apply(self, changes: Changes) -> Reply:
        return self.request.take(changes, waiting=self.waiting)


def _key(args: Sequence[bytes]) -> bytes:
    return args[2] if len(args[2]) <= MAX_KEY_BYTES else fail(f"key is longer than {MAX_KEY_BYTES} bytes")


def _parse_xgroup(args: Sequence[bytes]) -> Command:
    match args[1].upper():
        case b"CREATE":
            return _parse_create(args)
        case b"SETID":
            after, refusal = _after_of_group(args[4], len(args) not in (5, 7), printable_text(args[1]))
            _, read = _options(args, create=False)
            return SetGroup(_key(args), args[3], after, read, refusal)
        case b"DESTROY":
            return DestroyGroup(_key(args), args[3])
        case b"CREATECONSUMER":
            return CreateConsumer(_key(args), args[3], args[4])
        case b"DELCONSUMER":
            return DeleteConsumer(_key(args), args[3], args[4])
        case _:
            return parse_unchanged(args)


_KEY: Final = (2, 2, 1)

FAMILY.declare(
    "xgroup",
    -2,
    "",
    _parse_xgroup,
    "A container for consumer group commands",
    since="5.0.0",
    differs="DELCONSUMER is refused if the consumer has more than about 50,000 pending entries",
    subcommands=(
        subcommand(
            "CREATE <key> <group> <id|$> [MKSTREAM] [ENTRIESREAD <entries-read>]",
            -5,
            "Create a consumer group that starts after this ID; with MKSTREAM, also create the stream",
            "write denyoom",
            keys=_KEY,
            key_flags="RW insert",
        ),
        subcommand(
            "CREATECONSUMER <key> <group> <consumer>",
            5,
            "Create a consumer in a group",
            "write denyoom",
            keys=_KEY,
            key_flags="RW insert",
        ),
        subcommand(
            "DELCONSUMER <key> <group> <consumer>",
            5,
            "Remove a consumer and its pending entries",
            "write",
            keys=_KEY,
            key_flags="RW delete",
        ),
        subcommand("DESTROY <key> <group>", 4, "Remove a consumer group", "write", keys=_KEY, key_flags="RW delete"),
        subcommand(
            "SETID <key> <group> <id|$> [ENTRIESREAD <entries-read>]",
            -5,
            "Set the last delivered ID of a group",
            "write",
            keys=_KEY,
            key_flags="RW update",
        ),
    ),
)


def _parse_create(args: Sequence[bytes]) -> Command:
    make, read = _options(args, create=True)
    after, refusal = _after_of_group(args[4], len(args) > 8, printable_text(args[1]))
    return CreateGroup(_key(args), args[3], after, make, read, refusal)


def _options(args: Sequence[bytes], *, create: bool) -> tuple[bool, int]:
    """Parse the options MKSTREAM and ENTRIESREAD."""
    make, read = False, UNKNOWN
    at = 5
    while at < len(args):
        option = args[at].upper()
        if create and option == b"MKSTREAM":
            make = True
        elif option == b"ENTRIESREAD" and at + 1 < len(args):
            at += 1
            read = integer(args[at])
            if read < UNKNOWN:
                fail("value for ENTRIESREAD must be positive or -1")
        else:
            fail(_unknown_subcommand_text(printable_text(args[1])))
        at += 1
    return make, read


def _unknown_subcommand_text(name: str) -> str:
    return f"unknown subcommand or wrong number of arguments for '{name}'. Try XGROUP HELP."


def _after_of_group(text: bytes, too_many: bool, name: str) -> tuple[Id | None, str]:
    """Parse a group's starting ID. Return it (None for `$`) and the error text, which is empty if it is valid."""
    if too_many:
        return None, _unknown_subcommand_text(name)
    ends = {b"$": None, b"-": LEAST_ID, b"+": GREATEST_ID} if name.upper() == "SETID" else {b"$": None}
    text = text.partition(b"\0")[0]
    if text in ends:
        return ends[text], ""
    try:
        return parse_id(text), ""
    except CommandError as error:
        return None, error.failure.message


def _parse_acknowledge(args: Sequence[bytes]) -> Command:
    try:
        return Acknowledge(args[1], args[2], tuple(map(parse_id, args[3:])))
    except CommandError:
        return Acknowledge(args[1], args[2], None)


FAMILY.declare(
    "xack", -4, "write fast", _parse_acknowledge, "Acknowledge pending entries", since="5.0.0", key_flags="RW update"
)


def _parse_read(args: Sequence[bytes]) -> Command:
    count, timeout_ms, no_ack = 0, None, False
    member: tuple[bytes, bytes] | None = None
    at = 1
    while at < len(args):
        option, more = args[at].upper(), len(args) - 1 - at
        if option == b"STREAMS" and more:
            request = _parse_streams(args[at + 1 :], member, count, no_ack)
            return ReadGroup(request) if timeout_ms is None else AwaitGroup(timeout_ms, False, request)
        if option == b"GROUP" and more >= 2:
            member = args[at + 1], args[at + 2]
            at += 2
        elif option == b"NOACK":
            no_ack = True
        elif option == b"BLOCK" and more:
            at += 1
            timeout_ms = block_timeout(args[at])
        elif option == b"COUNT" and more:
            at += 1
            count = max(integer(args[at]), 0)
        else:
            fail(SYNTAX_ERROR)
        at += 1
    return fail(SYNTAX_ERROR)


FAMILY.declare(
    "xreadgroup",
    -7,
    "write blocking movablekeys",
    _parse_read,
    "Return new entries for a consumer group, optionally blocking, or a consumer's pending entries",
    since="5.0.0",
    keys=NO_KEYS,
    key_flags="RO access",
    streams_from=4,
    find_keys=keys_after_streams,
    traits=Trait.RETURNS_VALUES,
    differs=f"with BLOCK it behaves as `BLPOP`; delivers at most {MAX_DELIVERED:,} entries at once, fewer if they "
    "are long",
)


def _parse_streams(
    args: Sequence[bytes], member: tuple[bytes, bytes] | None, count: int, no_ack: bool
) -> GroupReadRequest:
    """Parse the keys and IDs after STREAMS."""
    if len(args) % 2:
        fail("Unbalanced XREAD list of streams: for each stream key an ID or '$' must be specified.")
    if member is None:
        return fail("Missing GROUP option for XREADGROUP")
    half = len(args) // 2
    after: list[Id] = []
    refusal = ""
    for key, text in zip(args[:half], args[half:], strict=True):
        if len(key) > MAX_KEY_BYTES:
            fail(f"key is longer than {MAX_KEY_BYTES} bytes")
        try:
            after.append(_after(text))
        except CommandError as error:
            after.append(LEAST_ID)
            refusal = error.failure.message
            break
    return GroupReadRequest(*member, tuple(args[: len(after)]), tuple(after), count, no_ack, refusal)


def _after(text: bytes) -> Id:
    match text.partition(b"\0")[0]:
        case b"$":
            fail(
                "The $ ID is meaningless in the context of XREADGROUP: you want to read the history of this consumer "
                "by specifying a proper ID, or use the > ID to get new messages. "
                "The $ ID would just return an empty result set."
            )
        case b">":
            return GREATEST_ID
    return parse_id(text)


# Inspecting and claiming pending entries

_MAX_CLAIM_COUNT: Final = INT64_MAX // 16
"""The largest COUNT of XAUTOCLAIM, as in Redis."""
_ATTEMPTS_PER_CLAIM: Final = 10
"""XAUTOCLAIM examines up to this many pending entries per unit of COUNT."""

_Ms = Annotated[int, Meta(ge=INT64_MIN, le=INT64_MAX)]


class PendingSummary(Read, frozen=True, array_like=True, gc=False, tag=216):
    """XPENDING without a range: the number of pending entries, their ID range, and the count per consumer."""

    key: bytes
    group: bytes

    def read(self, keys: Keyspace) -> Reply:
        group = group_of(keys, self.key, self.group)
        if not group.pending:
            return [0, None, None, NO_ARRAY]
        ends = [
            next(pending(keys, group, LEAST_ID, GREATEST_ID, backwards=backwards))[0] for backwards in (False, True)
        ]
        owners: list[Reply] = [[each.name, b"%d" % each.pending] for each in all_consumers(keys, group) if each.pending]
        return [group.pending, *map(format_id, ends), owners]


class ListPending(Read, frozen=True, array_like=True, gc=False, tag=217):
    """XPENDING with a range: up to `count` entries idle for at least `idle_ms`, of one `consumer` or of all (None)."""

    key: bytes
    group: bytes
    start: EntryId
    end: EntryId
    count: _Count
    consumer: bytes | None
    idle_ms: _Ms

    def read(self, keys: Keyspace) -> Reply:
        group = group_of(keys, self.key, self.group)
        names: dict[bytes, bytes] = {}
        found = pending(keys, group, self.start, self.end)
        if self.consumer is not None:
            consumer = find_consumer(keys, group, self.consumer)
            if consumer is None:
                return []
            found = owned(keys, group, consumer, self.start, self.end)
        replies: list[Reply] = []
        for entry_id, each in found if self.count else ():
            idle_ms = keys.now_ms - each.delivered_ms
            if self.idle_ms and idle_ms < self.idle_ms:
                continue
            if each.consumer not in names:
                names[each.consumer] = consumer_at(keys, group, each.consumer).name
            replies.append([format_id(entry_id), names[each.consumer], max(idle_ms, 0), each.deliveries])
            if len(replies) == self.count:
                break
        return replies


class Claim(Write, frozen=True, array_like=True, gc=False, tag=218):
    """XCLAIM.

    The delivery time becomes `idle_ms` ago (IDLE), or `delivered_ms` (TIME), or now if both are None. The delivery
    count becomes `deliveries` (RETRYCOUNT), or is incremented. `force` also claims entries that are not pending.
    """

    logged_as: ClassVar[str] = "XCLAIM"
    grows = False

    key: bytes
    group: bytes
    consumer: bytes
    least_idle_ms: _Ms
    entry_ids: tuple[EntryId, ...]
    idle_ms: _Ms | None
    delivered_ms: _Ms | None
    deliveries: _Ms | None
    force: bool
    only_ids: bool
    last: EntryId
    refusal: str

    def apply(self, changes: Changes) -> Reply:
        group = group_of(changes, self.key, self.group)
        if self.refusal:
            fail(self.refusal)
        group.last = max(group.last, self.last)
        consumer: Consumer | None = None
        claimed: list[Reply] = []
        for entry_id in self.entry_ids:
            before = find_pending(changes, group, entry_id)
            entry = entry_reply_at(changes, group.stream, entry_id)
            if entry is None:
                if before is not None:
                    release(changes, group, entry_id, before)
            elif before is not None or self.force:
                if before is not None and _is_too_recent(before, changes.clock_ms, self.least_idle_ms):
                    continue
                consumer = consumer or touch_consumer(changes, group, self.consumer)
                deliver(changes, group, consumer, entry_id, before, self._now(changes, consumer, before))
                claimed.append(format_id(entry_id) if self.only_ids else entry)
        save_group(changes, group)
        changes.budget.answer(reply_bytes(claimed))
        return claimed

    def _now(self, changes: Changes, consumer: Consumer, before: Pending | None) -> Pending:
        """Return the PEL record of an entry after it has been claimed."""
        clock_ms = changes.clock_ms
        at_ms = self.delivered_ms if self.idle_ms is None else clock_ms - self.idle_ms
        if self.idle_ms is None and at_ms is not None and at_ms >= 0:
            at_ms = changes.to_log_time(at_ms)
        if at_ms is None or not 0 <= at_ms <= clock_ms:
            at_ms = clock_ms
        deliveries = 1 if before is None else before.deliveries
        if self.deliveries is not None and self.deliveries >= 0:
            deliveries = self.deliveries
        elif not self.only_ids:
            deliveries += 1
        return Pending(consumer.number, at_ms, deliveries)


class AutoClaim(Write, frozen=True, array_like=True, gc=False, tag=219):
    """XAUTOCLAIM."""

    logged_as: ClassVar[str] = "XAUTOCLAIM"
    grows = False

    key: bytes
    group: bytes
    consumer: bytes
    least_idle_ms: _Ms
    start: EntryId
    count: Annotated[int, Meta(ge=1, le=_MAX_CLAIM_COUNT)]
    only_ids: bool

    def apply(self, changes: Changes) -> Reply:
        group = group_of(changes, self.key, self.group)
        consumer: Consumer | None = None
        claimed: list[Reply] = []
        deleted: list[Reply] = []
        following = LEAST_ID
        attempts = min(self.count * _ATTEMPTS_PER_CLAIM, MAX_DELIVERED)
        allowance = DeliveryLimit(changes)
        for entry_id, before in pending(changes, group, self.start, GREATEST_ID):
            if not attempts or not allowance or len(claimed) + len(deleted) == self.count:
                following = entry_id
                break
            attempts -= 1
            entry = entry_reply_at(changes, group.stream, entry_id)
            allowance.use(entry)
            if entry is None:
                release(changes, group, entry_id, before)
                deleted.append(format_id(entry_id))
            elif not _is_too_recent(before, changes.clock_ms, self.least_idle_ms):
                consumer = consumer or touch_consumer(changes, group, self.consumer)
                now = Pending(consumer.number, changes.clock_ms, before.deliveries + (not self.only_ids))
                deliver(changes, group, consumer, entry_id, before, now)
                claimed.append(format_id(entry_id) if self.only_ids else entry)
        save_group(changes, group)
        changes.budget.answer(reply_bytes(claimed))
        return [format_id(following), claimed, deleted]


def _is_too_recent(before: Pending, clock_ms: int, least_idle_ms: int) -> bool:
    return least_idle_ms > 0 and clock_ms - before.delivered_ms < least_idle_ms


def _start(data: bytes) -> Id:
    entry_id, is_open = parse_bound(data, 0)
    found = following_id(entry_id) if is_open else entry_id
    return fail("invalid start ID for the interval") if found is None else found


def _parse_pending(args: Sequence[bytes]) -> Command:
    if len(args) == 3:
        return PendingSummary(args[1], args[2])
    if not 6 <= len(args) <= 9:
        fail(SYNTAX_ERROR)
    at, idle_ms = 3, 0
    if args[3].upper() == b"IDLE":
        at, idle_ms = 5, integer(args[4])
        if len(args) < 8:
            fail(SYNTAX_ERROR)
    count = max(integer(args[at + 2]), 0)
    start = _start(args[at])
    last, is_open = parse_bound(args[at + 1], MAX_ID_PART)
    end = preceding_id(last) if is_open else last
    if end is None:
        return fail("invalid end ID for the interval")
    consumer = args[at + 3] if len(args) > at + 3 else None
    return ListPending(args[1], args[2], start, end, count, consumer, idle_ms)


FAMILY.declare(
    "xpending",
    -3,
    "readonly",
    _parse_pending,
    "Return the pending entries of a consumer group",
    since="5.0.0",
    traits=Trait.VOLATILE,
    tips=NONDETERMINISTIC,
)


def _parse_claim(args: Sequence[bytes]) -> Command:
    least_idle_ms = parse_integer(args[4])
    if least_idle_ms is None:
        return _refused_claim(args, "Invalid min-idle-time argument for XCLAIM")
    entry_ids: list[Id] = []
    for text in args[5:]:
        try:
            entry_ids.append(parse_id(text))
        except CommandError:
            break
    numbers: dict[bytes, int] = {}
    flags: set[bytes] = set()
    last = LEAST_ID
    at = 5 + len(entry_ids)
    while at < len(args):
        option, more = args[at].upper(), at + 1 < len(args)
        if option in (b"FORCE", b"JUSTID"):
            flags.add(option)
        elif option in (b"IDLE", b"TIME", b"RETRYCOUNT") and more:
            at += 1
            number = parse_integer(args[at])
            if number is None:
                return _refused_claim(args, f"Invalid {option.decode()} option argument for XCLAIM")
            if option != b"RETRYCOUNT":
                numbers.pop(b"IDLE", None)
                numbers.pop(b"TIME", None)
            numbers[option] = number
        elif option == b"LASTID" and more:
            at += 1
            try:
                last = parse_id(args[at])
            except CommandError as error:
                return _refused_claim(args, error.failure.message)
        else:
            return _refused_claim(args, f"Unrecognized XCLAIM option '{printable_text(args[at])}'")
        at += 1
    idle_ms, delivered_ms, deliveries = (numbers.get(name) for name in (b"IDLE", b"TIME", b"RETRYCOUNT"))
    force, only_ids = (name in flags for name in (b"FORCE", b"JUSTID"))
    return Claim(
        args[1],
        args[2],
        args[3],
        least_idle_ms,
        tuple(entry_ids),
        idle_ms,
        delivered_ms,
        deliveries,
        force,
        only_ids,
        last,
        "",
    )


FAMILY.declare(
    "xclaim",
    -6,
    "write fast",
    _parse_claim,
    "Transfer pending entries to a consumer",
    since="5.0.0",
    key_flags="RW update",
    traits=Trait.RETURNS_VALUES,
    tips=NONDETERMINISTIC,
)


def _refused_claim(args: Sequence[bytes], refusal: str) -> Command:
    """Return an XCLAIM that fails with `refusal` if the group exists."""
    return Claim(args[1], args[2], args[3], 0, (), None, None, None, False, False, LEAST_ID, refusal)


def _parse_auto_claim(args: Sequence[bytes]) -> Command:
    least_idle_ms = parse_integer(args[4])
    if least_idle_ms is None:
        return fail("Invalid min-idle-time argument for XAUTOCLAIM")
    start = _start(args[5])
    count, only_ids = 100, False
    at = 6
    while at < len(args):
        option = args[at].upper()
        if option == b"COUNT" and at + 1 < len(args):
            at += 1
            found = parse_integer(args[at])
            if found is None or not 1 <= found <= _MAX_CLAIM_COUNT:
                return fail("COUNT must be > 0")
            count = found
        elif option == b"JUSTID":
            only_ids = True
        else:
            fail(SYNTAX_ERROR)
        at += 1
    return AutoClaim(args[1], args[2], args[3], least_idle_ms, start, count, only_ids)


FAMILY.declare(
    "xautoclaim",
    -6,
    "write fast",
    _parse_auto_claim,
    "Transfer pending entries that have been idle for long enough to a consumer",
    since="6.2.0",
    key_flags="RW delete",
    traits=Trait.RETURNS_VALUES,
    tips=NONDETERMINISTIC,
    differs=f"examines at most {MAX_DELIVERED:,} pending entries per call",
)
