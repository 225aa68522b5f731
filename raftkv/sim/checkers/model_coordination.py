"""An independent model of leases, the registry, locks and tasks, which follows the committed log.

It says what each write of `sim.workloads.coordination` must reply, which events a watch must deliver, and from which
log index a waiting client must be woken. It does not predict tokens, fences or which task a claim takes. Clients report
those when they learn them, which is before they can use them.

- A lease expires once leaders have served for its TTL since its last renewal. That is never earlier in real time than
  one TTL after an acknowledged renewal was sent.
- A compaction drops only the changes up to its bounds.
- The holders of a lock are its oldest requests, and tokens grow in the order of the requests.
- A guarded write takes effect only while its token holds the lock, or its read has the expected reply.
- A changed read gives a task back, without an error.
- An attempt commits only while its lease lives, with all its writes or none, and a task commits once.
- From machine version 9, a task belongs to its database. Earlier ones are seen by all.
- No more limited tasks of a database run than their limit, which is the same for all of them.
- No more tasks with a period are claimed within it than their limit, apart from those that are returned unstarted.
  They too share one limit in each database. The adjustable ones share the lowest limit that a live lease had
  requested at the last declaration.
- A task is refused if its reader may not read a parent.
- A task is claimed only after its parents have finished, and never if one is unknown, or has failed and it minds that.
- A task that is cancelled or deleted neither starts nor commits. A retry revives only a failed or cancelled one.
- A time of a schedule fires once, and a declaration reports a schedule that has returned after it was replaced.
"""

from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Any, Final

from raftkv.kv.algorithms.fingerprint import READ_CONFLICT, fingerprint
from raftkv.kv.command import Read, Write
from raftkv.kv.commands.compaction import CompactChanges, DropReplies
from raftkv.kv.commands.expect import Expect
from raftkv.kv.commands.hash_tracking import CompareAndSetField, TrackHash, TrackHashFor
from raftkv.kv.commands.hashes import GetField
from raftkv.kv.commands.in_database import unwrapped
from raftkv.kv.commands.leases import GrantLease, RenewLeases, RevokeLease
from raftkv.kv.commands.local_wait import LocalWait
from raftkv.kv.commands.locks import AcquireLock, CheckLock, ReleaseLock
from raftkv.kv.commands.registry import RegistryDelete, RegistryPut
from raftkv.kv.commands.schedules import DeclareSchedules
from raftkv.kv.commands.sessions import Once
from raftkv.kv.commands.table import decode_logged
from raftkv.kv.commands.task_completion import CompleteTask
from raftkv.kv.commands.task_enqueue import DeclareLimits, EnqueueCheckedTask, EnqueueTask
from raftkv.kv.commands.task_profiles import BlockingTake, ServeTasks
from raftkv.kv.commands.tasks import (
    BlockingClaim,
    CancelTask,
    DeleteTask,
    FailTask,
    FailTaskWithDelay,
    HeldTasks,
    PostponeTask,
    RetryTask,
    ReturnUnstartedTask,
    ShowTask,
)
from raftkv.kv.commands.transactions import Transaction
from raftkv.kv.replies import OK, Failure, Reply
from raftkv.kv.rows.databases import DATABASES
from raftkv.kv.versions import FIRST_VERSION
from raftkv.kv.versions.rules import RULES
from raftkv.sim.checkers.model_databases import flattened
from raftkv.sim.trace import Violation

SESSION_PREFIX: Final = b"coordina"
"""The first half of the id of every client session whose commands belong to this model."""

WITHOUT_SESSION: Final = (RenewLeases, BlockingClaim, ServeTasks, BlockingTake, HeldTasks, LocalWait)
"""The commands that the workload sends outside a session."""

_MAX_STEP_MS: Final = 1_000
"""A longer gap between two batches of a leader is an outage."""

_FEED_MS: Final = 3_600_000
"""How long a hash is tracked. Only a jump of the clocks lets that much time pass."""

_SCHEDULE_MS: Final = 3_600_000
"""How long a replaced schedule is remembered."""

_ROUNDING_MS: Final = 2
"""Clocks are read in whole milliseconds."""

_UNFINISHED: Final = (b"scheduled", b"queued", b"running")

Apply = Callable[[Read | Write], Reply]
"""Applies a command on Redis keys to the main model."""


@dataclass
class Lease:
    """`deadline_ms` is in served time. `promised_us` and `expired_us` are in simulated real time."""

    id: int
    ttl_ms: int
    deadline_ms: int
    renewed_term: int
    promised_us: int = 0
    expired_us: int | None = None


@dataclass(eq=False)
class LockRequest:
    """One ACQUIRE. `granted` and `ended` are log indexes, and `token` is 0 until the client has learned it."""

    name: bytes
    lease: int
    slots: int
    token: int = 0
    granted: int | None = None
    ended: int | None = None


@dataclass(frozen=True)
class Event:
    """A change of the registry at the log index `index`. `entry` is what a watch must deliver."""

    index: int
    revision: int
    key: bytes
    entry: list[Reply]


@dataclass
class Task:
    """`attempts` maps each reported fence to its lease, or to 0 once the worker has ended the attempt."""

    attempts: dict[int, int] = field(default_factory=dict)
    history: list[tuple[int, bytes]] = field(default_factory=list)
    """Its states, each with the number of claims that the log had before it."""
    finished: int | None = None
    """The log index from which it is finished."""
    keep_ms: int = 0
    expires_ms: int = 0
    result: bytes = b""
    limit: int = 0
    arguments: bytes = b""
    database: int | None = None
    """None if all databases share it."""
    per_ms: int = 0
    is_adjustable: bool = False
    parents: list[Task] = field(default_factory=list, repr=False)
    has_unknown_parent: bool = False
    even_if_failed: bool = False

    @property
    def state(self) -> bytes:
        """`waiting` for its parents, `ready` in any other unfinished state, or as SHOW has it."""
        return self.history[-1][1]


@dataclass
class Schedule:
    """`last_ms` is its last time, which is long past. `seen_ms` is when it was last declared, or first found."""

    last_ms: int
    seen_ms: int | None = None
    declared: bool = False
    replaced: bool = False
    returned: bool = False


@dataclass(frozen=True)
class _Expected:
    """The reply to a write, in which an error is its code, and the rule that another reply breaks."""

    rule: str
    reply: object
    request: LockRequest | None = None
    alternative: object = None
    """The reply if a ready task is in the state that an operator's command needs, which the model does not know."""


def state_in(reply: Any) -> object:
    """Reduce a reply to SHOW to the state, as far as the model knows it, and an error to its code."""
    if isinstance(reply, dict):
        return b"unfinished" if reply[b"state"] in _UNFINISHED else reply[b"state"]
    return reply.code if isinstance(reply, Failure) else reply


class CoordinationModel:
    """The coordination state after the newest entry that any node has applied. Counts hazards in `hits`."""

    def __init__(self, now_us: Callable[[], int], hits: Counter[str]) -> None:
        self.fastest_clock = 1.0
        """The highest rate of any node's monotonic clock, by which a lease may be shorter in real time."""
        self.leases: dict[int, Lease] = {}
        """The live leases."""
        self.all_leases: dict[int, Lease] = {}
        self.requests: dict[int, LockRequest] = {}
        """The lock requests whose tokens are known, by token."""
        self.tasks: dict[tuple[bytes, int | None], Task] = {}
        """By id and database."""
        self.schedules: dict[bytes, Schedule] = {}
        self.revision = 1
        self.compacted = 0
        """The revision up to which a trim or a compaction may have dropped the history."""
        self.keys: dict[bytes, list[Reply]] = {}
        """The entry of each key in the registry."""
        self.events: list[Event] = []
        self.fields: dict[bytes, bytes] = {}
        """The dict that the programs modify and watch."""
        self.field_changes: list[tuple[int, list[bytes]] | None] = []
        """What each cursor from 1 on stands for: a recorded change with its log index, or None for a feed's start."""
        self.feed_start: int | None = None
        """The cursor with which the dict's feed began; None while it has none."""
        self.feed_compacted = 0
        """The cursor up to which a compaction has dropped the changes."""
        self._feed_left_ms = 0
        self._now_us = now_us
        self._hits = hits
        self._queues: dict[bytes, list[LockRequest]] = {}
        """By lock, all requests that were ever made, in order."""
        self._last_claims: dict[int, tuple[int, int, int]] = {}
        """By lease, the number and the time of its last claim, and the limit that was declared then."""
        self._claims = 0
        self._declared_limit = 0
        self._requested_limits: dict[int, int] = {}
        """By lease."""
        self._starts_ms: dict[tuple[int | None, bool], dict[int, int]] = {}
        """By database, adjustability and fence, when the tasks with a period were claimed."""
        self._expected: dict[tuple[bytes, int], _Expected] = {}
        self._used_ms: dict[bytes, int] = {}
        """By session, when its last command was applied, on the session clock."""
        self._index = self._term = self._served_ms = self._clock_ms = self._sessions_ms = self._dropped_before_ms = 0
        self._rules = RULES[FIRST_VERSION]

    # Applying the log

    def begin_batch(self, index: int, term: int, passed_ms: int, version: int) -> None:
        """Expire leases before the commands of a batch, which advances the log's clock by `passed_ms`."""
        if term == self._term:
            self._served_ms += min(passed_ms, _MAX_STEP_MS)
        self._index, self._term, self._rules = index, term, RULES[version]
        self._clock_ms += passed_ms
        self._feed_left_ms -= passed_ms
        if self._feed_left_ms <= 0:
            self.feed_start = None
        due = [lease for lease in self.leases.values() if lease.deadline_ms <= self._served_ms]
        for lease in sorted(due, key=lambda lease: lease.deadline_ms):
            lease.expired_us = self._now_us()
            self._hits["lease-lasts-ttl"] += 1
            if lease.renewed_term != term:
                self._hits["lease-ends"] += 1
            self._check_duration(lease)
            self._end_lease(lease.id)
        waiting = [task for task in self.tasks.values() if task.state == b"waiting"] if passed_ms else []
        for task in [task for task in waiting if all(parent.finished for parent in task.parents)]:
            self._decide(task)  # so a failure takes one step of the clock for each generation

    def apply_without_session(self, command: object) -> None:
        """Apply one of `WITHOUT_SESSION`."""
        if isinstance(command, RenewLeases):
            for lease in filter(None, map(self.leases.get, command.ids)):
                lease.deadline_ms, lease.renewed_term = self._served_ms + lease.ttl_ms, self._term
        elif isinstance(command, BlockingClaim | BlockingTake):
            self._claims += 1
            self._last_claims[command.claim.lease] = self._claims, self._clock_ms, self._declared_limit

    def apply(self, once: Once, others: Apply, sessions_ms: int) -> None:
        """Apply the next command of a session, at `sessions_ms` on the session clock."""
        self._sessions_ms = self._used_ms[once.session] = sessions_ms
        if once.refusal is not None:
            expected = _Expected("reply", once.refusal.code)
        else:
            [command] = decode_logged(once.command)
            expected = self._apply(command, others)
        self._expected[once.session, once.sequence] = expected

    def _apply(self, logged: Read | Write, others: Apply) -> _Expected:
        command, database = flattened(logged)
        match command:
            case GrantLease(ttl_ms=ttl_ms):
                lease = Lease(len(self.all_leases) + 1, ttl_ms, self._served_ms + ttl_ms, self._term)
                self.leases[lease.id] = self.all_leases[lease.id] = lease
                return _Expected("leases", lease.id)
            case RevokeLease(id=lease_id):
                return _Expected("leases", int(self._end_lease(lease_id)))
            case RegistryPut(lease=lease_id) | AcquireLock(lease=lease_id) if lease_id and lease_id not in self.leases:
                return _Expected("leases", "NOLEASE")
            case RegistryPut():
                return _Expected("revisions", self._put(command))
            case RegistryDelete(start=start, end=end):
                count = self._delete([key for key in self.keys if start <= key < end])
                return _Expected("revisions", [self.revision, count])
            case AcquireLock(name=name, lease=lease_id, slots=slots):
                request = LockRequest(name, lease_id, slots)
                self._queues.setdefault(name, []).append(request)
                self._grant(name)
                return _Expected("fair locks", int(request.granted is not None), request)
            case ReleaseLock(token=token):
                return _Expected("fair locks", int(self._end_request(self.requests[token])))
            case DeclareSchedules():
                return _Expected("schedules", self._declare({each.schedule for each in command.declarations}))
            case DeclareLimits(lease=lease_id, limits=[(_, most, _)]):
                return _Expected("task rate", self._declare_limit(lease_id, most))
            case EnqueueCheckedTask(reader=b"nobody") if any((each, database) in self.tasks for each in command.after):
                return _Expected("task parents", "NOPERM")
            case EnqueueTask(schedule=bytes(name)) if not self._fire(name, command):
                return _Expected("schedules", 0)
            case EnqueueTask():
                return _Expected("task database", self._enqueue(command, database))
            case CompleteTask() | FailTask() | FailTaskWithDelay() | PostponeTask() | ReturnUnstartedTask():
                return self._end_attempt(command, others)
            case CompactChanges():
                return _Expected("watches", self._compact(command))
            case DropReplies(before_ms=before_ms):
                self._dropped_before_ms = max(self._dropped_before_ms, before_ms)
                return _Expected("stored replies", self._sessions_ms + 1)
            case TrackHash():
                return _Expected("watches", self._track(_FEED_MS))
            case TrackHashFor():
                return _Expected("watches", self._track(command.lifetime_ms))
            case CompareAndSetField():
                return _Expected("compare and set", self._compare_and_set(command))
            case Transaction() if Expect in map(type, command.members()):
                return self._expecting(command.members(), others)
            case Transaction() if isinstance(unwrapped(command.members()[-1]), ShowTask):
                return self._operate(command.members())
            case Transaction():
                return self._guarded(command.members(), others)
        raise Violation("log content", f"entry {self._index} holds {command}, which no client asked for")

    def _declare_limit(self, lease_id: int, most: int) -> int | str:
        if lease_id not in self.leases:
            return "NOLEASE"
        self._requested_limits[lease_id] = most
        requested = (self._requested_limits.get(each) for each in self.leases)
        self._declared_limit = min(filter(None, requested), default=0)
        return 0

    def _enqueue(self, command: EnqueueTask, database: int) -> int:
        if (command.id, None) in self.tasks:
            return 0
        given, owner = command.conditions(), database if self._rules.separates_tasks else None
        if any((command.id, other) in self.tasks for other in range(DATABASES)):
            self._hits["task-database"] += 1
        task = Task(limit=given.limit.most if given.limit else 0, arguments=command.arguments, database=owner)
        task.per_ms, task.is_adjustable = given.per_ms, given.is_adjustable
        task.keep_ms, task.even_if_failed = command.options.keep_ms, given.even_if_failed
        task.has_unknown_parent = any((each, owner) not in self.tasks for each in given.after)
        task.parents = [] if task.has_unknown_parent else [self.tasks[each, owner] for each in given.after]
        self.tasks[command.id, owner] = task
        self._decide(task)
        return 1

    def _decide(self, task: Task) -> None:
        if not all(parent.finished for parent in task.parents):
            self._hits["task-parents"] += 1
            self._enter(task, b"waiting")
        elif task.has_unknown_parent or not all(each.state == b"done" or task.even_if_failed for each in task.parents):
            self._enter(task, b"failed")
        else:
            self._enter(task, b"ready")

    def _enter(self, task: Task, state: bytes) -> None:
        task.history.append((self._claims, state))
        task.finished = None if state in (b"waiting", b"ready") else self._index
        task.expires_ms = self._clock_ms + task.keep_ms

    def _operate(self, members: Sequence[Read | Write]) -> _Expected:
        """Apply an operator's transaction: CANCEL, RETRY, or DELETE with what makes its outcome certain; then SHOW."""
        first: Any
        first, database = flattened(members[0])
        task = self.task(first.id, database)
        is_uncertain = task.state == b"ready"
        replies = [self._operate_on(task, unwrapped(member)) for member in members]
        if is_uncertain and isinstance(first, DeleteTask) and first.state.name.lower().encode() in _UNFINISHED:
            return _Expected("task operators", replies, alternative=[1, "NOTASK", 0, None])
        is_scheduled = is_uncertain and isinstance(first, RetryTask)
        return _Expected("task operators", replies, alternative=[1, b"unfinished"] if is_scheduled else None)

    def _operate_on(self, task: Task, command: object) -> object:
        match command:
            case ShowTask():
                return self.shown(task)
            case CancelTask() | RetryTask() if self.shown(task) is None:
                return "NOTASK"
            case CancelTask() if not task.finished:
                if self.leases.keys() & task.attempts.values():
                    self._hits["task-cancelled"] += 1
                task.attempts = dict.fromkeys(task.attempts, 0)
                self._enter(task, b"cancelled")
            case RetryTask() if task.state in (b"failed", b"cancelled"):
                self._hits["task-retried"] += 1
                self._decide(task)
            case DeleteTask(state=state) if state.name.lower().encode() == self.shown(task):
                task.expires_ms = 0
            case _:
                return 0
        return 1

    def shown(self, task: Task) -> bytes | None:
        """Return what `state_in` must find in a reply to SHOW. The workload lets no parent expire."""
        return b"unfinished" if not task.finished else task.state if self._clock_ms < task.expires_ms else None

    def task(self, task_id: bytes, database: int) -> Task:
        """Return the task that `database` has under `task_id`."""
        task = self.tasks.get((task_id, database)) or self.tasks.get((task_id, None))
        if task is None:
            raise Violation("task database", f"database {database} sees {task_id!r}, which is not its task")
        return task

    def _fire(self, name: bytes, command: EnqueueTask) -> bool:
        if name not in self.schedules:
            self.schedules[name] = Schedule(command.at_ms)
            return not command.missed
        last_ms = self.schedules[name].last_ms
        self.schedules[name].last_ms = max(last_ms, command.at_ms)
        return command.at_ms > last_ms

    def _declare(self, names: set[bytes]) -> set[bytes]:
        """Return those of `names` that were once replaced. All schedules are of one task."""
        for name, each in list(self.schedules.items()):
            if name in names:
                each.returned |= each.replaced
                each.seen_ms, each.declared, each.replaced = self._clock_ms, True, False
            elif each.seen_ms is None:
                each.seen_ms = self._clock_ms
            elif self._clock_ms - each.seen_ms > _SCHEDULE_MS * (1 if each.declared else 30 * 24):
                del self.schedules[name]
            else:
                each.replaced = each.declared
        return {name for name, each in self.schedules.items() if name in names and each.returned}

    def _compact(self, command: CompactChanges) -> Reply:
        self.compacted = max(self.compacted, command.revision)
        self.feed_compacted = max(self.feed_compacted, command.change)
        if 0 < command.revision < self.revision:
            self._hits["compaction-bound"] += 1
        return [self.revision, len(self.field_changes), None]

    def _track(self, lifetime_ms: int) -> int:
        if self.feed_start is None:
            self.field_changes.append(None)
            self.feed_start = len(self.field_changes)
        self._feed_left_ms = lifetime_ms
        return len(self.field_changes)

    def _compare_and_set(self, command: CompareAndSetField) -> Reply:
        if self.fields.get(command.field) != command.expected:
            return [self.fields.get(command.field)]
        self.fields[command.field] = command.value
        if self.feed_start is not None:
            self.field_changes.append((self._index, [command.field, command.value]))
        return 1

    def _end_lease(self, lease_id: int) -> bool:
        if self.leases.pop(lease_id, None) is None:
            return False
        self._delete([key for key, entry in self.keys.items() if entry[-1] == lease_id])
        for queue in self._queues.values():
            for request in reversed(queue):
                if request.lease == lease_id:
                    self._end_request(request)
        return True

    def _put(self, put: RegistryPut) -> int:
        self.revision += 1
        old = self.keys.get(put.key)
        created, version = (old[2], old[4]) if old else (self.revision, 0)
        version = version + 1 if isinstance(version, int) else 1
        entry = self.keys[put.key] = [put.key, put.value, created, self.revision, version, put.lease]
        self.events.append(Event(self._index, self.revision, put.key, entry))
        return self.revision

    def _delete(self, keys: list[bytes]) -> int:
        self.revision += bool(keys)
        for key in sorted(keys):
            del self.keys[key]
            self.events.append(Event(self._index, self.revision, key, [key, b"", 0, self.revision, 0, 0]))
        return len(keys)

    def _grant(self, name: bytes) -> None:
        live = [request for request in self._queues[name] if request.ended is None]
        for place, request in enumerate(live):
            if request.granted is None and place < request.slots:
                request.granted = self._index
                if len(live) > request.slots:
                    self._hits["fair-lock"] += 1

    def _end_request(self, request: LockRequest) -> bool:
        if request.ended is not None:
            return False
        request.ended = self._index
        self._grant(request.name)
        return True

    def _guarded(self, members: Sequence[Read | Write], others: Apply) -> _Expected:
        [request] = [self.requests[member.token] for member in members if isinstance(member, CheckLock)]
        if request.granted is None or request.ended is not None:
            self._hits["stale-token"] += 1
            return _Expected("stale token", "LOCKLOST")
        return _Expected("stale token", [OK if isinstance(member, CheckLock) else others(member) for member in members])

    def _expecting(self, members: Sequence[Read | Write], others: Apply) -> _Expected:
        if any(map(self._is_conflict, members)):
            self._hits["changed-read"] += 1
            return _Expected("changed read", READ_CONFLICT)
        return _Expected("changed read", [OK if isinstance(member, Expect) else others(member) for member in members])

    def _is_conflict(self, member: Read | Write) -> bool:
        if not isinstance(member, Expect):
            return False
        reply = self.fields.get(member.command.field) if isinstance(member.command, GetField) else self.fields
        return fingerprint(reply) != member.expected

    def _end_attempt(
        self, command: CompleteTask | FailTask | FailTaskWithDelay | PostponeTask | ReturnUnstartedTask, others: Apply
    ) -> _Expected:
        """The expected reply is whether the task is done, unless the fence is stale."""
        [task] = [
            each for (name, _), each in self.tasks.items() if name == command.id and command.fence in each.attempts
        ]
        if task.attempts[command.fence] not in self.leases:
            self._hits["stale-fence"] += 1
            return _Expected("stale fence", "TASKLOST")
        if task.finished or sum(lease in self.leases for lease in task.attempts.values()) > 1:
            raise Violation("task commits once", f"{command.id!r} has a second attempt at entry {self._index}: {task}")
        rivals = (
            each
            for each in self.tasks.values()
            if each.limit and not each.per_ms and each.database in (None, task.database)
        )
        running = [each for each in rivals if self.leases.keys() & each.attempts.values()]
        if len(running) > task.limit > 0 and not task.per_ms:
            raise Violation("task limit", f"too many limited tasks run at entry {self._index}: {running}")
        task.attempts[command.fence] = 0
        if isinstance(command, ReturnUnstartedTask):
            self._starts_ms.get((task.database, task.is_adjustable), {}).pop(command.fence, None)
        if isinstance(command, PostponeTask | ReturnUnstartedTask):
            return _Expected("stale fence", OK)
        if isinstance(command, FailTask) and command.how == "final":
            self._enter(task, b"failed")
            return _Expected("stale fence", b"failed")
        if not isinstance(command, CompleteTask):
            return _Expected("stale fence", False)
        if any(map(self._is_conflict, command.members())):
            self._hits["task-rerun"] += 1
            return _Expected("task runs again", [b"queued", None])
        members = [member for member in command.members() if not isinstance(member, Expect)]
        if any(isinstance(member, RegistryPut) and member.lease not in self.leases for member in members):
            self._hits["task-atomic"] += 1
            return _Expected("task is atomic", False)
        task.result = command.result
        self._enter(task, b"done")
        if len(task.attempts) > 1:
            self._hits["task-requeued"] += 1
        for member in members:
            if isinstance(unwrapped(member), (EnqueueTask, RegistryPut)):
                self._apply(member, others)
            else:
                others(flattened(member)[0])
        return _Expected("stale fence", True)

    # Checking what clients see

    def check_write(self, session: bytes, sequence: int, request: Sequence[bytes], reply: Reply) -> None:
        """Check the reply to a write in a session."""
        about = f"{b' '.join(request).decode()} is answered {reply!r}"
        expected = self._expected.pop((session, sequence), None)
        if expected is None:
            raise Violation("acknowledged writes", f"{about}; it is not in the log")
        found: object = reply
        match reply:
            case Failure(code="FORGOTTEN"):
                if self._used_ms[session] < self._dropped_before_ms:
                    return
                raise Violation("stored replies", f"{about}; no purge has reached that reply")
            case Failure(code=code):
                found = code
            case [int(token), granted] if expected.request is not None:
                self._learn_token(expected.request, token)
                found = granted
            case [None, dict(returned)]:
                found = set(returned)
            case [bytes(state), _] | bytes(state) if isinstance(expected.reply, bool):
                found = state == b"done"
            case list() if expected.rule == "task operators":
                found = [state_in(each) for each in reply]
        if found != expected.reply and (expected.alternative is None or found != expected.alternative):
            raise Violation(expected.rule, f"{about}; the log says {expected.reply!r}")

    def _learn_token(self, request: LockRequest, token: int) -> None:
        request.token = token
        tokens = [each.token for each in self._queues[request.name] if each.token]
        if self.requests.setdefault(token, request) is not request or tokens != sorted(tokens):
            raise Violation("tokens grow", f"the requests for {request.name!r} got the tokens {tokens[-10:]}")

    def check_renewal(self, lease_id: int, sent_us: int, *, renewed: bool) -> None:
        """Check the reply to a grant or a renewal that was first sent at `sent_us`."""
        lease = self.all_leases[lease_id]
        if renewed:
            lasts_us = int((lease.ttl_ms - _ROUNDING_MS) * 1_000 / self.fastest_clock)
            lease.promised_us = max(lease.promised_us, sent_us + lasts_us)
            self._check_duration(lease)
        elif lease_id in self.leases:
            raise Violation("leases", f"the renewal of {lease} is refused at {self._served_ms} ms of served time")

    @staticmethod
    def _check_duration(lease: Lease) -> None:
        if lease.expired_us is not None and lease.expired_us < lease.promised_us:
            raise Violation("lease lasts its TTL", f"{lease} expired {lease.promised_us - lease.expired_us} µs early")

    def claimed(self, task_id: bytes, arguments: bytes, fence: int, lease_id: int, database: int) -> None:
        """Record an attempt that a worker of `database` has received."""
        task = self.task(task_id, database)
        if arguments != task.arguments:
            raise Violation("task database", f"a worker of database {database} gets {task_id!r} with {arguments!r}")
        if task.database is None and self._rules.separates_tasks:
            self._hits["task-shared"] += 1
        claim = self._last_claims[lease_id][0]
        if (state := [state for claims, state in task.history if claims < claim][-1]) != b"ready":
            rule = {b"done": "task commits once", b"cancelled": "task operators"}.get(state, "task parents")
            raise Violation(rule, f"{task_id!r} starts although it is {state.decode()}: {task}")
        if any(claims >= claim and state == b"cancelled" for claims, state in task.history):
            lease_id = 0
        if task.attempts.setdefault(fence, lease_id) != lease_id:
            raise Violation("stale fence", f"fence {fence} of {task_id!r} is given out again")

    def check_start(self, task_id: bytes, fence: int, lease_id: int, database: int) -> None:
        """Check that the task's rate allowed the last claim of the lease to start it."""
        task, (_, clock_ms, declared) = self.task(task_id, database), self._last_claims[lease_id]
        if task.per_ms:
            starts_ms = self._starts_ms.setdefault((database, task.is_adjustable), {})
            starts_ms[fence], limit = clock_ms, declared if task.is_adjustable and declared else task.limit
            ages_ms = sorted(clock_ms - start_ms for each, start_ms in starts_ms.items() if each <= fence)
            if len(ages_ms) > limit and ages_ms[limit] < task.per_ms:
                raise Violation("task rate", f"with {limit} in {task.per_ms} ms, tasks started at {starts_ms}")
            if len(ages_ms) > limit and ages_ms[limit] < 2 * task.per_ms:
                self._hits["task-rate"] += 1

    def events_after(self, revision: int, prefix: bytes) -> list[Event]:
        """Return the events that a watch on `prefix` with the cursor `revision` has yet to deliver."""
        return [event for event in self.events if event.revision > revision and event.key.startswith(prefix)]
