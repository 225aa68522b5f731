"""The programs of lock holders, watchers, task producers, workers and operators. The model checks every reply.

Holders and workers never look at their own lease's deadline. After a pause they carry on with a stale token or fence,
and only the cluster can stop them.
"""

import itertools
import random
from collections.abc import Callable, Iterator
from functools import partial
from typing import Any, Final

from msgspec import json

from raftkv.kv.algorithms.fingerprint import fingerprint
from raftkv.kv.coordination.task_records import MAX_DURATION_MS
from raftkv.kv.replies import NO_ARRAY, Failure, Reply
from raftkv.sim.checkers.model_coordination import SESSION_PREFIX, CoordinationModel
from raftkv.sim.trace import Violation
from raftkv.sim.workloads.processes import Call, Exit, Program

TASK_COUNTER: Final = b"tasks done"
TASK_DATABASES: Final = (0, 7)
"""Each has one worker, and its own counter. The other workloads flush and swap neither."""
WATCHED: Final = (b"", b"members/", b"settings/a")
"""One prefix for each watcher."""

MAX_TTL_MS: Final = 1_500
_TTLS_MS: Final = (300, 700, MAX_TTL_MS)
_LOCKS: Final = ((b"mutex", 1), (b"mutex", 1), (b"mutex", 1), (b"semaphore", 2))
_THINK_US: Final = (1_000, 120_000)
_RETRY_US: Final = (5_000, 100_000)
_TRANSIENT: Final = {"CLUSTERDOWN", "OVERLOADED", "UNCERTAIN"}
_NO_SUCH_LEASE: Final = 1 << 40
_ENQUEUE: Final = "RAFTKV.TASK.ENQUEUE {} queue count database{} RETRIES 1000000 BACKOFF 2"

Spawn = Callable[[Program[None]], None]
"""Starts another thread in the calling process."""


def _words(text: str) -> list[bytes]:
    return text.encode().split()


def _nested(*commands: list[bytes]) -> list[bytes]:
    return [word for command in commands for word in (b"%d" % len(command), *command)]


def _expect(fields: dict[bytes, bytes], name: bytes | None) -> list[bytes]:
    """Return the guard that the dict's field `name` is as in `fields`; with None, that the whole dict is."""
    if name is None:
        return [b"RAFTKV.EXPECT", b"dict", fingerprint(fields), b"HGETALL"]
    return [b"RAFTKV.EXPECT", b"dict", fingerprint(fields.get(name)), b"HGET", name]


def _is_transient(reply: Reply) -> bool:
    """Whether to try again. A node that has not applied the upgrade yet may still refuse version 2."""
    return isinstance(reply, Failure) and (reply.code in _TRANSIENT or _needs_upgrade(reply))


def _needs_upgrade(reply: Reply) -> bool:
    return isinstance(reply, Failure) and reply.code == "ERR" and "needs machine version" in reply.message


def _is_error(reply: Reply, code: str) -> bool:
    return isinstance(reply, Failure) and reply.code == code


class _Session:
    """A client session, in which each write is retried until it has a reply."""

    def __init__(
        self, number: int, model: CoordinationModel, ask: Callable[[Call], Program[Any]], database: int
    ) -> None:
        self.database = database
        self._id = SESSION_PREFIX + number.to_bytes(8)
        self._model = model
        self._ask = ask
        self._sequence = 0

    def write(self, request: list[bytes], fallback: list[bytes] | None = None) -> Program[Any]:
        """Apply `request` once, or `fallback` if the cluster's version is too old for it. Return the checked reply."""
        if not self._sequence:
            yield from self._ask(Call(_words(f"RAFTKV.SESSION {self._id.hex()}"), database=self.database))
        while True:
            self._sequence += 1
            once = _words(f"RAFTKV.ONCE {self._id.hex()} {self._sequence} {self._sequence - 1}")
            reply = yield from self._ask(Call(once + request, database=self.database))
            self._model.check_write(self._id, self._sequence, request, reply)
            if _is_error(reply, "FORGOTTEN"):
                raise Exit
            if not _needs_upgrade(reply):
                return reply
            request = fallback or request
            yield 300_000


class Programs:
    """The programs, and what they keep when their process dies."""

    def __init__(self, model: CoordinationModel, now_us: Callable[[], int], rng: random.Random) -> None:
        self.cursors = dict.fromkeys(WATCHED, 1)
        """By prefix, the revision up to which its watcher has received the events."""
        self.dict_cursor = 0
        """The position of the dict's watcher; 0 until it has tracked the dict."""
        self._planned: list[str] = []
        """The ids of the planner's last tasks."""
        self._model = model
        self._now_us = now_us
        self._rng = rng
        self._numbers: Iterator[int] = itertools.count(1)

    def _session(self, database: int = 0) -> _Session:
        return _Session(next(self._numbers), self._model, self._ask, database)

    def _think(self) -> int:
        return self._rng.randint(*_THINK_US)

    def _ask(self, call: Call) -> Program[Any]:
        """Repeat `call` until it has a reply. In a session, a refusal of the version is one: it uses up the number."""
        while True:
            reply = yield Call(call.arguments, call.blocks, call.ready, database=call.database)
            if not _is_transient(reply) or (call.arguments[0] == b"RAFTKV.ONCE" and _needs_upgrade(reply)):
                return reply
            yield self._rng.randint(*_RETRY_US)

    # Leases

    def _lease(self, session: _Session, spawn: Spawn) -> Program[int]:
        """Take a lease, keep renewing it, and register a key under it."""
        ttl_ms, sent_us = self._rng.choice(_TTLS_MS), self._now_us()
        lease: int = yield from session.write(_words(f"RAFTKV.LEASE.GRANT {ttl_ms}"))
        self._model.check_renewal(lease, sent_us, renewed=True)
        spawn(self._renew(lease, ttl_ms))
        yield from session.write(_words(f"RAFTKV.REGISTRY.PUT members/{lease} here LEASE {lease}"))
        return lease

    def _renew(self, lease: int, ttl_ms: int) -> Program[None]:
        reply = None
        while reply != [0]:
            yield self._rng.randint(*_RETRY_US) if _is_transient(reply) else ttl_ms * 1_000 // 3
            sent_us = self._now_us()
            reply = yield Call(_words(f"RAFTKV.LEASE.RENEW {lease}"))
            if reply in ([0], [ttl_ms]):
                self._model.check_renewal(lease, sent_us, renewed=reply != [0])
            elif not _is_transient(reply):
                raise Violation("leases", f"the renewal of lease {lease} is answered {reply!r}")
        while True:  # returning would end the process
            yield 60_000_000

    def _leave(self, session: _Session, lease: int) -> Program[None]:
        """Revoke the lease, or abandon it."""
        if self._rng.random() < 0.6:
            yield from session.write(_words(f"RAFTKV.LEASE.REVOKE {lease}"))

    # Locks

    def holder(self, spawn: Spawn) -> Program[None]:
        """Take locks a few times, and raise a counter under each token."""
        session, rng = self._session(), self._rng
        lease = yield from self._lease(session, spawn)
        for _ in range(rng.randint(1, 5)):
            name, slots = rng.choice(_LOCKS)
            reply = yield from session.write([b"RAFTKV.LOCK.ACQUIRE", name, *_words(f"{lease} SLOTS {slots}")])
            if isinstance(reply, Failure):
                return
            token, granted = reply
            held = [name, b"%d" % token]
            if not granted and rng.random() < 0.9:  # the others write and release while they are still in the queue
                yield from self._wait_for_lock(held, token)
            commands = [[b"RAFTKV.LOCK.CHECK", *held], [b"INCR", b"writes under " + name]]
            for _ in range(rng.randint(1, 2)):
                yield self._think()
                yield from session.write([b"RAFTKV.EXEC", b"0", *_nested(*rng.sample(commands, 2))])
            yield from session.write([b"RAFTKV.LOCK.RELEASE", *held])
        yield from self._leave(session, lease)

    def _wait_for_lock(self, held: list[bytes], token: int) -> Program[None]:
        request = self._model.requests[token]
        call = Call([b"RAFTKV.LOCK.WAIT", *held, b"0"], True, lambda: request.granted or request.ended)
        reply = yield from self._ask(call)
        if not (request.granted if reply == 1 else request.ended and _is_error(reply, "LOCKLOST")):
            raise Violation("fair locks", f"the wait of {request} is answered {reply!r}")

    # The registry

    def publisher(self, spawn: Spawn) -> Program[None]:
        """Put and delete keys of the registry."""
        session, rng = self._session(), self._rng
        while True:
            yield 3 * self._think()
            key = f"settings/{rng.choice('ab')}{rng.randrange(2)}"
            put = f"RAFTKV.REGISTRY.PUT {key} {next(self._numbers)}"
            yield from session.write(_words(put if rng.random() < 0.8 else "RAFTKV.REGISTRY.DELETE settings/ PREFIX"))

    def watcher(self, prefix: bytes, spawn: Spawn) -> Program[None]:
        """Follow `prefix` from the cursor of the previous watcher."""
        while True:
            verb = b"RAFTKV.REGISTRY." + self._rng.choice((b"WATCH", b"STREAM"))
            yield from self._watch_once(verb, prefix)
            yield self._rng.choice((0, self._think()))

    def _watch_once(self, verb: bytes, prefix: bytes) -> Program[None]:
        def ready() -> int | None:
            return next((event.index for event in self._model.events_after(self.cursors[prefix], prefix)), None)

        def pushed(message: Any) -> None:
            self._deliver(prefix, list(message[1:]))

        reply = yield Call([verb, b"%d" % self.cursors[prefix], b"0", prefix, b"PREFIX"], True, ready, pushed)
        if _is_transient(reply):
            yield self._rng.randint(*_RETRY_US)
        elif _is_error(reply, "COMPACTED") and self.cursors[prefix] < self._model.compacted:
            self.cursors[prefix] = self._model.compacted
        else:
            self._deliver(prefix, reply)

    def _deliver(self, prefix: bytes, page: Any) -> None:
        since, cursor = self.cursors[prefix], page[0] if isinstance(page, list) else -1
        expected = [event.entry for event in self._model.events_after(since, prefix) if event.revision <= cursor]
        if not since <= cursor <= self._model.revision or page[1] != expected:
            raise Violation("watches", f"a watch on {prefix!r} from {since} gets {page!r}; the log says {expected}")
        self.cursors[prefix] = cursor

    # The replicated dict

    def modifier(self, spawn: Spawn) -> Program[None]:
        """Raise fields of the dict, starting each attempt from the value that this process last saw."""
        session, known = self._session(), dict[bytes, bytes]()
        while True:
            yield 3 * self._think()
            field = self._rng.choice((b"a", b"b"))
            value = b"%d" % (int(known.get(field, 0)) + 1)
            condition = [b"IFEQ", known[field]] if field in known else []
            if field == b"b":  # the model has no field expiry, so this one is centuries away
                condition += b"PX", b"%d" % 10**13
            reply = yield from session.write([b"RAFTKV.HCAS", b"dict", field, value, *condition])
            known[field] = value if reply == 1 else reply[0]

    def transactor(self, spawn: Spawn) -> Program[None]:
        """Raise a counter, unless the `modifier` has changed what this process read a moment ago."""
        session, rng = self._session(), self._rng
        while True:
            commands = [self._read_dict(), [b"INCR", b"guarded writes"]]
            yield 3 * self._think()
            yield from session.write([b"RAFTKV.EXEC", b"0", *_nested(*rng.sample(commands, 2))])

    def _read_dict(self) -> list[bytes]:
        """Return the guard for a read of the dict at this moment."""
        return _expect(self._model.fields, self._rng.choice((b"a", b"b", None)))

    def dict_watcher(self, spawn: Spawn) -> Program[None]:
        """Track the dict, and follow it from the cursor of the previous watcher."""
        lifetime = ("", "PX 2000", "PX 20000")[self.dict_cursor % 3]
        now = yield from self._session().write(_words(f"RAFTKV.HTRACK dict {lifetime}"), _words("RAFTKV.HTRACK dict"))
        self.dict_cursor = self.dict_cursor or now
        while self.dict_cursor:
            yield from self._watch_dict_once(self.dict_cursor)
            yield self._rng.choice((0, self._think()))

    def _watch_dict_once(self, since: int) -> Program[None]:
        def following() -> list[tuple[int, list[bytes]]]:
            return list(filter(None, itertools.takewhile(bool, self._model.field_changes[since:])))

        call = Call(_words(f"RAFTKV.HWATCH dict {since} 0"), True, lambda: next((at for at, _ in following()), None))
        reply = yield from self._ask(call)
        if _is_error(reply, "COMPACTED") and since < max(
            self._model.feed_start or since + 1, self._model.feed_compacted
        ):
            self.dict_cursor = 0
            return
        cursor = reply[0] if isinstance(reply, list) else since
        expected = [change for _, change in following()[: cursor - since]]
        if cursor <= since or reply[1] != expected:
            raise Violation("watches", f"a watch on the dict from {since} gets {reply!r}; the log says {expected}")
        self.dict_cursor = cursor

    def purger(self, spawn: Spawn) -> Program[None]:
        """Drop the changes that were kept for watches a moment ago, as a purge does."""
        session, bounds = self._session(), [b"0", b"0"]
        while True:
            yield 8 * self._think()
            revision, change, _ = yield from session.write([b"RAFTKV.COMPACT", *bounds, b""])
            bounds = [b"%d" % revision, b"%d" % change]

    def reply_purger(self, spawn: Spawn) -> Program[None]:
        """Drop the replies that were stored a moment ago, as a purge does."""
        session, before_ms = self._session(), 0
        while True:
            yield 8 * self._think()
            before_ms = yield from session.write(_words(f"RAFTKV.DROPREPLIES {before_ms}"))

    # Tasks

    def producer(self, spawn: Spawn) -> Program[None]:
        """Enqueue tasks, some with the same id in two databases, and wait for the results of some."""
        sessions, rng = [self._session(database) for database in TASK_DATABASES], self._rng
        while True:
            yield 4 * self._think()
            task_id = f"task{next(self._numbers)}"
            options = f" PRIORITY {rng.randint(0, 1)} DELAY {rng.choice((0, 0, 200))}"
            options += " LIMIT 1" if task_id.endswith(("1", "2")) else ""
            for session in rng.sample(sessions, rng.choice((1, 1, 1, 2))):
                yield from session.write(_words(_ENQUEUE.format(task_id, session.database) + options))
                if rng.random() < 0.2:
                    yield from self._wait_for_task(task_id, session.database)

    def planner(self, spawn: Spawn) -> Program[None]:
        """Enqueue tasks with a rate limit, and tasks that follow recent ones or an unknown one.

        They are kept so long that no jump of the clocks makes a parent unknown.
        """
        session, rng = self._session(TASK_DATABASES[-1]), self._rng
        while True:
            yield 6 * self._think()
            task_id, options = f"task{next(self._numbers)}", f" KEEP {MAX_DURATION_MS} PRIORITY {rng.randint(0, 1)}"
            parents = rng.sample(self._planned, rng.randint(0, len(self._planned)))
            parents += ["unknown"] if rng.random() < 0.08 else []
            if parents:
                options += f" AFTER {json.encode(parents).decode()}{rng.choice(('', ' EVENIFFAILED'))}"
            request, rate = _ENQUEUE.format(task_id, session.database) + options, ""
            newer = f" READER {rng.choice(('default',) * 7 + ('nobody',))}" if parents else ""
            if not parents or rng.random() < 0.4:
                rate = " LIMIT 2 PER 900 KEY rate"
            if rate and rng.random() < 0.5:
                newer += " LIMIT 2 PER 900 KEY declared ADJUSTABLE"
            else:
                newer += rate
            yield from session.write(_words(request + newer), fallback=_words(request + rate))
            self._planned = [*self._planned[-2:], task_id]

    def limiter(self, spawn: Spawn) -> Program[None]:
        """Raise and lower the limit of the planner's adjustable tasks, as the workers of different releases do."""
        session = self._session(TASK_DATABASES[-1])
        while True:
            lease = yield from session.write(_words(f"RAFTKV.LEASE.GRANT {self._rng.choice(_TTLS_MS)}"))
            most = self._rng.choice((0, 1, 1, 3, 3))
            yield from session.write(_words(f"RAFTKV.TASK.LIMITS {lease} queue count {most} 900"))
            yield 20 * self._think()

    def scheduler(self, spawn: Spawn) -> Program[None]:
        """Declare either of two schedules, as in a deployment, and fire times that may have been fired before."""
        session, rng = self._session(), self._rng
        while True:
            schedule, number = rng.choice(("old", "new")), next(self._numbers)
            options = f" AT {rng.randint(1, number)} CRON {schedule}{rng.choice(('', ' MISSED'))}"
            yield from session.write(_words(_ENQUEUE.format(f"task{number}", 0) + options))
            yield from session.write([b"RAFTKV.TASK.DECLARE", b"", *_words(f"queue count {schedule}")])
            yield 4 * self._think()

    def operator(self, spawn: Spawn) -> Program[None]:
        """Cancel, retry and delete recent tasks in any state. It deletes no parent, and no task that databases share."""
        sessions, rng = {database: self._session(database) for database in TASK_DATABASES}, self._rng
        while True:
            yield 3 * self._think()
            recent = [*self._model.tasks.items()][-12:]
            if not (recent := [each for each in recent if each[1].state != b"done" or rng.random() < 0.15]):
                continue
            (task_id, database), task = rng.choice(recent)
            state = rng.choice(("scheduled", "queued", task.state.decode() if task.finished else "done"))
            choices = [["CANCEL {}"], ["RETRY {}"], ["RETRY {}"], ["CANCEL {}", "RETRY {}"]]
            if database is not None and task.keep_ms < MAX_DURATION_MS:
                choices.append([f"DELETE {{}} {state}", "CANCEL {}", "DELETE {} cancelled"])
            lines = (each.format(task_id.decode()) for each in (*rng.choice(choices), "SHOW {}"))
            commands = [_words(f"RAFTKV.TASK.{line}") for line in lines]
            yield from sessions[database or 0].write([b"RAFTKV.EXEC", b"0", *_nested(*commands)])

    def _wait_for_task(self, task_id: str, database: int) -> Program[None]:
        """Without the task's number, a lagging node may not know the task. Any node may have forgotten it."""
        task = self._model.task(task_id.encode(), database)
        wait = Call(_words(f"RAFTKV.TASK.WAIT {task_id} 0 0"), True, lambda: task.finished, database=database)
        reply = yield from self._ask(wait)
        outcomes = [(state, task.result if state == b"done" else None) for _, state in task.history]
        found = (reply[b"state"], reply[b"result"]) if isinstance(reply, dict) else reply
        if found not in outcomes and not _is_error(reply, "NOTASK"):
            raise Violation("task commits once", f"the wait for {task_id} is answered {reply!r}; the log says {task}")

    def worker(self, database: int, spawn: Spawn) -> Program[None]:
        """Claim and run tasks. After a claim with an unknown outcome, run what the lease holds, and leave."""
        session, call = self._session(database), partial(Call, database=database)
        lease = yield from self._lease(session, spawn)
        uncertain = False
        profile = (yield call(_words(f"RAFTKV.TASK.SERVE {lease} 1 queue count"))) if lease % 2 else None
        verb, wanted = ("BTAKE", profile.decode()) if isinstance(profile, bytes) else ("BCLAIM", "1 queue count")
        while not uncertain:
            count = self._rng.randint(1, 3)
            reply: Any = yield call(_words(f"RAFTKV.TASK.{verb} 0 {lease} {count} {wanted}"), True)
            if uncertain := _is_transient(reply):
                reply = yield from self._ask(call(_words(f"RAFTKV.TASK.HELD {lease} 0")))
            if _is_error(reply, "NOLEASE") and lease not in self._model.leases:
                return
            if isinstance(reply, Failure) or reply == NO_ARRAY:
                raise Violation("leases", f"a claim under lease {lease} is answered {reply!r}")
            for task_id, fence, _, _, arguments, *_ in reply:
                self._model.claimed(task_id, arguments, fence, lease, database)
                if not uncertain:
                    self._model.check_start(task_id, fence, lease, database)
            for task_id, fence, *_ in reply:
                first = min(self._model.task(task_id, database).attempts)
                if first < fence and self._rng.random() < 0.3:  # a report of an earlier attempt arrives late
                    yield from self._report(session, [task_id, b"%d" % first], lease)
                guards = [self._read_dict()] if not database and self._rng.random() < 0.5 else []
                yield self._think() * self._rng.choice((1, 1, 4))
                yield from self._report(session, [task_id, b"%d" % fence], lease, *guards)
        yield from self._leave(session, lease)

    def _report(self, session: _Session, attempt: list[bytes], lease: int, *guards: list[bytes]) -> Program[None]:
        """End an attempt. A missing member can hold the cluster at version 2, which knows only plain failures."""
        request = self._outcome(attempt, lease, session.database, *guards)
        yield from session.write(request, fallback=[b"RAFTKV.TASK.FAIL", *attempt, b"error"])

    def _outcome(self, attempt: list[bytes], lease: int, database: int, *guards: list[bytes]) -> list[bytes]:
        """Draw how an attempt ends. Whenever it commits, it raises the counter."""
        choice = self._rng.random()
        if 0.1 <= choice < 0.2 and self._model.task(attempt[0], database).per_ms:
            return [b"RAFTKV.TASK.RELEASE", *attempt, b"UNSTARTED"]
        if choice < 0.02:
            return [b"RAFTKV.TASK.POSTPONE", *attempt, b"reason"]
        if choice < 0.1:
            how = self._rng.choice(("", "CRASHED", "FINAL", "DELAY 20"))
            return [b"RAFTKV.TASK.FAIL", *attempt, b"error", *_words(how)]
        writes = [[b"INCR", TASK_COUNTER], *guards]
        if choice < 0.25:
            writes.append(_words(_ENQUEUE.format(f"task{next(self._numbers)}", database)))
        elif choice < 0.5:
            writes.append(_words(f"RAFTKV.REGISTRY.PUT members/{lease}/busy yes LEASE {lease}"))
        if self._rng.random() < 0.1:
            writes.append(_words(f"RAFTKV.REGISTRY.PUT failing write LEASE {_NO_SUCH_LEASE}"))
        return [b"RAFTKV.TASK.COMPLETE", *attempt, b"result of " + attempt[1], *_nested(*writes)]
