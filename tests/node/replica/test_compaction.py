"""When the replica flushes its state, compacts its log, and frees the space of another group's keys."""

from unittest import mock

from raftkv.errors import DiskFull
from raftkv.node.replica.compaction import PAUSE_TICKS, Compaction
from raftkv.node.replica.interfaces import ReplicaSettings
from tests.node.replica.single_replica import SingleReplica, noops


def follow(node, ticks):
    for _ in range(ticks):
        node.commit()
        node.tick(1)
        node.run_jobs()


def test_every_flush_that_finds_no_space_is_followed_by_a_pause():
    node = SingleReplica(noops(10), settings=ReplicaSettings(compact_entries=8))
    node.state.flush = mock.Mock(side_effect=DiskFull("no space"))
    follow(node, 5 * PAUSE_TICKS // 2)
    assert node.state.flush.call_count == 3


def test_compacted_entries_count_towards_the_limit_once_their_segment_can_be_deleted():
    settings = ReplicaSettings(compact_bytes=1_000)
    node = SingleReplica(noops(40), settings=settings)
    node.size_bytes = 1_200
    follow(node, 3 * settings.heartbeat_ticks)
    assert node.replica.raft.log.begin.index == 30
    node.segments = 2
    follow(node, settings.heartbeat_ticks)
    assert node.replica.raft.log.begin.index == 38


def test_the_space_of_swept_keys_is_freed_only_once_the_store_serves():
    node, replica, state = SingleReplica(noops(1)), mock.Mock(), mock.Mock()
    replica.raft, replica.statistics, replica.machine.applied_index = node.replica.raft, node.replica.statistics, 0
    compaction = Compaction(replica, node, state, node, ReplicaSettings(), mock.Mock(), node.replica.space)
    erasures = []
    for serves, swept in ((True, b"key"), (False, None), (True, None), (True, None)):
        replica.ready_to_serve, replica.machine.swept = serves, swept
        compaction.if_due(0)
        erasures.append(state.store.erase_deleted.call_count)
    assert erasures == [0, 0, 1, 1]
