"""A cluster and its destination in memory. The state machine, the uploader's choices and the restore are the real ones."""

import io
from contextlib import contextmanager
from itertools import count

import pytest
from msgspec.structs import replace

from raftkv.backup.continuous.catalog import Catalog
from raftkv.backup.continuous.claims import claim_above, list_claims, write_claim
from raftkv.backup.continuous.header import Header, log_name
from raftkv.backup.continuous.log_segments import Point
from raftkv.backup.full.manifest import state_facts
from raftkv.backup.full.pages import pages_of
from raftkv.backup.full.retention import BackupSet
from raftkv.backup.history.spans import Record
from raftkv.backup.restore.source import select
from raftkv.backup.upload.branch import Branch
from raftkv.backup.upload.entries import Entries
from raftkv.backup.upload.requests import Audit, FindFork, Open, Prune, Session
from raftkv.errors import BackupError
from raftkv.kv.restore import begin_restored_state
from raftkv.raft.membership import encode_configuration
from raftkv.raft.types import Configuration, EntryKind
from tests.backup.samples import source_of
from tests.kv.driver import START_MS, Driver, empty_store


class Killed(BaseException):
    """The uploader has died, and cleans nothing up."""


class ArchivedError(OSError):
    """What Azure's library raises for a file in the archive tier."""

    error_code = "BlobArchived"


class Bucket:
    """The files, the paths of the `archived` ones, the time, and `on_write(path)`, which is called after each write."""

    def __init__(self):
        self.files = {}
        self.archived = set()
        self.now_ms = START_MS
        self.on_write = lambda path: None
        self.ids = count(1)
        self.root = Directory(self, "bucket")

    def path_of(self, segment):
        [path] = [path for path in self.files if path.endswith(f"/{segment}")]
        return path

    def tear(self, segment):
        path = self.path_of(segment)
        self.files[path] = self.files[path][:-3]

    def corrupt(self, segment):
        data = self.files[self.path_of(segment)]
        self.files[self.path_of(segment)] = data[:-1] + bytes([data[-1] ^ 1])

    def lose(self, segment):
        del self.files[self.path_of(segment)]

    def replay(self, at=None, *, log=None, key=None, warnings=None):
        """Return the replay, and the store that it has filled."""
        catalog, store = Catalog(self.root, key), empty_store()
        [replay] = select(catalog, at, log, ([] if warnings is None else warnings).append).replays()
        replay.load(store)
        return replay, store

    def restored(self, at=None, **options):
        """Return the index and the digest that a restore reaches."""
        source = self.replay(at, **options)[0].source
        return source.index, bytes.fromhex(source.digest)


class Directory:
    """A `Location` in a `Bucket`."""

    def __init__(self, bucket, path):
        self._bucket, self._prefix = bucket, f"{path}/"

    def __str__(self):
        return self._prefix[:-1]

    def child(self, name):
        return Directory(self._bucket, self._prefix + name)

    def for_thread(self):
        return self

    def exists(self):
        return True

    def _below(self):
        return [path.removeprefix(self._prefix) for path in self._bucket.files if path.startswith(self._prefix)]

    def names(self):
        return sorted({path.partition("/")[0] for path in self._below()})

    def sizes(self):
        return {path: len(self._bucket.files[self._prefix + path]) for path in self._below() if "/" not in path}

    def directories(self):
        return sorted({path.partition("/")[0] for path in self._below() if "/" in path})

    def get(self, name, max_bytes=None):
        if self._prefix + name not in self._bucket.files:
            raise FileNotFoundError(name)
        if self._prefix + name in self._bucket.archived:
            raise ArchivedError("the blob is archived")
        return self._bucket.files[self._prefix + name]

    def put(self, name, data):
        self._bucket.files[self._prefix + name] = data
        self._bucket.on_write(self._prefix + name)

    overwrite = put

    def read(self, name):
        return io.BytesIO(self.get(name))

    @contextmanager
    def create(self, name):
        file = io.BytesIO()
        yield file
        self.put(name, file.getvalue())

    def delete(self, name):
        self._bucket.files.pop(self._prefix + name, None)

    def delete_if_empty(self):
        """A bucket has no directories."""


class Span:
    def __init__(self, start, records):
        self.index, self.clock_ms, self.checkpoint_digest = start.index, start.clock_ms, start.digest
        self.last = start.index + len(records)
        self.records = lambda first: records


class Cluster:
    """One epoch of a cluster. It begins with one write, and `branch` belongs to its leader."""

    def __init__(self, bucket=None, key=None, store=None, ancestors=(), *, origin=None, begun_ms=0):
        self.bucket, self.key, self.ancestors = bucket or Bucket(), key, ancestors
        self.id = f"{next(self.bucket.ids):08x}" * 4
        self.origin, self.begun_ms = origin or {}, begun_ms
        self.driver = Driver(store)
        self.branch = None
        self.purge()
        self.write()

    @property
    def state(self):
        return self.driver.machine.applied_index, self.driver.machine.digest

    @property
    def present(self):
        return Point(self.state[0], self.driver.machine.clock_ms, self.state[1])

    @property
    def source(self):
        store = self.driver.store
        return replace(source_of(store, self.bucket.now_ms, self.id), **state_facts(store) | self.origin)

    @property
    def log(self):
        return log_name(self.source)

    def write(self, after_ms=1000):
        self.driver.now_ms = self.bucket.now_ms = self.bucket.now_ms + after_ms
        self.driver.write(f"SET time {self.bucket.now_ms}", "INCR writes")
        self.record()

    def record(self):
        """Add the last entry to the history."""
        at = self.present
        self.records.append(Record(at.index, 1, EntryKind.BATCH, self.driver.log[-1][1], at.clock_ms, at.digest))

    def purge(self):
        self.start, self.records = self.present, []

    def put_back(self, index):
        """Put back copies of the directories from the entry `index`."""
        earlier = Driver()
        earlier.follow(self.driver.log[:index])
        self.driver, self.branch = Driver(earlier.store), None
        self.driver.log = earlier.log
        self.records = [record for record in self.records if record.index <= index]
        if index < self.start.index:
            self.purge()

    def entries(self):
        return Entries([Span(self.start, [*self.records])], self.present, 0)

    def session(self):
        session = Session("", self.key)
        session.connect = lambda: self.bucket.root
        session.call(Open(Header(self.source, self.ancestors), begun_ms=self.begun_ms))
        return session

    def upload(self):
        """Upload all entries, and return the last segment."""
        entries, branch, self.branch = self.entries(), self.branch, None
        while branch is None or branch.end.index < entries.present.index:
            if branch is None or not branch.extend(entries):
                branch = Branch(self.session(), entries)
        self.branch = branch
        return branch.tip

    def segments(self, number):
        """Upload `number` segments of one new write each."""
        return [self.write() or self.upload() for _ in range(number)]

    def audit(self):
        return self.session().call(Audit(self.branch.tip))

    def fork(self):
        return self.session().call(FindFork())

    def back_up(self, keep=24, *, keep_in_line=None, has_log=True):
        self.bucket.now_ms += 1
        source = replace(self.source, clock_ms=self.present.clock_ms) if has_log else self.source
        backups = BackupSet(self.bucket.root, "raftkv", self.id, source.origin)
        backups.add(source, pages_of(self.driver.store), self.key)
        backups.prune(source, keep, begun_ms=self.begun_ms)
        if has_log:
            self.session().call(Prune(keep_in_line))
        return source


class Claimant(Cluster):
    def __init__(self, bucket=None):
        super().__init__(bucket)
        self.claim = claim_above(max(list_claims(self.bucket.root), default=""))
        write_claim(self.bucket.root, self.claim)
        self.segments(2)

    @property
    def source(self):
        return replace(super().source, claim=self.claim)


def heir_of(cluster, at=None):
    """Return a cluster that is restored from the log of `cluster`, and has uploaded nothing yet."""
    bucket = cluster.bucket
    replay, store = bucket.replay(at, log=cluster.log)
    bucket.now_ms += 1000
    position = begin_restored_state(store, bucket.now_ms * 1000, encode_configuration(Configuration()))
    parent, *earlier = replay.ancestors
    return Cluster(bucket, store=store, ancestors=(replace(parent, restored_us=position.index), *earlier))


def next_epoch_of(cluster, at=None, *, clock_ahead_ms=0):
    """Return what a recovery or the restore of a manual backup makes of the entries of `cluster` up to `at`."""
    bucket, source, copy = cluster.bucket, cluster.source, Driver()
    if at is None:
        copy.store.write(dict(cluster.driver.store.scan(b"", b"\xff" * 9)))
    else:
        copy.follow(cluster.driver.log[:at])
    bucket.now_ms += 1000
    begun_ms = bucket.now_ms + clock_ahead_ms
    begin_restored_state(copy.store, bucket.now_ms * 1000, encode_configuration(Configuration(begun_ms=begun_ms)))
    origin = cluster.origin | {"epoch": source.epoch + 1}
    return Cluster(bucket, store=copy.store, origin=origin, begun_ms=begun_ms)


def created(bucket=None, incarnation=1):
    """Return a cluster whose backups show their unique id."""
    return Cluster(bucket, origin={"incarnations": (incarnation,)})


def running(cluster, keep_in_line=None):
    cluster.back_up(keep_in_line=keep_in_line)
    cluster.segments(2)
    return cluster


def assert_refused(*clusters):
    bucket = clusters[0].bucket
    with pytest.raises(BackupError) as refusal:
        bucket.restored()
    for cluster in clusters:
        assert f"--log {cluster.log}" in str(refusal.value)
        assert bucket.restored(log=cluster.log) == cluster.state
        assert cluster.fork()
