"""Admission control: large writes queue, small ones pass, and late ones fail with a definite error."""

from __future__ import annotations

import pytest

from raftkv.kv.commands.strings import Get
from raftkv.kv.replies import OK, Failure
from raftkv.router.frontend.issuer import OVERLOADED
from raftkv.router.overload.admission_queue import WRITE_SHED
from tests.router.harness import Stand
from tests.router.overload.committing import commit_all

LONG = "x" * 10_000


def has_concurrent_writers(**settings: int) -> Stand:
    """A leader with clients 1 to 4. The first has a long value under way, which fills the window; the second one that waits."""
    stand = Stand(admission_window=10_000, **settings)
    stand.lead()
    for number in (2, 3, 4):
        stand.router.open(number, "")
    stand.do(f"SET first {LONG}")
    stand.do(f"SET second {LONG}", connection=2)
    return stand


def assert_never_happens(stand: Stand) -> None:
    """The write of the second client leaves nothing behind."""
    commit_all(stand)
    assert stand.replica.machine.read(Get(b"second")) is None
    assert (stand.router.idle, stand.router.counts().queued) == (True, 0)


def test_a_short_write_passes_bulk_that_waits() -> None:
    """A long pipeline is bulk too. Each is let in when that before it has been answered."""
    stand = has_concurrent_writers()
    stand.do(*["SET many 1"] * 50, connection=3)
    stand.do("SET short 1", connection=4)
    assert stand.router.counts().queued == 51
    for answered in ({1, 4}, {1, 4, 2}, {1, 4, 2, 3}):
        stand.commit()
        assert stand.replies.keys() == answered
    assert stand.answers(3) == [OK] * 50


def test_a_short_write_does_not_pass_bulk_of_its_own_connection() -> None:
    """Neither does a blocking pop."""
    stand = has_concurrent_writers()
    stand.do("SET second short", connection=2)
    stand.do("BLPOP second 0", connection=2)
    commit_all(stand)
    assert stand.replica.machine.read(Get(b"second")) == b"short"
    assert [reply.code if isinstance(reply, Failure) else reply for reply in stand.answers(2)] == [OK, OK, "WRONGTYPE"]


def test_short_writes_do_not_shut_out_bulk() -> None:
    """However many of them are under way."""
    stand = has_concurrent_writers()
    for _ in range(100):
        stand.do("SET short 1", connection=3)
    stand.commit(1)
    assert stand.router.counts().queued == 0


def test_write_that_would_miss_its_deadline_is_not_started() -> None:
    """It would take the cluster's time, and its client would be told UNCERTAIN. Who came later has the room."""
    stand = has_concurrent_writers()
    stand.pass_time(4_100)
    stand.do(f"SET third {LONG}x", connection=3)
    assert_never_happens(stand)
    assert stand.replies == {1: [OK], 2: [WRITE_SHED], 3: [OK]}


@pytest.mark.parametrize(("leads", "code"), [(True, "OVERLOADED"), (False, "CLUSTERDOWN")])
def test_bulk_waits_no_longer_than_its_time(leads: bool, code: str) -> None:
    """And its outcome is certain then."""
    stand = has_concurrent_writers()
    if not leads:
        stand.follow(None, 2)
    stand.pass_time(5_000)
    [reply] = stand.answers(2)
    assert isinstance(reply, Failure)
    assert reply.code == code
    assert_never_happens(stand)


def test_bulk_of_a_client_who_left_is_dropped() -> None:
    """It has not left the node."""
    stand = has_concurrent_writers()
    stand.router.closed(2)
    assert_never_happens(stand)


def test_bulk_is_refused_by_a_node_that_stops_without_a_leader() -> None:
    """At once, as all that is queued."""
    stand = has_concurrent_writers()
    stand.follow(None, 2)
    stand.router.drain()
    stand.flush()
    assert stand.answers(2) == [Failure("CLUSTERDOWN", "this node is stopping; ask another node")]


def test_bulk_goes_on_under_another_leader() -> None:
    """It is forwarded, one after the other."""
    stand = has_concurrent_writers()
    stand.replica.log.clear()
    stand.follow("n2", 2)
    for number in (1, 2):
        assert stand.answers(number) == []
        stand.commit_groups(*stand.forwarded())
        assert stand.answers(number) == [OK]


def test_large_writes_with_leader_acks_wait_for_no_commit() -> None:
    """What has been answered makes room."""
    stand = Stand(admission_window=10_000)
    stand.lead()
    stand.do("RAFTKV.ACK leader")
    for _ in range(3):
        stand.do(f"SET key {LONG}")
    for answered in (2, 3, 4):
        stand.appended()
        assert stand.answers() == [OK] * answered


def test_large_writes_leave_memory_for_small_requests() -> None:
    """It is refused although it would just fit."""
    stand = has_concurrent_writers(max_bytes=30_500)
    assert stand.do(f"SET third {LONG}", connection=3) == [OVERLOADED]
    stand.do("SET short 1", connection=4)
    stand.commit()
    assert stand.answers(4) == [OK]


def test_a_write_delayed_by_an_election_may_use_its_full_timeout() -> None:
    """A cluster that has nothing to do is not overloaded."""
    stand = has_concurrent_writers()
    stand.follow(None, 2)
    stand.pass_time(4_100)
    stand.lead(3)
    commit_all(stand)
    assert stand.replies == {1: [OK], 2: [OK]}


def test_a_leader_that_answers_is_not_blamed_for_overload() -> None:
    """CLUSTERDOWN would send the client to another node."""
    stand = has_concurrent_writers()
    stand.do(f"SET third {LONG * 2}", connection=3)
    stand.replica.log.clear()
    stand.follow("n2", 2)
    groups = stand.forwarded()
    stand.pass_time(4_500)
    stand.commit_groups(*groups)
    stand.pass_time(500)
    assert stand.answers(3) == [WRITE_SHED]


def test_a_disconnect_does_not_free_the_window_of_a_write_in_flight() -> None:
    """Or clients who give up and come again would fill the log."""
    stand = has_concurrent_writers()
    stand.router.closed(1)
    stand.flush()
    assert stand.router.counts().queued == 1
    commit_all(stand)
    assert stand.answers(2) == [OK]


def test_dropping_an_unsent_write_frees_the_window() -> None:
    """Nobody will ever answer it."""
    stand = Stand(admission_window=10_000)
    stand.router.open(2, "")
    stand.do(f"SET first {LONG}")
    stand.do(f"SET second {LONG}", connection=2)
    stand.router.closed(1)
    stand.lead()
    stand.commit()
    assert stand.answers(2) == [OK]
