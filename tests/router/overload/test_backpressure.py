"""A client with unread replies gets no more until it reads, and does not delay other clients."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftkv.kv.replies import OK, Failure, Reply, Simple
from raftkv.router.replicated import reads
from tests.router.harness import Stand

STOPPING = Failure("CLUSTERDOWN", "this node is stopping; ask another node")


def with_value(size: int = 1000, **settings: int) -> Stand:
    """A stand that leads, with clients 1 and 2, whose machine holds a value of `size` bytes."""
    stand = Stand(**settings)
    stand.router.open(2, "")
    stand.lead()
    stand.do("SET a " + "x" * size)
    stand.commit()
    stand.replies.clear()
    return stand


def settle(stand: Stand) -> None:
    """Let happen what happens by itself: turns that were asked for, read rounds, commits."""
    while stand.wakes or stand.replica.contexts or stand.replica.applied_index < len(stand.replica.log):
        stand.wakes = 0
        stand.confirm()
        stand.commit()


def test_nothing_is_read_for_a_client_who_does_not_read(monkeypatch: pytest.MonkeyPatch) -> None:
    """Its reads wait, those that are behind a write too, and others are served; when it has read, they go on by themselves."""
    monkeypatch.setattr(reads, "READ_BYTES_PER_CLIENT", 1)
    stand = with_value()
    stand.do("GET a", "GET a", "SET a 1", "GET a")
    stand.confirm()
    assert len(stand.answers()) == 1
    stand.router.output_full(1)
    settle(stand)
    assert len(stand.answers()) == 1
    stand.do("GET a", connection=2)
    settle(stand)
    assert len(stand.answers(2)) == 1
    stand.router.output_drained(1)
    settle(stand)
    assert stand.answers() == [b"x" * 1000, b"x" * 1000, OK, b"1"]


def test_the_time_of_a_read_ends_when_the_state_is_there(monkeypatch: pytest.MonkeyPatch) -> None:
    """What waits for its own client is not late, however long it takes."""
    monkeypatch.setattr(reads, "READ_BYTES_PER_CLIENT", 1)
    stand = with_value(timeout_ms=1000)
    stand.do("GET a", "GET a")
    stand.ask("GET a")
    stand.confirm()
    stand.router.output_full(1)
    stand.confirm()
    for _ in range(5):
        stand.pass_time(900)
    stand.router.output_drained(1)
    settle(stand)
    assert stand.answers() == [b"x" * 1000] * 3


def test_a_client_has_one_read_budget_per_iteration(monkeypatch: pytest.MonkeyPatch) -> None:
    """However many pieces its pipeline came in."""
    monkeypatch.setattr(reads, "READ_BYTES_PER_CLIENT", 3500)
    stand = with_value()
    for _ in range(5):
        stand.ask("GET a", "GET a")
    stand.flush()
    stand.confirm()
    counts = [len(stand.answers())]
    while counts[-1] < 10:
        stand.flush()
        counts.append(len(stand.answers()))
    assert counts == [4, 8, 10]


def asked_by(clients: range, *lines: str) -> Stand:
    """Each of `clients` has asked for `lines`, and the first turn of their reads is over."""
    stand = with_value()
    for client in clients:
        if client > 2:
            stand.router.open(client, "")
        stand.ask(*lines, connection=client)
    stand.flush()
    stand.confirm()
    return stand


def test_all_clients_together_have_one_too(monkeypatch: pytest.MonkeyPatch) -> None:
    """Who got nothing in a turn of the loop is first in the next, so that everybody goes on."""
    monkeypatch.setattr(reads, "READ_BYTES_PER_CLIENT", 1)
    monkeypatch.setattr(reads, "READ_BYTES_PER_ITERATION", 2500)
    clients = range(1, 6)
    stand = asked_by(clients, "GET a", "GET a")
    assert [len(stand.answers(client)) for client in clients] == [1, 1, 1, 0, 0]
    stand.flush()
    assert [len(stand.answers(client)) for client in clients] == [2, 1, 1, 1, 1]
    settle(stand)
    assert [len(stand.answers(client)) for client in clients] == [2] * 5


def test_fast_path_reads_count_against_the_budget(monkeypatch: pytest.MonkeyPatch) -> None:
    """They go a way of their own, on which a turn has no more time."""
    monkeypatch.setattr(reads, "READ_BYTES_PER_ITERATION", 2500)
    clients = range(1, 6)
    stand = asked_by(clients, "GET a")
    assert [len(stand.answers(client)) for client in clients] == [1, 1, 1, 0, 0]
    stand.flush()
    assert [len(stand.answers(client)) for client in clients] == [1] * 5


def test_a_node_that_stops_does_not_wait_for_who_does_not_read() -> None:
    """What waits for it to read is refused, so that it may ask another node for it."""
    stand = with_value()
    stand.router.output_full(1)
    stand.ask("GET a")
    stand.ask("SET a 1")
    settle(stand)
    assert not stand.router.drain()
    stand.flush()
    assert stand.router.drain()
    assert stand.answers() == [STOPPING, STOPPING]


ACTIONS = st.lists(
    st.tuples(
        st.integers(1, 2), st.sampled_from(["ask", "ask", "full", "drained", "events", "second"]), st.integers(0, 5)
    ),
    max_size=30,
)


@given(ACTIONS)
def test_a_client_that_eventually_reads_is_answered(actions: list[tuple[int, str, int]]) -> None:
    """Whenever clients stop reading and go on: in the end each has the replies to all it asked for, in their order."""
    stand = with_value(size=3)
    expected: dict[int, list[Reply]] = {1: [], 2: []}
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(reads, "READ_BYTES_PER_CLIENT", 40)
        patch.setattr(reads, "READ_BYTES_PER_ITERATION", 60)
        for client, action, number in actions:
            if action == "ask":
                lines = [f"SET k{client} {number}", *[f"GET k{client}"] * number, "PING", "GET a", "GET a"]
                stand.ask(*lines, connection=client)
                expected[client] += [OK, *[b"%d" % number] * number, Simple("PONG"), b"xxx", b"xxx"]
            elif action == "full":
                stand.router.output_full(client)
            elif action == "drained":
                stand.router.output_drained(client)
            elif action == "events":
                settle(stand)
            else:
                stand.pass_time(1000)
                settle(stand)
        for client in (1, 2):
            stand.router.output_drained(client)
        settle(stand)
    for client, replies in expected.items():
        assert stand.answers(client) == replies
    assert stand.router.idle


def test_parked_reads_add_no_work_to_an_iteration(monkeypatch: pytest.MonkeyPatch) -> None:
    """They are not looked at until it has read, and are counted all the same."""
    stand = with_value()
    for _ in range(100):
        stand.ask("GET a", "GET a")
    stand.router.output_full(1)
    stand.flush()
    settle(stand)
    with monkeypatch.context() as patch:
        patch.setattr(reads.ReadRun, "may_run", property(lambda _: pytest.fail("a read that waits was looked at")))
        stand.flush()
    assert stand.router.counts().reads == 200
    stand.router.output_drained(1)
    settle(stand)
    assert len(stand.answers()) == 200


def test_a_short_read_does_not_wait_for_long_ones_that_came_with_it(monkeypatch: pytest.MonkeyPatch) -> None:
    """Where there is a line, a client who read little last time is not sent to its end by those who ask for much again."""
    monkeypatch.setattr(reads, "READ_BYTES_PER_ITERATION", 2_000)
    stand = with_value()
    for number in range(3, 23):
        stand.router.open(number, "")
        stand.ask("GET a", connection=number)
    stand.flush()
    stand.confirm()
    for number in list(stand.replies):
        stand.ask("GET a", connection=number)
    stand.do("GET nothing")
    stand.confirm()
    assert stand.answers() == [None]
