"""While the cluster makes progress, the requests of Redis clients wait instead of failing."""

import pytest

from raftkv.kv.replies import OK, Failure
from raftkv.node.router.frontend.transactions import QUEUED
from raftkv.node.router.overload.limits import IDLE_MS
from tests.node.router.harness import RouterHarness
from tests.node.router.overload.committing import commit_all

LONG = "x" * 10_000
CLIENTS = range(2, 32)


def leader(**settings):
    harness = RouterHarness(**settings)
    harness.lead()
    for number in CLIENTS:
        harness.router.open(number, "")
    return harness


def errors(harness):
    return [reply.code for replies in harness.replies.values() for reply in replies if isinstance(reply, Failure)]


@pytest.mark.parametrize(
    "settings",
    [{"admission_window": 1}, {"admission_window": 1, "huge_bytes": 9_000}, {"window_session_batches": 1}, {}],
    ids=["large", "huge", "unsent", "sent"],
)
def test_time_in_a_moving_queue_does_not_count(settings):
    """The last write waits for many timeouts, and the writes exceed the memory budget."""
    harness = leader(max_bytes=100_000, session_batch_commands=1, **settings)
    for number in CLIENTS:
        harness.do(f"SET k {LONG}", connection=number)
    for _ in CLIENTS:
        harness.pass_time(4_000)
        harness.commit(1)
    assert harness.replies == {number: [OK] for number in CLIENTS}


def test_a_queue_that_stops_moving_times_out():
    """One timeout after the last progress, the write in the log is uncertain and the others are refused."""
    harness = leader(admission_window=1)
    for number in (2, 3, 4):
        harness.do(f"SET k {LONG}", connection=number)
    harness.pass_time(4_000)
    harness.commit()
    harness.pass_time(4_999)
    assert errors(harness) == []
    harness.pass_time(1)
    assert errors(harness) == ["UNCERTAIN", "CLUSTERDOWN"]


def test_a_read_waits_while_its_node_applies_a_backlog():
    """That takes several timeouts."""
    harness = leader()
    for _ in range(3):
        harness.do("INCR n", connection=2)
    harness.do("GET n")
    harness.confirm(3)
    for _ in range(3):
        harness.pass_time(4_000)
        harness.commit(1)
    assert harness.answers() == [b"3"]


def test_the_wait_for_all_nodes_begins_at_admission():
    """Otherwise load alone would cause UNDERREPLICATED."""
    harness = leader(admission_window=1)
    harness.replica.elsewhere = {"n3": 0}
    harness.do(f"SET k {LONG}", connection=2)
    harness.do("RAFTKV.ACK all 1000", f"SET k {LONG}")
    harness.pass_time(4_000)
    commit_all(harness)
    assert errors(harness) == []
    harness.pass_time(1_000)
    assert errors(harness) == ["UNDERREPLICATED"]


def test_a_full_node_takes_only_small_requests():
    """Load does not shed what is pipelined after a blocking command either."""
    harness = leader(max_bytes=100_000)
    harness.do("BLPOP q 0", "SET k " + "x" * 1_000)
    for number in CLIENTS:
        harness.do(f"RPUSH q {LONG}", connection=number)
    assert harness.router.front_end.overload.is_full()
    assert harness.router.request_allowance(2) == 0 < harness.router.request_allowance(1)
    commit_all(harness)
    assert not harness.router.front_end.overload.is_full()
    assert (harness.answers()[-1], errors(harness)) == (OK, [])


def test_memory_that_idle_clients_hold_causes_a_refusal():
    """They do not read their replies, so a request could wait forever."""
    harness = leader(max_bytes=100_000)
    for number in CLIENTS[:9]:
        harness.router.output_full(number)
        harness.do(f"SET k {LONG}", connection=number)
    harness.pass_time(20)
    assert not harness.router.front_end.overload.is_full()
    assert harness.do(f"SET k {LONG}")[0].code == "OVERLOADED"


def half_queued_transactions():
    """Return a leader whose clients have each sent two thirds of a transaction, far beyond the budget."""
    harness = leader(max_bytes=100_000)
    for request in ("MULTI", f"SET a {LONG}", f"SET b {LONG}"):
        for number in CLIENTS:
            harness.do(request, connection=number)
    return harness


@pytest.mark.parametrize("first", ["executes", "discards", "disconnects", "idles"])
def test_transactions_wait_for_each_other_without_deadlock(first):
    """Their memory stays bounded, whatever the client with the overdraft does."""
    harness = half_queued_transactions()
    front_end = harness.router.front_end
    others = [number for number in CLIENTS if not front_end.connections.by_id[number].has_overdraft]
    [holder] = set(CLIENTS) - set(others)
    if first == "disconnects":
        harness.router.closed(holder)
    elif first != "idles":
        harness.do("EXEC" if first == "executes" else "DISCARD", connection=holder)
    for number in others:
        harness.do(f"SET c {LONG}", "EXEC", connection=number)
    for _ in range(2 * len(CLIENTS)):
        harness.pass_time(1_000)
        assert front_end.dispatcher.transactions.quota.totals.held_bytes < 150_000
        harness.commit()
    assert [harness.answers(number)[-1] for number in others] == [[OK] * 3] * len(others)


def test_waiting_transactions_fail_without_a_leader():
    """Their clients can try another node."""
    harness = half_queued_transactions()
    harness.follow(None, 2)
    for _ in range(2):
        harness.pass_time(5_000)
    assert set(errors(harness)) == {"CLUSTERDOWN"}


def test_a_transaction_whose_socket_is_not_read_is_not_idle():
    """So it causes no refusal."""
    harness = leader(max_bytes=100_000)
    harness.do("MULTI", f"SET a {LONG * 4}", connection=2)
    harness.pass_time(IDLE_MS)
    harness.router.held_back(2, harness.now_ms)
    assert harness.do("MULTI", f"SET a {LONG * 4}") == [OK, QUEUED]


@pytest.mark.parametrize("has_leader", [True, False])
def test_time_in_the_socket_counts_only_without_a_leader(has_leader):
    """Otherwise the last of many large requests would get CLUSTERDOWN after many timeouts."""
    harness = leader()
    if not has_leader:
        harness.follow(None, 2)
    for _ in range(6):
        harness.router.held_back(1, harness.now_ms)
        harness.pass_time(1_000)
    for _ in range(2):
        harness.do(f"SET k {LONG}")
        harness.pass_time(20)
        assert errors(harness) == ([] if has_leader else ["CLUSTERDOWN"])
