"""How much work a replica does in one loop iteration."""

from __future__ import annotations

import random

import pytest
from msgspec.structs import replace

from raftkv.codec.peer_messages import EntriesResponse, Health, Omission
from raftkv.kv.commands.generic import CountKeys
from raftkv.kv.state_machine import ApplyPhase, KvMachine
from raftkv.raft.config import Config
from raftkv.raft.messages import Append, AppendResponse, Heartbeat, HeartbeatResponse, InstallSnapshot
from raftkv.raft.types import Entry, EntryKind, SnapshotMeta
from raftkv.recovery.startup import snapshot_meta_of
from raftkv.replica.interfaces import ReplicaSettings
from raftkv.replica.replica import APPLY_BYTES, APPLY_OVERHEAD_BYTES
from raftkv.sim.env.disk import SimDisk
from raftkv.sim.env.store import ModelEngine
from raftkv.storage.state.directory import StateDirectory
from tests.kv.driver import batch, group
from tests.replica.single_replica import MEMBERS, Lone, noops
from tests.router.memory_store import MemoryRows

ENTRIES = 1_000


def test_an_answer_to_a_repair_that_has_ended_is_dropped() -> None:
    """Found by a simulated storm: what another node sent to a node in repair may arrive when its core runs already."""
    lone = Lone(noops(3))
    lone.replica.receive("n2", EntriesResponse(1, (Entry(2, 1, EntryKind.NOOP, b""),), Omission.NONE, False, 1))
    assert lone.replica.raft.dropped["answer to a repair that has ended"] == 1
    assert lone.replica.raft.last_index == 3


def test_a_new_connection_hears_the_clock_before_anything_else() -> None:
    """A leader stamps its first entry by the clocks of those who voted for it."""
    lone = Lone(noops(1))
    lone.sent.clear()
    lone.replica.peer_connected("n2")
    assert [type(value) for _, value in lone.sent] == [Health]


@pytest.mark.parametrize("period", [1, 2, 5])
def test_periodic_work_is_done_in_each_period_however_time_passes(period: int) -> None:
    """Many ticks may pass at once: what is due after some of them is neither left out nor done again. After a pause it is done once."""
    lone = Lone(noops(1), settings=ReplicaSettings(heartbeat_ticks=period))
    rng, passed = random.Random(period), 0
    for _ in range(200):
        count = rng.choice((1, 1, 2, 3, 5, 7, 100))
        lone.sent.clear()
        lone.replica.tick(count)
        due = (passed + count) // period > passed // period
        passed += count
        assert [to for to, value in lone.sent if isinstance(value, Health)] == ["n2", "n3"] * due


def test_a_node_that_catches_up_hears_its_peers_meanwhile() -> None:
    """A thousand entries that became committed at once are applied in many turns, in order, and each turn asks for the next."""
    lone = Lone(noops(ENTRIES))
    lone.commit()
    turns = 0
    while len(lone.applied_indexes) < ENTRIES:
        before, lone.wakes = len(lone.applied_indexes), 0
        lone.replica.process_ready(0)
        turns += 1
        assert 0 < len(lone.applied_indexes) - before <= APPLY_BYTES // APPLY_OVERHEAD_BYTES
        assert lone.wakes or len(lone.applied_indexes) == ENTRIES
    assert lone.applied_indexes == list(range(1, ENTRIES + 1))
    assert turns >= ENTRIES * APPLY_OVERHEAD_BYTES // APPLY_BYTES


def test_a_turn_is_bounded_also_when_each_entry_is_a_page() -> None:
    """Entries so large that each is a page of its own are applied one a turn."""
    lone = Lone([replace(entry, payload=bytes(APPLY_BYTES)) for entry in noops(5)], config=Config(max_page_bytes=1))
    lone.commit()
    for turn in range(1, 6):
        lone.wakes = 0
        lone.replica.process_ready(0)
        assert lone.applied_indexes == list(range(1, turn + 1))
        assert lone.wakes or turn == 5


def test_a_turn_tells_whether_somebody_may_have_waited_for_it() -> None:
    """Who hears of a new leader, an entry, a read point or another state has something to do; after messages alone nobody has."""
    lone = Lone(noops(3))
    assert lone.replica.process_ready(0)  # it is in term 1
    lone.commit()
    assert lone.replica.process_ready(0)
    assert lone.applied_indexes == [1, 2, 3]
    lone.commit()
    assert lone.replica.has_work  # the answer to the heartbeat
    assert not lone.replica.process_ready(0)
    lone.lead()
    lone.replica.receive("n2", AppendResponse("n2", "n1", lone.replica.term, 2, 4))
    assert lone.replica.process_ready(0)
    lone.replica.read_index(7)
    assert not lone.replica.process_ready(0)
    [*_, (_, asked)] = lone.sent
    assert isinstance(asked, Heartbeat)
    lone.replica.receive("n2", HeartbeatResponse("n2", "n1", asked.term, 2, asked.round))
    assert lone.replica.process_ready(0)


def test_a_follower_that_is_sent_entries_applies_when_the_log_has_them() -> None:
    """The leader waits for those on the disk, and nobody for what is committed. What came without entries is applied at once."""
    lone = Lone(noops(3))
    more = (Entry(4, 1, EntryKind.NOOP, b""),)
    lone.replica.receive("n2", Append("n2", "n1", 1, 2, 3, 1, more, 2))
    lone.replica.process_ready(0)
    assert len(lone.written) == 1
    assert (lone.replica.apply_deferred, lone.applied_indexes) == (True, [])
    lone.replica.resume_apply(0)
    assert (lone.replica.apply_deferred, lone.applied_indexes) == (False, [1, 2])
    lone.entries += more
    lone.persist()
    lone.commit()
    lone.replica.process_ready(0)
    assert (lone.replica.apply_deferred, lone.applied_indexes) == (False, [1, 2, 3, 4])


def written(commands: list[str]) -> Entry:
    """The first entry: a batch of commands of one session."""
    return Entry(1, 1, EntryKind.BATCH, batch([group(b"s" * 16, 1, commands)], 1_000))


@pytest.mark.parametrize("size", [0, 20_000], ids=["small commands", "large payload"])
def test_an_entry_that_takes_long_is_computed_elsewhere(size: int) -> None:
    """The event loop goes on meanwhile; nobody sees half of the entry, and those behind it come after it."""
    commands = ["SET k v" + "v" * size, *["DEL a"] * 10, "SORT l STORE m", "SET l v"]
    lone = Lone([written(commands), *noops(3)[1:]])
    lone.commit()
    for _ in range(3):
        lone.replica.process_ready(0)
        assert lone.applied_indexes == []
        assert lone.replica.machine.read(CountKeys()) == 0
    assert len(lone.jobs) == 1
    lone.run_jobs()
    assert lone.replica.machine.read(CountKeys()) == 0
    lone.replica.process_ready(0)
    assert lone.applied_indexes == [1, 2, 3]
    assert lone.replica.machine.read(CountKeys()) == 2


LONG = written(["SORT l STORE m", "SET a 1"])


@pytest.mark.parametrize("first", [noops(1)[0], LONG], ids=["between entries", "within an entry"])
def test_what_waits_to_be_applied_is_part_of_a_snapshot_that_comes(first: Entry) -> None:
    """A node that still applies an old page gets a snapshot of a newer state: the rest of the page is not applied any more, nor the rest of
    an entry, and what comes after the snapshot is."""
    source = SimDisk(random.Random(2))
    state = StateDirectory(source, ModelEngine(source), snapshot_meta_of)
    machine = KvMachine(state.store)
    for index in range(1, 2 * ENTRIES):
        machine.apply_empty(index, 1)
    checkpoint = state.checkpoint()
    lone = Lone([first, *noops(ENTRIES)[1:]])
    lone.commit()
    lone.replica.process_ready(0)
    applied = lone.applied_indexes[:]
    assert len(applied) < ENTRIES
    assert bool(applied) is (first is not LONG)
    meta = SnapshotMeta(checkpoint.meta.index, 1, MEMBERS)
    staging = lone.state.stage("snapshot", meta, checkpoint.files)
    for number, file in enumerate(checkpoint.files):
        staging.write(number, 0, checkpoint.read(number, 0, file.size))
    staging.finish()
    lone.replica._snapshot_received(InstallSnapshot("n2", "n1", 1, 2, meta), staging)
    lone.replica.process_ready(0)
    lone.run_jobs()
    assert lone.replica.process_ready(0)
    assert lone.applied_indexes == applied
    assert (lone.installed, lone.replica.applied_index) == (1, meta.index)
    after = replace(written(["SET b 1"]), index=meta.index + 1)
    lone.replica.receive("n2", Append("n2", "n1", 1, 7, meta.index, 1, (after,), after.index))
    lone.replica.process_ready(0)
    lone.persist()
    assert lone.applied_indexes == [*applied, after.index]
    assert lone.replica.machine.read(CountKeys()) == 1
    lone.replica.raft.check_invariants()


@pytest.mark.parametrize(("command", "turn"), [("set", ApplyPhase.WRITE), ("rpush", ApplyPhase.COMPUTE)])
def test_of_many_commands_only_plain_sets_are_applied_at_once(command: str, turn: ApplyPhase) -> None:
    """Others take long enough for another thread."""
    payload = batch([group(bytes(16), 1, [f"{command} key{number} {'x' * 100}" for number in range(200)])], 1)
    assert next(KvMachine(MemoryRows()).apply_in_slices(1, 1, payload)) is turn
