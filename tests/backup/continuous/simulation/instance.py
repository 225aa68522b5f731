"""One process of the program. The restore, the uploader, the schedule and their threads are the shipped code.

Raft, the WAL's files and the history are left out: an entry is applied as it is made, and its record stays in a list.
"""

from contextlib import suppress
from types import SimpleNamespace

from msgspec.structs import replace

from raftkv.backup.continuous.log_segments import Point
from raftkv.backup.full.archive import no_progress
from raftkv.backup.full.manifest import describe_state
from raftkv.backup.full.unpack import begin_state
from raftkv.backup.history.spans import Record
from raftkv.backup.restore.automatic import find_newest, prune_after_restore, publish
from raftkv.backup.restore.replay import header_of
from raftkv.errors import BackupError, RaftkvError
from raftkv.kv.batch import FORMAT_VERSION, Batch, WallOffsets, encode_batch
from raftkv.kv.state_machine import KvMachine
from raftkv.kv.versions import MACHINE_VERSION
from raftkv.raft import Role
from raftkv.raft.membership import decode_configuration, encode_configuration
from raftkv.raft.types import Configuration, Entry, EntryKind, Member
from raftkv.server.backup.bridge import LoopBridge
from raftkv.server.backup.export import Exports
from raftkv.server.backup.outdated import OutdatedCheck
from raftkv.server.backup.schedule import BackupSchedule
from raftkv.server.backup.upkeep import LogUpkeep
from raftkv.server.backup.uploader import LogUploader
from raftkv.storage.identity import Identity
from tests.backup.continuous.model import Span
from tests.backup.continuous.simulation.scheduler import Process
from tests.kv.driver import empty_store, group


class Disk:
    """A data directory. `writes` has the name of each write that was made here, by its index."""

    def __init__(self, rng):
        member = Member("n1", rng.randrange(1, 1 << 60), "127.0.0.1:1")
        self.configuration = encode_configuration(Configuration((member,), ("n1",)))
        self.identity = Identity(rng.randbytes(16), "raftkv", "n1", member.incarnation, 0, (member,))
        self.id = self.identity.cluster_id.hex()[:8]
        self.store = empty_store()
        self.ancestors = ()
        self.history_start, self.records = None, []
        self.writes = {}
        self.has_gap = False
        self.entries = {}

    @property
    def last_index(self):
        return KvMachine(self.store).applied_index

    def read(self, first, last, max_bytes):
        return [self.entries[first]] if first in self.entries else []


class Instance:
    """It is also the replica, the history, the event loop and the logger that the backup's code sees."""

    role, ready_to_serve, claim = Role.LEADER, True, ""
    space = SimpleNamespace(files_lost="")

    def __init__(self, life, name, disk, clock_ahead_ms, *, is_recovered=False):
        self._life, self._scheduler, self._settings = life, life.scheduler, life.settings
        self.process = Process(name, clock_ahead_ms=clock_ahead_ms)
        self.disk = disk
        self.events, self.logged = self, []
        self.uploader = self.failure = self._clock_base_ms = None
        self.halted = self.has_started = self.has_closed = False
        self._may_be_outdated = disk is not None and not (life.settings.take_over or is_recovered)
        self.last_write = 0
        self._scheduler.spawn(self._start, self.process)

    @property
    def serves(self):
        return self.has_started and self.process.is_alive and not self.halted

    def kill(self):
        self.process.is_alive = False

    def fail(self, error):
        self._end_with(error)

    def _end_with(self, error):
        self._life.trace(f"cannot run: {error}")
        self.failure = error
        self.kill()

    # Starting and closing, in the order of `Server`.

    def _start(self):
        try:
            self.disk = self.disk or self._restore()
        except BackupError as error:
            self._end_with(error)
            return
        disk, settings = self.disk, self._settings
        self.machine = KvMachine(disk.store)
        self.term = self.machine.applied_term + 1
        disk.history_start = disk.history_start or self._present()
        self.raft = SimpleNamespace(leader="n1", configuration=decode_configuration(disk.configuration))
        self._exports = Exports(self, disk, disk.identity, self._wall_ms, lambda *timer: None)
        self._exports.claim = self.claim
        check = OutdatedCheck(settings.data_dir, disk.identity.incarnation, disk, is_only_voter=True)
        upkeep = self._create_backups(check if self._may_be_outdated else None)
        try:
            if upkeep.may_be_outdated:
                upkeep.check_before_serving(self._loop.is_stopping)
        except BackupError as error:
            self._end_with(error)
            return
        self.uploader.start()
        if self.applied_index:
            self._apply(EntryKind.NOOP, b"")
        else:
            self._apply(EntryKind.CONFIGURATION, disk.configuration)
        if not self.machine.unique_id:
            self._execute("DEL nothing")  # the first batch stores the unique id
        self.schedule.start(upkeep)
        self.has_started = True

    def _create_backups(self, check=None):
        disk, settings, exports = self.disk, self._settings, self._exports
        loop = self._loop = LoopBridge(self)
        schedule = self.schedule = BackupSchedule(settings, disk.identity, self, exports, loop, self._wall_ms)
        upkeep = LogUpkeep(
            settings, self, loop, schedule, disk.ancestors, exports.describe_present, outdated_check=check
        )
        interval_ms = settings.tuning.backup_log_ms
        self.uploader = LogUploader(interval_ms, self, self, loop, schedule, upkeep, lambda node: None)
        return upkeep

    def change_settings(self):
        """Replace the backup's threads in the middle of their work, as `BackupService` does."""

        def replace_threads():
            self._life.checker.safe_writes()
            self._loop.close()
            upkeep = self._create_backups()
            self.uploader.start(is_replacement=True)
            self.schedule.start(upkeep)
            self._life.store.counts["changed settings"] += 1
            done.append(True)

        done = []
        if not self.schedule.upkeep.may_be_outdated:
            self._scheduler.spawn(replace_threads, self.process)
            self._life.wait_until(lambda: done or not self.serves, "recovery", "the change of the settings")

    def _restore(self):
        disk, root, checker = Disk(self._scheduler.rng), self._life.store.connect(), self._life.checker
        safe = checker.safe_writes() - checker.set_aside  # a rollback may bring writes back while this start reads
        tuning = self._settings.tuning
        if (replay := find_newest(root, None, "raftkv", self._life.trace)) is not None:
            replay.load(disk.store)
            header = self._begin_state(replay, disk)
            publish(root, None, header, disk.store, no_progress)
            checker.verified(header.source)
            with suppress(BackupError):
                prune_after_restore(replay, header, tuning.backup_keep, tuning.backup_every_ms)
        checker.check_state(disk.store, safe)
        return disk

    def _begin_state(self, replay, disk):
        position = begin_state(replay, disk.store, self._wall_ms() * 1000, disk.configuration)
        disk.identity = replace(disk.identity, epoch=1, root=bytes.fromhex(replay.source.first_cluster_id))
        source = describe_state(disk.identity, disk.store, self._wall_ms(), disk.store.estimated_rows())
        header = header_of(replay.ancestors, replace(source, clock_ms=position.clock_ms))
        self._life.checker.states.add(source.digest)
        disk.ancestors = header.ancestors
        return header

    def close(self):
        self._scheduler.spawn(self._close, self.process)

    def _close(self):
        with suppress(StopIteration):
            self.uploader.finish().send(None)
        self.halted = self.has_closed = True
        self.uploader.join()
        self.schedule.stop()
        self.schedule.upkeep.close()
        self.kill()

    # The program.

    def write(self, name):
        """Add `name` to a set, and return a new fencing token."""
        [lease] = self._execute("RAFTKV.LEASE.GRANT 60000")
        _, [token, _], _ = self._execute(
            f"SADD writes {name}", f"RAFTKV.LOCK.ACQUIRE lock {lease}", f"RAFTKV.LEASE.REVOKE {lease}"
        )
        self.disk.writes[self.applied_index] = name
        return token

    def _execute(self, *requests):
        """The stamp follows `kv.clocks.log_clock`: the wall clock counts only the downtime, and its steps move the offset."""
        machine, monotonic_ms = self.machine, int(self._scheduler.now_s * 1000)
        if self._clock_base_ms is None:
            self._clock_base_ms = max(self._wall_ms() - machine.offsets.cluster_ms, machine.clock_ms) - monotonic_ms
        stamp_ms, session = self._clock_base_ms + monotonic_ms, b"a node's session"
        last = machine.session_last(session) or 0
        groups, offsets = [group(session, last + 1, requests, last)], WallOffsets(self._wall_ms() - stamp_ms)
        batch = Batch(FORMAT_VERSION, MACHINE_VERSION, stamp_ms, groups, offsets=offsets)
        self.last_write = self.applied_index + 1
        return self._apply(EntryKind.BATCH, encode_batch(batch)).session_batches[0].replies

    def _apply(self, kind, payload):
        machine, index = self.machine, self.applied_index + 1
        if kind is EntryKind.BATCH:
            applied = machine.apply(index, self.term, payload)
        else:
            applied = machine.apply_empty(index, self.term, payload or None)
        self.disk.records.append(Record(index, self.term, kind, payload, machine.clock_ms, machine.digest))
        self._life.checker.states.add(machine.digest.hex())
        self.disk.entries[index] = Entry(index, self.term, kind, payload)
        self.on_applied(self.disk.entries[index])
        return applied

    def purge_history(self):
        self.disk.history_start, self.disk.records, self.disk.has_gap = self._present(), [], True

    def _present(self):
        return Point(self.applied_index, self.machine.clock_ms, self.machine.digest)

    # What the backup's code calls.

    @property
    def applied_index(self):
        return self.machine.applied_index

    def _wall_ms(self):
        return self._scheduler.wall_ms(self.process)

    def is_live(self, machine):
        return True

    def flush(self):
        """The records are always up to date."""

    def spans(self, index):
        return [Span(self.disk.history_start, [*self.disk.records])]

    def call_from_thread(self, callback, *arguments):
        self._scheduler.sleep(0)
        if not self.halted:
            callback(*arguments)
        self._scheduler.sleep(0)

    def info(self, event, exc_info=None, **fields):
        if exc_info is not None and not isinstance(exc_info, RaftkvError):
            raise exc_info
        self._life.trace(f"{event} {fields}")
        self.logged.append(event)
        if event == "backup_created":
            self._life.checker.verified_backups.add(fields["location"].rpartition("/")[2])

    warning = error = info
