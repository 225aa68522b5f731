"""The order of the commands of a connection, and of their replies."""

from raftkv.errors import Busy
from raftkv.kv.replies import OK, Failure, Simple
from tests.node.router.harness import RouterHarness

PONG = Simple("PONG")
SYNTAX = Failure("ERR", "syntax error")


def test_a_run_of_writes_is_issued_together() -> None:
    """Pipelined writes share one group, without waiting for one another."""
    harness = RouterHarness()
    harness.lead()
    assert harness.do("SET a 1", "SET b 2", "INCR a") == []
    (batch,) = harness.batches()
    assert [(group.first, group.count) for group in batch.session_batches] == [(1, 3)]
    harness.commit()
    assert harness.answers() == [OK, OK, 2]


def test_a_read_waits_for_the_writes_before_it() -> None:
    """A pipelined read is not even asked before the write before it has been answered."""
    harness = RouterHarness()
    harness.lead()
    assert harness.do("SET a 1", "GET a") == []
    assert harness.replica.contexts == []
    harness.commit()
    assert harness.answers() == [OK, b"1"]


def test_a_read_of_a_forwarding_node_waits_for_the_writes_before_it() -> None:
    """A write and a read of one connection are never in flight together (rule connection-order)."""
    harness = RouterHarness()
    harness.follow()
    harness.do("SET a 1", "GET a")
    groups = harness.forwarded()
    assert len(groups) == 1
    harness.commit_groups(*groups)
    assert harness.answers() == [OK, b"1"]


def test_a_write_waits_for_the_reads_before_it() -> None:
    """A read does not see the effect of a write that was sent after it."""
    harness = RouterHarness()
    harness.lead()
    assert harness.do("GET a", "GET b", "SET a 1") == []
    assert harness.batches() == []
    harness.confirm()
    assert harness.answers() == [None, None]
    harness.commit()
    assert harness.answers() == [None, None, OK]


def test_reads_of_a_run_share_a_round() -> None:
    """Pipelined reads need one read index."""
    harness = RouterHarness()
    harness.lead()
    harness.do("GET a", "EXISTS a", "GET b")
    assert len(harness.replica.contexts) == 1
    harness.confirm()
    assert harness.answers() == [None, 0, None]


def test_commands_of_the_connection_wait_for_everything_before_them() -> None:
    """READWRITE is answered at its turn, and what follows it waits for it too."""
    harness = RouterHarness()
    harness.lead()
    assert harness.do("SET a 1", "READWRITE", "SET b 2") == []
    assert sum(group.count for batch in harness.batches() for group in batch.session_batches) == 1
    harness.commit()
    assert harness.answers() == [OK, OK]
    harness.commit()
    assert harness.answers() == [OK, OK, OK]


def test_an_error_waits_for_the_replies_before_it() -> None:
    """A request that is wrong is answered at once, but its reply leaves after those before it, and nothing waits for it."""
    harness = RouterHarness()
    harness.lead()
    assert harness.do("SET a 1", "SET a 1 NONSENSE", "INCR a") == []
    harness.commit()
    assert harness.answers() == [OK, SYNTAX, 2]


def test_replies_of_an_event_leave_together() -> None:
    """All the replies of a connection that one event makes are one call."""
    harness = RouterHarness()
    harness.lead()
    harness.do("PING", "ECHO x", "NONSENSE", "PING y")
    assert [len(replies) for _, replies, _, _ in harness.deliveries] == [4]


def test_replies_are_delivered_in_request_order() -> None:
    """Of two groups of one connection, the replies of the first leave while the second is on its way."""
    harness = RouterHarness(session_batch_commands=2)
    harness.follow()
    harness.do("INCR a", "INCR a", "INCR a", "INCR a", "INCR a")
    first, second, third = harness.forwarded()
    harness.commit_groups(first)
    assert harness.answers() == [1, 2]
    harness.commit_groups(second, third)
    assert harness.answers() == [1, 2, 3, 4, 5]


def test_connections_do_not_wait_for_one_another() -> None:
    """A read of one connection does not wait for the writes of another."""
    harness = RouterHarness()
    harness.lead()
    harness.router.open(2, "")
    harness.ask("SET a 1")
    assert harness.do("GET a", connection=2) == []
    harness.confirm()
    assert harness.answers(2) == [None]
    assert harness.answers(1) == []


def test_hello_changes_how_later_replies_are_written() -> None:
    """The replies before HELLO leave in the old version of the protocol, its own and later ones in the new."""
    harness = RouterHarness()
    harness.lead()
    harness.do("SET a 1", "PING", "HELLO 3", "PING", "HELLO 2", "PING")
    harness.commit()
    assert [(len(replies), protocol) for _, replies, protocol, _ in harness.deliveries] == [(2, 2), (2, 3), (2, 2)]


def test_quit_ends_the_connection_after_the_replies_before_it() -> None:
    """What follows QUIT is not executed; what came before it is answered first."""
    harness = RouterHarness()
    harness.lead()
    harness.do("SET a 1", "QUIT", "SET b 2")
    harness.commit()
    assert harness.deliveries == [(1, [OK, OK], 2, True)]
    harness.do("SET c 3")
    harness.router.closed(1)
    assert len(harness.batches()) == 1
    assert harness.router.idle


def test_later_submissions_queue_behind_earlier_ones() -> None:
    """Requests that arrive while others wait keep their order across submissions."""
    harness = RouterHarness()
    harness.lead()
    harness.do("SET a 1", "GET a")
    harness.do("INCR a")
    harness.do("GET a", "PING")
    for _ in range(4):
        harness.commit()
        harness.confirm()
    assert harness.answers() == [OK, b"1", 2, b"2", PONG]


def test_a_blind_write_may_follow_writes_that_are_not_answered() -> None:
    """Writes of later submissions join those on their way, in order."""
    harness = RouterHarness()
    harness.follow()
    harness.do("INCR a")
    harness.do("INCR a")
    groups = harness.forwarded()
    assert [group.first for group in groups] == [1, 2]
    harness.commit_groups(*groups)
    assert harness.answers() == [1, 2]


def test_each_request_of_a_pipeline_has_its_own_time() -> None:
    """Reads and writes that alternate wait for each other. As long as they are answered in turn, none is late, however long all take."""
    harness = RouterHarness(timeout_ms=1000, logged_elements=1)
    harness.lead()
    harness.do(*["INCR a", "GETRANGE a 0 -1"] * 10)
    for number in range(1, 11):
        harness.pass_time(400)
        harness.commit()
        harness.pass_time(400)
        harness.confirm()
        assert harness.answers() == [reply for each in range(1, number + 1) for reply in (each, b"%d" % each)]


def test_requests_after_a_late_request_get_no_extra_time() -> None:
    """When a request is late, those of the same pipeline are refused with it: no progress means one timeout, not one for each."""
    harness = RouterHarness(timeout_ms=1000)
    harness.lead()
    harness.do(*["INCR a", "GETRANGE a 0 -1"] * 10)
    harness.pass_time(900)
    harness.replica.refusal = Busy("too much is in flight")
    harness.commit()
    harness.pass_time(900)
    assert harness.answers() == [1, b"1"]
    harness.pass_time(100)
    failures = harness.answers()[2:]
    assert [reply.code for reply in failures if isinstance(reply, Failure)] == ["CLUSTERDOWN"] * 18
