"""`raftkv backup rollback` as a simulated process, which meets the same faults as the program."""

from contextlib import suppress
from unittest.mock import patch

from raftkv.admin.backup.rollback import Rollback
from raftkv.backup.history.protocol import Place, Time
from raftkv.errors import BackupError
from tests.backup.continuous.simulation.checker import require, writes_in
from tests.backup.continuous.simulation.scheduler import Process
from tests.kv.driver import empty_store

_TIMEOUT_S = 30


def roll_back_at_random(life):
    """Roll back to a time, a position or a log. Sometimes undo that."""
    rng = life.rng
    moments = [Time(moment[0]) for moment in life.checker.moments]
    moments += [Place(index) for disk in life.disks() for index in disk.writes]
    logs = life.checker.logs()
    at = rng.choice(moments) if moments and rng.random() < 0.7 else None
    log = rng.choice(logs) if logs and rng.random() < 0.3 else None
    first = RollbackCommand(life, at, log)
    if first.run() and first.before is not None and not first.writers and rng.random() < 0.3:
        with patch.object(life.store, "fault_rate", 0):
            undo = RollbackCommand(life, None, first.plan.ends[0].name)
            require(undo.run() and undo.wanted == first.before, "rollback", "another rollback does not undo it")


class RollbackCommand:
    """One command. `before` and `wanted` are the writes of the newest state and of the chosen one."""

    def __init__(self, life, at, log):
        self._life, self._checker, self._at, self._log = life, life.checker, at, log
        self._process = Process("rollback", clock_ahead_ms=life.clock_error() if life.clocks_step else 0)
        self._old_files = dict(life.store.files)
        self._old_writes = {name for disk in life.disks() for name in disk.writes.values()}
        self._header = self.plan = self.wanted = None
        self.writers = [instance for instance in life.instances if instance.process.is_alive]
        self.before = self._newest()

    def run(self):
        """Run it, or kill it if it hangs. Check the rules, and return whether the rollback has happened."""
        life = self._life
        life.trace(f"roll back to {self._at} of {self._log}")
        life.has_overlapped |= bool(self.writers)
        life.scheduler.spawn(self._work, self._process)
        end_s = life.scheduler.now_s + _TIMEOUT_S
        while self._process.is_alive and life.scheduler.now_s < end_s:
            life.scheduler.sleep(0.05)
        self._process.is_alive = False
        has_happened = self._note_result()
        life.store.counts["rollbacks" if has_happened else "failed rollbacks"] += 1
        if not self.writers:
            require(self._old_files.items() <= life.store.files.items(), "rollback", "it has changed a file")
            require(has_happened or self._header is None, "rollback", "it reports a success, but has left no backup")
            expected = self.wanted if has_happened else self.before
            require(self._newest() == expected, "rollback", f"the newest state is {self._newest()}, not {expected}")
        self._checker.check_restorable()
        return has_happened

    def _work(self):
        life, store = self._life, empty_store()
        try:
            self.plan = Rollback(life.store.connect(), None, store, self._at, self._log, life.trace)
            require(self.plan.replay.source.digest in self._checker.states, "rollback", "no instance had that state")
            self.wanted = writes_in(store)
            for instance in self.writers:  # while the command asks
                life.write(instance)
                life.scheduler.sleep(life.rng.choice([0, 2]))
            self._header = self.plan.commit(None, life.scheduler.wall_ms() * 1000)
        except BackupError as error:
            life.trace(f"cannot roll back: {error}")
        self._process.is_alive = False

    def _note_result(self):
        """If its manifest is stored, the earlier writes that the chosen state lacks need no longer be restored."""
        checker = self._checker
        if (source := checker.backup_by(self._process)) is None:
            return False
        checker.states.add(source.digest)
        checker.set_aside = self._old_writes - self.wanted
        if self._log is not None:  # a time follows the chosen log's line
            checker.moments.clear()
        return True

    def _newest(self):
        with suppress(BackupError):
            return writes_in(self._checker.restore())
        return None
