"""The commands that move a backup, or change what its location holds.

- `counted-write-is-restorable`: During a move, a location that a restore accepts has every write that counts as backed up.
- `nodes-complete-the-move`: A move that one group has recorded ends in all of them, without another command.
"""

from raftkv.backup.continuous.catalog import Catalog
from raftkv.backup.restore.source import select
from raftkv.backup.stores.location import LocalDirectory
from raftkv.backup.stores.moved import MOVED_FILE, why_moved
from raftkv.errors import BackupError
from raftkv.server.backup.move import BackupMove
from raftkv.server.backup.uploader import LogUploader
from tests.server_sim import log
from tests.server_sim.operations.operation import Operation
from tests.server_sim.operations.stage import LOSES_NOTHING
from tests.server_sim.world.scheduler import SCHEDULER, Fiber, current_process

RESTORABLE = "counted-write-is-restorable"
COMPLETES = "nodes-complete-the-move"
_LOOK_S = 0.02


def _stored(host):
    return host.process.server.assembly.replica.machine.settings


class Move(Operation, name="backup-move"):
    """The backup moves from `old` to `new`, while a client waits for the backup of its writes."""

    def prepare(self):
        stage = self.stage
        self.old, self.new = stage.location, stage.location / "new"
        self.locations, self._counted, self._is_watched = [self.old, self.new], {}, True
        stage.create_cluster()
        self.disturb()
        self._before, self._groups = _stored(stage.wait(stage.leader)), [*stage.groups()]
        Fiber(current_process(), self._watch)
        Fiber(current_process(), self._keep_waiting)

    def disturb(self):
        """Do what precedes the command."""

    def move_away(self):
        assert self.stage.run("config", "set", "backup_to", self.new) == 0
        self.stage.back_up()
        self.old, self.new = self.new, self.old

    @property
    def words(self):
        return "config", "set", "backup_to", self.new

    def _keep_waiting(self):
        while self._is_watched:
            if (leader := self.stage.leader()) and self.stage.write(leader):
                keys, node = set(self.stage.history.acknowledged), leader.node
                index = node.committed.index
                if self.stage.call(leader, "RAFTKV.WAITBACKUP", "300"):
                    self._count(node, index)
                    self.stage.backed_up |= set() if node.group else {("keys", key) for key in keys}
            SCHEDULER.block(0.2)

    def _count(self, node, index):
        self._counted[node.cluster_id.hex()] = max(index, self._counted.get(node.cluster_id.hex(), 0))

    def _watch(self):
        seen = None
        while self._is_watched:
            for host in self.stage.running():
                self._count(host.node, host.process.server.assembly.health.backed_up() or 0)
            if seen != (seen := (dict(self._counted), [(one / MOVED_FILE).exists() for one in self.locations])):
                for location in self.locations:
                    self._check_restorable(location, seen[0])
            SCHEDULER.block(_LOOK_S)

    def _check_restorable(self, location, counted):
        try:
            replays = select(Catalog(LocalDirectory(location), None)).replays()
        except BackupError:
            return
        for replay in replays:
            if (reached := replay.plan.place.index) < (index := counted.get(replay.source.cluster_id, 0)):
                text = f"entry {index} counts as backed up, but a restore from {location.name} ends at {reached}"
                self.stage.history.violate(RESTORABLE, text)

    def is_complete(self):
        wanted = "" if self.new == self.stage.location else str(self.new)
        settings = {(stored.backup_to, stored.moving_from) for stored in map(_stored, self.stage.running())}
        is_marked = [bool(why_moved(LocalDirectory(one), "raftkv")) for one in (self.old, self.new)]
        return settings == {(wanted, None)} and is_marked == [True, False]

    def has_effect(self):
        return any(_stored(host).backup_to != self._before.backup_to for host in self.stage.running())

    def check(self):
        stage = self.stage
        if self.has_effect():
            stage.require(stage.wait(self.is_complete, 15), COMPLETES, "the move was recorded, and is not completed")
        stage.pause(1)
        self._is_watched = False
        self._has_moved = self.has_effect()

    def finish(self):
        super().finish()
        self._has_moved = True

    def restore(self):
        """The empty nodes know only their own location."""
        stage = self.stage
        if (location := self.new if self._has_moved else self.old) == stage.location:
            stage.restore()
            return
        for options in [("--yes", "--group", group) if group else ("--yes",) for group in self._groups]:
            is_refused = stage.run("recover", *options) == 1 and "has moved" in " ".join(stage.last_output())
            stage.require(is_refused, LOSES_NOTHING, "`recover` does not refuse the old location")
            stage.require(stage.run("backup", "restore", location, *options) == 0, LOSES_NOTHING, "the restore fails")
        if any(self._groups):
            stage.require(stage.run("shard", "resume", "--yes") == 0, LOSES_NOTHING, "`shard resume` fails")


class MoveBack(Move, name="backup-move-back"):
    """Each leader crashes one step later than its predecessor."""

    words = ("config", "unset", "backup_to", "--timeout", "20")

    def disturb(self):
        stage, record = self.stage, BackupMove._record
        self.move_away()
        crashes = ["before the new location", "after the new location", "after the old location"]

        def crash(step):
            if crashes[:1] == [step]:
                log.note("operator", f"the leader crashes {crashes.pop(0)}")
                host = current_process().host
                SCHEDULER.later(0, stage.kill, host)
                SCHEDULER.later(0.1, stage.start, host)
                SCHEDULER.block()

        def crashing(move, marks, where, own, to):
            crash(f"before the {'old' if to else 'new'} location")
            result = record(move, marks, where, own, to)
            crash(f"after the {'old' if to else 'new'} location")
            return result

        BackupMove._record = crashing


class SecondMove(Move, name="backup-move-second"):
    """The move of another operator is under way."""

    def disturb(self):
        stage = self.stage
        self.locations.append(other := stage.location / "other")
        stage.begin("config", "set", "backup_to", other).name = "rival"
        for _ in range(1_000):
            if all(_stored(host).backup_to for host in stage.running()):
                break
            SCHEDULER.block(0.002)

    def restore(self):
        self.old = self.locations[-1]
        super().restore()

    def is_complete(self):
        other = self.locations[-1]
        return super().is_complete() and (not other.exists() or (other / MOVED_FILE).exists())


class ShardedMove(Move, name="backup-move-sharded"):
    """The backup moves back, and the second group is slow to arrive."""

    words, standbys = ("config", "unset", "backup_to"), 3

    def disturb(self):
        stage, upload = self.stage, LogUploader._upload
        assert stage.run("shard", "add", "n4", "n5", "n6", "--yes", "--ignore-data", "--ignore-clients") == 0
        self.move_away()

        def slow(uploader, worker):
            if uploader._schedule.is_arriving and current_process().host in stage.standbys:
                SCHEDULER.block(1)
            upload(uploader, worker)

        LogUploader._upload = slow


class Prune(Operation, name="backup-prune"):
    """The cluster has been restored, and goes on beside the log of its first epoch."""

    @property
    def words(self):
        return "backup", "prune", self.stage.location, "--yes"

    def prepare(self):
        stage = self.stage
        stage.create_cluster()
        self._old_files = [path for path in stage.location.rglob("*") if path.is_file()]
        stage.lose_everything()
        stage.restore()
        stage.back_up()
        self._old_files = [path for path in self._old_files if path.exists()]

    def is_complete(self):
        """An empty log may remain."""
        return not any(path.exists() for path in self._old_files if path.name != "header")

    def has_effect(self):
        return not all(path.exists() for path in self._old_files)


class Rollback(Operation, name="backup-rollback"):
    """The nodes are gone, and the operator gives up their last write."""

    _is_restored = False

    def prepare(self):
        stage = self.stage
        stage.create_cluster()
        index, kept = stage.wait(stage.leader).node.committed.index, set(stage.backed_up)
        stage.back_up()
        self._given_up, stage.backed_up = stage.backed_up - kept, kept
        self.words = "backup", "rollback", stage.location, "--at", index, "--yes"
        stage.lose_everything()

    def is_complete(self):
        return self._is_restored or Catalog(LocalDirectory(self.stage.location), None).choose()[0].is_rollback

    def check(self):
        """It has happened or not, so a restore has either all writes or only the earlier ones."""
        stage, has_happened = self.stage, self.is_complete()
        stage.restore()
        self._is_restored = True
        if has_happened:
            present = {("{a}keys", member.decode()) for member in stage.ask("SMEMBERS", "{a}keys")[1]}
            stage.require(not present & self._given_up, LOSES_NOTHING, "the rollback has kept a later write")
            stage.history.acknowledged.clear()
        else:
            stage.backed_up |= self._given_up
        stage.require_writes("after the rollback")
