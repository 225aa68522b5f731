"""An archive on a real store, fed as a node feeds it, and the states and writes that are replayed from it."""

import random
from contextlib import closing

import pytest
from msgspec import structs

from raftkv.backup.history import archive
from raftkv.backup.history.archive import Archive, Origin, Update
from raftkv.backup.history.names import name_of
from raftkv.backup.history.protocol import Gap, ListWrites, Place, Selection, Time
from raftkv.backup.history.replay import Replayer
from raftkv.backup.history.spans import Record
from raftkv.errors import Corrupt, InvalidRequest
from raftkv.kv.batch import FORMAT_VERSION, Batch, SessionBatch, encode_batch
from raftkv.kv.commands.table import encode_commands, parse_request
from raftkv.kv.state.keyspace import Keyspace
from raftkv.kv.state_machine import KvMachine
from raftkv.node.repair.startup import snapshot_meta_of
from raftkv.raft.types import Entry, EntryKind
from raftkv.storage.disk import OsDisk
from raftkv.storage.state.directory import StateDirectory
from raftkv.storage.state.rocksdb import RocksEngine
from tests.kv.driver import SESSION, START_MS, arguments

HOUR_MS = 3_600_000
KEYS = [b"k%d" % number for number in range(6)]


class Recorder:
    """A state, a log and an archive."""

    def __init__(self, root):
        self.root = root
        self.state = StateDirectory(OsDisk(root), RocksEngine(root), snapshot_meta_of)
        self.machine = KvMachine(self.state.store)
        self.log, self.records = {}, []
        self.origin = Origin("owner", b"founding", self.state.generation)
        self.now_ms, self.version, self.sequence, self.max_bytes = START_MS, 3, 1, 1 << 30
        self.is_uploaded = False
        self.restart()

    def restart(self):
        self.records = []
        self.archive = Archive(self.root, self.state, self.read_log, HOUR_MS, self.max_bytes, self.is_uploaded)
        self.update()

    def read_log(self, first, last, max_bytes):
        return [self.log[index] for index in range(first, min(last, first + 2) + 1)] if first in self.log else []

    def write(self, *requests, again=False):
        """Apply `requests` as one entry. With `again` they are duplicates."""
        self.now_ms += 10
        self.sequence -= again * len(requests)
        commands = encode_commands([parse_request(arguments(request)) for request in requests])
        group = SessionBatch(0, SESSION, self.sequence, 0, len(requests), commands)
        payload, index = encode_batch(Batch(FORMAT_VERSION, self.version, self.now_ms, [group])), self.index + 1
        self.machine.apply(index, 1, payload)
        self.sequence += len(requests)
        self.log[index] = Entry(index, 1, EntryKind.BATCH, payload)
        self.records.append(Record(index, 1, EntryKind.BATCH, payload, self.now_ms, self.machine.digest))

    def apply_unstamped(self, kind):
        """Record an entry that leaves the log's clock as it is."""
        index = self.index + 1
        self.machine.apply_empty(index, 1, None)
        self.log[index] = Entry(index, 1, kind, b"")
        self.records.append(Record(index, 1, kind, b"", self.machine.clock_ms, self.machine.digest))

    @property
    def index(self):
        return self.machine.applied_index

    def update(self, **limits):
        records, self.records = self.records, []
        self.archive.update(Update(self.origin, records, self.machine.position, self.now_ms, **limits))

    @property
    def replayer(self):
        return Replayer(self.archive.snapshot(), self.root / "work", self.now_ms, 0, lambda done, total: None)

    def strings_at(self, moment):
        with self.replayer.state_at(moment) as past:
            keys = Keyspace(past.store, past.clock_ms)
            return {key: value for key in KEYS if (value := keys.string(key)) is not None}

    def writes(self, since=Place(0), **options):  # noqa: B008 - it is immutable
        return list(self.replayer.writes(ListWrites(since, **options)))


@pytest.fixture
def node(tmp_path):
    recorder = Recorder(tmp_path)
    with closing(recorder.state):
        yield recorder


def draw(rng, model):
    """Return a random write, and apply it to `model`."""
    key, value, choice = rng.choice(KEYS), b"%d" % rng.randrange(1000), rng.random()
    if choice < 0.05:
        model.clear()
        return [b"FLUSHALL"]
    if choice < 0.2:
        model.pop(key, None)
        return [b"DEL", key]
    model[key] = model.get(key, b"") + value if choice < 0.5 else value
    return [b"APPEND" if choice < 0.5 else b"SET", key, value]


@pytest.mark.long
@pytest.mark.sample(3)
@pytest.mark.parametrize("seed", range(30))
def test_any_moment_is_rebuilt_as_a_model_had_it(node, monkeypatch, seed):
    """Across checkpoints, compactions, crashes, snapshots and version raises, also inside an entry and by time."""
    monkeypatch.setattr(archive, "SPAN_ENTRIES", 25)
    rng, model, expected, skipped = random.Random(seed), {}, {}, set()
    for step in range(120):
        node.version, requests = 1 + step // 40, []
        for count in range(1, rng.randint(2, 5)):
            requests.append(draw(rng, model))
            expected[Place(node.index + 1, count)] = dict(model)
        node.write(*requests)
        expected[Place(node.index)] = expected[Time(node.now_ms + 5)] = dict(model)
        choice = rng.random()
        if choice < 0.1:
            node.restart()
        elif choice < 0.13:  # a snapshot: these entries are neither applied here nor in the log
            skipped |= {record.index for record in node.records}
            node.records.clear()
            node.log.clear()
            node.update()
        elif choice < 0.4:
            node.update()
            node.log = node.log if rng.random() < 0.5 else {}
    node.update()
    rebuilt = 0
    for moment in rng.sample(list(expected), 15):
        index = moment.index if isinstance(moment, Place) else (moment.ms - START_MS) // 10
        try:
            assert node.strings_at(moment) == expected[moment], moment
            rebuilt += 1
        except InvalidRequest:
            assert {index, index + 1} & skipped, moment
    assert rebuilt > 5


def test_only_writes_that_took_effect_are_listed(node):
    """Failed, repeated and read commands are not. Those of a transaction share a place, and a flush matches any key."""
    node.write("SET k1 a", "INCR k1", "GET k1", "RAFTKV.EXEC 0 3 LPUSH k2 b 2 DEL k1", "FLUSHALL", "DEL k5")
    node.write("SET k3 secret")
    node.write("SET k3 secret", again=True)
    node.update()
    listed = [(str(write.place), write.command, write.keys, write.arguments) for write in node.writes()]
    assert listed == [
        ("1.1", "SET", [b"k1"], None),
        ("1.4", "LPUSH", [b"k2"], None),
        ("1.4", "DEL", [b"k1"], None),
        ("1.5", "FLUSHALL", [], None),
        ("2.1", "SET", [b"k3"], None),
    ]
    flush, write = node.writes(Place(1, 4), selection=Selection((b"k[3]",)), values=True)
    assert (flush.command, write.arguments["value"]) == ("FLUSHALL", b"secret")
    assert name_of(parse_request(arguments("RAFTKV.LEASE.GRANT 1000"))) == "GRANT-LEASE"


@pytest.mark.long
def test_a_moment_outside_the_history_names_the_earliest(node):
    """Old spans go once a later one covers the whole time. A gap is reported when listing and when rebuilding."""
    for value in range(4):
        node.write(f"SET k1 {value}")
        node.update()
        node.now_ms += HOUR_MS // 2
        node.update()
    assert [span.index for span in node.archive.spans] == [3, 4]
    with pytest.raises(InvalidRequest, match=r"earliest moment is 2023-.*\+00:00 \(position 3\)"):
        node.strings_at(Place(2))
    assert node.strings_at(Time(HOUR_MS, ago=True)) == {b"k1": b"2"}
    assert [type(item) is Gap for item in node.writes()] == [True, False]
    for future in (Place(5), Time(node.now_ms + 2000)):
        with pytest.raises(InvalidRequest, match="future"):
            node.strings_at(future)


@pytest.mark.long
def test_a_replay_with_another_digest_is_refused(node):
    """Also for an entry that has no digest of its own, because it was copied from the WAL."""
    node.write("SET k1 a")
    node.write("SET k1 b")
    node.records = [structs.replace(node.records[1], digest=b"x" * 16)]
    node.write("SET k1 c")
    node.update()
    for place in (Place(1), Place(2), Place(3, 0)):
        with pytest.raises(Corrupt):
            node.strings_at(place)


@pytest.mark.long
def test_a_damaged_log_is_truncated_and_completed_from_the_wal(node):
    """No wrong state comes of a wrong byte in a header or a record of the newest span."""
    node.write("SET k1 a")
    node.update()
    node.write("SET k1 b")
    node.update()
    log = node.archive.spans[0].path / "log"
    whole = log.read_bytes()
    for offset in range(8, len(whole), 67):
        log.write_bytes(whole[:offset] + bytes([whole[offset] ^ 0x10]) + whole[offset + 1 :])
        node.restart()
        assert node.strings_at(Time(START_MS + 15)) == {b"k1": b"a"}
        assert node.strings_at(Place(2)) == {b"k1": b"b"}


@pytest.mark.parametrize(
    ("before", "after", "kept"),
    [
        (("owner", b"one", "gen-0"), ("owner", b"one"), True),
        (("owner", b"one", "gen-00000001"), ("owner", b"two"), False),
        (("owner", b"one", "gen-00000001"), ("restored", b"one"), False),
        (("owner", b"", "gen-0"), ("owner", b"one"), False),
        (("owner", b"", "gen-00000001"), ("owner", b"one"), True),
    ],
)
def test_the_logs_of_two_clusters_are_never_mixed(node, before, after, kept):
    """The history survives a snapshot only if both states are known to come from one cluster."""
    node.archive.clear()
    node.origin = Origin(*before)
    node.update()
    node.write("SET k1 a")
    node.update()
    node.origin = Origin(*after, node.state.generation)
    node.restart()
    assert [span.index for span in node.archive.spans] == [0 if kept else 1]


@pytest.mark.long
def test_the_limit_in_bytes_spares_the_last_copy_of_a_deleted_state(node):
    """A state that is larger than the limit can still be recovered after FLUSHALL."""
    node.max_bytes = 100_000
    node.restart()
    rng = random.Random(1)
    for number in range(30):
        node.write([b"SET", b"k%d" % number, rng.randbytes(20_000)])
        node.update()
        assert sum(span.log_bytes for span in node.archive.spans) <= node.max_bytes
    node.write("FLUSHALL")
    node.state.store._database.compact_range(None, None)
    node.update()
    assert node.archive.limited_by == "bytes"
    assert node.archive.size_bytes > 3 * node.max_bytes
    assert len(node.strings_at(Place(node.index, 0))) == len(KEYS)


def test_an_idle_node_lets_go_of_deleted_rows(node):
    """Also of those in a checkpoint that was taken before the store had dropped them."""
    node.write("SET k1 a")
    node.state.flush()
    node.write("FLUSHALL")
    node.now_ms += HOUR_MS // 2
    node.update()
    node.state.store._database.compact_range(None, None)
    node.now_ms += HOUR_MS
    node.update()
    assert (node.archive.size_bytes, node.strings_at(Time(HOUR_MS, ago=True))) == (0, {})


@pytest.mark.parametrize("is_uploaded", [False, True])
@pytest.mark.parametrize("kind", [EntryKind.NOOP, EntryKind.CONFIGURATION])
def test_an_entry_without_a_time_is_kept_for_a_continuous_backup(node, kind, is_uploaded):
    """On an idle cluster it has the clock of the last write, and so seems to have expired."""
    node.is_uploaded = is_uploaded
    node.write("SET k1 a")
    node.now_ms += 2 * HOUR_MS
    node.restart()
    node.apply_unstamped(kind)
    oldest = []
    for pause_ms in (0, HOUR_MS - 1, 1):
        node.now_ms += pause_ms
        node.update()
        oldest.append(node.archive.spans[0].index)
    assert oldest == ([1, 1, 2] if is_uploaded else [2, 2, 2])


def test_a_clock_that_was_ahead_does_not_keep_an_entry_without_a_time(node):
    node.is_uploaded = True
    node.write("SET k1 a")
    node.now_ms += 1000 * HOUR_MS
    node.restart()
    node.apply_unstamped(EntryKind.NOOP)
    node.update()
    node.now_ms -= 998 * HOUR_MS
    node.update()
    assert node.archive.spans[0].index == 2


def test_the_history_gives_way_to_the_disk_and_returns(node):
    """Nothing of it is left while the disk is nearly full."""
    node.write("SET k1 a")
    node.update(reserve_bytes=1 << 60)
    assert (node.archive.limited_by, [path.name for path in node.archive.path.iterdir()]) == ("disk", ["origin"])
    node.now_ms += archive.RESUME_MS
    node.update()
    assert node.strings_at(Place(1)) == {b"k1": b"a"}
