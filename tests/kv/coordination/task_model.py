"""What the task commands must do in one database, as plain Python. `task_world` compares a state machine with it.

It follows the manual and the docstrings of `kv.coordination.task*`, and shares no code with them. It keeps no index:
counts, slots, children and the order of claims are derived from the tasks whenever they are needed.

The manual leaves numbers, fences, jitter and some error texts open. The model takes those from the machine, once, after
a check of their range. An error reply is its code.
"""

import itertools
import json
from dataclasses import dataclass, field

from raftkv.kv.replies import NO_ARRAY, OK

STATES = ("scheduled", "queued", "running", "done", "failed", "cancelled")
FINISHED = STATES[3:]
NEW, INTERRUPTED, SUSPECT = range(3)
"""Within a priority, the higher one is claimed first."""

FLAGS = {"EVENIFFAILED", "ADJUSTABLE", "MISSED", "UNSTARTED", "CRASHED", "FINAL"}

GOOD_WRITE = "2 INCR n"
FAILING_WRITE = "2 INCR n 3 LPUSH n x"
INVALID_WRITE = "2 INCR n 1 NOSUCH"
CONFLICT = f"2 INCR n 4 RAFTKV.EXPECT n {'0' * 64} GET"
"""The commands of a COMPLETE that the model knows."""


class Refused(Exception):
    """An error reply, with its code."""


class Some:
    """A value that the manual leaves open. It equals the first one that passes `check`, and from then on only that."""

    def __init__(self, check):
        self.check, self.value = check, None

    def __eq__(self, other):
        if self.value is None and other is not None and self.check(other):
            self.value = other
        return self.value is not None and self.value == other

    __hash__ = None

    def __repr__(self):
        return f"Some({self.value})"


def known(value):
    return value.value if isinstance(value, Some) else value


def text_with(part):
    return Some(lambda text: part.encode() in text)


@dataclass(eq=False)
class Task:
    id: str
    queue: str
    name: str
    arguments: str
    options: dict
    created_ms: int
    is_shared: bool
    """Whether it is from before machine version 9. It then gets a slot first, and neither takes nor loses one by rank."""
    state: str = ""
    number: object = None
    changed_ms: int = 0
    due_ms: object = None
    is_on_wall_clock: bool = False
    outcome: object = None
    attempts: int = 0
    failures: int = 0
    crashes: int = 0
    lease: int | None = None
    fence: object = None
    rank: tuple = ()
    first_turn: int = 0
    turn: int = 0
    key: tuple | None = None
    """The scope and the key of its limit."""
    limit: tuple = (0, 0)
    """How many, and in which period."""
    has_slot: bool = False
    """Whether it is queued, and its limit lets it start."""
    parents: list = field(default_factory=list)
    has_unknown_parent: bool = False
    pending: set = field(default_factory=set)
    """The parents that it believes to be unfinished. It hears of a change one millisecond later."""

    def option(self, word, default=0):
        return int(self.options.get(word, default))

    @property
    def awaits_parents(self):
        return self.state == "scheduled" and self.due_ms is None


@dataclass(eq=False)
class Period:
    """The slot that a claim has taken under PER."""

    task: Task
    fence: object
    claimed_ms: int
    due_ms: int


@dataclass
class Lease:
    due_ms: int
    profile: tuple | None = None
    profile_id: object = None
    limits: list = field(default_factory=list)


def options_of(words):
    words = iter(words)
    return {word: "" if word in FLAGS else next(words) for word in words}


def queues_and_names(count, *words):
    return frozenset(words[: int(count)]), frozenset(words[int(count) :])


class Model:
    """Each command is the method of its name, which takes its words and returns its reply."""

    def __init__(self, now_ms, version):
        self.now_ms, self.offset_ms, self.version = now_ms, 0, version
        self.tasks, self.leases, self.declared, self.schedules = {}, {}, {}, {}
        self.periods, self.notices = [], set()
        self.commits = 0
        """The value of the key `n`."""
        self.turn = self.highest = 0

    # What is derived

    def children(self, task):
        found = (each for each in self.tasks.values() if task in each.parents)
        return sorted(found, key=lambda each: each.id)

    def running_under(self, lease):
        return sorted((each for each in self.tasks.values() if each.lease == int(lease)), key=lambda each: each.turn)

    def claimable(self, queues, names):
        found = [each for each in self._queued() if each.has_slot and each.queue in queues and each.name in names]
        return sorted(found, key=self._urgency, reverse=True)

    def slots(self, key):
        tasks = (each for each in self.tasks.values() if each.key == key)
        holders = sum(each.has_slot or (each.state == "running" and not each.limit[1]) for each in tasks)
        return holders + sum(period.task.key == key for period in self.periods)

    def keys_in_use(self):
        found = {each.key for each in self.tasks.values()} | {period.task.key for period in self.periods}
        return sorted(key for key in found - {None} if self.slots(key))

    def _queued(self):
        return [each for each in self.tasks.values() if each.state == "queued"]

    @staticmethod
    def _urgency(task):
        return task.rank, -task.turn

    def _next_turn(self):
        self.turn += 1
        return self.turn

    def _new_number(self):
        """Numbers and fences are never reused."""
        return Some(self.highest.__lt__)

    # Changes of state

    def _become(self, task, state, due_ms=None, rank=NEW):
        task.state, task.changed_ms, task.due_ms, task.turn = state, self.now_ms, due_ms, self._next_turn()
        task.lease, task.fence, task.is_on_wall_clock = None, None, False
        task.rank = task.option("PRIORITY"), SUSPECT if task.crashes >= 3 else rank
        task.has_slot = state == "queued" and task.key is None
        if state in FINISHED:
            task.due_ms = self.now_ms + task.option("KEEP", 86_400_000)
            self._notify(task)
        if state != "running":
            self._deal_slots(task.key)

    def _after(self, task, delay_ms):
        self._become(task, *(("scheduled", self.now_ms + delay_ms) if delay_ms > 0 else ("queued",)))

    def _notify(self, task):
        if self.children(task):
            self.notices.add((self.now_ms + 1, task.id))

    def _decide(self, task):
        task.pending = {parent for parent in task.parents if parent.state not in FINISHED}
        spoiled = [each.id for each in task.parents if each.state != "done" and "EVENIFFAILED" not in task.options]
        if task.pending:
            self._become(task, "scheduled")
        elif spoiled or task.has_unknown_parent:
            task.outcome = text_with(f"parent {spoiled[0]} " if spoiled else "unknown")
            self._become(task, "failed")
        else:
            self._become(task, "queued")

    def _release_parents(self, task):
        parents, task.parents = task.parents, []
        for parent in parents:
            if parent.state in FINISHED and parent.due_ms is None and not self.children(parent):
                parent.due_ms = self.now_ms + 1

    def _forget(self, task):
        task.due_ms = None
        if not self.children(task):
            self._release_parents(task)
            del self.tasks[task.id]

    def _fail(self, task, error, *, is_final=False, delay_ms=None):
        task.failures, task.outcome = task.failures + 1, error
        backoff_ms = task.option("BACKOFF", 500) * 2 ** (task.failures - 1)
        if is_final or task.failures > task.option("RETRIES"):
            self._become(task, "failed")
        elif delay_ms is not None or not backoff_ms:
            self._after(task, delay_ms or 0)
        else:
            first_ms = self.now_ms + backoff_ms
            self._become(task, "scheduled", Some(range(first_ms, first_ms + backoff_ms // 4 + 1).__contains__))

    def _crash(self, task, error):
        task.crashes += 1
        if task.crashes > max(4, task.option("RETRIES")):
            task.outcome = text_with(f"after {task.crashes} crashes")
            self._become(task, "failed")
        else:
            task.outcome = text_with(error)
            self._become(task, "queued", rank=INTERRUPTED)

    # Limits

    def _adjust(self, task):
        if "ADJUSTABLE" in task.options:
            task.limit = self.declared.get((task.key[0], task.name)) or (task.option("LIMIT"), task.option("PER"))

    def _holders(self, key):
        """The queued tasks that have a slot, the least urgent first."""
        return sorted((each for each in self._queued() if each.key == key and each.has_slot), key=self._urgency)

    def _deal_slots(self, key):
        while key and (waiting := [each for each in self._queued() if each.key == key and not each.has_slot]):
            task = max(waiting, key=lambda each: (each.is_shared, self._urgency(each)))
            self._adjust(task)
            while self.slots(key) >= task.limit[0]:
                lower = [each for each in self._holders(key) if each.rank < task.rank and not each.is_shared]
                if task.is_shared or not lower:
                    return
                lower[0].has_slot, lower[0].turn = False, lower[0].first_turn
            task.has_slot, task.turn = True, self._next_turn()

    def _apply_declared(self, key):
        for period in [each for each in self.periods if each.task.key == key and "ADJUSTABLE" in each.task.options]:
            if declared := self.declared.get((key[0], period.task.name)):
                period.due_ms = period.claimed_ms + declared[1]
                if period.due_ms <= self.now_ms:
                    self.periods.remove(period)
        for task in self._holders(key):
            self._adjust(task)
            if "ADJUSTABLE" in task.options and self.slots(key) > task.limit[0]:
                task.has_slot, task.turn = False, task.first_turn
        self._deal_slots(key)

    # Time and leases

    def timers(self):
        """Each timer as its clock, its deadline on the log clock, its order among equals, its action and its subject."""
        found = [(0, lease.due_ms, (number,), self.end_lease, number) for number, lease in self.leases.items()]
        found += [(1, each[0], (0, len(each[1]), each[1]), self._tell_children, each) for each in self.notices]
        found += [(1, each.due_ms, (2, known(each.fence)), self._end_period, each) for each in self.periods]
        for task in self.tasks.values():
            if task.due_ms is not None:
                due_ms = known(task.due_ms) - self.offset_ms * task.is_on_wall_clock
                found.append(
                    (1 + task.is_on_wall_clock, due_ms, (3 if task.is_shared else 1, task.id), self._time_is_up, task)
                )
        return found

    def begin_batch(self, now_ms):
        self.now_ms = now_ms
        while due := [timer for timer in self.timers() if timer[1] <= now_ms]:
            *_, action, subject = min(due, key=lambda timer: timer[:3])
            action(subject)

    def _time_is_up(self, task):
        if task.state == "scheduled":
            self._become(task, "queued")
        else:
            self._forget(task)

    def _tell_children(self, notice):
        self.notices.remove(notice)
        parent = self.tasks.get(notice[1])
        for child in self.children(parent):
            (child.pending.discard if parent.state in FINISHED else child.pending.add)(parent)
            if child.awaits_parents and not child.pending:
                self._decide(child)

    def _end_period(self, period):
        self.periods.remove(period)
        self._deal_slots(period.task.key)

    def end_lease(self, lease):
        self.leases.pop(lease, None)
        for task in self.running_under(lease):
            self._crash(task, "lease ended")

    def restore(self):
        """A restore ends every lease, and counts no attempt against its task."""
        for lease in sorted(self.leases):
            for task in self.running_under(lease):
                self.release(task.id, known(task.fence))
            del self.leases[lease]

    def _lease(self, lease):
        if int(lease) not in self.leases:
            raise Refused("NOLEASE")
        return self.leases[int(lease)]

    def _task(self, task_id):
        if task_id not in self.tasks:
            raise Refused("NOTASK")
        return self.tasks[task_id]

    def _running(self, task_id, fence):
        task = self.tasks.get(task_id)
        if task is None or known(task.fence) != int(fence):
            raise Refused("TASKLOST")
        return task

    # The commands of producers and operators

    def enqueue(self, task_id, queue, name, arguments, *words):
        options = options_of(words)
        if schedule := options.get("CRON"):
            last_ms = self.schedules.get(schedule, 0)
            self.schedules[schedule] = max(last_ms, int(options["AT"]))
            if int(options["AT"]) <= last_ms or ("MISSED" in options and not last_ms):
                return 0
        if task_id in self.tasks:
            return 0
        task = Task(task_id, queue, name, arguments, options, self.now_ms, self.version < 9)
        task.number, task.first_turn = self._new_number(), self._next_turn()
        if "LIMIT" in options:
            task.key = options.get("SCOPE", queue), options.get("KEY", name)
            task.limit = task.option("LIMIT"), task.option("PER")
        parents = [self.tasks.get(each) for each in dict.fromkeys(json.loads(options.get("AFTER", "[]")))]
        task.has_unknown_parent = None in parents
        task.parents = [] if task.has_unknown_parent else parents
        self.tasks[task_id] = task
        if parents:
            self._decide(task)
        elif task.option("AT") > self.now_ms + self.offset_ms:
            self._become(task, "scheduled", task.option("AT"))
            task.is_on_wall_clock = True
        else:
            self._after(task, task.option("DELAY"))
        return 1

    def cancel(self, task_id):
        task = self._task(task_id)
        if task.state in FINISHED:
            return 0
        self._become(task, "cancelled")
        return 1

    def retry(self, task_id):
        task = self._task(task_id)
        if task.state in ("queued", "running", "done") or task.awaits_parents:
            return 0
        task.failures = task.crashes = 0
        task.number, task.first_turn = self._new_number(), self._next_turn()
        self._notify(task)
        self._decide(task)
        return 1

    def delete(self, task_id, state):
        if state == "running":
            raise Refused("ERR")
        task = self.tasks.get(task_id)
        if task is None or task.state != state or (state in FINISHED and task.due_ms is None):
            return 0
        self.cancel(task_id)
        self._forget(task)
        return 1

    def summary(self, task):
        if isinstance(task.due_ms, Some) and task.due_ms.value is None:
            due_ms = Some(lambda shown_ms: task.due_ms == shown_ms - self.offset_ms)
        else:
            due_ms = task.due_ms and known(task.due_ms) + self.offset_ms * (not task.is_on_wall_clock)
        found = {name.encode(): getattr(task, name).encode() for name in ("id", "queue", "name", "state")}
        found |= {name.encode(): getattr(task, name) for name in ("number", "attempts", "failures", "crashes", "lease")}
        found |= {b"priority": task.option("PRIORITY"), b"retries": task.option("RETRIES"), b"due_ms": due_ms}
        found |= {b"created_ms": task.created_ms + self.offset_ms, b"changed_ms": task.changed_ms + self.offset_ms}
        if parents := len(task.parents) + task.has_unknown_parent:
            found |= {b"parents": parents, b"waiting_for": len(task.pending) * task.awaits_parents}
        return found

    def show(self, task_id):
        if (task := self.tasks.get(task_id)) is None:
            return None
        outcome = {b"result": None, b"error": None, b"result" if task.state == "done" else b"error": task.outcome}
        return self.summary(task) | outcome | {b"arguments": task.arguments.encode()}

    def wait(self, task_id, number, timeout_ms):
        is_applied = int(number) <= self.highest
        return self.show(task_id) if is_applied and self._task(task_id).state in FINISHED else NO_ARRAY

    def list(self, *words):
        options = options_of(words)
        after, count = options.pop("AFTER", ""), int(options.pop("COUNT", 100))
        found = [
            self.summary(task)
            for task_id, task in sorted(self.tasks.items())
            if task_id > after and all(getattr(task, word.lower()) == value for word, value in options.items())
        ]
        return [found[count - 1][b"id"] if len(found) >= count else None, found[:count]]

    def counts(self):
        found = {each.queue.encode(): {state.encode(): 0 for state in STATES} for each in self.tasks.values()}
        for task in self.tasks.values():
            found[task.queue.encode()][task.state.encode()] += 1
        return found

    def backlog(self, *queues):
        lanes = sorted((each.queue, each.name) for each in self._queued() if each.has_slot)
        profiles = [lease.profile for lease in self.leases.values() if lease.profile]
        return [
            [queue.encode(), name.encode(), len([*tasks]), int(any(queue in q and name in n for q, n in profiles))]
            for (queue, name), tasks in itertools.groupby(lanes)
            if not queues or queue in queues
        ]

    # The commands of workers

    def declare(self, *words):
        """`test_schedules` has the schedules that are replaced or forgotten."""
        return [None, {}]

    def limits(self, lease, scope, name, most, per_ms):
        requests = self._lease(lease).limits
        if int(most) and (request := (scope, name, int(most), int(per_ms))) not in requests:
            requests.append(request)
        wanted = [each[2:] for lease in self.leases.values() for each in lease.limits if each[:2] == (scope, name)]
        strictest = (min(most for most, _ in wanted), max(per_ms for _, per_ms in wanted)) if wanted else None
        if strictest != self.declared.get((scope, name)):
            self.declared[scope, name] = strictest
            for key in self.keys_in_use():
                if key[0] == scope:
                    self._apply_declared(key)
        return 0

    def serve(self, lease, *words):
        lease, profile = self._lease(lease), queues_and_names(*words)
        if lease.profile is None:
            lease.profile, lease.profile_id = profile, Some(bool)
        elif lease.profile != profile:
            raise Refused("ERR")
        return lease.profile_id

    def _attempt(self, task):
        texts = (each.encode() for each in (task.queue, task.name, task.arguments))
        return [task.id.encode(), task.fence, *texts, task.attempts, task.option("TIMEOUT")]

    def _claim(self, lease, count, profile):
        claimed = []
        while len(claimed) < count:
            has_suspect = any(each.crashes >= 3 for each in self.running_under(lease))
            task = next((each for each in self.claimable(*profile) if each.crashes < 3 or not has_suspect), None)
            if task is None:
                break
            self._become(task, "running")
            task.lease, task.fence, task.attempts = lease, self._new_number(), task.attempts + 1
            if per_ms := task.limit[1]:
                self.periods.append(Period(task, task.fence, self.now_ms, self.now_ms + per_ms))
            self._deal_slots(task.key)
            claimed.append(self._attempt(task))
        return claimed or NO_ARRAY

    def claim(self, lease, count, *words):
        self._lease(lease)
        return self._claim(int(lease), int(count), queues_and_names(*words))

    def take(self, lease, count, profile_id):
        if known(self._lease(lease).profile_id) != profile_id.encode():
            raise Refused("NOLEASE")
        return self._claim(int(lease), int(count), self._lease(lease).profile)

    def bclaim(self, timeout_ms, *words):
        return self.claim(*words)

    def btake(self, timeout_ms, *words):
        return self.take(*words)

    def held(self, lease, after):
        self._lease(lease)
        return [self._attempt(task) for task in self.running_under(lease) if known(task.fence) > int(after)]

    def check(self, task_id, fence):
        self._running(task_id, fence)
        return OK

    def complete(self, task_id, fence, result, *words):
        task, writes = self._running(task_id, fence), " ".join(words)
        if writes == CONFLICT:
            self.release(task_id, fence)
            return [b"queued", None]
        if writes in (FAILING_WRITE, INVALID_WRITE):
            self._fail(task, text_with("nothing was committed"))
            return [task.state.encode(), task.outcome]
        task.outcome = result.encode()
        self.commits += writes == GOOD_WRITE
        self._release_parents(task)
        self._become(task, "done")
        return [b"done", None]

    def fail(self, task_id, fence, error, *words):
        task, options = self._running(task_id, fence), options_of(words)
        if "CRASHED" in options:
            self._crash(task, error)
        else:
            delay_ms = int(options["DELAY"]) if "DELAY" in options else None
            self._fail(task, error.encode(), is_final="FINAL" in options, delay_ms=delay_ms)
        return task.state.encode()

    def _give_back(self, task_id, fence, is_unstarted):
        task = self._running(task_id, fence)
        task.attempts -= 1
        self.periods = [each for each in self.periods if not (is_unstarted and each.fence is task.fence)]
        return task

    def release(self, task_id, fence, *unstarted):
        self._become(self._give_back(task_id, fence, unstarted), "queued", rank=INTERRUPTED)
        return OK

    def postpone(self, task_id, fence, reason, *unstarted):
        task = self._give_back(task_id, fence, unstarted)
        task.outcome = reason.encode()
        self._after(task, min(max((self.now_ms - task.created_ms) // 4, 500), 30_000))
        return OK
