"""A cluster in memory that splits, and is restored and rolled back. Its steps, resumes and backups are the real ones."""

from contextlib import ExitStack, contextmanager, nullcontext
from itertools import count
from unittest.mock import MagicMock, patch

from msgspec.structs import replace

from raftkv.admin.backup import export
from raftkv.admin.backup.rollback import Rollback
from raftkv.admin.transfer.snapshot import records_of
from raftkv.backup.continuous.catalog import Catalog
from raftkv.backup.restore import replay as replaying
from raftkv.backup.restore.source import select
from raftkv.kv.batch import FORMAT_VERSION, Batch, encode_batch
from raftkv.kv.restore import begin_restored_state
from raftkv.kv.rows.encoding import UNIQUE_ID_ROW
from raftkv.kv.shards import steps
from raftkv.kv.shards.state import Group, GroupMember
from raftkv.node.shards.resume import GroupState, plan_resume
from raftkv.raft.membership import encode_configuration
from raftkv.raft.types import Configuration
from raftkv.support.slots import HOME, HOME_SLOT, SLOTS, routing_slot
from tests.backup.continuous.model import Bucket, Cluster
from tests.kv.driver import Driver, empty_store, rows_of

KEYS = [b"key%d" % number for number in range(12)]
_MEMBERS = encode_configuration(Configuration())


@contextmanager
def stores_in_memory():
    with ExitStack() as stack:
        for module in export, replaying:
            stack.enter_context(patch.object(module, "temporary_store", lambda *_: nullcontext(empty_store())))
        yield


class Shard(Cluster):
    """One epoch of one group. It begins with an empty entry."""

    def __init__(self, bucket, store=None, ancestors=(), epoch=0):
        self.epoch = epoch
        super().__init__(bucket, store=store, ancestors=ancestors)

    @property
    def source(self):
        return replace(super().source, epoch=self.epoch)

    @property
    def shards(self):
        return self.driver.machine.shards

    @property
    def slots(self):
        return self.shards.slots if self.shards else range(SLOTS)

    @property
    def keys(self):
        return [key for key in KEYS if routing_slot(key) in self.slots]

    def write(self):
        self.take(None)

    def take(self, step):
        self.bucket.now_ms += 1
        self.driver.apply(encode_batch(Batch(FORMAT_VERSION, self.driver.version, self.bucket.now_ms, [], step=step)))
        self.record()

    def set_all(self, value):
        self.driver.now_ms = self.bucket.now_ms
        if self.keys:
            self.driver.write(*([b"SET", key, value] for key in self.keys))
            self.record()

    def begin(self):
        self.session()
        self.back_up()
        self.upload()
        return self


class History:
    """The running `groups` by name, and their `bucket`."""

    def __init__(self):
        self.bucket, self._numbers = Bucket(), count(1)
        driver = Driver()
        driver.groups()
        driver.store.write({UNIQUE_ID_ROW: b"some cluster id."})
        self.groups = {HOME: Shard(self.bucket, driver.store).begin()}
        self.warnings = []

    def values(self):
        return {key: one.driver.read([b"GET", key]) for one in self.groups.values() for key in one.keys}

    def write(self):
        """Give all keys a new value, and wait for the backup."""
        self.bucket.now_ms += 2000
        value = b"%d" % next(self._numbers)
        for one in self.groups.values():
            one.set_all(value)
            one.upload()
        self.bucket.now_ms += 2000

    def split(self, name=HOME, share=2):
        """Give one `share` of a group's slots to a new group, and return its name. The parent uploads nothing yet."""
        self.bucket.now_ms += 2000
        parent, new = self.groups[name], f"g{next(self._numbers):08x}"
        size = len(parent.slots) // share
        slots = parent.slots[:size] if HOME_SLOT in parent.slots[-size:] else parent.slots[-size:]
        parent.take(steps.Enable())
        parent.take(steps.Cut(new, slots[0], slots[-1], (GroupMember(new, 1, f"{new}:1"),), 1000))
        store = empty_store()
        store.write(dict(rows_of(parent.driver.store)))
        child = self.groups[new] = Shard(self.bucket, store, epoch=parent.epoch)
        child.take(steps.Fork(new, Group(name, (), True)))
        child.driver.next = 1
        child.purge()
        parent.take(steps.Release(new))
        child.take(steps.Open(new, self.bucket.now_ms))
        child.begin()
        for one in self.groups.values():
            one.take(steps.Learn(child.shards.family, child.shards.splits, (Group(new, (), True, child.epoch),)))
        return new

    def select(self, at=None, log=None):
        return select(Catalog(self.bucket.root, None), at, log, self.warnings.append)

    def restore(self, at=None):
        """Lose all nodes, and run the commands that `raftkv backup restore` prints."""
        self.groups = {}
        for log in self.select(at).logs:
            self.restore_group(log.name, at)
        self.resume()

    def restore_group(self, log, at=None):
        replay, store = self.bucket.replay(at, log=log)
        now_ms = self.bucket.now_ms = self.bucket.now_ms + 2000
        position = begin_restored_state(store, now_ms * 1000, _MEMBERS)
        header = replaying.header_of(replay.ancestors, replace(replay.source, index=position.index, created_ms=now_ms))
        self.groups[replay.log.group] = Shard(self.bucket, store, header.ancestors, now_ms // 1000).begin()

    def resume(self, without=()):
        states = {
            name: GroupState(one.shards, Group(name, (), True, one.epoch), one.driver.machine.unique_id)
            for name, one in self.groups.items()
        }
        plan = plan_resume(states, without)
        assert not plan.unserved
        for name in plan.suspend:
            self.groups[name].take(steps.Enable())
            self.groups[name].take(steps.Suspend(steps.OVERLAPS))
        for name in plan.resume:
            self.groups[name].take(plan.step)
            self.groups[name].upload()

    def roll_back(self, at=None, log=None):
        plan = Rollback(self.bucket.root, None, empty_store(), at, log)
        self.bucket.now_ms += 2000
        plan.commit(None, self.bucket.now_ms * 1000)
        self.restore()

    def exported(self, at=None, log=None):
        with ExitStack() as spools:
            copy = export.BackupCopy(spools, MagicMock(warn=self.warnings.append))
            copy.read(self.bucket.root, None, at, log)
            records = [record for snapshot in copy.snapshots for record in records_of(snapshot, 0)]
        values = {record.key: record.value for record in records}
        assert len(values) == len(records), "two groups have exported one key"
        return values
