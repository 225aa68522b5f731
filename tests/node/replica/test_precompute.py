"""An entry is computed while it waits for its commit, and leaves no trace unless it is committed."""

from contextlib import closing
from pathlib import Path
from unittest import mock

import pytest

from raftkv.errors import UnknownFormat
from raftkv.kv.commands.strings import Get
from raftkv.kv.state_machine import ApplyPhase, KvMachine
from raftkv.kv.versions import MACHINE_VERSION
from raftkv.raft.messages import Append
from raftkv.raft.types import Entry, EntryKind
from raftkv.storage.state.rocksdb import RocksStore
from tests.kv.driver import SESSION, Driver, batch, group, rows_of
from tests.node.replica.single_replica import SingleReplica

WRITES = (
    "SET k v PX 50", "ZPOPMIN z 3", "ZADD z -1 low", "INCR n", "HSET h f v", "HPEXPIRE h 20 FIELDS 1 f", "LPUSH l a",
    "XADD x * f v", "RAFTKV.SESSION " + "ab" * 16, "SWAPDB 0 1", "SWAPDB 0 1", "ZPOPMAX z", "DEL z", "FLUSHALL",
)  # fmt: skip
FILL = "ZADD z " + " ".join(f"{number} m{number}" for number in range(200))


def entry(*requests: str, term: int = 1, version: int = MACHINE_VERSION) -> Entry:
    return Entry(1, term, EntryKind.BATCH, batch([group(SESSION, 1, requests)], 1_000, version))


def waiting_with(uncommitted: Entry) -> SingleReplica:
    single = SingleReplica([uncommitted])
    single.replica.process_ready(0)
    single.replica.precompute()
    return single


def commit(single: SingleReplica) -> None:
    single.commit()
    single.replica.process_ready(0)
    single.run_jobs()
    single.replica.process_ready(0)


@pytest.mark.parametrize("other", ["DEL a", "COPY a b"], ids=["quick", "slow"])
def test_an_entry_is_computed_once_and_visible_only_after_its_commit(other: str) -> None:
    """The wait does not count as time spent on applying."""
    single = waiting_with(entry("SET k v", other))
    replica = single.replica
    assert (rows_of(single.state.store), single.applied_indexes, len(single.jobs)) == ([], [], 0)
    clock = replica.statistics.clock
    replica.statistics.clock = lambda: clock() + 1e6
    with mock.patch.object(KvMachine, "apply_in_slices", side_effect=AssertionError):
        replica.precompute()
        commit(single)
    assert (replica.machine.read(Get(b"k")), single.applied_indexes) == (b"v", [1])
    assert replica.statistics.apply.seconds < 1e6


def test_the_entry_of_a_new_leader_replaces_the_computed_one() -> None:
    """Both have the same index."""
    single = waiting_with(entry("SET k lost"))
    single.replica.receive("n3", Append("n3", "n1", 2, 3, 0, 0, (entry("SET k kept", term=2),), 1))
    single.replica.process_ready(0)
    single.persist()
    single.replica.resume_apply(0)
    assert single.replica.machine.read(Get(b"k")) == b"kept"


def test_only_a_committed_entry_stops_the_node() -> None:
    """An entry of a newer release may still be replaced."""
    single = waiting_with(entry("SET k v", version=MACHINE_VERSION + 1))
    with pytest.raises(UnknownFormat):
        commit(single)


@pytest.mark.parametrize("version", [2, MACHINE_VERSION])
def test_abandoned_entries_change_no_later_result(version: int) -> None:
    """Replies, notifications, digests, counters and the next expiry equal those of a machine that saw none."""
    plain, disturbed = Driver(version=version), Driver(version=version)
    plain.machine.local.notification_flags = disturbed.machine.local.notification_flags = "AKE"
    for number, request in enumerate((FILL, *WRITES), 1):
        now_ms = plain.now_ms + 10 * number
        for lost in WRITES:
            payload = batch([group(SESSION, number, [lost])], now_ms + 1_000)
            assert ApplyPhase.WRITE in disturbed.machine.apply_in_slices(number, 1, payload)
        payload = batch([group(SESSION, number, [request])], now_ms, version)
        expected, found = (
            (one.apply(payload), one.machine.position, one.machine.local, one.machine.next_expiry_ms)
            for one in (plain, disturbed)
        )
        assert found == expected


def test_a_computed_entry_does_not_keep_the_store_locked(tmp_path: Path) -> None:
    """An open iterator would, and an embedded node could then not start again."""
    with closing(RocksStore(tmp_path / "store")) as store:
        driver = Driver(store)
        driver.write(FILL)
        waiting = [driver.machine.apply_in_slices(2, 1, batch([group(SESSION, 2, [one])], 0)) for one in WRITES]
        assert all(map(next, waiting))
    RocksStore(tmp_path / "store").close()
