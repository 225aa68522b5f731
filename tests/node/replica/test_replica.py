"""The replica passes the core's events on to its log, its listener and its peers."""

from unittest import mock

from structlog.testing import capture_logs

from raftkv.codec.peer_messages import Health
from raftkv.kv.batch import FORMAT_VERSION, Batch, encode_batch
from raftkv.node.replica.interfaces import ReplicaSettings
from raftkv.node.replica.snapshot_transfer import GIVE_UP_MS
from raftkv.raft.messages import Append, AppendRejected, Heartbeat, InstallSnapshot
from raftkv.raft.ready import Role
from raftkv.raft.types import Entry, EntryKind
from tests.node.replica.single_replica import SingleReplica, noops


def test_the_log_tail_stays_marked_as_uncertain_until_an_entry_of_a_new_leader_is_durable():
    node = SingleReplica(noops(3), suspect=5)
    node.clear_uncertain_tail = mock.Mock()
    node.replica.receive("n2", Heartbeat("n2", "n1", 2, 2, 0, 1))
    node.replica.process_ready(0)
    node.persist()
    node.replica.receive("n2", Append("n2", "n1", 2, 2, 3, 1, (Entry(4, 2, EntryKind.NOOP, b""),), 0))
    node.replica.process_ready(0)
    node.clear_uncertain_tail.assert_not_called()
    node.persist()
    node.clear_uncertain_tail.assert_called_once()


def test_an_election_is_reported_to_the_listener_and_counted_once():
    node = SingleReplica(noops(3))
    node.role_changed = mock.Mock()
    reported = []
    node.replica.on_change = lambda: reported.append(node.replica.raft.role)
    with capture_logs() as events:
        node.lead()
    roles = [call.args[0].role for call in node.role_changed.call_args_list]
    assert roles[-3:] == reported[-3:] == [Role.PRE_CANDIDATE, Role.CANDIDATE, Role.LEADER]
    assert node.replica.statistics.elections == 1
    assert {event["log_level"] for event in events} == {"info"}


def test_a_leader_reads_the_entries_that_have_left_its_memory_from_the_log():
    node = SingleReplica(noops(3), tail=())
    node.lead()
    node.replica.receive("n3", AppendRejected("n3", "n1", 2, 3, 3, 0, 0, 0))
    node.replica.process_ready(0)
    node.run_jobs()
    node.replica.process_ready(0)
    appends = [message for to, message in node.sent if to == "n3" and isinstance(message, Append)]
    assert appends[-1].entries[:3] == tuple(noops(3))


def test_a_snapshot_transfer_to_a_silent_peer_ends_after_its_time():
    node = SingleReplica(noops(3))
    node.commit()
    node.persist()
    sender = node.replica._sender
    sender.start(InstallSnapshot("n1", "n2", 1, 1, node.replica.raft.log.begin))
    node.run_jobs()
    node.replica.tick(GIVE_UP_MS // ReplicaSettings().tick_ms)
    assert list(sender.transfers) == ["n2"]
    node.replica.tick(1)
    assert not sender.transfers


def test_a_health_report_has_the_digest_of_the_applied_state():
    node = SingleReplica(noops(3))
    node.commit()
    node.persist()
    node.replica.exchange_health()
    reports = [message for _, message in node.sent if isinstance(message, Health)]
    assert reports[-1].digests[-1] == node.replica.machine.digest_ring.pairs()[-1]
    assert reports[-1].digests[-1][0] == 3


def test_health_reports_of_a_node_that_is_no_member_are_dropped():
    replica = SingleReplica(noops(3)).replica
    for _ in range(2):
        replica.receive("n9", Health((), 0, 3, None, ""))
    assert (replica.raft.dropped["health of no member"], replica.space.writable_peers) == (2, set())


def test_each_applied_batch_is_timed_once():
    payload = encode_batch(Batch(FORMAT_VERSION, 1, 1_000, []))
    node = SingleReplica([Entry(index, 1, EntryKind.BATCH, payload) for index in (1, 2)])
    node.commit()
    node.persist()
    assert (node.replica.applied_index, sum(node.replica.statistics.apply.counts)) == (2, 2)
