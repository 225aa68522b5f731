"""A *life*: random runs of a program with `restore_if_empty` on one location, and a last run without faults."""

import random
import re
import sys
from contextlib import ExitStack
from copy import deepcopy
from itertools import count
from types import SimpleNamespace
from unittest.mock import patch

from raftkv.backup.continuous import log, parallel
from raftkv.backup.upload import entries, worker
from raftkv.server.backup import schedule, upkeep, uploader
from tests.backup.continuous.simulation.checker import Checker, require, writes_in
from tests.backup.continuous.simulation.instance import Instance
from tests.backup.continuous.simulation.old_disks import return_to_old_disk
from tests.backup.continuous.simulation.recoveries import recover_last_disk
from tests.backup.continuous.simulation.rollbacks import RollbackCommand, roll_back_at_random
from tests.backup.continuous.simulation.scheduler import Scheduler
from tests.backup.continuous.simulation.store import Store

_SIMULATED = (
    "raftkv.admin.backup.",
    "raftkv.backup.continuous.",
    "raftkv.backup.restore.",
    "raftkv.backup.upload.",
    "raftkv.server.backup.",
    "raftkv.backup.full.requests",
    "raftkv.backup.full.watchdog",
)
_SCALED = {
    uploader: {"TIMEOUT_S": 2.0, "FINISH_S": 4.0, "CHECK_EVERY_S": 3.0, "IDLE_CHECK_EVERY_S": 6.0, "_POLL_S": 0.05},
    upkeep: {"TIMEOUT_S": 4.0, "AUDIT_EVERY_S": 8.0, "RETRY_MS": 4000},
    schedule: {"STALL_S": 5.0, "_LONGEST_STALL_S": 20.0, "RETRY_MS": 4000},
    log: {"PERIOD_MS": 5000},
    parallel: {"_ITEMS_PER_THREAD": 2},
    worker: {"MAX_HUNG": 1000},
}
"""Thresholds that a life of a few minutes reaches. Too many hung threads need a restart, by design."""
_RECOVERY_S = 150


class Life:
    instance_class, checker_class = Instance, Checker

    def __init__(self, seed, output=None):
        rng = self.rng = random.Random(seed)
        self._output = output
        self.scheduler = Scheduler(rng)
        self.store = Store(self.scheduler, self.trace)
        self.store.may_delete = rng.random() < 0.9
        tuning = SimpleNamespace(
            backup_log_ms=rng.choice([100, 1000]),
            backup_every_ms=rng.choice([4000, 20_000, 3_600_000]),
            backup_keep=rng.choice([1, 2, 3, 24]),
        )
        self.settings = SimpleNamespace(
            backup_to="memory://bucket", backup_key=None, cluster_name="raftkv", restore_if_empty=True, tuning=tuning
        )
        self.settings.take_over, self.settings.data_dir = False, "data"
        self.fault_rate = rng.choice([0, 0.01, 0.04, 0.1])
        self.clocks_step, self._overlaps, self._loses_files = (rng.random() < 0.3 for _ in range(3))
        self._rolls_back, self._returns_to_old_disks = seed % 3 == 2, seed % 4 == 1
        self._changes_settings, self._recovers = seed % 5 == 3, seed % 2 == 0
        self.has_overlapped = self._has_rolled_back = False
        self.instances, self.copies, self._writes = [], [], count(1)
        self.checker = self.checker_class(self)

    @property
    def may_fork(self):
        return self.has_overlapped

    def trace(self, text):
        if self._output is not None:
            self._output.write(f"{self.scheduler.now_s:8.3f} {self.scheduler.process.name}: {text}\n")

    def disks(self):
        return list(dict.fromkeys(instance.disk for instance in self.instances if instance.has_started))

    def run(self):
        """Raise `Violation` if a rule is broken."""
        substitutes = self.scheduler.substitutes() | {"locate": self.store.connect}
        substitutes["check_location"] = lambda *where, **options: None
        with ExitStack() as patches:
            for module in [module for name, module in sys.modules.items() if name.startswith(_SIMULATED)]:
                own = {name: value for name, value in substitutes.items() if hasattr(module, name)}
                for name, value in (own | _SCALED.get(module, {})).items():
                    patches.enter_context(patch.object(module, name, value))
            patches.enter_context(patch.object(entries, "LOG_SEGMENT_BYTES", self.rng.choice([1, 400, 1 << 20])))
            self.scheduler.run(self._live)

    def _live(self):
        self.trace(self.settings)
        for _ in range(self.rng.randint(2, 7)):
            self.store.fault_rate = self.fault_rate
            self._run_program()
            self.checker.check_restorable()
            self._has_rolled_back = self._rolls_back and self.rng.random() < 0.5
            if self._has_rolled_back:
                roll_back_at_random(self)
            if self._returns_to_old_disks:
                return_to_old_disk(self)
                if disks := self.disks():
                    self.copies.append(deepcopy(disks[-1]))
        self._start_without_faults()

    def _run_program(self):
        rng = self.rng
        earlier = [instance for instance in self.instances if instance.process.is_alive]
        self.has_overlapped |= bool(earlier)
        keeps_disk = self.instances and not earlier and rng.random() < 0.2
        self.has_overlapped |= bool(keeps_disk) and self._has_rolled_back
        instance = self.start(self.instances[-1].disk if keeps_disk else None)
        for _ in range(100):
            if instance.has_started or not instance.process.is_alive:
                break
            for other in earlier if rng.random() < 0.2 else ():
                self.write(other)
            self.scheduler.sleep(0.1)
        for other in earlier:
            self._end(other)
        for _ in range(rng.choice([0, 2, 6, 12])):
            if instance.serves:
                self._random_event()(instance)
                self.pause(rng.choice([0.01, 0.1, 1, 3]))
        if not (self._overlaps and rng.random() < 0.4):
            self._end(instance)
            self.scheduler.sleep(rng.choice([0.01, 0.01, 10]))

    def _random_event(self):
        events = [self.write] * 8 + [self._check, self._recover, self._wait_for_backup]
        events += [self._step_clock] * 2 * self.clocks_step
        events += [Instance.purge_history, self._delete_files] * self._loses_files
        events += [Instance.change_settings] * 2 * self._changes_settings
        return self.rng.choice(events)

    def _end(self, instance):
        if instance.serves and self.rng.random() < 0.5:
            self._close(instance)
        self.trace(f"kill {instance.process.name}")
        instance.kill()

    def _start_without_faults(self):
        for instance in self.instances:
            instance.kill()
        self.store.fault_rate = 0
        instance = self.start(None, has_right_clock=True)
        self.wait_until(lambda: instance.has_started or instance.failure, "next start", "the start")
        if instance.failure is not None:
            is_forked = self.may_fork and "forked" in str(instance.failure)
            is_in_gap = any(disk.has_gap for disk in self.disks()) and "has a gap" in str(instance.failure)
            require(is_forked or is_in_gap, "next start", instance.failure)
            if is_forked:
                self._settle_fork(instance.failure)
            return
        self.write(instance)
        self._recover(instance)
        if not (self.has_overlapped or self.clocks_step):
            self.checker.check_segments_are_kept()
        self._check(instance)
        if self._recovers and not (self.has_overlapped or self.clocks_step or self.settings.take_over):
            recover_last_disk(self)

    def _settle_fork(self, error):
        """A rollback to a log that the error names lets the program start."""
        log = self.rng.choice(re.findall(r"(?m)^  --log (\S+)", str(error)))
        if RollbackCommand(self, None, log).run():
            instance = self.start(None, has_right_clock=True)
            self.wait_until(lambda: instance.has_started, "rollback", "the start after a settled fork")
            self.write(instance)

    # Steps.

    def start(self, disk, *, has_right_clock=False, **options):
        ahead_ms = self.clock_error() if self.clocks_step and not has_right_clock else 0
        self.trace(f"start with {'its disk' if disk else 'no disk'}, {ahead_ms} ms ahead")
        self.instances.append(self.instance_class(self, f"run {len(self.instances) + 1}", disk, ahead_ms, **options))
        return self.instances[-1]

    def clock_error(self):
        return self.rng.choice([0, 0, 0, 7_200_000, 7_200_000, -7_200_000, 20_000])

    def pause(self, seconds):
        self.scheduler.sleep(seconds)
        self.checker.safe_writes()

    def wait_until(self, condition, rule, what):
        end_s = self.scheduler.now_s + _RECOVERY_S
        while not condition():
            require(self.scheduler.now_s < end_s, rule, f"{what} does not end")
            self.scheduler.sleep(0.1)

    # Events.

    def write(self, instance):
        if instance.serves and instance.process.frozen_until_s < self.scheduler.now_s:
            name = f"w{next(self._writes)}"
            self._acknowledge(instance, name, instance.write(name))
            self.trace(f"{instance.process.name} writes {name} at {instance.applied_index}")
            if not instance.process.clock_ahead_ms and not self.has_overlapped:
                self.checker.moments.append((self.scheduler.wall_ms(), name, writes_in(instance.disk.store)))
            self.scheduler.sleep(0.002)

    def _acknowledge(self, instance, name, token):
        if instance.disk.ancestors:  # a first run that uploads nothing is followed by another first run
            self.checker.check_token(token, self.checker.highest_token)

    def _check(self, instance):
        self.checker.check_restorable()
        self.checker.check_moment()

    def _step_clock(self, instance):
        instance.process.clock_ahead_ms = self.clock_error()
        self.trace(f"the clock is {instance.process.clock_ahead_ms} ms ahead")

    def _wait_for_backup(self, instance):
        self.write(instance)
        if self._loses_files and instance.serves:
            instance.purge_history()
        ticket, writes = instance.uploader.request_confirmation(), writes_in(instance.disk.store)
        for _ in range(200):
            if instance.uploader.confirmed >= ticket:
                self.checker.check_restorable(writes)
                return
            self.scheduler.sleep(0.005)

    def _recover(self, instance):
        """Without faults, the lag ends, and the scheduled backups go on."""
        with patch.object(self.store, "fault_rate", 0):
            self.wait_until(lambda: not instance.serves or not instance.uploader.report().lag_ms, "recovery", "the lag")
            if self.settings.tuning.backup_every_ms < 10_000 and not self.clocks_step:
                made = instance.logged.count("backup_created")
                self.wait_until(
                    lambda: not instance.serves or instance.logged.count("backup_created") > made,
                    "recovery",
                    "the next full backup",
                )

    def _delete_files(self, instance):
        """Some files are deleted from outside. The next audit must notice, although no full backup succeeds."""
        if self.fault_rate or self.has_overlapped:
            return
        self._recover(instance)
        self.checker.release_surplus_backups()
        own = [path for path in self.store.files if instance.disk.id in path]
        for path in self.rng.sample(own, self.rng.choice([1, 2, len(own)])):
            self.trace(f"delete {path}")
            del self.store.files[path]
        instance.disk.has_gap = True
        with patch.object(self.store, "refuses", lambda kind, path: kind == "put" and path.endswith("data.bin")):
            self.scheduler.sleep(1)
            self.write(instance)
            self.scheduler.sleep(2 * upkeep.AUDIT_EVERY_S)
            self.checker.check_restorable(self.checker.reported_by(instance))
        self._recover(instance)

    def _close(self, instance):
        """A slow link or a short outage costs no write. A loss is logged, and only a loss."""
        trouble = self.rng.choice(["none", "slow link", "short outage", "outage"])
        self.trace(f"close {instance.process.name}; trouble: {trouble}")
        back_s = self.scheduler.now_s + {"short outage": 1.5, "outage": 1000}.get(trouble, 0)
        with (
            patch.object(self.store, "refuses", lambda kind, path: self.scheduler.now_s < back_s),
            patch.object(self.store, "upload_s", 1.2 if trouble == "slow link" else 0),
        ):
            for _ in range(self.rng.choice([0, 1, 4])):
                self.write(instance)
            instance.close()
            self.wait_until(lambda: instance.halted or not instance.process.is_alive, "closing", "the last upload")
        if instance.has_closed:
            is_logged = "backup_log_incomplete" in instance.logged
            is_healthy = not (self.fault_rate or self.has_overlapped or instance.disk.has_gap or trouble == "outage")
            require(not (is_logged and is_healthy), "closing", f"it gave up ({trouble})")
            require(not is_logged or instance.last_write, "closing", "it reports a loss without any write")
            if instance.last_write and not is_logged:
                self.checker.check_restorable({*instance.disk.writes.values()})
            self.scheduler.sleep(self.rng.choice([0, 1]))
