"""The requests and pages of RAFTKV.HISTORY, in msgpack, and the cursor with which a client reads them.

`BEGIN request` starts a query on the node and returns its id. `NEXT id number` returns a page at once, which is empty
while the node is still working. Repeating a number repeats its page, so a client may retry.
"""

import re
from collections.abc import Callable, Iterable, Iterator
from typing import Annotated, Final, Literal

import msgspec
from msgspec import Meta, Struct

from raftkv.errors import InvalidArguments, InvalidRequest, ProtocolError, Unavailable
from raftkv.support import polling

COMMAND: Final = b"RAFTKV.HISTORY"
MAX_REQUEST_BYTES: Final = 2 << 20
MAX_PATTERN_BYTES: Final = 128 << 10
"""Linux passes no longer argument to a program."""
MAX_SEARCH_BYTES: Final = 1024
"""The limit for a pattern with several stars, whose cost is its length times that of the key."""
MAX_LEFT_NAMES: Final = 20
STAGING_PREFIX: Final = b"raftkv:rewind:"
"""A value of several steps is built in such a key, which has a TTL, and then renamed."""
EXPIRED: Final = "it would have expired by now"
REMOVED: Final = "it has been removed since"
"""The only reasons to skip a key that do not leave a rewind incomplete."""
REPLACE_ADVICE: Final = "--replace replaces the whole key"
REPLACE_FILE_ADVICE: Final = "--replace replaces it"
"""A reason ends with one of these if `PlanRewind.replace` would put the key back."""

_Natural = Annotated[int, Meta(ge=0, lt=1 << 62)]
_FIRST_PAUSE_S: Final = 0.002
_LONGEST_PAUSE_S: Final = 0.1
_VARIADIC: Final = (b"HSET", b"HDEL", b"RPUSH", b"SADD", b"SREM", b"ZADD", b"ZREM")

Words = tuple[bytes, ...]
Element = tuple[bytes, int]
"""A field's value, a member's score, or b"" in a set; and when it expires in Unix milliseconds, or 0."""


class Time(Struct, frozen=True, tag=True):
    """A moment in Unix milliseconds, or if `ago`, that long before the node's present."""

    ms: _Natural
    ago: bool = False


class Place(Struct, frozen=True, tag=True):
    """The moment after the first `commands` commands of the log entry `index`, or with None, after all of them."""

    index: _Natural
    commands: _Natural | None = None

    def before(self) -> Place:
        """Return the moment before this command, or before this whole entry."""
        return Place(self.index, max((self.commands or 1) - 1, 0))

    def __str__(self) -> str:
        return str(self.index) if self.commands is None else f"{self.index}.{self.commands}"


Moment = Time | Place


class Selection(Struct, frozen=True):
    """The keys that match any of `patterns`, or all keys if there is none; in `database`, or in all."""

    patterns: Annotated[tuple[Annotated[bytes, Meta(max_length=MAX_PATTERN_BYTES)], ...], Meta(max_length=100)] = ()
    database: Annotated[int, Meta(ge=0, lt=16)] | None = None

    def __post_init__(self) -> None:
        for pattern in self.patterns:
            stars = re.sub(rb"(?s)\\.", b"", pattern).count(b"*")
            if len(pattern) > (MAX_SEARCH_BYTES if stars > 1 else MAX_PATTERN_BYTES):
                raise InvalidArguments(
                    f"a key pattern may have {MAX_PATTERN_BYTES} bytes, or {MAX_SEARCH_BYTES} with more than one *"
                )


class ListWrites(Struct, frozen=True, tag=True):
    """Asks for each `Write` after `since`, and a `Gap` wherever the history lacks some."""

    since: Moment
    selection: Selection = Selection()
    values: bool = False


class ReadState(Struct, frozen=True, tag=True):
    """Asks for the `Data` of a backup: its source in JSON, and then its pages."""

    moment: Moment


class ReadHash(Struct, frozen=True, tag=True):
    """Asks for each `Field` of a hash in the connection's database."""

    moment: Moment
    key: bytes


class PlanRewind(Struct, frozen=True, tag=True):
    """Asks for `Found`, and then each change; with `content`, also for what they write.

    Attributes:
        by_element: the client knows `Strings`, `Edits` and `Push`. Without it, whole keys go back.
        replace: whole keys go back, without their later elements.
    """

    moment: Moment
    selection: Selection = Selection()
    delete_new: bool = False
    content: bool = False
    by_element: bool = False
    replace: bool = False


class PlanUndo(PlanRewind, frozen=True, tag=True):
    """The same for what the write at `moment` changed."""

    moment: Place


Request = ListWrites | ReadState | ReadHash | PlanRewind | PlanUndo


class Write(Struct, frozen=True, array_like=True, tag=True):
    """A command that took effect. Those of one transaction or script share a `place`, which is the moment after it."""

    place: Place
    time_ms: int
    command: str
    database: int
    keys: list[bytes]
    arguments: dict[str, object] | None = None


class Gap(Struct, frozen=True, array_like=True, tag=True):
    """The node does not know the writes from the previous item up to `until`, which was at `time_ms`."""

    until: Place
    time_ms: int


class Found(Struct, frozen=True, array_like=True, tag=True):
    """The moment that was rebuilt, and the last entry of the present that it is compared with.

    `by_element` and `replace` repeat those of the request, if the node knows them. The CLI adds `group`.
    """

    place: Place
    time_ms: int
    present: int
    by_element: bool = False
    replace: bool = False
    group: str = ""


Action = Literal["create", "replace", "delete", "keep", "skip"]
"""`keep` is for what was created later and stays. `skip` is for what cannot go back, and comes with a reason."""


class Elements(Struct, array_like=True):
    """What becomes of a key's elements. Those that are `kept` came later; those that are `left` cannot go back."""

    restored: int = 0
    overwritten: int = 0
    deleted: int = 0
    kept: int = 0
    left: int = 0

    def count(self, edit: Edit, times: int = 1) -> None:
        """Add `edit` to the count of its kind."""
        if edit.found is None:
            self.restored += times
        elif edit.wanted is None:
            self.deleted += times
        else:
            self.overwritten += times


class StreamEnd(Struct, frozen=True, array_like=True):
    """The greatest ID that a plan knows of a stream, and how many entries and consumer groups the present one has."""

    last: bytes
    length: int = 0
    groups: int = 0


class KeyChange(Struct, frozen=True, array_like=True, tag=True):
    """A key that differs. The steps that follow build its old value from nothing, or `in_place` from the present one.

    Attributes:
        revision: that of the key in the present.
        expires_ms: when the old value expires, in Unix milliseconds; 0 for never.
        found_expires_ms: the same for the present value.
        copy_bytes: the size of a value that is built beside the present one.
        end: for a stream that keeps the entries that are added during the rewind.
        left_names: the first `MAX_LEFT_NAMES` fields or members that cannot go back.
    """

    database: int
    key: bytes
    kind: str
    action: Action
    reason: str = ""
    revision: int = 0
    expires_ms: int = 0
    in_place: bool = False
    elements: Elements = msgspec.field(default_factory=Elements)
    found_expires_ms: int = 0
    copy_bytes: int = 0
    end: StreamEnd | None = None
    left_names: tuple[bytes, ...] = ()


class Strings(Struct, frozen=True, array_like=True, tag=True):
    """Strings that are missing in the present, and that fit one write."""

    database: int
    keys: list[bytes] = []
    values: list[bytes] = []
    expires_ms: list[int] = []


class Step(Struct, frozen=True, array_like=True, tag=True):
    """Commands that fit one write. Each lacks its first argument, the key."""

    commands: list[Words]
    last: bool


def joined(commands: Iterable[Words]) -> list[Words]:
    """Join the neighbours among the `commands` of a step that take any number of elements."""
    packed: list[list[bytes]] = []
    for words in commands:
        if packed and words[0] == packed[-1][0] and words[0] in _VARIADIC:
            packed[-1] += words[1:]
        else:
            packed.append([*words])
    return [*map(tuple, packed)]


class Edit(Struct, frozen=True, array_like=True, gc=False):
    """An element of a hash, set or sorted set that becomes `wanted` if it is still as `found`. None is for absent."""

    name: bytes
    found: Element | None
    wanted: Element | None

    def size(self) -> int:
        """Return about how many bytes it takes in a request."""
        return len(self.name) + sum(len(element[0]) + 16 for element in (self.found, self.wanted) if element)

    def commands(self, kind: str) -> list[Words]:
        """Return the commands that make it in a key of the type `kind`, whatever that holds."""
        if self.wanted is None:
            return [({"hash": b"HDEL", "set": b"SREM", "zset": b"ZREM"}[kind], self.name)]
        value, expires_ms = self.wanted
        if kind != "hash":
            return [(b"SADD", self.name) if kind == "set" else (b"ZADD", value, self.name)]
        expire = [(b"HPEXPIREAT", b"%d" % expires_ms, b"FIELDS", b"1", self.name)] if expires_ms else []
        return [(b"HSET", self.name, value), *expire]


class Edits(Struct, frozen=True, array_like=True, tag=True):
    """A step of a hash, set or sorted set. One without edits stands for a change of any collection's TTL."""

    edits: list[Edit]
    last: bool


class Push(Struct, frozen=True, array_like=True, tag=True):
    """A step of a list: `items` are pushed onto one end.

    Unless others have written the list, it has `length` elements before the step, of which `copies` equal the first of
    `items`.
    """

    items: list[bytes]
    left: bool
    length: int
    last: bool
    copies: int | None = None


class FileChange(Struct, frozen=True, array_like=True, tag=True):
    """Files that differ and had the same content, which follows as `Data` and ends with an empty one.

    `entries` are each one's location, its old directory entry and its present one.
    """

    database: int
    action: Action
    entries: list[tuple[bytes, bytes | None, bytes | None]]
    has_content: bool = False


class Field(Struct, frozen=True, array_like=True, tag=True):
    """A field of a hash."""

    name: bytes
    value: bytes


class Data(Struct, frozen=True, array_like=True, tag=True):
    """A part of a backup or of a file."""

    data: bytes


Item = Write | Gap | Found | KeyChange | Strings | Step | Edits | Push | FileChange | Field | Data


class Page(Struct, frozen=True):
    """The next items of a query, and how many of the `total` entries have been replayed.

    A query ends with a page that is `last`. If it has an `error`, `refused` says that the request was at fault.
    """

    items: list[Item] = []
    done: int = 0
    total: int = 0
    last: bool = False
    error: str = ""
    refused: bool = False


def decode_request(data: bytes) -> Request:
    """Decode the argument of BEGIN. Raise `InvalidRequest` if it is none."""
    if len(data) > MAX_REQUEST_BYTES:
        raise InvalidRequest(f"a history request may have at most {MAX_REQUEST_BYTES} bytes")
    try:
        request: Request = msgspec.msgpack.decode(data, type=Request)
    except (ValueError, RecursionError) as error:
        raise InvalidRequest(f"the history request is invalid: {error}") from error
    return request


class Cursor:
    """One query of a client, without I/O. Until it has `ended`, send `command`, `feed` the reply, and wait `pause_s`."""

    def __init__(self, request: Request, *, stale: bool = False) -> None:
        self.command: Words = (COMMAND, b"BEGIN", msgspec.msgpack.encode(request), *([b"STALE"] if stale else []))
        self.ended = False
        self.pause_s = 0.0
        self._id: bytes | None = None
        self._number = 0

    def feed(self, reply: object) -> Page:
        """Return the page in the reply to `command`.

        Raises:
            InvalidRequest: the moment is outside the node's history.
            Unavailable: the node could not rebuild it.
        """
        if not isinstance(reply, bytes):
            raise ProtocolError("the node did not answer with a page of its history")
        page = Page()
        if self._id is None:
            self._id = reply
        else:
            try:
                page = msgspec.msgpack.decode(reply, type=Page)
            except (ValueError, RecursionError) as error:
                raise ProtocolError(f"a page of the history is invalid: {error}") from error
        if page.error:
            raise (InvalidRequest if page.refused else Unavailable)(page.error)
        self._number += 1
        self.command, self.ended = (COMMAND, b"NEXT", self._id, b"%d" % self._number), page.last
        self.pause_s = 0.0 if page.items or page.last else min(self.pause_s + _FIRST_PAUSE_S, _LONGEST_PAUSE_S)
        return page

    def pages(self, call: Callable[..., object]) -> Iterator[Page]:
        """Yield all pages. `call` sends a command, always to the same node, and returns its reply."""
        while not self.ended:
            yield self.feed(call(*self.command))
            polling.sleep(self.pause_s)
