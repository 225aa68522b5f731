"""An idle node checks its disk and reports its health less often."""

from collections.abc import Callable

import pytest

from raftkv.codec.peer_messages import Health
from raftkv.kv.batch import FORMAT_VERSION, Batch, encode_batch
from raftkv.node.replica.interfaces import ReplicaSettings
from raftkv.node.replica.replica import IDLE_CHECK_MS
from raftkv.raft.messages import Append
from raftkv.raft.types import Entry, EntryKind
from tests.node.replica.single_replica import SingleReplica

SETTINGS = ReplicaSettings()
HEARTBEATS = IDLE_CHECK_MS // (SETTINGS.heartbeat_ticks * SETTINGS.tick_ms)
"""The number of heartbeats between the checks of an idle node."""


def _entry(index: int) -> Entry:
    return Entry(index, 1, EntryKind.BATCH, encode_batch(Batch(FORMAT_VERSION, 1, 1_000, [])))


def _looks(node: SingleReplica) -> bool:
    """The leader's heartbeat comes, and the time of one passes; whether the node told its health."""
    node.sent.clear()
    node.commit()
    node.replica.process_ready(0)
    node.tick(SETTINGS.heartbeat_ticks)
    return any(isinstance(value, Health) for _, value in node.sent)


def _idle_replica() -> SingleReplica:
    """A follower that has just looked."""
    node = SingleReplica([_entry(1)])
    assert _looks(node)
    return node


def test_a_node_looks_now_and_then() -> None:
    """Others hear of its clock, and a disk that fills is noticed."""
    node = _idle_replica()
    assert [_looks(node) for _ in range(2 * HEARTBEATS)] == 2 * [*[False] * (HEARTBEATS - 1), True]


@pytest.mark.parametrize(
    "happen",
    [
        lambda node: node.replica.receive("n2", Append("n2", "n1", 1, 2, 1, 1, (_entry(2),), 1)),
        lambda node: node.replica.receive("n3", Health((), 0, 0, None, "", refusing_writes="its disk is full")),
    ],
    ids=["a write", "a peer without space"],
)
def test_activity_ends_the_idle_interval(happen: Callable[[SingleReplica], None]) -> None:
    """For one look."""
    node = _idle_replica()
    happen(node)
    assert [_looks(node), _looks(node)] == [True, False]


def test_a_node_without_space_is_never_idle() -> None:
    """And tells at once when it has some again."""
    node = _idle_replica()
    node.replica.log_full(True)
    assert [_looks(node), _looks(node)] == [True, True]
    node.replica.log_full(False)
    assert [_looks(node), _looks(node)] == [True, False]
