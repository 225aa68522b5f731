"""Commands on tasks. The rules are in `kv.coordination.tasks`.

Each database has its own tasks.

For producers and operators::

    RAFTKV.TASK.ENQUEUE id queue name arguments [option ...]   see `task_enqueue`
    RAFTKV.TASK.SHOW id                          a map, with `arguments`, `result` and `error`; nil if unknown
    RAFTKV.TASK.WAIT id number timeout_ms        as SHOW, once it is finished; nil after the timeout; NOTASK
    RAFTKV.TASK.LIST [AFTER id] [COUNT n] [STATE s] [QUEUE q] [NAME n]   [the next AFTER or nil, [map ...]], by id
    RAFTKV.TASK.COUNTS                           a map from each queue to a map from each state to its number of tasks
    RAFTKV.TASK.CANCEL id                        1; 0 if it is finished; NOTASK
    RAFTKV.TASK.RETRY id                         1 if it was failed, cancelled or delayed, else 0; NOTASK
    RAFTKV.TASK.DELETE id state                  1 if it was in that state, which is not `running`, else 0

For workers::

    RAFTKV.TASK.CLAIM lease count numqueues queue ... name ...               [attempt ...], nil or NOLEASE
    RAFTKV.TASK.BCLAIM timeout_ms lease count numqueues queue ... name ...   the same, but waits for a task
    RAFTKV.TASK.HELD lease after_fence           the lease's next attempts by fence, to recover from a lost reply
    RAFTKV.TASK.COMPLETE id fence result [numargs command [arg ...] ...]     [state, error or nil]
    RAFTKV.TASK.FAIL id fence error [CRASHED | FINAL | DELAY ms]             the new state
    RAFTKV.TASK.RELEASE id fence                 OK; the task is queued again and the attempt does not count
    RAFTKV.TASK.POSTPONE id fence reason         OK; the same, but after a pause, and `reason` becomes its error
        UNSTARTED after either: the attempt has not begun, so its claim does not count towards PER
    RAFTKV.TASK.CHECK id fence                   OK, or TASKLOST, which aborts the transaction around it

An attempt is [id, fence, queue, name, arguments, attempt number, timeout_ms]. A claim takes only tasks with the given
names; others wait for a worker that knows them. The states are scheduled, queued, running, done, failed and cancelled.
A timeout of 0 means none. WAIT takes the `number` that SHOW reported, so that a lagging node never reports an earlier
outcome. A page of LIST may be empty although more follow.

A command with a fence that is not current replies TASKLOST and does nothing. COMPLETE applies the result and its
commands, which may enqueue further tasks, all or nothing: if one of them cannot be parsed, fails or exceeds the budget,
the attempt fails as with FAIL, and the state in the reply is not `done`. COMPLETE is not allowed in a transaction; it
is defined in `task_completion`.
"""

import re
from collections.abc import Sequence
from itertools import islice
from typing import Annotated, ClassVar, Final, Literal

from msgspec import Meta

from raftkv.kv.arguments import parse_integer
from raftkv.kv.command import Command, Read, Trait, Write
from raftkv.kv.commands.blocking import Blocking
from raftkv.kv.commands.declaration import COORDINATION, Family
from raftkv.kv.commands.leases import keys_unless_own_lease, lease_id
from raftkv.kv.commands.local_wait import LocalWait, Natural, bounded, number, options
from raftkv.kv.coordination import leases, task_lanes, task_namespaces, task_records, tasks
from raftkv.kv.coordination.task_records import Duration, Name, State, Task
from raftkv.kv.key_access import KeyQuery, Keys, every_key
from raftkv.kv.replies import NO_ARRAY, OK, Reply, fail
from raftkv.kv.state.keyspace import ROW_STEPS, Changes, Keyspace

FAMILY: Final = Family(COORDINATION)


MAX_CLAIM: Final = 1_000
MAX_LANES: Final = 10_000
"""The limit on queues times names in one claim."""
MAX_PAGE: Final = 1_000
"""The most tasks that one LIST looks at."""

TASK_STEPS: Final = 3 * ROW_STEPS

STATES: Final = tuple(state.name.lower().encode() for state in State)

Payload = Annotated[bytes, Meta(max_length=tasks.MAX_PAYLOAD_BYTES)]


def _attempt(task_id: bytes, task: Task, arguments: bytes) -> Reply:
    given = task.options
    return [task_id, task.place, given.queue, given.name, arguments, task.attempts, given.timeout_ms]


def claim(changes: Changes, lease: int, lanes: Sequence[bytes], count: int) -> Reply:
    """Start up to `count` attempts from `lanes`, and return the reply of a claim."""
    claimed = tasks.claim(changes, lease, lanes, count)
    changes.budget.step(TASK_STEPS * len(claimed))
    changes.budget.answer(sum(len(arguments) for _, _, arguments in claimed))
    return [_attempt(*each) for each in claimed] or NO_ARRAY


class ClaimTasks(Write, frozen=True, array_like=True, gc=False, tag=331):
    """RAFTKV.TASK.CLAIM."""

    since_version: ClassVar[int] = 2
    grows = False

    lease: Natural
    count: Annotated[int, Meta(ge=1, le=MAX_CLAIM)]
    queues: tuple[Name, ...]
    names: tuple[Name, ...]

    @property
    def lanes(self) -> list[bytes]:
        """The lanes to take tasks from."""
        return [task_lanes.lane_of(queue, name) for queue in self.queues for name in self.names]

    def apply(self, changes: Changes) -> Reply:
        changes.budget.step(2 * len(self.queues) * len(self.names))
        return claim(changes, self.lease, self.lanes, self.count)

    def named_keys(self, access: int) -> list[Keys]:
        return [Keys(queue, access) for queue in self.queues]


class BlockingClaim(Blocking, frozen=True, array_like=True, gc=False, tag=332):
    """One attempt of RAFTKV.TASK.BCLAIM."""

    since_version: ClassVar[int] = 2
    of: ClassVar[int] = 0
    grows = False

    claim: ClaimTasks

    @property
    def sources(self) -> tuple[bytes, ...]:
        return tuple(map(task_lanes.lane_signal, self.claim.lanes))

    def apply(self, changes: Changes) -> Reply:
        return self.claim.apply(changes)

    def named_keys(self, access: int) -> list[Keys]:
        return self.claim.named_keys(access)


class HeldTasks(Read, frozen=True, array_like=True, gc=False, tag=333):
    """RAFTKV.TASK.HELD. Like a claim, the reply is limited in size; it is empty after the last attempt."""

    since_version: ClassVar[int] = 2

    lease: Natural
    after: Natural

    def read(self, keys: Keyspace) -> Reply:
        leases.require(keys, self.lease)
        found: list[Reply] = []
        size = 0
        for task_id, task in islice(tasks.held(keys, self.lease, self.after), MAX_CLAIM):
            arguments = tasks.arguments(keys, task_id, task)
            keys.visit_value(len(arguments))
            found.append(_attempt(task_id, task, arguments))
            size += len(arguments)
            if size >= tasks.CLAIM_BYTES:
                break
        return found


class FailTask(Write, frozen=True, array_like=True, gc=False, tag=335):
    """RAFTKV.TASK.FAIL."""

    since_version: ClassVar[int] = 2
    grows = False

    id: Name
    fence: Natural
    error: bytes
    how: Literal["", "crashed", "final"] = ""

    def apply(self, changes: Changes) -> Reply:
        changes.budget.step(TASK_STEPS)
        task = tasks.running(changes, self.id, self.fence)
        if self.how == "crashed":
            tasks.crash(changes, self.id, task, self.error)
        else:
            tasks.fail_attempt(changes, self.id, task, self.error, final=self.how == "final")
        return STATES[task.state]


class FailTaskWithDelay(Write, frozen=True, array_like=True, gc=False, tag=601):
    """RAFTKV.TASK.FAIL with DELAY."""

    since_version: ClassVar[int] = 3
    grows = False

    id: Name
    fence: Natural
    error: bytes
    delay_ms: Duration

    def apply(self, changes: Changes) -> Reply:
        changes.budget.step(TASK_STEPS)
        task = tasks.running(changes, self.id, self.fence)
        tasks.fail_attempt(changes, self.id, task, self.error, after_ms=self.delay_ms)
        return STATES[task.state]


class PostponeTask(Write, frozen=True, array_like=True, gc=False, tag=602):
    """RAFTKV.TASK.POSTPONE."""

    since_version: ClassVar[int] = 3
    grows = False

    id: Name
    fence: Natural
    reason: bytes

    def apply(self, changes: Changes) -> Reply:
        changes.budget.step(TASK_STEPS)
        tasks.postpone(changes, self.id, tasks.running(changes, self.id, self.fence), self.reason)
        return OK


class ReleaseTask(Write, frozen=True, array_like=True, gc=False, tag=336):
    """RAFTKV.TASK.RELEASE."""

    since_version: ClassVar[int] = 2
    grows = False

    id: Name
    fence: Natural

    def apply(self, changes: Changes) -> Reply:
        changes.budget.step(TASK_STEPS)
        tasks.release(changes, self.id, tasks.running(changes, self.id, self.fence))
        return OK


class ReturnUnstartedTask(Write, frozen=True, array_like=True, gc=False, tag=911):
    """RAFTKV.TASK.RELEASE with UNSTARTED, or POSTPONE if it has a `reason`."""

    since_version: ClassVar[int] = 9
    grows = False

    id: Name
    fence: Natural
    reason: bytes | None = None

    def apply(self, changes: Changes) -> Reply:
        changes.budget.step(TASK_STEPS)
        tasks.return_unstarted(changes, self.id, tasks.running(changes, self.id, self.fence), self.reason)
        return OK


class CheckTask(Read, frozen=True, array_like=True, gc=False, tag=337):
    """RAFTKV.TASK.CHECK."""

    since_version: ClassVar[int] = 2
    guard: ClassVar[bool] = True

    id: Name
    fence: Natural

    def read(self, keys: Keyspace) -> Reply:
        tasks.running(keys, self.id, self.fence)
        return OK


class CancelTask(Write, frozen=True, array_like=True, gc=False, tag=338):
    """RAFTKV.TASK.CANCEL."""

    since_version: ClassVar[int] = 2
    grows = False

    id: Name

    def apply(self, changes: Changes) -> Reply:
        changes.budget.step(TASK_STEPS)
        return int(tasks.cancel(changes, self.id))


class RetryTask(Write, frozen=True, array_like=True, gc=False, tag=339):
    """RAFTKV.TASK.RETRY."""

    since_version: ClassVar[int] = 2
    grows = False

    id: Name

    def apply(self, changes: Changes) -> Reply:
        changes.budget.step(TASK_STEPS)
        return int(tasks.retry(changes, self.id))


class DeleteTask(Write, frozen=True, array_like=True, gc=False, tag=603):
    """RAFTKV.TASK.DELETE."""

    since_version: ClassVar[int] = 3
    grows = False

    id: Name
    state: State

    def apply(self, changes: Changes) -> Reply:
        changes.budget.step(TASK_STEPS)
        return int(tasks.delete(changes, self.id, self.state))


def _summary(keys: Keyspace, task_id: bytes, task: Task) -> dict[Reply, Reply]:
    given = task.options
    dependencies: dict[Reply, Reply] = {}
    if task.parents:  # a reply in an entry of an older version must not change
        dependencies = {b"parents": task.parents, b"waiting_for": task.waiting_for if task.awaits_parents else 0}
    return {
        b"id": task_id,
        b"queue": given.queue,
        b"name": given.name,
        b"state": STATES[task.state],
        b"number": task.number,
        b"priority": given.priority,
        b"retries": given.retries,
        b"attempts": task.attempts,
        b"failures": task.failures,
        b"crashes": task.crashes,
        b"lease": task.lease or None,
        b"created_ms": keys.to_wall_time(task.created_ms),
        b"changed_ms": keys.to_wall_time(task.changed_ms),
        b"due_ms": (task.due_ms if task.on_wall_clock else keys.to_wall_time(task.due_ms)) if task.due_ms else None,
        **dependencies,
    }


class ShowTask(Read, frozen=True, array_like=True, gc=False, tag=340):
    """RAFTKV.TASK.SHOW."""

    since_version: ClassVar[int] = 2

    id: Name

    def read(self, keys: Keyspace) -> Reply:
        task = task_records.find(keys, self.id)
        if task is None:
            return None
        arguments, outcome = tasks.arguments(keys, self.id, task), tasks.outcome(keys, self.id, task)
        keys.visit_value(len(arguments) + len(outcome or b""))
        result, error = (outcome, None) if task.state is State.DONE else (None, outcome)
        return {**_summary(keys, self.id, task), b"arguments": arguments, b"result": result, b"error": error}


class TaskFinished(Read, frozen=True, array_like=True, gc=False):
    """One attempt of RAFTKV.TASK.WAIT."""

    id: bytes
    number: int

    def read(self, keys: Keyspace) -> Reply:
        if tasks.position(keys) < self.number or tasks.require(keys, self.id).state < State.DONE:
            return NO_ARRAY
        return ShowTask(self.id).read(keys)


class WaitForTask(LocalWait, frozen=True, array_like=True, gc=False, tag=341):
    """RAFTKV.TASK.WAIT."""

    id: Name
    number: Natural

    @property
    def sources(self) -> tuple[bytes, ...]:
        return (tasks.finished_signal(self.id),)

    def as_read(self) -> Read:
        return TaskFinished(self.id, self.number)


class ListTasks(Read, frozen=True, array_like=True, gc=False, tag=342):
    """RAFTKV.TASK.LIST."""

    since_version: ClassVar[int] = 2

    after: bytes
    count: Annotated[int, Meta(ge=1, le=MAX_PAGE)]
    state: State | None
    queue: bytes | None
    name: bytes | None

    def read(self, keys: Keyspace) -> Reply:
        found: list[Reply] = []
        for seen, (task_id, task) in enumerate(tasks.listed(keys, self.after), 1):
            keys.visit()
            if (
                self.state in (None, task.state)
                and self.queue in (None, task.options.queue)
                and self.name in (None, task.options.name)
            ):
                keys.spend(ROW_STEPS)
                found.append(_summary(keys, task_id, task))
            if len(found) == self.count or seen == MAX_PAGE:
                return [task_id, found]
        return [None, found]

    def named_keys(self, access: int) -> list[Keys]:
        return [every_key(access) if self.queue is None else Keys(self.queue, access)]


class CountTasks(Read, frozen=True, array_like=True, gc=False, tag=343):
    """RAFTKV.TASK.COUNTS."""

    since_version: ClassVar[int] = 2

    def read(self, keys: Keyspace) -> Reply:
        found: dict[Reply, Reply] = {}
        for queue, counts in tasks.counts(keys, task_namespaces.visible(keys)):
            keys.spend(ROW_STEPS)
            found[queue] = dict(zip(STATES, counts, strict=True))
        return found


FAMILY.declare("raftkv.task.counts", 1, "readonly", lambda args: CountTasks(), "Count the tasks by queue and state")


def parse_name(data: bytes, what: str = "the task id") -> bytes:
    """An id, or the name of a queue, task or schedule."""
    return bounded(data, what, task_records.MAX_NAME_BYTES) or fail(f"{what} must not be empty")


def parse_attempt(args: Sequence[bytes]) -> tuple[bytes, int]:
    """The id and the fence that follow the command's name."""
    return parse_name(args[1]), number(args[2], "the fence", 1)


def queue_of_task(query: KeyQuery, fence: int | None = None) -> list[Keys]:
    """Find the key of a command on the task in its first argument: the name of the task's queue."""
    queue = None if query.owners is None else query.owners.queue_of(query.request[1], fence)
    return [every_key(query.access) if queue is None else Keys(queue, query.access)]


def queue_of_attempt(query: KeyQuery) -> list[Keys]:
    """As `queue_of_task`, for a command whose second argument is a fence."""
    return queue_of_task(query, parse_integer(query.request[2]))


_SCHEDULE_ID: Final = re.compile(rb"raftkv\.schedule:([^:]{1,200}):")
"""The start of the id of a stored schedule. It has the default queue of its application, percent-encoded."""
_ESCAPE: Final = re.compile(rb"%([0-9A-F]{2})")


def _queue_of_removed(query: KeyQuery) -> list[Keys]:
    """As `queue_of_task`, but an unknown schedule needs only the queue in its id, so that a removal can be repeated."""
    if query.owners is None or not (found := _SCHEDULE_ID.match(query.request[1])):
        return queue_of_task(query)
    named = _ESCAPE.sub(lambda escape: bytes([int(escape[1], 16)]), found[1])
    return [Keys(query.owners.queue_of(query.request[1], None) or named, query.access)]


def _parse_release(args: Sequence[bytes]) -> Command:
    kind = ReturnUnstartedTask if options(args[3:], flags=(b"UNSTARTED",)) else ReleaseTask
    return kind(*parse_attempt(args))


FAMILY.declare(
    "raftkv.task.release", -3, "write fast", _parse_release, "Give a claimed task back", find_keys=queue_of_attempt
)
FAMILY.declare(
    "raftkv.task.check",
    3,
    "readonly fast guard",
    lambda args: CheckTask(*parse_attempt(args)),
    "Abort the transaction unless an attempt is current",
    find_keys=queue_of_attempt,
)
FAMILY.declare(
    "raftkv.task.cancel",
    2,
    "write fast",
    lambda args: CancelTask(parse_name(args[1])),
    "Cancel a task",
    key_flags="RW update",
    find_keys=_queue_of_removed,
)
FAMILY.declare(
    "raftkv.task.retry",
    2,
    "write fast",
    lambda args: RetryTask(parse_name(args[1])),
    "Queue a failed or cancelled task again",
    key_flags="RW update",
    find_keys=queue_of_task,
)
FAMILY.declare(
    "raftkv.task.show",
    2,
    "readonly",
    lambda args: ShowTask(parse_name(args[1])),
    "Get a task with its outcome",
    find_keys=queue_of_task,
)


def parse_queues_and_names(args: Sequence[bytes]) -> tuple[tuple[bytes, ...], tuple[bytes, ...]]:
    """Parse ``numqueues queue ... name ...``."""
    end = 1 + number(args[0], "the number of queues, which at least one task name must follow,", 1, len(args) - 2)
    queues = tuple(parse_name(each, "the queue name") for each in dict.fromkeys(args[1:end]))
    return queues, tuple(parse_name(each, "the task name") for each in dict.fromkeys(args[end:]))


def _parse_claim(args: Sequence[bytes]) -> ClaimTasks:
    queues, names = parse_queues_and_names(args[3:])
    if len(queues) * len(names) > MAX_LANES:
        fail(f"a claim takes at most {MAX_LANES} combinations of a queue and a task name")
    return ClaimTasks(lease_id(args[1]), number(args[2], "the count", 1, MAX_CLAIM), queues, names)


FAMILY.declare(
    "raftkv.task.claim",
    -6,
    "write",
    _parse_claim,
    "Start attempts of queued tasks under a lease",
    traits=Trait.RETURNS_VALUES,
)


def _timeout(data: bytes) -> int:
    return number(data, "the timeout in milliseconds")


def _parse_blocking_claim(args: Sequence[bytes]) -> Command:
    return BlockingClaim(_timeout(args[1]), False, _parse_claim(args[1:]))


FAMILY.declare(
    "raftkv.task.bclaim", -7, "write blocking", _parse_blocking_claim, "Claim tasks, or wait until there is one"
)


def _parse_held(args: Sequence[bytes]) -> Command:
    return HeldTasks(lease_id(args[1]), number(args[2], "the fence"))


FAMILY.declare(
    "raftkv.task.held",
    3,
    "readonly",
    _parse_held,
    "Get the attempts that run under a lease",
    find_keys=keys_unless_own_lease,
)


def _parse_fail(args: Sequence[bytes]) -> Command:
    given = options(args[4:], flags=(b"CRASHED", b"FINAL"), valued=(b"DELAY",))
    if len(given) > 1:
        fail(f"{b' and '.join(sorted(given)).decode()} exclude each other")
    error = args[3][: tasks.MAX_ERROR_BYTES]
    if b"DELAY" in given:
        delay_ms = number(given[b"DELAY"], "DELAY", 0, task_records.MAX_DURATION_MS)
        return FailTaskWithDelay(*parse_attempt(args), error, delay_ms)
    return FailTask(*parse_attempt(args), error, "crashed" if b"CRASHED" in given else "final" if given else "")


FAMILY.declare(
    "raftkv.task.fail", -4, "write fast", _parse_fail, "End an attempt with an error", find_keys=queue_of_attempt
)


def _parse_postpone(args: Sequence[bytes]) -> Command:
    kind = ReturnUnstartedTask if options(args[4:], flags=(b"UNSTARTED",)) else PostponeTask
    return kind(*parse_attempt(args), args[3][: tasks.MAX_ERROR_BYTES])


FAMILY.declare(
    "raftkv.task.postpone",
    -4,
    "write fast",
    _parse_postpone,
    "Give a claimed task back, to be queued after a pause",
    find_keys=queue_of_attempt,
)


def _parse_delete(args: Sequence[bytes]) -> Command:
    allowed = [state for state in STATES if state != b"running"]
    if args[2].lower() not in allowed:
        fail(f"the state must be one of {b', '.join(allowed).decode()}")
    return DeleteTask(parse_name(args[1]), State(STATES.index(args[2].lower())))


FAMILY.declare(
    "raftkv.task.delete",
    3,
    "write fast",
    _parse_delete,
    "Delete a task if it is in a given state",
    key_flags="RW update",
    find_keys=_queue_of_removed,
)


def _parse_wait(args: Sequence[bytes]) -> Command:
    return WaitForTask(_timeout(args[3]), False, parse_name(args[1]), number(args[2], "the task's number"))


FAMILY.declare(
    "raftkv.task.wait",
    4,
    "readonly blocking no_multi",
    _parse_wait,
    "Wait until a task is finished",
    find_keys=queue_of_task,
)


def _parse_list(args: Sequence[bytes]) -> Command:
    given = options(args[1:], valued=(b"AFTER", b"COUNT", b"STATE", b"QUEUE", b"NAME"))
    state = given[b"STATE"].lower() if b"STATE" in given else None
    if state is not None and state not in STATES:
        fail(f"STATE must be one of {b', '.join(STATES).decode()}")
    return ListTasks(
        bounded(given.get(b"AFTER", b""), "AFTER", task_records.MAX_NAME_BYTES),
        number(given.get(b"COUNT", b"100"), "COUNT", 1, MAX_PAGE),
        None if state is None else State(STATES.index(state)),
        given.get(b"QUEUE"),
        given.get(b"NAME"),
    )


FAMILY.declare("raftkv.task.list", -1, "readonly", _parse_list, "Get a page of tasks")
