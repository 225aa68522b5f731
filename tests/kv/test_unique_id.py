"""The first entry of version 3 gives a cluster its unique id."""

from raftkv.kv.batch import FORMAT_VERSION, Batch, encode_batch
from raftkv.kv.state_machine import KvMachine
from tests.node.router.memory_store import MemoryRows


def unique_ids(configuration, *versions):
    """Return the unique id after each batch of these versions, and once more after a restart."""
    store = MemoryRows()
    machine, found = KvMachine(store), []
    machine.apply_empty(1, 1, configuration)
    for index, version in enumerate(versions, 2):
        machine.apply(index, 1, encode_batch(Batch(FORMAT_VERSION, version, 1_000 + index, [])))
        found.append(machine.unique_id)
    return [*found, KvMachine(store).unique_id]


def test_the_id_appears_with_version_3_and_stays():
    """Older versions store none, so their states are unchanged."""
    first, second, raised, later, restarted = unique_ids(b"members", 1, 2, 3, 3)
    assert first == second == b""
    assert len(raised) == 16
    assert raised == later == restarted


def test_other_members_give_another_id():
    """The configuration holds their random incarnations. All replicas of one log compute the same id."""
    assert unique_ids(b"members", 3) == unique_ids(b"members", 3) != unique_ids(b"others", 3)
