"""Commands on the registry.

::

    RAFTKV.REGISTRY.PUT key value [LEASE id]           the new revision
    RAFTKV.REGISTRY.DELETE range                       [revision, keys deleted]
    RAFTKV.REGISTRY.RANGE range [LIMIT count]          [revision, more, [entry ...]]
    RAFTKV.REGISTRY.TXN [step ...]                     [revision, succeeded, [result ...]]
    RAFTKV.REGISTRY.WATCH since timeout_ms range       [cursor, [entry ...]], or nil after the timeout (0: none)
    RAFTKV.REGISTRY.STREAM since timeout_ms range      as WATCH, after any pushes ["registry", cursor, [entry ...]]
    RAFTKV.REGISTRY.HISTORY since range                [cursor, [entry ...]] at once, as an ordinary read

    range:  key [PREFIX | END end]      one key, all with a prefix, or key <= k < end (an empty end: all from key on)
    entry:  [key, value, create_revision, mod_revision, version, lease]     version 0 in a watch: the key was deleted
    step:   IF key VALUE|VERSION|CREATE|MOD|LEASE =|!=|<|> operand
            THEN|ELSE PUT key value lease (0: none)     result: 1
            THEN|ELSE DELETE start end                  result: keys deleted
            THEN|ELSE RANGE start end                   result: [more, [entry ...]]

A range is answered a page at a time; `more` says that keys follow the last one. A watch may answer a new cursor without
events.
"""

import operator
from collections.abc import Callable, Iterator, Sequence
from typing import Annotated, Any, ClassVar, Final, Literal, Self, cast

from msgspec import Meta, Struct, structs

from raftkv.kv.command import Command, Read, Trait, Write
from raftkv.kv.commands.declaration import COORDINATION, Family
from raftkv.kv.commands.leases import lease_id
from raftkv.kv.commands.local_wait import LocalWait, Natural, bounded, number, options
from raftkv.kv.coordination import history, registry
from raftkv.kv.coordination.registry import Metadata, Revision
from raftkv.kv.coordination.rows import prefix_end
from raftkv.kv.key_access import READ, WRITE, Keys
from raftkv.kv.replies import NO_ARRAY, Pushes, Reply, fail, reply_bytes
from raftkv.kv.state.keyspace import ROW_STEPS, Changes, Keyspace

FAMILY: Final = Family(COORDINATION)


PAGE_KEYS: Final = 10_000
PAGE_BYTES: Final = 4 << 20
MAX_STEPS: Final = 128
"""Comparisons and operations in one transaction; etcd's default limit."""

_FIRST_PROGRESS: Final = 100
"""The first attempt of a watch reports a new cursor only if it moves this far. With less, clients would poll without
pause while other keys are written; with more, each request of an idle watch would scan the same events again."""

PUSH: Final = b"registry"
"""The first element of a stream's pushes."""
_PUSH_EVENTS: Final = 100
_PUSH_BYTES: Final = 64 << 10
"""A larger page ends a stream as its reply, because only replies are encoded in chunks."""

_OPERATORS: Final[dict[str, Callable[[Any, Any], bool]]] = {
    "=": operator.eq,
    "!=": operator.ne,
    "<": operator.lt,
    ">": operator.gt,
}
_FIELDS: Final = {"VERSION": "version", "CREATE": "create_revision", "MOD": "mod_revision", "LEASE": "lease"}
_ABSENT: Final = Metadata(0, 0, 0, 0)
_RANGE_OPTIONS: Final = {"flags": (b"PREFIX",), "valued": (b"END",)}


class Comparison(Struct, frozen=True, array_like=True):
    """A condition on a key. As in etcd, a missing key has 0 for every number and fails every value comparison."""

    key: bytes
    target: Literal["VALUE", "VERSION", "CREATE", "MOD", "LEASE"]
    operator: Literal["=", "!=", "<", ">"]
    value: bytes
    number: Natural

    def holds(self, keys: Keyspace) -> bool:
        """Whether the condition is true of `keys`."""
        found, compare = registry.metadata(keys, self.key), _OPERATORS[self.operator]
        if self.target == "VALUE":
            return found is not None and compare(registry.value_of(keys, self.key), self.value)
        return compare(getattr(found or _ABSENT, _FIELDS[self.target]), self.number)


def _keys_between(start: bytes, end: bytes, access: int) -> list[Keys]:
    return [Keys(start, access, None if end == start + b"\0" else end)]


class RegistryPut(Write, frozen=True, array_like=True, gc=False, tag=310):
    """RAFTKV.REGISTRY.PUT."""

    since_version: ClassVar[int] = 2

    key: bytes
    value: bytes
    lease: Natural = 0

    def step(self, changes: Changes, revision: Revision) -> Reply:
        """Apply it as part of `revision`."""
        revision.put(self.key, self.value, self.lease)
        return 1

    def apply(self, changes: Changes) -> Reply:
        revision = Revision(changes)
        self.step(changes, revision)
        return revision.commit()

    def named_keys(self, access: int) -> list[Keys]:
        return [Keys(self.key, access)]


class RegistryDelete(Write, frozen=True, array_like=True, gc=False, tag=311):
    """RAFTKV.REGISTRY.DELETE."""

    since_version: ClassVar[int] = 2
    grows = False

    start: bytes
    end: bytes

    def step(self, changes: Changes, revision: Revision) -> Reply:
        """Apply it as part of `revision`."""
        count = revision.delete_range(self.start, self.end)
        changes.budget.step(2 * ROW_STEPS * count)
        return count

    def apply(self, changes: Changes) -> Reply:
        revision = Revision(changes)
        count = self.step(changes, revision)
        return [revision.commit(), count]

    def named_keys(self, access: int) -> list[Keys]:
        return _keys_between(self.start, self.end, access)


class RegistryRange(Read, frozen=True, array_like=True, gc=False, tag=312):
    """RAFTKV.REGISTRY.RANGE."""

    since_version: ClassVar[int] = 2

    start: bytes
    end: bytes
    limit: Annotated[int, Meta(ge=1, le=PAGE_KEYS)] = PAGE_KEYS

    def _page(self, keys: Keyspace) -> list[Reply]:
        entries: list[Reply] = []
        size = 0
        for key, found in registry.scan(keys, self.start, self.end):
            if len(entries) == self.limit or size >= PAGE_BYTES:
                return [1, entries]
            value = registry.value_of(keys, key)
            size += len(key) + len(value)
            entries.append([key, value, found.create_revision, found.mod_revision, found.version, found.lease])
        return [0, entries]

    def step(self, changes: Changes, revision: Revision) -> Reply:
        """Read it as part of a transaction."""
        page = self._page(changes)
        changes.budget.answer(reply_bytes(page))
        return page

    def read(self, keys: Keyspace) -> Reply:
        return [history.extent(keys).revision, *self._page(keys)]

    def named_keys(self, access: int) -> list[Keys]:
        return _keys_between(self.start, self.end, access)


Operation = RegistryPut | RegistryDelete | RegistryRange


class RegistryTransaction(Write, frozen=True, array_like=True, gc=False, tag=313):
    """RAFTKV.REGISTRY.TXN: all of one branch in one revision, or nothing."""

    since_version: ClassVar[int] = 2

    conditions: tuple[Comparison, ...]
    then: tuple[Operation, ...]
    otherwise: tuple[Operation, ...]

    def apply(self, changes: Changes) -> Reply:
        succeeded = all(condition.holds(changes) for condition in self.conditions)
        revision = Revision(changes)
        results = [operation.step(changes, revision) for operation in (self.then if succeeded else self.otherwise)]
        return [revision.commit(), int(succeeded), results]

    @property
    def grows(self) -> bool:  # type: ignore[override]
        return any(step.grows for step in (*self.then, *self.otherwise))

    def named_keys(self, access: int) -> list[Keys]:
        found = [Keys(condition.key, READ) for condition in self.conditions]
        for step in (*self.then, *self.otherwise):
            found += step.named_keys(READ if isinstance(step, RegistryRange) else WRITE)
        return found


def _events_reply(cursor: int, events: Sequence[history.Event]) -> list[Reply]:
    return [
        cursor,
        [[each.key, each.value, each.create_revision, each.mod_revision, each.version, each.lease] for each in events],
    ]


class RegistryHistory(Read, frozen=True, array_like=True, gc=False, tag=315):
    """RAFTKV.REGISTRY.HISTORY."""

    since_version: ClassVar[int] = 2

    since: Natural
    start: bytes
    end: bytes

    def read(self, keys: Keyspace) -> Reply:
        cursor, events, _ = history.read(keys, self.since, self.start, self.end)
        return _events_reply(cursor, events)

    def named_keys(self, access: int) -> list[Keys]:
        return _keys_between(self.start, self.end, access)


class RegistryEvents(Read, frozen=True, array_like=True, gc=False):
    """One attempt of a watch. A cursor that moves by `min_progress` revisions is worth a reply even without events."""

    watch: RegistryWatch
    min_progress: int

    def read(self, keys: Keyspace) -> Reply:
        watch = self.watch
        cursor, events, more = history.read(keys, watch.since, watch.start, watch.end)
        if events or more or cursor - watch.since >= self.min_progress:
            return _events_reply(cursor, events)
        return NO_ARRAY


class RegistryWatch(LocalWait, frozen=True, array_like=True, gc=False, tag=314):
    """RAFTKV.REGISTRY.WATCH."""

    since: Natural
    start: bytes
    end: bytes

    @property
    def sources(self) -> tuple[bytes, ...]:
        return history.signal_for(self.start, self.end), history.PROGRESS

    def as_read(self) -> Read:
        return RegistryEvents(self, 1 if self.waiting else _FIRST_PROGRESS)

    def named_keys(self, access: int) -> list[Keys]:
        return _keys_between(self.start, self.end, access)


class StreamPage(Read, frozen=True, array_like=True, gc=False):
    """One attempt of a stream. A short page that reaches the present is a push, and any other is the reply."""

    since: int
    start: bytes
    end: bytes

    def read(self, keys: Keyspace) -> Reply:
        cursor, events, more = history.read(keys, self.since, self.start, self.end)
        page = _events_reply(cursor, events)
        if more or len(events) > _PUSH_EVENTS or sum(len(each.value) for each in events) > _PUSH_BYTES:
            return page
        return Pushes([[PUSH, *page]])


class RegistryStream(RegistryWatch, frozen=True, array_like=True, gc=False, tag=631):
    """RAFTKV.REGISTRY.STREAM. `since` follows the history, and `reported` is the cursor that the client has."""

    since_version: ClassVar[int] = 3

    reported: Natural

    def as_read(self) -> Read:
        return StreamPage(self.since, self.start, self.end)

    def apply(self, changes: Changes) -> Reply:
        return super().as_read().read(changes)

    def after_push(self, pushes: Pushes) -> tuple[Self, bool]:
        [(_, cursor, events)] = cast("list[tuple[bytes, int, list[Reply]]]", pushes.messages)
        due = bool(events) or cursor - self.reported >= _FIRST_PROGRESS
        return structs.replace(self, waiting=True, since=cursor, reported=cursor if due else self.reported), due


def _key(data: bytes) -> bytes:
    return bounded(data, "the registry key", registry.MAX_KEY_BYTES)


def _bound(data: bytes) -> bytes:
    """A bound of a range, which may be the successor of the longest key."""
    return bounded(data, "the registry key", registry.MAX_KEY_BYTES + 1)


def _range(key: bytes, given: dict[bytes, bytes]) -> tuple[bytes, bytes]:
    if b"END" in given:
        return (
            (_bound(key), _bound(given[b"END"]))
            if b"PREFIX" not in given
            else fail("PREFIX and END exclude each other")
        )
    return _key(key), prefix_end(key) if b"PREFIX" in given else key + b"\0"


def _put(key: bytes, value: bytes, lease: int) -> RegistryPut:
    if not key:
        fail("the registry key is empty")
    return RegistryPut(_key(key), bounded(value, "the registry value", registry.MAX_VALUE_BYTES), lease)


def _parse_put(args: Sequence[bytes]) -> Command:
    given = options(args[3:], valued=(b"LEASE",))
    return _put(args[1], args[2], lease_id(given[b"LEASE"]) if given else 0)


FAMILY.declare(
    "raftkv.registry.put",
    -3,
    "write denyoom",
    _parse_put,
    "Set a registry key, optionally under a lease",
    key_flags="RW update",
)


def _parse_delete(args: Sequence[bytes]) -> Command:
    return RegistryDelete(*_range(args[1], options(args[2:], **_RANGE_OPTIONS)))


FAMILY.declare(
    "raftkv.registry.delete", -2, "write", _parse_delete, "Delete a range of registry keys", key_flags="RW update"
)


def _parse_range(args: Sequence[bytes]) -> Command:
    given = options(args[2:], flags=(b"PREFIX",), valued=(b"END", b"LIMIT"))
    limit = min(number(given[b"LIMIT"], "LIMIT", 1), PAGE_KEYS) if b"LIMIT" in given else PAGE_KEYS
    return RegistryRange(*_range(args[1], given), limit)


FAMILY.declare("raftkv.registry.range", -2, "readonly", _parse_range, "Get a range of registry keys, in order")


def _parse_watch(args: Sequence[bytes]) -> RegistryWatch:
    start, end = _range(args[3], options(args[4:], **_RANGE_OPTIONS))
    return RegistryWatch(
        number(args[2], "the timeout in milliseconds"), False, number(args[1], "the revision"), start, end
    )


FAMILY.declare(
    "raftkv.registry.watch",
    -4,
    "readonly blocking no_multi",
    _parse_watch,
    "Wait for changes of registry keys after a revision",
)


def _parse_stream(args: Sequence[bytes]) -> Command:
    watch = _parse_watch(args)
    return RegistryStream(watch.timeout_ms, False, watch.since, watch.start, watch.end, watch.since)


FAMILY.declare(
    "raftkv.registry.stream",
    -4,
    "readonly blocking no_multi",
    _parse_stream,
    "Push changes of registry keys as they happen",
)


def _parse_history(args: Sequence[bytes]) -> Command:
    return RegistryHistory(number(args[1], "the revision"), *_range(args[2], options(args[3:], **_RANGE_OPTIONS)))


FAMILY.declare(
    "raftkv.registry.history", -3, "readonly", _parse_history, "Get the changes of registry keys after a revision"
)


def _take(words: Iterator[bytes], count: int) -> list[bytes]:
    taken = [word for _, word in zip(range(count), words, strict=False)]
    return taken if len(taken) == count else fail("syntax error")


def _comparison(words: Iterator[bytes]) -> Comparison:
    key, target_word, operator_word, operand = _take(words, 4)
    target: Any = target_word.upper().decode("latin-1")
    relation: Any = operator_word.decode("latin-1")
    if relation not in _OPERATORS or (target != "VALUE" and target not in _FIELDS):
        fail("a comparison is: IF key VALUE|VERSION|CREATE|MOD|LEASE =|!=|<|> operand")
    if target == "VALUE":
        return Comparison(_key(key), target, relation, operand, 0)
    return Comparison(_key(key), target, relation, b"", number(operand, "the operand"))


def _operation(words: Iterator[bytes]) -> Operation:
    name, first, second = _take(words, 3)
    match name.upper():
        case b"PUT":
            return _put(first, second, number(_take(words, 1)[0], "the lease id"))
        case b"DELETE":
            return RegistryDelete(_bound(first), _bound(second))
        case b"RANGE":
            return RegistryRange(_bound(first), _bound(second))
    return fail("an operation is PUT, DELETE or RANGE")


def _check_overlaps(branch: list[Operation]) -> tuple[Operation, ...]:
    """Refuse a branch that could change a key twice. As in etcd, it does not matter whether the branch would run or the
    key exists, so the mistake shows at the first attempt."""
    keys = [each.key for each in branch if isinstance(each, RegistryPut)]
    deletes = [each for each in branch if isinstance(each, RegistryDelete)]
    if len(set(keys)) < len(keys) or any(
        each.start <= key and (not each.end or key < each.end) for each in deletes for key in keys
    ):
        fail("a registry transaction may change each key only once: a branch puts a key twice, or puts and deletes it")
    return tuple(branch)


def _parse_transaction(args: Sequence[bytes]) -> Command:
    conditions: list[Comparison] = []
    branches: dict[bytes, list[Operation]] = {b"THEN": [], b"ELSE": []}
    words = iter(args[1:])
    for count, word in enumerate(map(bytes.upper, words)):
        if count == MAX_STEPS:
            fail(f"a registry transaction has at most {MAX_STEPS} comparisons and operations")
        if word == b"IF":
            conditions.append(_comparison(words))
        elif word in branches:
            branches[word].append(_operation(words))
        else:
            fail("each step of a registry transaction starts with IF, THEN or ELSE")
    return RegistryTransaction(
        tuple(conditions), _check_overlaps(branches[b"THEN"]), _check_overlaps(branches[b"ELSE"])
    )


FAMILY.declare(
    "raftkv.registry.txn",
    -1,
    "write denyoom",
    _parse_transaction,
    "Compare registry keys, then run one of two lists of operations",
    key_flags="RW update",
    traits=Trait.RETURNS_VALUES,
)
