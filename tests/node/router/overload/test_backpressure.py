"""A client with unread replies gets no more until it reads, and does not delay other clients."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftkv.kv.replies import OK, Failure, Reply, Simple
from raftkv.node.router.replicated import read_execution
from tests.node.router.harness import RouterHarness

STOPPING = Failure("CLUSTERDOWN", "this node is stopping; ask another node")


def with_value(size: int = 1000, **settings: int) -> RouterHarness:
    """A harness that leads, with clients 1 and 2, whose machine holds a value of `size` bytes."""
    harness = RouterHarness(**settings)
    harness.router.open(2, "")
    harness.lead()
    harness.do("SET a " + "x" * size)
    harness.commit()
    harness.replies.clear()
    return harness


def settle(harness: RouterHarness) -> None:
    """Let happen what happens by itself: turns that were asked for, read rounds, commits."""
    while harness.wakes or harness.replica.contexts or harness.replica.applied_index < len(harness.replica.log):
        harness.wakes = 0
        harness.confirm()
        harness.commit()


def test_nothing_is_read_for_a_client_who_does_not_read(monkeypatch: pytest.MonkeyPatch) -> None:
    """A slow client's reads are parked while others are served, and resume when it has read its replies."""
    monkeypatch.setattr(read_execution, "READ_BYTES_PER_CLIENT", 1)
    harness = with_value()
    harness.do("GET a", "GET a", "SET a 1", "GET a")
    harness.confirm()
    assert len(harness.answers()) == 1
    harness.router.output_full(1)
    settle(harness)
    assert len(harness.answers()) == 1
    harness.do("GET a", connection=2)
    settle(harness)
    assert len(harness.answers(2)) == 1
    harness.router.output_drained(1)
    settle(harness)
    assert harness.answers() == [b"x" * 1000, b"x" * 1000, OK, b"1"]


def test_the_time_of_a_read_ends_when_the_state_is_there(monkeypatch: pytest.MonkeyPatch) -> None:
    """A read that waits only for its own client to receive replies never times out."""
    monkeypatch.setattr(read_execution, "READ_BYTES_PER_CLIENT", 1)
    harness = with_value(timeout_ms=1000)
    harness.do("GET a", "GET a")
    harness.ask("GET a")
    harness.confirm()
    harness.router.output_full(1)
    harness.confirm()
    for _ in range(5):
        harness.pass_time(900)
    harness.router.output_drained(1)
    settle(harness)
    assert harness.answers() == [b"x" * 1000] * 3


def test_a_client_has_one_read_budget_per_iteration(monkeypatch: pytest.MonkeyPatch) -> None:
    """However many pieces its pipeline came in."""
    monkeypatch.setattr(read_execution, "READ_BYTES_PER_CLIENT", 3500)
    harness = with_value()
    for _ in range(5):
        harness.ask("GET a", "GET a")
    harness.flush()
    harness.confirm()
    counts = [len(harness.answers())]
    while counts[-1] < 10:
        harness.flush()
        counts.append(len(harness.answers()))
    assert counts == [4, 8, 10]


def asked_by(clients: range, *lines: str) -> RouterHarness:
    """Each of `clients` has asked for `lines`, and the first turn of their reads is over."""
    harness = with_value()
    for client in clients:
        if client > 2:
            harness.router.open(client, "")
        harness.ask(*lines, connection=client)
    harness.flush()
    harness.confirm()
    return harness


def test_all_clients_together_have_one_too(monkeypatch: pytest.MonkeyPatch) -> None:
    """The read budget also has a total. Clients that got nothing in one loop iteration go first in the next."""
    monkeypatch.setattr(read_execution, "READ_BYTES_PER_CLIENT", 1)
    monkeypatch.setattr(read_execution, "READ_BYTES_PER_ITERATION", 2500)
    clients = range(1, 6)
    harness = asked_by(clients, "GET a", "GET a")
    assert [len(harness.answers(client)) for client in clients] == [1, 1, 1, 0, 0]
    harness.flush()
    assert [len(harness.answers(client)) for client in clients] == [2, 1, 1, 1, 1]
    settle(harness)
    assert [len(harness.answers(client)) for client in clients] == [2] * 5


def test_fast_path_reads_count_against_the_budget(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(read_execution, "READ_BYTES_PER_ITERATION", 2500)
    clients = range(1, 6)
    harness = asked_by(clients, "GET a")
    assert [len(harness.answers(client)) for client in clients] == [1, 1, 1, 0, 0]
    harness.flush()
    assert [len(harness.answers(client)) for client in clients] == [1] * 5


def test_a_node_that_stops_does_not_wait_for_who_does_not_read() -> None:
    """On shutdown, a slow client's parked reads are refused, so that it can retry them on another node."""
    harness = with_value()
    harness.router.output_full(1)
    harness.ask("GET a")
    harness.ask("SET a 1")
    settle(harness)
    assert not harness.router.drain()
    harness.flush()
    assert harness.router.drain()
    assert harness.answers() == [STOPPING, STOPPING]


ACTIONS = st.lists(
    st.tuples(
        st.integers(1, 2), st.sampled_from(["ask", "ask", "full", "drained", "events", "second"]), st.integers(0, 5)
    ),
    max_size=30,
)


@pytest.mark.long
@given(ACTIONS)
def test_a_client_that_eventually_reads_is_answered(actions: list[tuple[int, str, int]]) -> None:
    """Whenever clients stop reading and go on: in the end each has the replies to all it asked for, in their order."""
    harness = with_value(size=3)
    expected: dict[int, list[Reply]] = {1: [], 2: []}
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(read_execution, "READ_BYTES_PER_CLIENT", 40)
        patch.setattr(read_execution, "READ_BYTES_PER_ITERATION", 60)
        for client, action, number in actions:
            if action == "ask":
                lines = [f"SET k{client} {number}", *[f"GET k{client}"] * number, "PING", "GET a", "GET a"]
                harness.ask(*lines, connection=client)
                expected[client] += [OK, *[b"%d" % number] * number, Simple("PONG"), b"xxx", b"xxx"]
            elif action == "full":
                harness.router.output_full(client)
            elif action == "drained":
                harness.router.output_drained(client)
            elif action == "events":
                settle(harness)
            else:
                harness.pass_time(1000)
                settle(harness)
        for client in (1, 2):
            harness.router.output_drained(client)
        settle(harness)
    for client, replies in expected.items():
        assert harness.answers(client) == replies
    assert harness.router.idle


def test_parked_reads_add_no_work_to_an_iteration(monkeypatch: pytest.MonkeyPatch) -> None:
    """They are not looked at until it has read, and are counted all the same."""
    harness = with_value()
    for _ in range(100):
        harness.ask("GET a", "GET a")
    harness.router.output_full(1)
    harness.flush()
    settle(harness)
    with monkeypatch.context() as patch:
        patch.setattr(
            read_execution.ReadRun, "may_run", property(lambda _: pytest.fail("a read that waits was looked at"))
        )
        harness.flush()
    assert harness.router.counts().reads == 200
    harness.router.output_drained(1)
    settle(harness)
    assert len(harness.answers()) == 200


def test_a_short_read_does_not_wait_for_long_ones_that_came_with_it(monkeypatch: pytest.MonkeyPatch) -> None:
    """A client whose last read was small is not queued after those that keep making large reads."""
    monkeypatch.setattr(read_execution, "READ_BYTES_PER_ITERATION", 2_000)
    harness = with_value()
    for number in range(3, 23):
        harness.router.open(number, "")
        harness.ask("GET a", connection=number)
    harness.flush()
    harness.confirm()
    for number in list(harness.replies):
        harness.ask("GET a", connection=number)
    harness.do("GET nothing")
    harness.confirm()
    assert harness.answers() == [None]
