"""The rules of the simulation. Each check reads the location as it is, without faults and without taking time.

- A write that was reported as backed up can be restored. If its files are deleted from outside, the next audit takes the
  report back.
- A restore gives a state that the program had, with all reported writes, or an error.
- Once the faults end, the lag ends and the next start works. A fork needs an operator, and so does a run that died between
  a gap and its full backup.
- The promised backups keep their log segments, and no fencing token is issued twice.
- After a recovery, the new epoch becomes the newest state. The old log stays whole until `backup prune`, which may be
  interrupted (`recoveries`).
- A disk or a copy that lacks writes of the backup uploads nothing, and serves only while the store is away. Its error
  advises giving it up only if the backup has all of its writes (`old_disks`).
- When a program closes, a short outage or a slow link costs no write, and each loss is logged.
"""

from contextlib import suppress
from unittest.mock import patch

from raftkv.backup.continuous import parallel
from raftkv.backup.continuous.catalog import short_id
from raftkv.backup.continuous.log_segments import parse_name
from raftkv.backup.full.manifest import MANIFEST_FILE, decode_file
from raftkv.backup.full.retention import name_of
from raftkv.backup.history.protocol import Place, Time
from raftkv.errors import BackupError
from tests.kv.driver import Driver


class Violation(AssertionError):
    def __init__(self, rule, detail):
        super().__init__(f"{rule}: {detail}")
        self.rule = rule


def require(condition, rule, detail):
    if not condition:
        raise Violation(rule, detail)


def writes_in(store):
    return {name.decode() for name in Driver(store).read("SMEMBERS writes").members}


class Checker:
    """What the instances have done and reported.

    Attributes:
        states: the digest of every state that an instance has had.
        moments: the time, the name and the resulting set of each write that was made with a correct clock.
        set_aside: the writes that a rollback has taken out of the newest state.
    """

    def __init__(self, life):
        self._life, self._store = life, life.store
        self.states, self.moments, self.verified_backups = set(), [], set()
        self._safe, self._backups, self._tokens = set(), {}, []
        self._pruned_by_rival, self._uploaded = set(), set()
        self.set_aside, self._authors = set(), {}
        self._faults, self._has_pruned = [], False
        self._store.on_write, self._store.on_delete = self._written, self._deleting

    def safe_writes(self):
        """Return the writes that have ever been reported as backed up."""
        for instance in self._life.instances:
            if instance.has_started:
                self._safe |= self.reported_by(instance)
        return set(self._safe)

    def reported_by(self, instance):
        index = instance.uploader.report().index
        return {name for written, name in instance.disk.writes.items() if written <= index}

    def backup_by(self, process):
        """Return the last full backup that `process` has completed, unless it has been deleted."""
        return self._backups.get(self._authors.get(process))

    def verified(self, source):
        self.verified_backups.add(name_of(source))

    def restore(self, at=None, **options):
        with patch.object(parallel, "THREADS", 1):
            replay, store = self._store.replay(at, **options)
        require(replay.source.digest in self.states, "right state", "no instance had the restored state")
        return store

    def logs(self):
        return [name for name in self._store.root.names() if "-log-" in name]

    # Restoring.

    def check_state(self, store, safe):
        missing = safe - self.set_aside - writes_in(store)
        require(not missing, "right state", f"a restore silently lacks {sorted(missing)}")

    def check_restorable(self, writes=None):
        """A restore has all reported writes. After a fork or in a gap, each is within reach of --log and --at."""
        require(not self._faults, "retention", self._faults)
        writes = (self.safe_writes() if writes is None else writes) - self.set_aside
        try:
            missing = writes - writes_in(self.restore())
            require(not missing, "restorable", f"the newest state lacks {sorted(missing)}")
        except BackupError as error:
            for log in self.logs():
                with suppress(BackupError):
                    writes -= writes_in(self.restore(log=log))
            for disk in self._life.disks():
                if disk.id in self._pruned_by_rival:
                    writes -= writes_in(disk.store)
                elif disk.has_gap:
                    writes -= self._before_gap(disk, writes)
            require(not writes, "restorable", f"{sorted(writes)} cannot be restored: {error}")

    def _before_gap(self, disk, writes):
        first = max((index for index, name in disk.writes.items() if name in writes), default=0)
        last = Driver(disk.store).machine.applied_index
        for log in self.logs():
            for index in range(max(first, last - 200), last + 1) if short_id(log) == disk.id else ():
                with suppress(BackupError):
                    return writes_in(self.restore(Place(index), log=log))
        return set()

    def check_moment(self):
        """A time gives its state or an error. If clocks were wrong or files are gone, it may also give a warning."""
        safe = self.safe_writes()
        if self._life.clocks_step and self._has_pruned:  # a run with a wrong clock may be the only one left
            return
        if moments := [moment for moment in self.moments if moment[1] in safe]:
            wall_ms, name, writes = self._life.rng.choice(moments)
            warnings = []
            with suppress(BackupError):
                found = writes_in(self.restore(Time(wall_ms), warnings=warnings))
                require(found == writes or warnings, "right state", f"the time of {name} gives {sorted(found)}")

    # Retention and tokens.

    def _written(self, path):
        if path.endswith(MANIFEST_FILE):
            self._backups[path.split("/")[1]] = decode_file(self._store.files[path]).manifest.source
            self._authors[self._life.scheduler.process] = path.split("/")[1]
        elif segment := parse_name(path.rpartition("/")[2]):
            self._uploaded |= {
                (short_id(path.split("/")[1]), index + 1) for index in range(segment.after, segment.last)
            }

    def _deleting(self, path):
        life, name = self._life, path.split("/")[1]
        self._has_pruned = True
        deleter = next((instance for instance in life.instances if instance.process is life.scheduler.process), None)
        if life.may_fork and deleter and (deleter.disk is None or deleter.disk.id != short_id(name)):
            self._pruned_by_rival.add(short_id(name))
        if path.endswith(MANIFEST_FILE):
            if name in self.verified_backups & self._promised() and not (life.has_overlapped or life.clocks_step):
                self._faults.append(f"{name} was deleted")  # raising here would look like an error of the store
            self._backups.pop(name, None)

    def release_surplus_backups(self):
        """Call it before deleting files from outside: retention may already have chosen what it will delete."""
        self.verified_backups &= self._promised()

    def _promised(self):
        tuning = self._life.settings.tuning
        names = [name for name in self._backups if f"bucket/{name}/{MANIFEST_FILE}" in self._store.files]
        names.sort(reverse=True)
        firsts = {self._backups[name].created_ms // tuning.backup_every_ms: name for name in names}
        return {*names[: tuning.backup_keep], *[*firsts.values()][: tuning.backup_keep - 1]}

    def check_segments_are_kept(self):
        """Each full backup that is promised can be replayed on."""
        with_gaps = {disk.id for disk in self._life.disks() if disk.has_gap}
        for name in sorted(self.verified_backups & self._promised()):
            index = self._backups[name].index + 1
            if short_id(name) not in with_gaps and (short_id(name), index) in self._uploaded:
                try:
                    self.restore(Place(index), log=max(log for log in self.logs() if short_id(log) == short_id(name)))
                except BackupError as error:
                    raise Violation("retention", f"{name} has lost its segments: {error}") from None

    @property
    def highest_token(self):
        return max(self._tokens, default=0)

    def check_token(self, token, highest_before):
        """Tokens rise. The sides of a fork only avoid each other's."""
        require(token not in self._tokens, "tokens", f"{token} was issued twice")
        require(self._life.may_fork or token > highest_before, "tokens", f"{token} is too low")
        self._tokens.append(token)
