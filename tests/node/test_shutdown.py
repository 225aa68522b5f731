"""A stopping node answers the requests that it has accepted."""

from types import SimpleNamespace
from unittest.mock import Mock

from raftkv.embedded.run import STOP_SECONDS
from raftkv.kv.replies import OK
from raftkv.node.router.frontend.stopping import FINISH_MS, STOPPING
from raftkv.node.shutdown import DRAIN_TIMEOUT_MS, HANDOVER_TIMEOUT_MS, TRANSFER_AFTER_MS, GracefulShutdown
from raftkv.raft import Role
from raftkv.server.backup.uploader import FINISH_S
from raftkv.server.server import CLOSE_STORAGE_SECONDS
from tests.node.router.harness import RouterHarness

CLIENTS = range(2, 12)


def stop(*, commits):
    """Stop a leader whose queued writes would take 1 s each. Return the replies and the duration."""
    harness = RouterHarness(admission_window=1, timeout_ms=60_000)
    harness.lead()
    for number in CLIENTS:
        harness.router.open(number, "")
        harness.do("SET k " + "x" * 10_000, connection=number)
    shutdown = GracefulShutdown(Mock(), Mock(monotonic_ms=lambda: harness.now_ms), Mock(), harness.router)
    for elapsed_ms in range(0, 20_000, 250):
        shutdown.poll()
        if shutdown.finished:
            break
        harness.pass_time(250)
        if commits and elapsed_ms % 1_000 == 750:
            harness.commit()
    return [harness.answers(number) for number in CLIENTS], elapsed_ms


def test_writes_continue_for_the_whole_drain_and_the_rest_is_refused():
    assert stop(commits=True) == ([[OK]] * 6 + [[STOPPING]] * 4, 6_000)


def test_a_hung_disk_does_not_prolong_the_drain():
    assert stop(commits=False) == ([[]] + [[STOPPING]] * 9, DRAIN_TIMEOUT_MS + 250)


def stopping_leader():
    """Return a leader with a write in flight, the poll of its shutdown, and a mock of its leadership transfer."""
    harness = RouterHarness(timeout_ms=60_000)
    harness.lead()
    harness.do("INCR n")
    replica = Mock(raft=Mock(role=Role.LEADER, view=Mock(voting=["n2"])))
    shutdown = GracefulShutdown(Mock(), Mock(monotonic_ms=lambda: harness.now_ms), replica, harness.router)
    shutdown.poll()
    return harness, shutdown.poll, replica.transfer_leadership


def test_a_leader_answers_the_last_write_that_it_serves_before_its_transfer():
    """go-redis's Sentinel client would resend that write to the next leader."""
    harness, poll, transfer = stopping_leader()
    harness.pass_time(FINISH_MS - 1)
    harness.do("INCR n")
    for _ in range(2):
        poll()
        harness.pass_time(100)
    transfer.assert_not_called()
    harness.commit()
    poll()
    assert harness.answers() == [1, 2]
    transfer.assert_called_once()


def test_a_leader_serves_no_write_during_its_transfer():
    harness, poll, transfer = stopping_leader()
    harness.router.open(2, "", SimpleNamespace(input_bytes=1))
    harness.commit()
    poll()
    transfer.assert_called_once()
    assert harness.do("INCR n", connection=2) == [STOPPING]


def test_a_write_that_never_commits_does_not_prevent_the_transfer():
    harness, poll, transfer = stopping_leader()
    harness.pass_time(TRANSFER_AFTER_MS + 1)
    poll()
    transfer.assert_called_once()


def test_a_write_that_is_still_arriving_after_the_drain_is_refused():
    harness = RouterHarness()
    harness.lead()
    harness.router.open(2, "", SimpleNamespace(input_bytes=1, preceding_bytes=0))
    GracefulShutdown(Mock(), Mock(monotonic_ms=lambda: harness.now_ms), Mock(), harness.router).poll()
    assert harness.do("INCR n", connection=2) == [STOPPING]


def test_a_voter_asks_to_leave_after_a_drain_that_has_timed_out():
    """Without a leader, the requests in flight outlast the drain."""
    harness = RouterHarness(timeout_ms=60_000)
    harness.lead()
    harness.do("INCR n")
    runtime, replica = Mock(monotonic_ms=lambda: harness.now_ms), Mock()
    shutdown = GracefulShutdown(Mock(), runtime, replica, harness.router, lambda now_ms: False)
    for elapsed_ms in range(0, HANDOVER_TIMEOUT_MS + 1, 1_000):
        shutdown.poll()
        assert shutdown.finished == (elapsed_ms == HANDOVER_TIMEOUT_MS)
        harness.pass_time(1_000)
    assert replica.events.warning.call_args_list[0].args == ("handover_incomplete",)


def test_an_embedded_node_is_given_the_time_for_its_whole_shutdown():
    """Otherwise `close` would blame the disk, or the program would exit before the last upload."""
    assert STOP_SECONDS > HANDOVER_TIMEOUT_MS / 1000 + FINISH_S + CLOSE_STORAGE_SECONDS
