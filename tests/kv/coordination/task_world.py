"""A state machine and `task_model` in lockstep.

After each entry, the reply, every read, the rows of every index and the wake-ups must be what the model says.
"""

import copy
from collections import Counter
from functools import lru_cache

from raftkv.kv.batch import FORMAT_VERSION, Batch, WallOffsets, encode_batch
from raftkv.kv.command import Read
from raftkv.kv.commands.table import parse_request
from raftkv.kv.coordination import leases, rows
from raftkv.kv.replies import CommandError, Failure
from raftkv.kv.restore import begin_restored_state
from raftkv.kv.state.keyspace import Keyspace
from raftkv.kv.versions import MACHINE_VERSION
from tests.kv.coordination.task_model import FINISHED, Lease, Model, Refused, known
from tests.kv.driver import Driver, arguments, empty_store, group, rows_of

EVERYTHING = "2 q r f g"
"""All queues and task names, as a claim lists them."""

_HOUR_MS = 3_600_000


@lru_cache(maxsize=1_000)
def _parse(line, database):
    return parse_request([b"" if word == b'""' else word for word in arguments(line)], database=database)


class World:
    """The tasks of `database`, in a cluster whose wall clock is an hour ahead of its log clock."""

    def __init__(self, database=0, version=MACHINE_VERSION):
        self.database, self.driver = database, Driver(version=version)
        self.model = Model(self.driver.now_ms, version)
        self.history = []
        self._pushed, self._stored, self._checked = (), None, None
        self.step_wall_clock(_HOUR_MS)

    def snapshot(self):
        """Return a copy whose machine has only the rows of this one."""
        store = empty_store()
        store.write(dict(rows_of(self.driver.store)))
        other = copy.copy(self)
        other.model, other.history = copy.deepcopy(self.model), [*self.history, "(snapshot)"]
        other._open(store)
        return other

    def differs_from(self, other):
        """Whether tasks, leases or schedules are stored differently there."""
        return self._stored != other._stored

    def _open(self, store):
        now_ms, self.driver = self.driver.now_ms, Driver(store, version=self.driver.version)
        self.driver.now_ms = now_ms

    # Events

    def run(self, line):
        """Run a task command, without the prefix of its name. Return the reply, or the code of the error."""
        self.history.append(line)
        before = self._awaited()
        reply = self._send(f"RAFTKV.TASK.{line}")
        assert reply == self._expected(line), self.history
        self._check(before)
        return reply

    def upgrade(self):
        self.driver.version = self.model.version = MACHINE_VERSION

    def grant(self, ttl_ms=_HOUR_MS):
        lease = self._send(f"RAFTKV.LEASE.GRANT {ttl_ms}")
        self.history.append(f"(lease {lease} for {ttl_ms} ms)")
        self.model.leases[lease] = Lease(self.driver.now_ms + ttl_ms)
        return lease

    def revoke(self, lease):
        self.history.append(f"(revoke {lease})")
        before = self._awaited()
        self._send(f"RAFTKV.LEASE.REVOKE {lease}")
        self.model.end_lease(lease)
        self._check(before)

    def jump(self, ms):
        """Apply an empty batch after `ms`, which is at most the longest step of the lease clock."""
        self.step_wall_clock(0, ms)

    def step_wall_clock(self, step_ms, passed_ms=0):
        self.history.append(f"({passed_ms} ms pass, and the wall clock steps by {step_ms} ms)")
        before, driver = self._awaited(), self.driver
        driver.now_ms += passed_ms
        self.model.offset_ms += step_ms
        batch = Batch(FORMAT_VERSION, driver.version, driver.now_ms, [], WallOffsets(self.model.offset_ms))
        self._pushed = driver.apply(encode_batch(batch)).pushed
        self.model.begin_batch(driver.now_ms)
        self._check(before)

    def wait(self, ms):
        """Let time pass as under a healthy leader, which the machine must ask for a batch by each deadline."""
        end_ms = self.driver.now_ms + ms
        while (now_ms := self.driver.now_ms) < end_ms:
            due_ms = min((timer[1] for timer in self.model.timers()), default=None)
            assert due_ms is None or self.driver.machine.next_expiry_ms <= due_ms, self.history
            self.jump(min(due_ms or end_ms, end_ms, now_ms + 1_000) - now_ms)

    def restore(self):
        """Continue as a cluster that was restored from a backup."""
        self.history.append("(restore)")
        begin_restored_state(self.driver.store, (self.driver.now_ms + len(self.history)) * 1_000, b"configuration")
        self._open(self.driver.store)
        self.model.restore()
        self._check(None)

    def drain(self):
        """Run every task that can still run, until all are forgotten. No task may be left behind, and no row."""
        model, lease = self.model, self.grant()
        for _ in range(500):
            if running := [task for task in model.tasks.values() if task.state == "running"]:
                self.run(f"COMPLETE {running[0].id} {known(running[0].fence)} result")
            elif model.claimable("qr", "fg"):
                self.run(f"CLAIM {lease} 9 {EVERYTHING}")
            elif due := [due_ms for clock, due_ms, *_ in model.timers() if clock]:
                self.wait(min(due) - self.driver.now_ms)
            else:
                break
        assert not model.tasks, self.history

    # Comparisons

    def _send(self, line):
        driver = self.driver
        try:
            command = _parse(line, self.database)
        except CommandError as error:
            return error.failure.code
        if line.startswith("RAFTKV.TASK.WAIT"):
            command = command.as_read()
        if isinstance(command, Read):
            reply = driver.machine.read(command)
        else:
            sent = group(driver.session, driver.next, [command], floor=driver.next - 1)
            applied = driver.apply(encode_batch(Batch(FORMAT_VERSION, driver.version, driver.now_ms, [sent])))
            driver.next += 1
            assert not applied.faults, self.history
            [reply], self._pushed = applied.session_batches[0].replies, applied.pushed
        return reply.code if isinstance(reply, Failure) else reply

    def _expected(self, line):
        name, *words = line.split()
        try:
            return getattr(self.model, name.lower())(*words)
        except Refused as error:
            return error.args[0]

    def _awaited(self):
        """The requests that would block now."""
        model = self.model
        found = {f"WAIT {task.id} 0 0" for task in model.tasks.values() if task.state not in FINISHED}
        if not model.claimable("qr", "fg"):
            found.add(f"BCLAIM 0 1 1 {EVERYTHING}")
        for lease in model.leases.values():
            if lease.profile and not model.claimable(*lease.profile):
                found.add(f"BTAKE 0 1 1 {known(lease.profile_id).decode()}")
        return found

    def _check(self, awaited):
        model = self.model
        for line in awaited - self._awaited() if awaited else ():
            assert {*_parse(f"RAFTKV.TASK.{line}", self.database).sources} & {*self._pushed}, (line, self.history)
        stored = rows_of(self.driver.store)
        relevant = [each for each in stored if each[0].startswith(rows.ORDERED) and each[0] != rows.CLOCKS]
        if relevant == self._stored and self._checked == (self._expected_indexes(), model.turn, model.offset_ms):
            return  # neither side has changed
        reads = ["LIST", "COUNTS", "BACKLOG", *(f"SHOW {each}" for each in model.tasks)]
        for line in (*reads, *(f"HELD {each} 0" for each in model.leases)):
            assert self._send(f"RAFTKV.TASK.{line}") == self._expected(line), (line, self.history)
        assert int(self._send("GET n") or 0) == model.commits, self.history
        self._stored, self._checked = relevant, (self._expected_indexes(), model.turn, model.offset_ms)
        assert self._indexes(relevant) == self._checked[0], self.history
        numbers = (known(each) for task in model.tasks.values() for each in (task.number, task.fence or 0))
        model.highest = max([model.highest, *numbers])

    def _indexes(self, stored):
        """How many rows each index has, the deadlines of the timers, the slots, and what each lease counts."""
        found = Counter()
        for row, value in stored:
            if row.startswith(rows.TASK_DATABASES):
                assert row[2] == self.database, self.history
                row = rows.ORDERED + row[3:]
            table, name = row[:2], row[2:]
            if table == rows.TIMERS and name[:1] != b"e":
                found["timer", name[:1], int.from_bytes(name[1:9])] += 1
            elif table == rows.TASK_SLOTS:
                found[name[:2] if name[0] == 0 else name] += 1 if name[0] == 0 else int.from_bytes(value)
            elif table == rows.TASK_ORDER:
                found[table, name[:2] if name[0] == 0 else b""] += 1
            elif table in _COUNTED:
                found[table] += 1
            elif table == rows.LEASES:
                lease = int.from_bytes(name)
                attached = sum(each.startswith(rows.ATTACHMENTS + name) for each, _ in stored)
                assert leases.find(Keyspace(self.driver.store, 0), lease).attachments == attached, self.history
        return found

    def _expected_indexes(self):
        model, found = self.model, Counter()
        for clock, due_ms, *_ in model.timers():
            if clock:
                found["timer", b" lw"[clock : clock + 1], due_ms + model.offset_ms * (clock == 2)] += 1
        for scope, key in model.keys_in_use():
            found[b"%c%b%c%b" % (len(scope), scope.encode(), len(key), key.encode())] = model.slots((scope, key))
        found[b"\0d"] = sum(map(bool, model.declared.values()))
        found[b"\0r"] = sum(len(lease.limits) for lease in model.leases.values())
        found[b"\0s"] = sum("ADJUSTABLE" in period.task.options for period in model.periods)
        for task in model.tasks.values():
            found.update([rows.TASKS, rows.TASK_ARGUMENTS, *[rows.TASK_EDGES] * len(task.parents)])
            found[rows.TASK_OUTCOMES] += task.outcome is not None
            found[rows.TASK_PARENTS] += bool(task.parents or task.has_unknown_parent)
            found[rows.TASK_SUSPECTS] += task.state == "running" and task.crashes >= 3
            if task.state == "queued":
                found[rows.TASK_ORDER, b"" if task.has_slot else b"\0l"] += 1
                found[rows.TASK_ORDER, b"\0h"] += bool(task.has_slot and task.key and not task.is_shared)
        for profile in {lease.profile for lease in model.leases.values()} - {None}:
            found[rows.TASK_PROFILES] += 1
            levels = {(task.queue, task.name, task.rank, task.is_shared) for task in model.claimable(*profile)}
            found[rows.TASK_ORDER, b"\0p"] += len(levels)
        return found


_COUNTED = {
    rows.TASKS,
    rows.TASK_ARGUMENTS,
    rows.TASK_OUTCOMES,
    rows.TASK_PARENTS,
    rows.TASK_EDGES,
    rows.TASK_SUSPECTS,
    rows.TASK_PROFILES,
}
