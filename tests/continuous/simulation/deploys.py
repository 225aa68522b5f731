"""A life with `take_over`: up to three instances start, freeze and die at any time, and an operator rolls back.

No acknowledged write may be lost, the location may not fork, and no read may be stale or show a write that is then lost.
"""

from contextlib import suppress
from unittest.mock import patch

from raftkv.admin.backups.rollback import Rollback
from raftkv.backup.archive import no_progress
from raftkv.continuous.takeover import Takeover
from raftkv.errors import BackupError
from raftkv.history.protocol import Place
from raftkv.server.backup import uploader
from tests.continuous.simulation.checker import Checker, require, writes_in
from tests.continuous.simulation.instance import Disk, Instance
from tests.continuous.simulation.life import Life
from tests.continuous.simulation.scheduler import Process
from tests.kv.driver import empty_store


class TakingInstance(Instance):
    """It holds each reply until its ticket is confirmed, as the router does."""

    def __init__(self, *arguments):
        super().__init__(*arguments)
        self._held = []

    def _restore(self):
        life = self._life
        takeover = Takeover(life.store.connect(), None, "raftkv", life.trace, self)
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
        self.kill()

    def hold(self, reply):
        self.uploader.on_confirmed = self._release
        self._held.append((self.uploader.request_confirmation(), reply))

    def _release(self):
        while self._held and self._held[0][0] <= self.uploader.confirmed:
            self._held.pop(0)[1]()


class ReplyChecker(Checker):
    """A write is safe once any reply has shown it."""

    def reported_by(self, instance):
        return set()

    def _written(self, path):
        super()._written(path)
        if (process := self._life.scheduler.process).name == "rollback" and (source := self.backup_by(process)):
            self.states.add(source.digest)

    def replied(self, writes, stale):
        require(not stale, "linearizable", f"a reply is wrong about {sorted(stale)}")
        self._safe |= writes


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
        events += [self._stop, self._check] + [self._step_clock] * self.clocks_step
        events += [self._rewrite, self._roll_back] * self._rolls_back
        with patch.object(uploader, "PIECES_PER_BACKUP", 5):
            for _ in range(80):
                self.rng.choice(events)(self.rng.choice(self._alive() or [self.start(None)]))
                self.pause(self.rng.choice([0.005, 0.02, 0.05, 0.1, 1]))
            for process in self._commands:
                process.is_alive = False
            self._check(None)
            self._start_without_faults()
            self._check_fencing()

    def _alive(self):
        return [instance for instance in self.instances if instance.process.is_alive]

    def _check_fencing(self):
        old, new = self.instances[-1], self.start(None)
        self.wait_until(lambda: new.serves and not old.serves, "fencing", "an idle predecessor")

    def _acknowledge(self, instance, name, token):
        highest = self.checker.highest_token
        self._read(instance)
        instance.hold(lambda: self.checker.check_token(token, highest))

    def _read(self, instance):
        if instance.serves:
            writes, set_aside = writes_in(instance.disk.store), self.checker.set_aside
            stale = (self.checker.safe_writes() - set_aside - writes) | (writes & set_aside)
            instance.hold(lambda: self.checker.replied(writes, stale))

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
