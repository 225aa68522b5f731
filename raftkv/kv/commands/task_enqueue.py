"""RAFTKV.TASK.ENQUEUE, which replies 1, or 0 if the id is in use or the CRON time was fired; and the limits of its tasks.

::

    RAFTKV.TASK.ENQUEUE id queue name arguments [option ...]
        PRIORITY -100..100   RETRIES n   BACKOFF ms   TIMEOUT ms   KEEP ms   DELAY ms | AT unix_ms | AFTER ids
        CRON schedule [MISSED]    with AT: only if the schedule has not reached that time; MISSED: and is not new
        EVENIFFAILED              with AFTER, a JSON array: it also runs if one of those tasks failed or was cancelled
        LIMIT n [KEY key] [SCOPE queue]   it starts only while fewer than n tasks with that key, or name, run in that
                                  scope, which is its own queue by default
        PER ms                    with LIMIT: count the attempts that were claimed in this period instead
        ADJUSTABLE                with LIMIT: the limit and the period that are declared for its name replace its own
        READER user               with AFTER: NOPERM unless that user may read the parents' queues; the node adds it
    RAFTKV.TASK.LIMITS lease scope name limit per_ms [name limit per_ms ...]
        requests limits while the lease lasts, and declares the strictest that are requested; 0 requests none.
        Replies 1 if it must be repeated to reach all waiting tasks, else 0
"""

from collections.abc import Sequence
from typing import Annotated, ClassVar, Final

from msgspec import DecodeError, Meta, json, structs

from raftkv.kv.acl import users
from raftkv.kv.algorithms.glob import Pattern
from raftkv.kv.command import Write
from raftkv.kv.commands.declaration import COORDINATION, Family
from raftkv.kv.commands.leases import lease_id
from raftkv.kv.commands.local_wait import Natural, bounded, number, options
from raftkv.kv.commands.tasks import TASK_STEPS, Payload, parse_name
from raftkv.kv.coordination import task_limits, task_records, tasks
from raftkv.kv.coordination.task_dependencies import MAX_PARENTS
from raftkv.kv.coordination.task_records import Duration, Name, Options
from raftkv.kv.key_access import READ, KeyQuery, Keys, every_key
from raftkv.kv.replies import CommandError, Reply, fail
from raftkv.kv.state.keyspace import ROW_STEPS, Changes

FAMILY: Final = Family(COORDINATION)


_MAX_TIME_MS: Final = 1 << 48
_MAX_IDS_BYTES: Final = 4 << 20
_ids: Final = json.Decoder(Annotated[list[str], Meta(max_length=MAX_PARENTS)])


class EnqueueTask(Write, frozen=True, array_like=True, gc=False, tag=330):
    """RAFTKV.TASK.ENQUEUE. `at_ms` is an absolute time, or 0."""

    since_version: ClassVar[int] = 2

    id: Name
    options: Options
    arguments: Payload
    delay_ms: Duration = 0
    at_ms: Annotated[int, Meta(ge=0, le=_MAX_TIME_MS)] = 0
    schedule: Name | None = None
    missed: bool = False

    def apply(self, changes: Changes) -> Reply:
        changes.budget.step(TASK_STEPS)
        if self.schedule is not None and not tasks.fire(changes, self.schedule, self.at_ms, missed=self.missed):
            return 0
        return int(tasks.enqueue(changes, self.id, self.options, self.arguments, self.conditions()))

    def conditions(self) -> tasks.Conditions:
        """When the new task may start."""
        return tasks.Conditions(self.delay_ms, self.at_ms, self.limit())

    def limit(self) -> task_limits.Limit | None:
        """The limit of the new task."""
        return None


class EnqueueLimitedTask(EnqueueTask, frozen=True, array_like=True, gc=False, tag=600):
    """RAFTKV.TASK.ENQUEUE with LIMIT."""

    since_version: ClassVar[int] = 3

    most: Annotated[int, Meta(ge=1, le=task_limits.MAX_LIMIT)] = 1
    key: Name | None = None
    scope: Name | None = None

    def limit(self) -> task_limits.Limit | None:
        scope, key = self.scope or self.options.queue, self.key or self.options.name
        return task_limits.Limit(scope, key, self.most) if self.most else None


class EnqueueConditionalTask(EnqueueLimitedTask, frozen=True, array_like=True, gc=False, tag=910):
    """RAFTKV.TASK.ENQUEUE with PER or AFTER. `most` is 0 without LIMIT."""

    since_version: ClassVar[int] = 9

    most: Annotated[int, Meta(ge=0, le=task_limits.MAX_LIMIT)] = 0
    per_ms: Duration = 0
    after: Annotated[tuple[Name, ...], Meta(max_length=MAX_PARENTS)] = ()
    even_if_failed: bool = False

    def conditions(self) -> tasks.Conditions:
        return tasks.Conditions(self.delay_ms, self.at_ms, self.limit(), self.per_ms, self.after, self.even_if_failed)


class EnqueueCheckedTask(EnqueueConditionalTask, frozen=True, array_like=True, gc=False, tag=912):
    """RAFTKV.TASK.ENQUEUE with ADJUSTABLE or READER."""

    since_version: ClassVar[int] = 10

    is_adjustable: bool = False
    reader: bytes | None = None

    def apply(self, changes: Changes) -> Reply:
        if self.reader is not None:
            _check_parents(changes, self.reader, self.after)
        return super().apply(changes)

    def conditions(self) -> tasks.Conditions:
        return super().conditions()._replace(is_adjustable=self.is_adjustable)


def _check_parents(changes: Changes, reader: bytes, parent_ids: Sequence[bytes]) -> None:
    """Fail the command unless the user `reader` may read the queue of each parent that exists."""
    user = users.find(changes, reader)
    readable = [key for each in (user.selectors if user else ()) for key, access in each.keys if access & READ]
    changes.budget.work(ROW_STEPS * len(parent_ids))
    parents = (task_records.find(changes, parent_id) for parent_id in parent_ids)
    for queue in dict.fromkeys(parent.options.queue for parent in parents if parent is not None):
        changes.budget.work(sum(map(len, readable)))
        if not any(Pattern(each).matches(queue) for each in readable):
            fail("this user has no permissions to access one of the keys used as arguments", "NOPERM")


class DeclareLimits(Write, frozen=True, array_like=True, gc=False, tag=913):
    """RAFTKV.TASK.LIMITS. Each of `limits` is a task name, its limit and its period."""

    since_version: ClassVar[int] = 10
    grows = False

    lease: Natural
    scope: Name
    limits: tuple[tuple[Name, Annotated[int, Meta(ge=0, le=task_limits.MAX_LIMIT)], Duration], ...]

    def apply(self, changes: Changes) -> Reply:
        changes.budget.step(ROW_STEPS * len(self.limits))
        limits = {name: task_limits.Declared(most, per_ms) for name, most, per_ms in self.limits}
        return int(tasks.declare_limits(changes, self.lease, self.scope, limits))

    def named_keys(self, access: int) -> list[Keys]:
        return [Keys(self.scope, access)]


_NUMBERS: Final = {
    b"PRIORITY": ("priority", -task_records.MAX_PRIORITY, task_records.MAX_PRIORITY),
    b"RETRIES": ("retries", 0, task_records.MAX_RETRIES),
    b"BACKOFF": ("backoff_ms", 0, task_records.MAX_DURATION_MS),
    b"TIMEOUT": ("timeout_ms", 0, task_records.MAX_DURATION_MS),
    b"KEEP": ("keep_ms", task_records.MIN_KEEP_MS, task_records.MAX_DURATION_MS),
}


def _parse_options(args: Sequence[bytes]) -> dict[bytes, bytes]:
    valued = (*_NUMBERS, b"DELAY", b"AT", b"AFTER", b"CRON", b"LIMIT", b"KEY", b"SCOPE", b"PER", b"READER")
    given = options(args, flags=(b"MISSED", b"EVENIFFAILED", b"ADJUSTABLE"), valued=valued)
    if b"AT" in given and b"DELAY" in given:
        fail("AT and DELAY exclude each other")
    if (b"CRON" in given and b"AT" not in given) or (b"MISSED" in given and b"CRON" not in given):
        fail("CRON needs AT, and MISSED needs CRON")
    if (b"KEY" in given or b"SCOPE" in given) and b"LIMIT" not in given:
        fail("KEY and SCOPE need LIMIT")
    if b"AFTER" in given and (b"AT" in given or b"DELAY" in given):
        fail("AFTER excludes AT and DELAY")
    if (b"PER" in given and b"LIMIT" not in given) or (b"EVENIFFAILED" in given and b"AFTER" not in given):
        fail("PER needs LIMIT, and EVENIFFAILED needs AFTER")
    if (b"ADJUSTABLE" in given and b"LIMIT" not in given) or (b"READER" in given and b"AFTER" not in given):
        fail("ADJUSTABLE needs LIMIT, and READER needs AFTER")
    return given


def _parse_ids(data: bytes) -> tuple[bytes, ...]:
    try:
        ids = _ids.decode(bounded(data, "AFTER", _MAX_IDS_BYTES))
    except DecodeError, UnicodeDecodeError:
        fail(f"AFTER must be a JSON array of at most {MAX_PARENTS} task ids")
    return tuple(parse_name(each.encode(), "a parent's id") for each in ids)


def _parse_enqueue(args: Sequence[bytes]) -> EnqueueTask:
    given = _parse_options(args[5:])
    numbers = {
        field: number(given[word], word.decode(), least, most)
        for word, (field, least, most) in _NUMBERS.items()
        if word in given
    }
    command = EnqueueTask(
        parse_name(args[1]),
        Options(parse_name(args[2], "the queue name"), parse_name(args[3], "the task name"), **numbers),
        bounded(args[4], "the argument payload", tasks.MAX_PAYLOAD_BYTES),
        number(given[b"DELAY"], "DELAY", 0, task_records.MAX_DURATION_MS) if b"DELAY" in given else 0,
        number(given[b"AT"], "AT", 1, _MAX_TIME_MS) if b"AT" in given else 0,
        parse_name(given[b"CRON"], "the schedule name") if b"CRON" in given else None,
        b"MISSED" in given,
    )
    if b"LIMIT" not in given and b"AFTER" not in given:
        return command
    command = EnqueueLimitedTask(
        **structs.asdict(command),
        most=number(given[b"LIMIT"], "LIMIT", 1, task_limits.MAX_LIMIT) if b"LIMIT" in given else 0,
        key=parse_name(given[b"KEY"], "the key") if b"KEY" in given else None,
        scope=parse_name(given[b"SCOPE"], "the scope") if b"SCOPE" in given else None,
    )
    if given.keys().isdisjoint((b"PER", b"AFTER", b"ADJUSTABLE")):
        return command
    command = EnqueueConditionalTask(
        **structs.asdict(command),
        per_ms=number(given[b"PER"], "PER", 1, task_records.MAX_DURATION_MS) if b"PER" in given else 0,
        after=_parse_ids(given.get(b"AFTER", b"[]")),
        even_if_failed=b"EVENIFFAILED" in given,
    )
    if b"ADJUSTABLE" not in given and b"READER" not in given:
        return command
    return EnqueueCheckedTask(
        **structs.asdict(command), is_adjustable=b"ADJUSTABLE" in given, reader=given.get(b"READER")
    )


def with_reader(request: Sequence[bytes], user: bytes) -> Sequence[bytes]:
    """Return `request`, with READER if it enqueues a task with parents. Repeating this changes nothing."""
    if request[0].lower() != b"raftkv.task.enqueue":
        return request
    try:
        given = _parse_options(request[5:])
    except CommandError:  # such a request is never executed
        return request
    return (*request, b"READER", user) if b"AFTER" in given and given.get(b"READER") != user else request


def _queues(query: KeyQuery) -> list[Keys]:
    """Find the task's queue, its limit's scope, and the queues of its parents.

    The same commit or pipeline may be enqueueing a parent that the node does not know, so that is left to READER.
    """
    try:
        command = _parse_enqueue(query.request)
    except CommandError:  # such a request is never executed
        return []
    conditions, queue = command.conditions(), command.options.queue
    scope = conditions.limit.scope if conditions.limit else queue
    found = [Keys(each, query.access) for each in dict.fromkeys((queue, scope))]
    if query.owners is None:
        return [*found, every_key(READ)] if conditions.after else found
    queues = dict.fromkeys(query.owners.queue_of(parent_id, None) for parent_id in conditions.after)
    return found + [Keys(each, READ) for each in queues if each is not None]


FAMILY.declare(
    "raftkv.task.enqueue",
    -5,
    "write denyoom fast",
    _parse_enqueue,
    "Add a task to a queue",
    key_flags="RW update",
    find_keys=_queues,
)


def _parse_limits(args: Sequence[bytes]) -> DeclareLimits:
    if len(args) % 3:
        fail("each declaration is a task name, a limit and a period")
    limits = (
        (
            parse_name(name, "the task name"),
            number(most, "the limit", 0, task_limits.MAX_LIMIT),
            number(per_ms, "the period", 0, task_records.MAX_DURATION_MS),
        )
        for name, most, per_ms in zip(args[3::3], args[4::3], args[5::3], strict=True)
    )
    return DeclareLimits(lease_id(args[1]), parse_name(args[2], "the scope"), tuple(limits))


FAMILY.declare(
    "raftkv.task.limits", -6, "write", _parse_limits, "Set the limits of adjustable tasks", key_flags="RW update"
)
