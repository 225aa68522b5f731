"""The router's limits, its refusals, and the isolation of failures."""

from __future__ import annotations

import pytest

from raftkv.errors import InvalidSettings
from raftkv.kv.replies import MUTED, OK, Failure, Reply, Simple
from raftkv.raft.ready import Role
from raftkv.router import RouterSettings
from raftkv.router.frontend import local_dispatch
from raftkv.router.overload.control import OVERLOADED
from raftkv.router.overload.limits import ARGUMENT_BYTES
from raftkv.router.replicated import reads
from tests.router.harness import Stand

PONG = Simple("PONG")


def codes(replies: list[Reply]) -> list[str]:
    """The first words of errors, and 'ok' for anything else."""
    return [reply.code if isinstance(reply, Failure) else "ok" for reply in replies]


def test_slow_local_commands_are_spread_over_iterations() -> None:
    """Others are served between the parts of a long pipeline of commands about the node; quick ones are not held up."""
    stand = Stand()
    stand.lead()
    assert len(stand.do(*["INFO server"] * 25)) == 20  # in two turns
    stand.flush()
    assert len(stand.answers()) == 25
    assert len(stand.do(*["PING"] * 1000)) == 1000


def test_budgets_are_renewed_in_each_iteration(monkeypatch: pytest.MonkeyPatch) -> None:
    """A turn in which nobody asks for anything is one, too: who comes after it has the time of a whole turn."""
    monkeypatch.setattr(reads, "READ_BYTES_PER_CLIENT", 10)
    stand = Stand()
    stand.lead()
    stand.router.open(2, "")
    stand.do("READONLY", "XADD s 5-0 f v", "XRANGE s - +")
    stand.do("SET k v", *["INFO server"] * 10, connection=2)
    stand.commit()
    assert (len(stand.answers()), len(stand.answers(2))) == (3, 11)
    stand.flush()
    entries = len(stand.replica.log)
    assert len(stand.do("XREAD BLOCK 0 STREAMS s 0")) == 1
    assert len(stand.do("INFO server", connection=2)) == 1
    assert len(stand.replica.log) == entries


def test_publishing_to_many_patterns_is_spread_over_iterations(monkeypatch: pytest.MonkeyPatch) -> None:
    """A client that subscribes to thousands makes each message take long; others are served between them."""
    monkeypatch.setattr(local_dispatch, "_PATTERNS_PER_SLOW_COMMAND", 1)
    stand = Stand()
    stand.lead()
    stand.router.open(2, "")
    stand.do("PSUBSCRIBE " + " ".join(map(str, range(60))), connection=2)
    assert stand.do(*["PUBLISH c m"] * 5) == [0, 0]  # in two turns
    stand.router.open(3, "")
    stand.ask("PING", connection=3)
    stand.flush()
    stand.flush()
    assert stand.answers(3) == [PONG]
    assert len(stand.answers()) < 5


def test_requests_beyond_the_bound_are_refused() -> None:
    """A node holds at most `max_commands` requests of its clients; more are OVERLOADED, and surely do not happen."""
    stand = Stand(max_commands=3)
    stand.router.open(2, "")
    stand.lead()
    stand.do("INCR a", "INCR a")
    assert stand.do("INCR a", "INCR a", connection=2) == [OVERLOADED, OVERLOADED]
    stand.commit()
    stand.do("INCR a", connection=2)
    stand.commit()
    assert stand.answers(2)[2:] == [3]


def test_bytes_beyond_the_bound_are_refused() -> None:
    """The bytes of what is held are bounded too."""
    stand = Stand(max_bytes=250)
    stand.router.open(2, "")
    stand.lead()
    stand.do("SET a " + "x" * 60)
    assert stand.do("SET b " + "x" * 60, connection=2) == [OVERLOADED]
    stand.commit()
    stand.do("SET b " + "x" * 60, connection=2)
    stand.commit()
    assert stand.answers(2) == [OVERLOADED, OK]


def test_short_arguments_count_for_what_they_take() -> None:
    """An argument takes memory besides its bytes: a request of many that are empty is not free. What was held is given back."""
    stand = Stand(max_bytes=100 * ARGUMENT_BYTES)
    stand.router.open(2, "")
    stand.lead()
    for _ in range(2):
        stand.ask([b"del", *[b""] * 90])
        stand.ask([b"del", *[b""] * 90], connection=2)
        stand.flush()
        assert stand.answers(2)[-1] == OVERLOADED
        stand.commit()
    assert stand.answers() == [0, 0]


def test_a_refusal_keeps_its_place_among_the_replies() -> None:
    """A connection whose own requests fill the node gets the refusal after the replies before it."""
    stand = Stand(max_commands=2)
    stand.lead()
    stand.do("INCR a", "INCR a")
    stand.do("INCR a", "PING")
    assert stand.answers() == []
    stand.commit()
    assert stand.answers() == [1, 2, OVERLOADED, OVERLOADED]


def test_an_overloaded_node_still_answers_for_itself() -> None:
    """Commands that concern the node or the connection are answered also under load, as long as they need not wait."""
    stand = Stand(max_commands=1)
    stand.router.open(2, "")
    stand.lead()
    stand.do("INCR a")
    assert codes(stand.do("PING", "HELLO", "INCR a", "INFO", connection=2)) == ["ok", "ok", "OVERLOADED", "ok"]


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
        stand = Stand(max_commands=1)
        stand.lead()
        stand.do("INCR a")
        stand.do(*quiet)
        stand.commit()
        assert stand.answers() == answers
        assert stand.router.idle


def test_mode_changes_take_effect_under_overload() -> None:
    """RESET and QUIT that had to wait are obeyed, and a transaction whose MULTI had to is one: nothing of it is done on its own."""
    stand = Stand(max_commands=4)
    stand.lead()
    stand.do("HELLO 3", "MULTI", "EXEC", "INCR a")
    stand.do("MULTI", "INCR a", "RESET", "MULTI")
    stand.commit()
    assert stand.answers()[3:] == [1, OK, OVERLOADED, Simple("RESET"), OK]
    assert stand.deliveries[-1][2] == 2
    assert stand.do("INCR a", "EXEC") == [Simple("QUEUED")]
    stand.commit()
    assert stand.answers()[-1] == [2]
    stand.do(*["INCR a"] * 4)
    stand.do("EXEC", "WATCH a", "QUIT", "PING")
    stand.commit()
    assert codes(stand.answers()[-4:]) == ["ok", "ERR", "OVERLOADED", "ok"]
    assert stand.deliveries[-1][3]


def test_a_refused_subscriber_gets_the_overload_error() -> None:
    """What had to wait behind a SUBSCRIBE and found no room is refused for that, whatever it was."""
    stand = Stand(max_commands=2)
    stand.lead()
    stand.do("INCR a", "SUBSCRIBE c")
    stand.do("SUBSCRIBE d")
    stand.commit()
    assert stand.answers()[-1] == OVERLOADED


def test_clients_that_leave_free_what_they_held() -> None:
    """Disconnecting gives the room back, wherever the requests were."""
    stand = Stand(max_commands=4)
    for connection in (2, 3):
        stand.router.open(connection, "")
    stand.lead()
    stand.do("INCR a", "GET a")
    stand.do("GET a", "INCR a", connection=2)
    stand.router.closed(1)
    stand.router.closed(2)
    stand.do(*["INCR a"] * 4, connection=3)
    stand.commit()
    assert codes(stand.answers(3)) == ["ok"] * 4


def test_a_callback_that_raises_disturbs_nobody_else() -> None:
    """If delivering replies raises, that client is disconnected, and other clients continue (rule client-failure)."""
    stand = Stand()
    stand.router.open(2, "")
    stand.lead()
    stand.ask("INCR a")
    stand.do("INCR a", connection=2)
    stand.broken.add(1)
    stand.commit()
    assert stand.answers(2) == [2]
    assert isinstance(stand.router.last_reply_error, ConnectionResetError)
    stand.do("INCR a", connection=2)
    stand.commit()
    assert stand.answers(2) == [2, 3]
    assert stand.replica.applied_index == 2
    stand.do("INCR a", connection=1)
    assert len(stand.batches()) == 2
    stand.router.closed(1)
    assert stand.router.idle


def test_replies_never_leave_while_applying() -> None:
    """Replies are delivered at the end of the iteration, not while an entry is applied (rule client-failure)."""
    stand = Stand()
    stand.lead()
    stand.do("INCR a")
    stand.apply(stand.replica.log[0])
    assert stand.deliveries == []
    stand.flush()
    assert stand.answers() == [1]


def test_a_node_that_rebuilds_refuses() -> None:
    """A fenced node answers reads and writes with CLUSTERDOWN at once, also those that wait, and says why."""
    stand = Stand()
    stand.change(Role.FOLLOWER, None, 1)
    stand.do("INCR a", "GET a")
    stand.replica.ready_to_serve = False
    stand.pass_time(20)
    rebuilding = Failure("CLUSTERDOWN", "this node is rebuilding its state; ask another node")
    assert stand.answers() == [rebuilding, rebuilding]
    assert stand.do("INCR a", "READONLY", "GET a", "PING") == [rebuilding, OK, rebuilding, PONG]
    stand.replica.ready_to_serve = True
    stand.lead(2)
    stand.do("READWRITE", "INCR a")
    stand.commit()
    assert stand.answers()[-1] == 1


def test_a_node_that_rebuilds_keeps_what_may_have_happened() -> None:
    """Writes that left before the node was fenced are answered when the state is there again."""
    stand = Stand()
    stand.follow()
    stand.do("INCR a")
    (group,) = stand.forwarded()
    stand.replica.ready_to_serve = False
    stand.pass_time(20)
    assert stand.answers() == []
    stand.replica.ready_to_serve = True
    stand.commit_groups(group)
    assert stand.answers() == [1]


def test_a_stopping_node_finishes_and_refuses() -> None:
    """After `drain` nothing new is dispatched; it reports when everything has been answered."""
    stand = Stand()
    stand.lead()
    stand.do("INCR a")
    assert not stand.router.drain()
    stopping = Failure("CLUSTERDOWN", "this node is stopping; ask another node")
    stand.router.open(2, "")
    assert stand.do("INCR a", "PING", connection=2) == [stopping, PONG]
    assert not stand.router.drain()
    stand.commit()
    assert stand.answers() == [1]
    assert stand.router.drain()


def test_a_stopping_node_without_a_leader_does_not_wait() -> None:
    """What never left is refused at once when there is nobody to send it to."""
    stand = Stand()
    stand.change(Role.FOLLOWER, None, 1)
    stand.do("INCR a")
    stand.router.open(2, "")
    stand.do("GET a", connection=2)
    stand.router.drain()
    stand.flush()
    assert codes(stand.answers()) == codes(stand.answers(2)) == ["CLUSTERDOWN"]
    assert stand.router.drain()


def test_a_stopping_node_does_not_wait_for_what_nobody_waits_for() -> None:
    """A write whose time is over stays on its way for as long as nobody leads."""
    stand = Stand(timeout_ms=100)
    stand.lead()
    stand.do("INCR a")
    stand.change(Role.FOLLOWER, None, 2)
    assert not stand.router.drain()
    stand.pass_time(100)
    assert codes(stand.answers()) == ["UNCERTAIN"]
    assert stand.router.counts().in_flight == 1
    assert stand.router.drain()


def test_unknown_connections_are_ignored() -> None:
    """Requests of, and goodbyes to, connections that are not open change nothing."""
    stand = Stand()
    stand.lead()
    stand.do("INCR a", connection=99)
    stand.router.closed(99)
    stand.ask(connection=1)
    stand.flush()
    assert stand.batches() == []


def test_a_frame_that_is_not_for_the_router_is_a_bug() -> None:
    """The server hands over the router's frames only."""
    with pytest.raises(TypeError):
        Stand().receive("n2", "nonsense")


@pytest.mark.parametrize(
    ("setting", "value"),
    [("timeout_ms", 0), ("max_commands", -1), ("max_retry_ms", 5), ("session_renewal_ms", 5_000)],
)
def test_settings_that_cannot_be_are_refused(setting: str, value: int) -> None:
    """The error names the setting and its value."""
    with pytest.raises(InvalidSettings, match=rf"{setting} is {value}"):
        RouterSettings(**{setting: value})


def test_a_router_with_much_to_do_says_so() -> None:
    """As long as many commands, or many bytes, have no answer: a client that gives it more would only have it wait."""
    stand = Stand()
    stand.lead()
    for requests in (["INCR a"] * 8192, [[b"SET", b"a", bytes(8 << 20)]] * 4):
        stand.do(*requests)
        assert stand.router.busy()
        while stand.router.busy():
            stand.commit()
    assert not stand.router.busy()


def test_abandoned_writes_do_not_count_as_load() -> None:
    """Writes that left and met silence stay on their way for as long as nobody leads. When their clients have been told, a node that took
    them for work would leave the rest of every long pipeline unanswered, reads of its own state too."""
    stand = Stand()
    stand.follow()
    stand.do(*["INCR a"] * 8192)
    stand.change(Role.FOLLOWER, None, 2)
    assert stand.router.busy()
    stand.pass_time(5_000)
    assert codes(stand.answers()) == ["UNCERTAIN"] * 8192
    assert stand.router.counts().in_flight == 8192
    assert not stand.router.busy()
