"""A life with `take_over`: up to three instances start, freeze and die at any time, and an operator rolls back.

No acknowledged write may be lost, the location may not fork, and no read may be stale or show a write that is then lost.
A write that a fenced instance has refused may never appear, and that instance may not exit before its successor serves.
A shared node must move without a restore, and one lost request may not delay a write until the timeout.
"""

from contextlib import suppress
from unittest.mock import patch

from raftkv.admin.backup.rollback import Rollback
from raftkv.backup.continuous import successor
from raftkv.backup.continuous.header import log_name
from raftkv.backup.full.archive import no_progress
from raftkv.backup.history.protocol import Place
from raftkv.backup.restore.takeover import Takeover, may_continue
from raftkv.errors import BackupError
from raftkv.server.backup import upkeep, uploader
from tests.backup.continuous.simulation.checker import Checker, require, writes_in
from tests.backup.continuous.simulation.instance import Disk, Instance
from tests.backup.continuous.simulation.life import Life
from tests.backup.continuous.simulation.scheduler import Process
from tests.kv.driver import empty_store


class TakingInstance(Instance):
    """It holds each reply until its ticket is confirmed, as the router does."""

    def __init__(self, *arguments):
        super().__init__(*arguments)
        self._held = []
        self.moves_from = None

    def _restore(self):
        life = self._life
        if (host := self.moves_from) is not None:
            self.claim = host.claim
            if may_continue(life.store.connect(), log_name(host.schedule.upkeep.header.source), host.claim):
                life.store.counts["moves"] += 1
                return host.disk
        takeover = Takeover(life.store.connect(), None, "raftkv", life.trace, self, self.claim)
        disks = []

        def build():
            disks.append(disk := Disk(life.rng))
            takeover.load(disk.store, no_progress)
            takeover.publish(self._begin_state(takeover.replay, disk), disk.store, no_progress)

        has_state = takeover.run(build)
        self.claim = takeover.claim
        return disks[-1] if has_state else Disk(life.rng)

    def check_covered_by(self, replay):
        """Each instance has a new disk."""

    def note_claim(self, claim):
        self._life.trace(f"claims {claim}")

    def fail(self, error):
        self._life.trace(f"stops: {error}")
        self.halted = True
        self._scheduler.spawn(self._settle)

    def _settle(self):
        try:
            self.uploader.successor.wait(lambda: bool(self._held), lambda: False, 0, dedicated=True).send(None)
        except StopIteration as result:
            restored = result.value
        for _, reply, index in self._held:
            if index and restored is not None:
                self._life.store.counts["late replies" if index <= restored else "late refusals"] += 1
                if index <= restored:
                    reply()
                else:
                    self._life.checker.refused(self.disk.writes[index])
        self.kill()

    def hold(self, reply, index=0):
        """`index` is that of a write."""
        self.uploader.on_confirmed = self._release
        self._held.append((self.uploader.request_confirmation(), reply, index))

    def _release(self):
        while self._held and self._held[0][0] <= self.uploader.confirmed:
            self._held.pop(0)[1]()


class ReplyChecker(Checker):
    """A write is safe once any reply has shown it."""

    def __init__(self, life):
        super().__init__(life)
        self._refused, self.chosen_by_rollback = set(), set()

    def reported_by(self, instance):
        return set()

    def _written(self, path):
        super()._written(path)
        if (process := self._life.scheduler.process).name == "rollback" and (source := self.backup_by(process)):
            self.states.add(source.digest)

    def replied(self, writes, stale):
        require(not stale, "linearizable", f"a reply is wrong about {sorted(stale)}")
        self._safe |= writes
        wrong = (self._safe & self._refused) - self.chosen_by_rollback
        require(not wrong, "linearizable", f"{sorted(wrong)} were refused, and have happened")

    def refused(self, write):
        self._refused.add(write)
        self.replied(set(), set())


class Deploys(Life):
    instance_class, checker_class, may_fork = TakingInstance, ReplyChecker, False

    def __init__(self, seed, output=None):
        super().__init__(seed, output)
        self.settings.take_over = self.has_overlapped = True
        self.fault_rate /= 2
        self._commands = []
        self.store.faults += ["freeze", "delay"]

    def _live(self):
        self.trace(self.settings)
        self.store.fault_rate = self.fault_rate
        events = [self.write] * 12 + [self._read] * 4 + [self._deploy] * 3 + [self._freeze] * 2
        events += [self._stop, self._check, self._move, self._deploy_under_load] + [self._step_clock] * self.clocks_step
        events += [self._rewrite, self._roll_back] * self._rolls_back
        with (
            patch.object(uploader, "LOG_SEGMENTS_PER_BACKUP", 5),
            patch.object(upkeep, "LOG_SEGMENTS_PER_BACKUP", 5),
            patch.object(successor, "WAIT_S", 10),
        ):
            for _ in range(80):
                self.rng.choice(events)(self.rng.choice(self._alive() or [self.start(None)]))
                self.pause(self.rng.choice([0.005, 0.02, 0.05, 0.1, 1]))
            for process in self._commands:
                process.is_alive = False
            self._check(None)
            self._start_without_faults()
            self._check_lost_request()
            self._check_slow_store()
            self._check_move()
            self._check_fencing()
            self._check_write_in_flight()

    def _alive(self):
        return [instance for instance in self.instances if instance.process.is_alive and not instance.halted]

    def _check_lost_request(self):
        instance = self.instances[-1]
        self.wait_until(lambda: instance.uploader.confirmed, "recovery", "the first write")
        self.store.loses_next = self.rng.choice([("list", "claims"), ("put", "-log-")])
        self.write(instance)
        ticket = instance.uploader.request_confirmation()
        self.scheduler.sleep(uploader.TIMEOUT_S)
        require(instance.uploader.confirmed >= ticket, "lost request", "a write waits for the uploader's timeout")

    def _check_slow_store(self):
        """Both copies of an upload take longer than the hedge's delay."""
        instance = self.instances[-1]
        with patch.object(self.store, "upload_s", 1.5):
            self.write(instance)
            ticket = instance.uploader.request_confirmation()
            self.scheduler.sleep(6)
        require(instance.uploader.confirmed >= ticket, "lost request", "a slow upload is abandoned")

    def _check_move(self):
        self._move(old := self.instances[-1])
        new = self.instances[-1]
        self.wait_until(lambda: new.serves, "moving", "the start of the next process")
        require(new.disk is old.disk, "moving", "the next process has restored the backup")
        self._write_and_wait(new)

    def _write_and_wait(self, instance):
        self.write(instance)
        self.wait_until(lambda: instance.uploader.confirmed, "recovery", "the first write")

    def _move(self, instance):
        """The process that runs a shared node dies, and another one continues in its directory."""
        if instance.serves and instance.uploader.confirmed:
            instance.kill()
            self.start(None).moves_from = instance

    def _deploy_under_load(self, instance):
        if self.rng.random() < 0.5:  # often in the middle of an upload
            self.write(instance)
            self.scheduler.sleep(0.02)
            self._freeze(instance)
        self._deploy(instance)
        for _ in range(12):
            self.write(instance)
            self.scheduler.sleep(0.04)

    def _check_fencing(self):
        old, new = self.instances[-1], self.start(None)
        with patch.object(self.store, "upload_s", 0.5):
            self.wait_until(lambda: not old.process.is_alive, "fencing", "an idle predecessor")
        require(new.serves, "fencing", "a supervisor would restart the predecessor before its successor serves")

    def _check_write_in_flight(self):
        """The successor finds the last upload missing, torn or complete."""
        self._write_and_wait(old := self.instances[-1])
        self.write(old)
        self.scheduler.sleep(self.rng.uniform(0, 0.05))
        old.process.frozen_until_s = self.scheduler.now_s + 4
        new = self.start(None)
        self.wait_until(lambda: new.serves and not old.process.is_alive, "fencing", "a frozen predecessor")
        self._write_and_wait(new)

    def _acknowledge(self, instance, name, token):
        highest = self.checker.highest_token
        self._read(instance, instance.applied_index)
        instance.hold(lambda: self.checker.check_token(token, highest), instance.applied_index)

    def _read(self, instance, index=0):
        if instance.serves:
            writes, set_aside = writes_in(instance.disk.store), self.checker.set_aside
            stale = (self.checker.safe_writes() - set_aside - writes) | (writes & set_aside)
            instance.hold(lambda: self.checker.replied(writes, stale), index)

    def _rewrite(self, instance):
        """A rollback to the end, as for a new passphrase, runs beside all else, and must lose nothing."""

        def command():
            with suppress(BackupError):
                Rollback(self.store.connect(), None, empty_store()).commit(None, self.scheduler.wall_ms() * 1000)
            self.scheduler.process.is_alive = False

        self._commands.append(Process("rollback"))
        self.scheduler.spawn(command, self._commands[-1])

    def _roll_back(self, instance):
        """Go back to a write of `instance`. As the command advises, nothing starts meanwhile."""
        if not (instance.serves and instance.disk.writes):
            return
        for process in self._commands + [other.process for other in self._alive() if not other.has_started]:
            process.is_alive = False
        with patch.object(self.store, "fault_rate", 0), suppress(BackupError):
            at, store = Place(self.rng.choice([*instance.disk.writes])), empty_store()
            plan = Rollback(self.store.connect(), None, store, at)
            self.checker.chosen_by_rollback |= writes_in(store)
            self.write(instance)
            self.checker.states.add(plan.commit(None, self.scheduler.wall_ms() * 1000).source.digest)
            self.checker.set_aside = {name for disk in self.disks() for name in disk.writes.values()} - writes_in(store)
            self.store.counts["rollbacks"] += 1

    def _deploy(self, instance):
        if len(self._alive()) == 3:
            instance.kill()
        self.start(None)

    def _freeze(self, instance):
        self.trace(f"freeze {instance.process.name}")
        instance.process.frozen_until_s = self.scheduler.now_s + self.rng.choice([0.3, 1, 4])

    def _stop(self, instance):
        self.trace(f"stop {instance.process.name}")
        if instance.serves and self.rng.random() < 0.5:
            instance.close()
        else:
            instance.kill()
