"""The router's limits, its refusals, and the isolation of failures."""

import pytest

from raftkv.errors import InvalidSettings
from raftkv.kv.replies import MUTED, OK, Failure, Reply, Simple
from raftkv.node.router.frontend import local_dispatch
from raftkv.node.router.interfaces import RouterSettings
from raftkv.node.router.overload.control import OVERLOADED
from raftkv.node.router.overload.limits import ARGUMENT_BYTES
from raftkv.node.router.replicated import read_execution
from raftkv.raft.ready import Role
from tests.node.router.harness import RouterHarness
from tests.node.router.overload.sessions import once

PONG = Simple("PONG")


def codes(replies: list[Reply]) -> list[str]:
    """The first words of errors, and 'ok' for anything else."""
    return [reply.code if isinstance(reply, Failure) else "ok" for reply in replies]


def test_slow_local_commands_are_spread_over_iterations() -> None:
    """Others are served between the parts of a long pipeline of commands about the node; quick ones are not held up."""
    harness = RouterHarness()
    harness.lead()
    assert len(harness.do(*["INFO server"] * 25)) == 20  # in two turns
    harness.flush()
    assert len(harness.answers()) == 25
    assert len(harness.do(*["PING"] * 1000)) == 1000


def test_budgets_are_renewed_in_each_iteration(monkeypatch: pytest.MonkeyPatch) -> None:
    """A turn in which nobody asks for anything is one, too: who comes after it has the time of a whole turn."""
    monkeypatch.setattr(read_execution, "READ_BYTES_PER_CLIENT", 10)
    harness = RouterHarness()
    harness.lead()
    harness.router.open(2, "")
    harness.do("READONLY", "XADD s 5-0 f v", "XRANGE s - +")
    harness.do("SET k v", *["INFO server"] * 10, connection=2)
    harness.commit()
    assert (len(harness.answers()), len(harness.answers(2))) == (3, 11)
    harness.flush()
    entries = len(harness.replica.log)
    assert len(harness.do("XREAD BLOCK 0 STREAMS s 0")) == 1
    assert len(harness.do("INFO server", connection=2)) == 1
    assert len(harness.replica.log) == entries


def test_publishing_to_many_patterns_is_spread_over_iterations(monkeypatch: pytest.MonkeyPatch) -> None:
    """A client that subscribes to thousands makes each message take long; others are served between them."""
    monkeypatch.setattr(local_dispatch, "_PATTERNS_PER_SLOW_COMMAND", 1)
    harness = RouterHarness()
    harness.lead()
    harness.router.open(2, "")
    harness.do("PSUBSCRIBE " + " ".join(map(str, range(60))), connection=2)
    assert harness.do(*["PUBLISH c m"] * 5) == [0, 0]  # in two turns
    harness.router.open(3, "")
    harness.ask("PING", connection=3)
    harness.flush()
    harness.flush()
    assert harness.answers(3) == [PONG]
    assert len(harness.answers()) < 5


def test_requests_beyond_the_bound_are_refused() -> None:
    """A node holds at most `max_commands` requests of its clients; more are OVERLOADED, and surely do not happen."""
    harness = RouterHarness(max_commands=3)
    harness.router.open(2, "")
    harness.lead()
    harness.do("INCR a", "INCR a")
    assert harness.do("INCR a", "INCR a", connection=2) == [OVERLOADED, OVERLOADED]
    harness.commit()
    harness.do("INCR a", connection=2)
    harness.commit()
    assert harness.answers(2)[2:] == [3]


def test_session_writes_beyond_the_memory_budget_are_refused() -> None:
    """Their clients retry."""
    harness = RouterHarness(max_bytes=600)
    harness.router.open(2, "")
    harness.lead()
    harness.do("SET a " + "x" * 60)
    assert harness.do(once("SET b " + "x" * 60), connection=2) == [OVERLOADED]
    harness.commit()
    harness.do("SET b " + "x" * 60, connection=2)
    harness.commit()
    assert harness.answers(2) == [OVERLOADED, OK]


def test_short_arguments_count_for_what_they_take() -> None:
    """An argument takes memory besides its bytes: a request of many that are empty is not free. What was held is given back."""
    harness = RouterHarness(max_bytes=100 * ARGUMENT_BYTES)
    harness.lead()
    for _ in range(2):
        harness.ask([b"del", *[b""] * 90])
        harness.flush()
        assert harness.router.front_end.overload.is_full()
        harness.commit()
        assert not harness.router.front_end.overload.is_full()
    assert harness.answers() == [0, 0]


def test_a_refusal_keeps_its_place_among_the_replies() -> None:
    """A connection whose own requests fill the node gets the refusal after the replies before it."""
    harness = RouterHarness(max_commands=2)
    harness.lead()
    harness.do("INCR a", "INCR a")
    harness.do("INCR a", "PING")
    assert harness.answers() == []
    harness.commit()
    assert harness.answers() == [1, 2, OVERLOADED, OVERLOADED]


def test_an_overloaded_node_still_answers_for_itself() -> None:
    """Commands that concern the node or the connection are answered also under load, as long as they need not wait."""
    harness = RouterHarness(max_commands=1)
    harness.router.open(2, "")
    harness.lead()
    harness.do("INCR a")
    assert codes(harness.do("PING", "HELLO", "INCR a", "INFO", connection=2)) == ["ok", "ok", "OVERLOADED", "ok"]


def test_client_reply_off_also_suppresses_refusals() -> None:
    """CLIENT REPLY that had to wait where there was no room takes effect in its place: a client that reads fewer replies than it has sent
    requests would take each for the answer to another one."""
    for quiet, answers in {
        ("CLIENT REPLY SKIP", "INCR a", "INCR a"): [1, MUTED, MUTED, OVERLOADED],
        ("CLIENT REPLY OFF", "INCR a", "INCR a"): [1, MUTED, MUTED, MUTED],
        ("INCR a", "client reply off", "INCR a", "client reply ON", "PING"): [
            1,
            OVERLOADED,
            MUTED,
            MUTED,
            OK,
            OVERLOADED,
        ],
    }.items():
        harness = RouterHarness(max_commands=1)
        harness.lead()
        harness.do("INCR a")
        harness.do(*quiet)
        harness.commit()
        assert harness.answers() == answers
        assert harness.router.idle


def test_mode_changes_take_effect_under_overload() -> None:
    """RESET and QUIT that had to wait are obeyed, and a transaction whose MULTI had to is one: nothing of it is done on its own."""
    harness = RouterHarness(max_commands=4)
    harness.lead()
    harness.do("HELLO 3", "MULTI", "EXEC", "INCR a")
    harness.do("MULTI", "INCR a", "RESET", "MULTI")
    harness.commit()
    assert harness.answers()[3:] == [1, OK, OVERLOADED, Simple("RESET"), OK]
    assert harness.deliveries[-1][2] == 2
    assert harness.do("INCR a", "EXEC") == [Simple("QUEUED")]
    harness.commit()
    assert harness.answers()[-1] == [2]
    harness.do(*["INCR a"] * 4)
    harness.do("EXEC", "WATCH a", "QUIT", "PING")
    harness.commit()
    assert codes(harness.answers()[-4:]) == ["ok", "ERR", "OVERLOADED", "ok"]
    assert harness.deliveries[-1][3]


def test_a_refused_subscriber_gets_the_overload_error() -> None:
    """What had to wait behind a SUBSCRIBE and found no room is refused for that, whatever it was."""
    harness = RouterHarness(max_commands=2)
    harness.lead()
    harness.do("INCR a", "SUBSCRIBE c")
    harness.do("SUBSCRIBE d")
    harness.commit()
    assert harness.answers()[-1] == OVERLOADED


def test_clients_that_leave_free_what_they_held() -> None:
    """Disconnecting gives the room back, wherever the requests were."""
    harness = RouterHarness(max_commands=4)
    for connection in (2, 3):
        harness.router.open(connection, "")
    harness.lead()
    harness.do("INCR a", "GET a")
    harness.do("GET a", "INCR a", connection=2)
    harness.router.closed(1)
    harness.router.closed(2)
    harness.do(*["INCR a"] * 4, connection=3)
    harness.commit()
    assert codes(harness.answers(3)) == ["ok"] * 4


def test_a_callback_that_raises_disturbs_nobody_else() -> None:
    """If delivering replies raises, that client is disconnected, and other clients continue (rule client-failure)."""
    harness = RouterHarness()
    harness.router.open(2, "")
    harness.lead()
    harness.ask("INCR a")
    harness.do("INCR a", connection=2)
    harness.broken.add(1)
    harness.commit()
    assert harness.answers(2) == [2]
    assert isinstance(harness.router.last_reply_error, ConnectionResetError)
    harness.do("INCR a", connection=2)
    harness.commit()
    assert harness.answers(2) == [2, 3]
    assert harness.replica.applied_index == 2
    harness.do("INCR a", connection=1)
    assert len(harness.batches()) == 2
    harness.router.closed(1)
    assert harness.router.idle


def test_replies_never_leave_while_applying() -> None:
    """Replies are delivered at the end of the iteration, not while an entry is applied (rule client-failure)."""
    harness = RouterHarness()
    harness.lead()
    harness.do("INCR a")
    harness.apply(harness.replica.log[0])
    assert harness.deliveries == []
    harness.flush()
    assert harness.answers() == [1]


def test_a_node_that_rebuilds_refuses() -> None:
    """A quarantined node answers reads and writes with CLUSTERDOWN at once, also those that wait, and says why."""
    harness = RouterHarness()
    harness.change(Role.FOLLOWER, None, 1)
    harness.do("INCR a", "GET a")
    harness.replica.ready_to_serve = False
    harness.pass_time(20)
    rebuilding = Failure("CLUSTERDOWN", "this node is rebuilding its state; ask another node")
    assert harness.answers() == [rebuilding, rebuilding]
    assert harness.do("INCR a", "READONLY", "GET a", "PING") == [rebuilding, OK, rebuilding, PONG]
    harness.replica.ready_to_serve = True
    harness.lead(2)
    harness.do("READWRITE", "INCR a")
    harness.commit()
    assert harness.answers()[-1] == 1


def test_a_node_that_rebuilds_keeps_what_may_have_happened() -> None:
    """Writes that left before the node was quarantined are answered when the state is there again."""
    harness = RouterHarness()
    harness.follow()
    harness.do("INCR a")
    (group,) = harness.forwarded()
    harness.replica.ready_to_serve = False
    harness.pass_time(20)
    assert harness.answers() == []
    harness.replica.ready_to_serve = True
    harness.commit_groups(group)
    assert harness.answers() == [1]


def test_a_stopping_node_finishes_and_refuses() -> None:
    """After `drain` nothing new is dispatched; it reports when everything has been answered."""
    harness = RouterHarness()
    harness.lead()
    harness.do("INCR a")
    assert not harness.router.drain()
    stopping = Failure("CLUSTERDOWN", "this node is stopping; ask another node")
    harness.router.open(2, "")
    harness.do("RAFTKV.SHARDS", connection=2)  # as raftkv's clients do; others are disconnected
    assert harness.do("INCR a", "PING", connection=2) == [stopping, PONG]
    assert not harness.router.drain()
    harness.commit()
    assert harness.answers() == [1]
    assert harness.router.drain()


def test_a_stopping_node_without_a_leader_does_not_wait() -> None:
    """What never left is refused at once when there is nobody to send it to."""
    harness = RouterHarness()
    harness.change(Role.FOLLOWER, None, 1)
    harness.do("INCR a")
    harness.router.open(2, "")
    harness.do("GET a", connection=2)
    harness.router.drain()
    harness.flush()
    assert codes(harness.answers()) == codes(harness.answers(2)) == ["CLUSTERDOWN"]
    assert harness.router.drain()


def test_a_stopping_node_does_not_wait_for_what_nobody_waits_for() -> None:
    """A write whose time is over stays on its way for as long as nobody leads."""
    harness = RouterHarness(timeout_ms=100)
    harness.lead()
    harness.do("INCR a")
    harness.change(Role.FOLLOWER, None, 2)
    assert not harness.router.drain()
    harness.pass_time(100)
    assert codes(harness.answers()) == ["UNCERTAIN"]
    assert harness.router.counts().in_flight == 1
    assert harness.router.drain()


def test_unknown_connections_are_ignored() -> None:
    """Requests of, and goodbyes to, connections that are not open change nothing."""
    harness = RouterHarness()
    harness.lead()
    harness.do("INCR a", connection=99)
    harness.router.closed(99)
    harness.ask(connection=1)
    harness.flush()
    assert harness.batches() == []


def test_a_frame_that_is_not_for_the_router_is_a_bug() -> None:
    """The server hands over the router's frames only."""
    with pytest.raises(TypeError):
        RouterHarness().receive("n2", "nonsense")


@pytest.mark.parametrize(
    ("setting", "value"),
    [("timeout_ms", 0), ("max_commands", -1), ("max_retry_ms", 5), ("session_renewal_ms", 5_000)],
)
def test_settings_that_cannot_be_are_refused(setting: str, value: int) -> None:
    """The error names the setting and its value."""
    with pytest.raises(InvalidSettings, match=rf"{setting} is {value}"):
        RouterSettings(**{setting: value})


@pytest.mark.long
def test_a_router_with_much_to_do_says_so() -> None:
    """As long as many commands, or many bytes, have no answer: a client that gives it more would only have it wait."""
    harness = RouterHarness()
    harness.lead()
    for requests in (["INCR a"] * 8192, [[b"SET", b"a", bytes(8 << 20)]] * 4):
        harness.do(*requests)
        assert harness.router.busy()
        while harness.router.busy():
            harness.commit()
    assert not harness.router.busy()


@pytest.mark.long
def test_abandoned_writes_do_not_count_as_load() -> None:
    """Writes that left and met silence stay on their way for as long as nobody leads. When their clients have been told, a node that took
    them for work would leave the rest of every long pipeline unanswered, reads of its own state too."""
    harness = RouterHarness()
    harness.follow()
    harness.do(*["INCR a"] * 8192)
    harness.change(Role.FOLLOWER, None, 2)
    assert harness.router.busy()
    harness.pass_time(5_000)
    assert codes(harness.answers()) == ["UNCERTAIN"] * 8192
    assert harness.router.counts().in_flight == 8192
    assert not harness.router.busy()
