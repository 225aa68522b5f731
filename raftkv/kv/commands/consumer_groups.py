"""Commands on consumer groups: XGROUP, XREADGROUP, XACK. What is pending is looked at and claimed in `kv.commands.consumer_claims`.

What a group was given, and when, is decided by the log and its clock. XREADGROUP with BLOCK is in the log as blocking pops are
(`kv.commands.blocking`): an entry is given to one consumer of a group, and those who wait in one group stand in one line.

A request may be wrong in a way that is told only if the stream and the group are there: then its command has a `refusal`.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import islice
from typing import Annotated, ClassVar, Final

from msgspec import Meta, Struct

from raftkv.kv.arguments import INT64_MAX, SYNTAX_ERROR, integer, nameable
from raftkv.kv.command import (
    HELP,
    MAX_KEY_BYTES,
    MAX_REPLY_BYTES,
    NO_KEYS,
    Command,
    Kind,
    Spec,
    Write,
    machine_spec,
    subcommand,
)
from raftkv.kv.commands.blocking import Blocking
from raftkv.kv.commands.local_specs import parse_unchanged
from raftkv.kv.commands.streams import AFTER_WAITING, STEPS_PER_STREAM, Place, block_timeout, shown, shown_at
from raftkv.kv.encoding import STREAM
from raftkv.kv.keyspace import Changes, Keyspace
from raftkv.kv.replies import NO_ARRAY, OK, CommandError, Named, Reply, fail, reply_bytes
from raftkv.kv.types.stream import (
    GREATEST_ID,
    LEAST_ID,
    Id,
    Stream,
    entries,
    find,
    following_id,
    open_stream,
    parse_id,
    save,
    spell_id,
)
from raftkv.kv.types.stream_groups import (
    UNKNOWN,
    Consumer,
    Group,
    Pending,
    advance,
    create_consumer,
    create_group,
    delete_consumer,
    deliver,
    destroy_group,
    find_consumer,
    find_group,
    find_pending,
    owned,
    release,
    save_group,
    seen_consumer,
)

MOST_GIVEN: Final = 10_000
"""So many are given by one command. Who reads again is given the next ones."""
_STEPS_PER_ENTRY: Final = 15
"""As many steps (`kv.cost_limits`) as it takes to give one."""

_Read = Annotated[int, Meta(ge=UNKNOWN, le=INT64_MAX)]
_Count = Annotated[int, Meta(ge=0, le=INT64_MAX)]


def group_of(keys: Keyspace, key: bytes, name: bytes) -> Group:
    """The group `name` of the stream at `key`.

    Raises:
        CommandError: WRONGTYPE, or NOGROUP.
    """
    stream = find(keys, key)
    group = None if stream is None else find_group(keys, stream, name)
    return group or fail(f"No such key '{nameable(key)}' or consumer group '{nameable(name)}'", "NOGROUP")


def _member(keys: Keyspace, key: bytes, name: bytes) -> Group:
    """The same for a command of XGROUP, which has its own words."""
    group = find_group(keys, _existing(find(keys, key)), name)
    return group or fail(f"No such consumer group '{nameable(name)}' for key name '{nameable(key)}'", "NOGROUP")


def _existing(stream: Stream | None) -> Stream:
    return stream or fail(
        "The XGROUP subcommand requires the key to exist. Note that for CREATE you may want to use the MKSTREAM option to create an empty "
        "stream automatically."
    )


class CreateGroup(Write, frozen=True, array_like=True, gc=False, tag=207):
    """XGROUP CREATE. `after` is None for the last entry; `make` makes the stream if there is none."""

    key: bytes
    group: bytes
    after: Place | None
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


class SetGroup(Write, frozen=True, array_like=True, gc=False, tag=208):
    """XGROUP SETID. `after` is None for the last entry."""

    key: bytes
    group: bytes
    after: Place | None
    read: _Read
    refusal: str

    def apply(self, changes: Changes) -> Reply:
        group = _member(changes, self.key, self.group)
        if self.refusal:
            fail(self.refusal)
        group.last = group.stream.last if self.after is None else self.after
        group.read = self.read
        save_group(changes, group)
        return OK


class DestroyGroup(Write, frozen=True, array_like=True, gc=False, tag=209):
    """XGROUP DESTROY."""

    key: bytes
    group: bytes

    def apply(self, changes: Changes) -> Reply:
        group = find_group(changes, _existing(find(changes, self.key)), self.group)
        if group is None:
            return 0
        destroy_group(changes, group)
        changes.pushed[self.key] = None  # those who wait in it are told
        return 1


class CreateConsumer(Write, frozen=True, array_like=True, gc=False, tag=210):
    """XGROUP CREATECONSUMER."""

    key: bytes
    group: bytes
    consumer: bytes

    def apply(self, changes: Changes) -> Reply:
        group = _member(changes, self.key, self.group)
        if find_consumer(changes, group, self.consumer) is not None:
            return 0
        create_consumer(changes, group, self.consumer)
        save_group(changes, group)
        return 1


class DeleteConsumer(Write, frozen=True, array_like=True, gc=False, tag=211):
    """XGROUP DELCONSUMER. Answers how many entries were pending for it."""

    key: bytes
    group: bytes
    consumer: bytes

    def apply(self, changes: Changes) -> Reply:
        group = _member(changes, self.key, self.group)
        consumer = find_consumer(changes, group, self.consumer)
        if consumer is None:
            return 0
        count = consumer.pending
        delete_consumer(changes, group, consumer)
        save_group(changes, group)
        return count


class Acknowledge(Write, frozen=True, array_like=True, gc=False, tag=212):
    """XACK; None instead of IDs that cannot be read."""

    key: bytes
    group: bytes
    places: tuple[Place, ...] | None

    def apply(self, changes: Changes) -> Reply:
        stream = find(changes, self.key)
        group = None if stream is None else find_group(changes, stream, self.group)
        if group is None:
            return 0
        if self.places is None:
            return parse_id(b"")[0]
        count = 0
        for place in self.places:
            found = find_pending(changes, group, place)
            if found is not None:
                release(changes, group, place, found)
                count += 1
        if count:
            save_group(changes, group)
        return count


class Room:
    """What one command may still give: so many entries, of so many bytes. The last one may be longer."""

    __slots__ = ("_changes", "bytes", "entries")

    def __init__(self, changes: Changes) -> None:
        self._changes = changes
        self.entries = MOST_GIVEN
        self.bytes = MAX_REPLY_BYTES

    def __bool__(self) -> bool:
        return self.entries > 0 and self.bytes > 0

    def use(self, entry: Reply) -> None:
        """An entry is given.

        Raises:
            CommandError: the commands of this entry of the log have given too many.
        """
        self._changes.budget.step(_STEPS_PER_ENTRY)
        self.entries -= 1
        self.bytes -= reply_bytes(entry)


class Share(Struct, frozen=True, array_like=True, gc=False):
    """What a consumer asks for with XREADGROUP: up to `count` entries (0: all) of each stream. `after` is the greatest ID for what the
    group has not been given, and else that behind which the consumer's own pending entries are told. `refusal`, if it is not empty, is
    what is wrong with the ID of the last key; it is told unless the group is not there."""

    group: bytes
    consumer: bytes
    keys: tuple[bytes, ...]
    after: tuple[Place, ...]
    count: _Count
    unacknowledged: bool
    refusal: str

    def take(self, changes: Changes, *, waiting: bool) -> Reply:
        """The entries, or that there are none."""
        changes.spend(STEPS_PER_STREAM * (len(self.keys) - 1))
        for key in self.keys:
            self._group(changes, key, waiting)
        if self.refusal:
            fail(self.refusal)
        found: list[tuple[Reply, Reply]] = []
        room = Room(changes)
        for key, after in zip(self.keys, self.after, strict=True):
            group = self._group(changes, key, waiting)
            if not room:
                break  # nothing is told of this stream, not even that there is nothing
            if after != GREATEST_ID:
                found.append((key, self._tell_again(changes, group, after, room)))
            elif new := self._deliver(changes, group, self.count or (AFTER_WAITING if waiting else None), room):
                found.append((key, new))
        if not found:
            return NO_ARRAY
        changes.budget.answer(MAX_REPLY_BYTES - room.bytes)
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
        names = f"'{nameable(key)}' or consumer group '{nameable(self.group)}'"
        return fail(f"No such key {names} in XREADGROUP with GROUP option", "NOGROUP")

    def _deliver(self, changes: Changes, group: Group, count: int | None, room: Room) -> list[Reply]:
        """What the group has not been given, which is pending for the consumer from now on."""
        start = following_id(group.last)
        told: list[Reply] = []
        consumer: Consumer | None = None
        for place, fields in () if start is None else islice(entries(changes, group.stream, start, GREATEST_ID), count):
            if not room:
                break
            told.append(shown(place, fields))
            room.use(told[-1])
            advance(group, place)
            consumer = consumer or seen_consumer(changes, group, self.consumer)
            if not self.unacknowledged:
                now = Pending(consumer.number, changes.clock_ms, 1)
                deliver(changes, group, consumer, place, find_pending(changes, group, place), now)
        if told:
            save_group(changes, group)
        return told

    def _tell_again(self, changes: Changes, group: Group, after: Id, room: Room) -> list[Reply]:
        """What is pending for the consumer, which counts as delivered once more unless the stream has it no longer."""
        consumer = seen_consumer(changes, group, self.consumer)
        told: list[Reply] = []
        start = following_id(after) or GREATEST_ID
        for place, before in islice(owned(changes, group, consumer, start, GREATEST_ID), self.count or None):
            if not room:
                break
            entry = shown_at(changes, group.stream, place)
            room.use(entry)
            if entry is not None:
                now = Pending(consumer.number, changes.clock_ms, before.deliveries + 1)
                deliver(changes, group, consumer, place, before, now)
            told.append([spell_id(place), NO_ARRAY] if entry is None else entry)
        save_group(changes, group)
        return told


class ReadGroup(Write, frozen=True, array_like=True, gc=False, tag=213):
    """XREADGROUP without BLOCK."""

    share: Share

    def apply(self, changes: Changes) -> Reply:
        return self.share.take(changes, waiting=False)


class AwaitGroup(Blocking, frozen=True, array_like=True, gc=False, tag=214):
    """XREADGROUP with BLOCK: one attempt."""

    of: ClassVar[int] = STREAM

    share: Share

    @property
    def sources(self) -> tuple[bytes, ...]:
        return self.share.keys

    @property
    def group(self) -> bytes:
        return self.share.group

    def apply(self, changes: Changes) -> Reply:
        return self.share.take(changes, waiting=self.waiting)


# Requests.


def _key(args: Sequence[bytes]) -> bytes:
    return args[2] if len(args[2]) <= MAX_KEY_BYTES else fail(f"key is longer than {MAX_KEY_BYTES} bytes")


def _parse_xgroup(args: Sequence[bytes]) -> Command:
    match args[1].upper():
        case b"CREATE":
            return _parse_create(args)
        case b"SETID":
            after, refusal = _after_of_group(args[4], len(args) not in (5, 7), nameable(args[1]))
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


def _parse_create(args: Sequence[bytes]) -> Command:
    make, read = _options(args, create=True)
    after, refusal = _after_of_group(args[4], len(args) > 8, nameable(args[1]))
    return CreateGroup(_key(args), args[3], after, make, read, refusal)


def _options(args: Sequence[bytes], *, create: bool) -> tuple[bool, int]:
    """Whether the stream may be made, and how many entries the group is said to have read."""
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
            fail(_wrong(nameable(args[1])))
        at += 1
    return make, read


def _wrong(name: str) -> str:
    return f"unknown subcommand or wrong number of arguments for '{name}'. Try XGROUP HELP."


def _after_of_group(spelled: bytes, too_many: bool, name: str) -> tuple[Id | None, str]:
    """The entry behind which a group begins, None for the last one; and what is wrong."""
    if too_many:
        return None, _wrong(name)
    ends = {b"$": None, b"-": LEAST_ID, b"+": GREATEST_ID} if name.upper() == "SETID" else {b"$": None}
    text = spelled.partition(b"\0")[0]
    if text in ends:
        return ends[text], ""
    try:
        return parse_id(spelled), ""
    except CommandError as error:
        return None, error.failure.message


def _parse_acknowledge(args: Sequence[bytes]) -> Command:
    try:
        return Acknowledge(args[1], args[2], tuple(map(parse_id, args[3:])))
    except CommandError:
        return Acknowledge(args[1], args[2], None)


def _parse_read(args: Sequence[bytes]) -> Command:
    count, timeout_ms, unacknowledged = 0, None, False
    member: tuple[bytes, bytes] | None = None
    at = 1
    while at < len(args):
        option, more = args[at].upper(), len(args) - 1 - at
        if option == b"STREAMS" and more:
            share = _parse_streams(args[at + 1 :], member, count, unacknowledged)
            return ReadGroup(share) if timeout_ms is None else AwaitGroup(timeout_ms, False, share)
        if option == b"GROUP" and more >= 2:
            member = args[at + 1], args[at + 2]
            at += 2
        elif option == b"NOACK":
            unacknowledged = True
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


def _parse_streams(
    args: Sequence[bytes], member: tuple[bytes, bytes] | None, count: int, unacknowledged: bool
) -> Share:
    """Keys, and as many IDs."""
    if len(args) % 2:
        fail("Unbalanced XREAD list of streams: for each stream key an ID or '$' must be specified.")
    if member is None:
        return fail("Missing GROUP option for XREADGROUP")
    half = len(args) // 2
    after: list[Id] = []
    refusal = ""
    for key, spelled in zip(args[:half], args[half:], strict=True):
        if len(key) > MAX_KEY_BYTES:
            fail(f"key is longer than {MAX_KEY_BYTES} bytes")
        try:
            after.append(_after(spelled))
        except CommandError as error:
            after.append(LEAST_ID)
            refusal = error.failure.message
            break
    return Share(*member, tuple(args[: len(after)]), tuple(after), count, unacknowledged, refusal)


def _after(spelled: bytes) -> Id:
    match spelled.partition(b"\0")[0]:
        case b"$":
            fail(
                "The $ ID is meaningless in the context of XREADGROUP: you want to read the history of this consumer by specifying a "
                "proper ID, or use the > ID to get new messages. The $ ID would just return an empty result set."
            )
        case b">":
            return GREATEST_ID
    return parse_id(spelled)


_GROUP: Final = "stream"
_KEY: Final = (2, 2, 1)

SPECS: Final = (
    Spec(
        name="xgroup",
        arity=-2,
        kind=Kind.WRITE,
        parse=_parse_xgroup,
        summary="A container for commands on consumer groups",
        group=_GROUP,
        differs="DELCONSUMER is refused while more than some 50,000 entries are pending for the consumer",
        subcommands=(
            subcommand(
                "CREATE <key> <group> <id|$> [MKSTREAM] [ENTRIESREAD <entries-read>]",
                -5,
                "Create a consumer group, which is given the entries behind this ID; with MKSTREAM also the stream",
                "write denyoom",
                keys=_KEY,
            ),
            subcommand(
                "CREATECONSUMER <key> <group> <consumer>", 5, "Create a consumer in a group", "write denyoom", keys=_KEY
            ),
            subcommand(
                "DELCONSUMER <key> <group> <consumer>",
                5,
                "Remove a consumer and what is pending for it",
                "write",
                keys=_KEY,
            ),
            subcommand("DESTROY <key> <group>", 4, "Remove a consumer group", "write", keys=_KEY),
            subcommand(
                "SETID <key> <group> <id|$> [ENTRIESREAD <entries-read>]",
                -5,
                "Set behind which ID a group is given entries",
                "write",
                keys=_KEY,
            ),
            HELP,
        ),
    ),
    machine_spec(
        "xreadgroup",
        -7,
        _parse_read,
        "Return entries that a consumer group has not been given, or wait for some; or those that are pending for a consumer",
        _GROUP,
        "write blocking movablekeys",
        keys=NO_KEYS,
        differs=f"with BLOCK as `BLPOP`; gives at most {MOST_GIVEN:,} entries at once, fewer if they are long; COMMAND GETKEYS does not "
        "know its keys",
    ),
    machine_spec(
        "xack", -4, _parse_acknowledge, "Acknowledge entries, which are pending no longer", _GROUP, "write fast"
    ),
)

COMMANDS: Final = (
    CreateGroup,
    SetGroup,
    DestroyGroup,
    CreateConsumer,
    DeleteConsumer,
    Acknowledge,
    ReadGroup,
    AwaitGroup,
)
