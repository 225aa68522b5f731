"""How much work a replica does in one loop iteration."""

import random

import pytest
from msgspec.structs import replace

from raftkv.codec.peer_messages import EntriesResponse, Health, Omission
from raftkv.kv.commands.generic import CountKeys
from raftkv.kv.state_machine import ApplyPhase, KvMachine
from raftkv.node.repair.startup import snapshot_meta_of
from raftkv.node.replica.interfaces import ReplicaSettings
from raftkv.node.replica.replica import APPLY_BYTES, APPLY_OVERHEAD_BYTES
from raftkv.raft.config import Config
from raftkv.raft.membership import encode_configuration
from raftkv.raft.messages import Append, AppendResponse, Heartbeat, HeartbeatResponse, InstallSnapshot
from raftkv.raft.types import Entry, EntryKind, SnapshotMeta
from raftkv.sim.env.disk import SimDisk
from raftkv.sim.env.store import ModelEngine
from raftkv.storage.state.directory import StateDirectory
from tests.kv.driver import batch, group
from tests.node.replica.single_replica import MEMBERS, SingleReplica, noops
from tests.node.router.memory_store import MemoryRows

ENTRIES = 1_000


def test_an_answer_to_a_repair_that_has_ended_is_dropped() -> None:
    """Found by the simulator: what another node sent to a node in repair may arrive when its core runs already."""
    single = SingleReplica(noops(3))
    single.replica.receive("n2", EntriesResponse(1, (Entry(2, 1, EntryKind.NOOP, b""),), Omission.NONE, False, 1))
    assert single.replica.raft.dropped["answer to a repair that has ended"] == 1
    assert single.replica.raft.last_index == 3


def test_a_new_connection_hears_the_clock_before_anything_else() -> None:
    """A leader stamps its first entry by the clocks of those who voted for it."""
    single = SingleReplica(noops(1))
    single.sent.clear()
    single.replica.peer_connected("n2")
    assert [type(value) for _, value in single.sent] == [Health]


@pytest.mark.parametrize("period", [1, 2, 5])
def test_periodic_work_is_done_in_each_period_however_time_passes(period: int) -> None:
    """Many ticks may pass at once: what is due after some of them is neither left out nor done again. After a pause it is done once."""
    single = SingleReplica(noops(1), settings=ReplicaSettings(heartbeat_ticks=period))
    rng, passed = random.Random(period), 0
    for _ in range(200):
        count = rng.choice((1, 1, 2, 3, 5, 7, 100))
        single.sent.clear()
        single.replica.tick(count)
        due = (passed + count) // period > passed // period
        passed += count
        assert [to for to, value in single.sent if isinstance(value, Health)] == ["n2", "n3"] * due


def test_a_node_that_catches_up_hears_its_peers_meanwhile() -> None:
    """A thousand entries that became committed at once are applied in many turns, in order, and each turn asks for the next."""
    single = SingleReplica(noops(ENTRIES))
    single.commit()
    turns = 0
    while len(single.applied_indexes) < ENTRIES:
        before, single.wakes = len(single.applied_indexes), 0
        single.replica.process_ready(0)
        turns += 1
        assert 0 < len(single.applied_indexes) - before <= APPLY_BYTES // APPLY_OVERHEAD_BYTES
        assert single.wakes or len(single.applied_indexes) == ENTRIES
    assert single.applied_indexes == list(range(1, ENTRIES + 1))
    assert turns >= ENTRIES * APPLY_OVERHEAD_BYTES // APPLY_BYTES


def test_an_iteration_is_bounded_when_each_entry_is_a_page() -> None:
    """Entries so large that each is a page of its own are applied one a turn."""
    single = SingleReplica(
        [replace(entry, payload=bytes(APPLY_BYTES)) for entry in noops(5)], config=Config(max_page_bytes=1)
    )
    single.commit()
    for turn in range(1, 6):
        single.wakes = 0
        single.replica.process_ready(0)
        assert single.applied_indexes == list(range(1, turn + 1))
        assert single.wakes or turn == 5


def test_process_ready_returns_whether_the_listener_was_notified() -> None:
    """A node that hears of a new leader, an entry, a read index or another state has something to do; after messages alone nobody has."""
    single = SingleReplica(noops(3))
    assert single.replica.process_ready(0)  # it is in term 1
    single.commit()
    assert single.replica.process_ready(0)
    assert single.applied_indexes == [1, 2, 3]
    single.commit()
    assert single.replica.has_work  # the answer to the heartbeat
    assert not single.replica.process_ready(0)
    single.lead()
    single.replica.receive("n2", AppendResponse("n2", "n1", single.replica.term, 2, 4))
    assert single.replica.process_ready(0)
    single.replica.read_index(7)
    assert not single.replica.process_ready(0)
    [*_, (_, asked)] = single.sent
    assert isinstance(asked, Heartbeat)
    single.replica.receive("n2", HeartbeatResponse("n2", "n1", asked.term, 2, asked.round))
    assert single.replica.process_ready(0)


def test_a_follower_that_is_sent_entries_applies_when_the_log_has_them() -> None:
    """The leader waits for those on the disk, and nobody for what is committed. What came without entries is applied at once."""
    single = SingleReplica(noops(3))
    more = (Entry(4, 1, EntryKind.NOOP, b""),)
    single.replica.receive("n2", Append("n2", "n1", 1, 2, 3, 1, more, 2))
    single.replica.process_ready(0)
    assert len(single.written) == 1
    assert (single.replica.apply_deferred, single.applied_indexes) == (True, [])
    single.replica.resume_apply(0)
    assert (single.replica.apply_deferred, single.applied_indexes) == (False, [1, 2])
    single.entries += more
    single.persist()
    single.commit()
    single.replica.process_ready(0)
    assert (single.replica.apply_deferred, single.applied_indexes) == (False, [1, 2, 3, 4])


def written(commands: list[str]) -> Entry:
    """The first entry: a batch of commands of one session."""
    return Entry(1, 1, EntryKind.BATCH, batch([group(b"s" * 16, 1, commands)], 1_000))


@pytest.mark.parametrize("size", [0, 20_000], ids=["small commands", "large payload"])
def test_an_entry_that_takes_long_is_computed_elsewhere(size: int) -> None:
    """The event loop goes on meanwhile; nobody sees half of the entry, and those behind it come after it."""
    commands = ["SET k v" + "v" * size, *["DEL a"] * 10, "SORT l STORE m", "SET l v"]
    single = SingleReplica([written(commands), *noops(3)[1:]])
    single.commit()
    for _ in range(3):
        single.replica.process_ready(0)
        assert single.applied_indexes == []
        assert single.replica.machine.read(CountKeys()) == 0
    assert len(single.jobs) == 1
    single.run_jobs()
    assert single.replica.machine.read(CountKeys()) == 0
    single.replica.process_ready(0)
    assert single.applied_indexes == [1, 2, 3]
    assert single.replica.machine.read(CountKeys()) == 2


LONG = written(["SORT l STORE m", "SET a 1"])


@pytest.mark.parametrize("first", [noops(1)[0], LONG], ids=["between entries", "within an entry"])
def test_snapshot_supersedes_entries_that_wait_to_be_applied(first: Entry) -> None:
    """A node that still applies an old page gets a snapshot of a newer state: the rest of the page is not applied any more, nor the rest of
    an entry, and what comes after the snapshot is."""
    source = SimDisk(random.Random(2))
    state = StateDirectory(source, ModelEngine(source), snapshot_meta_of)
    machine = KvMachine(state.store)
    for index in range(1, 2 * ENTRIES):
        machine.apply_empty(index, 1, encode_configuration(MEMBERS))
    checkpoint = state.checkpoint()
    single = SingleReplica([first, *noops(ENTRIES)[1:]])
    single.commit()
    single.replica.process_ready(0)
    applied = single.applied_indexes[:]
    assert len(applied) < ENTRIES
    assert bool(applied) is (first is not LONG)
    meta = SnapshotMeta(checkpoint.meta.index, 1, MEMBERS)
    staging = single.state.stage("snapshot", meta, checkpoint.files)
    for number, file in enumerate(checkpoint.files):
        staging.write(number, 0, checkpoint.read(number, 0, file.size))
    staging.finish()
    single.replica._store.received(InstallSnapshot("n2", "n1", 1, 2, meta), staging)
    single.replica.process_ready(0)
    single.run_jobs()
    assert single.replica.process_ready(0)
    assert single.applied_indexes == applied
    assert (single.installed, single.replica.applied_index) == (1, meta.index)
    after = replace(written(["SET b 1"]), index=meta.index + 1)
    single.replica.receive("n2", Append("n2", "n1", 1, 7, meta.index, 1, (after,), after.index))
    single.replica.process_ready(0)
    single.persist()
    assert single.applied_indexes == [*applied, after.index]
    assert single.replica.machine.read(CountKeys()) == 1
    single.replica.raft.check_invariants()


@pytest.mark.parametrize(("command", "turn"), [("set", ApplyPhase.WRITE), ("rpush", ApplyPhase.COMPUTE)])
def test_of_many_commands_only_plain_sets_are_applied_at_once(command: str, turn: ApplyPhase) -> None:
    """Others take long enough for another thread."""
    payload = batch([group(bytes(16), 1, [f"{command} key{number} {'x' * 100}" for number in range(200)])], 1)
    assert next(KvMachine(MemoryRows()).apply_in_slices(1, 1, payload)) is turn
