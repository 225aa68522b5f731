"""Admission control: large writes queue, small ones pass, and late ones fail with a definite error."""

import pytest

from raftkv.kv.commands.strings import Get
from raftkv.kv.replies import OK, Failure
from raftkv.node.router.frontend.issuer import OVERLOADED
from raftkv.node.router.overload.admission_queue import WRITE_SHED
from tests.node.router.harness import RouterHarness
from tests.node.router.overload.committing import commit_all
from tests.node.router.overload.sessions import once

LONG = "x" * 10_000


def has_concurrent_writers(second: str = f"SET second {LONG}", **settings: int) -> RouterHarness:
    """A leader with clients 1 to 4. The first has a long value under way, which fills the window; the second one that waits."""
    harness = RouterHarness(admission_window=10_000, **settings)
    harness.lead()
    for number in (2, 3, 4):
        harness.router.open(number, "")
    harness.do(f"SET first {LONG}")
    harness.do(second, connection=2)
    return harness


def assert_never_happens(harness: RouterHarness) -> None:
    """The write of the second client leaves nothing behind."""
    commit_all(harness)
    assert harness.replica.machine.read(Get(b"second")) is None
    assert (harness.router.idle, harness.router.counts().queued) == (True, 0)


def test_a_short_write_passes_bulk_that_waits() -> None:
    """A long pipeline is bulk too. Each is let in when that before it has been answered."""
    harness = has_concurrent_writers()
    harness.do(*["SET many 1"] * 50, connection=3)
    harness.do("SET short 1", connection=4)
    assert harness.router.counts().queued == 51
    for answered in ({1, 4}, {1, 4, 2}, {1, 4, 2, 3}):
        harness.commit()
        assert harness.replies.keys() == answered
    assert harness.answers(3) == [OK] * 50


def test_a_short_write_does_not_pass_bulk_of_its_own_connection() -> None:
    """Neither does a blocking pop."""
    harness = has_concurrent_writers()
    harness.do("SET second short", connection=2)
    harness.do("BLPOP second 0", connection=2)
    commit_all(harness)
    assert harness.replica.machine.read(Get(b"second")) == b"short"
    assert [reply.code if isinstance(reply, Failure) else reply for reply in harness.answers(2)] == [
        OK,
        OK,
        "WRONGTYPE",
    ]


def test_short_writes_do_not_shut_out_bulk() -> None:
    """However many of them are under way."""
    harness = has_concurrent_writers()
    for _ in range(100):
        harness.do("SET short 1", connection=3)
    harness.commit(1)
    assert harness.router.counts().queued == 0


def test_session_write_that_would_miss_its_deadline_is_not_started() -> None:
    """It would take the cluster's time, and its client would be told UNCERTAIN. Who came later has the room."""
    harness = has_concurrent_writers(once(f"SET second {LONG}"))
    harness.pass_time(4_100)
    harness.do(f"SET third {LONG}x", connection=3)
    assert_never_happens(harness)
    assert harness.replies == {1: [OK], 2: [WRITE_SHED], 3: [OK]}


@pytest.mark.parametrize(("leads", "code"), [(True, "OVERLOADED"), (False, "CLUSTERDOWN")])
def test_a_session_write_waits_no_longer_than_its_time(leads: bool, code: str) -> None:
    """And its outcome is certain then."""
    harness = has_concurrent_writers(once(f"SET second {LONG}"))
    if not leads:
        harness.follow(None, 2)
    harness.pass_time(5_000)
    [reply] = harness.answers(2)
    assert isinstance(reply, Failure)
    assert reply.code == code
    assert_never_happens(harness)


def test_bulk_of_a_client_who_left_is_dropped() -> None:
    """It has not left the node."""
    harness = has_concurrent_writers()
    harness.router.closed(2)
    assert_never_happens(harness)


def test_bulk_is_refused_by_a_node_that_stops_without_a_leader() -> None:
    """At once, as all that is queued."""
    harness = has_concurrent_writers()
    harness.follow(None, 2)
    harness.router.drain()
    harness.flush()
    assert harness.answers(2) == [Failure("CLUSTERDOWN", "this node is stopping; ask another node")]


def test_bulk_goes_on_under_another_leader() -> None:
    """It is forwarded, one after the other."""
    harness = has_concurrent_writers()
    harness.replica.log.clear()
    harness.follow("n2", 2)
    for number in (1, 2):
        assert harness.answers(number) == []
        harness.commit_groups(*harness.forwarded())
        assert harness.answers(number) == [OK]


def test_large_writes_with_leader_acks_wait_for_no_commit() -> None:
    """What has been answered makes room."""
    harness = RouterHarness(admission_window=10_000)
    harness.lead()
    harness.do("RAFTKV.ACK leader")
    for _ in range(3):
        harness.do(f"SET key {LONG}")
    for answered in (2, 3, 4):
        harness.appended()
        assert harness.answers() == [OK] * answered


def test_large_writes_leave_memory_for_small_requests() -> None:
    """A session write is refused although it would just fit."""
    harness = has_concurrent_writers(max_bytes=31_000)
    assert harness.do(once(f"SET third {LONG}"), connection=3) == [OVERLOADED]
    harness.do("SET short 1", connection=4)
    harness.commit()
    assert harness.answers(4) == [OK]


def test_a_write_delayed_by_an_election_may_use_its_full_timeout() -> None:
    """A cluster that has nothing to do is not overloaded."""
    harness = has_concurrent_writers()
    harness.follow(None, 2)
    harness.pass_time(4_100)
    harness.lead(3)
    commit_all(harness)
    assert harness.replies == {1: [OK], 2: [OK]}


def test_a_leader_that_answers_is_not_blamed_for_overload() -> None:
    """CLUSTERDOWN would send the client to another node."""
    harness = has_concurrent_writers(once(f"SET second {LONG}", 1))
    harness.do(once(f"SET third {LONG * 2}"), connection=3)
    harness.replica.log.clear()
    harness.follow("n2", 2)
    groups = harness.forwarded()
    harness.pass_time(4_500)
    harness.commit_groups(*groups)
    harness.pass_time(500)
    assert harness.answers(3) == [WRITE_SHED]


def test_a_disconnect_does_not_free_the_window_of_a_write_in_flight() -> None:
    """Or clients who give up and come again would fill the log."""
    harness = has_concurrent_writers()
    harness.router.closed(1)
    harness.flush()
    assert harness.router.counts().queued == 1
    commit_all(harness)
    assert harness.answers(2) == [OK]


def test_dropping_an_unsent_write_frees_the_window() -> None:
    """Nobody will ever answer it."""
    harness = RouterHarness(admission_window=10_000)
    harness.router.open(2, "")
    harness.do(f"SET first {LONG}")
    harness.do(f"SET second {LONG}", connection=2)
    harness.router.closed(1)
    harness.lead()
    harness.commit()
    assert harness.answers(2) == [OK]
