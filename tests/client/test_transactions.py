"""The transaction protocol: watched keys are read once, and a transaction is applied once despite failover."""

import pytest
from redis.lock import Lock

from raftkv.client.command import AnyCommand, Kind, about_node, read, write
from raftkv.client.pipeline import any_command
from raftkv.client.protocol import Broken, Effect, Exchange, Outcome
from raftkv.client.replies import Answer, as_done, as_integer, as_string, as_string_or_none
from raftkv.errors import ProtocolError, RaftkvError, ReplyError, Unavailable, Uncertain, WatchFailed
from raftkv.node.replica.disk_space import DISK_FULL, FOLLOWERS_FULL
from tests.client.scripted_nodes import GET, INCR, ClientHarness, attempt

SET: AnyCommand = write(as_done, "SET", "n", 5)
PING: AnyCommand = about_node(as_string, "PING")


def break_after(harness: ClientHarness, name: bytes, times: int = 1) -> None:
    """The connection breaks when the node has done a request of this name, so many times."""
    step = harness.step
    left = [times]

    def breaking(effect: Effect) -> Outcome:
        outcome = step(effect)
        if isinstance(effect, Exchange) and name in effect.data and left[0]:
            left[0] -= 1
            harness.line.address = None
            return Broken("reset")
        return outcome

    harness.step = breaking  # type: ignore[method-assign]


def test_a_transaction_is_one_write_of_the_session() -> None:
    """What it watches is read by one request, its commands leave in another, with the revisions that were read first."""
    harness = ClientHarness()
    harness.do(INCR)
    harness.asked.clear()
    begun = attempt(harness, b"n", b"none")
    assert harness.drive(begun.look(GET)) == [b"1"]
    assert harness.drive(begun.commit([SET, INCR, GET])) == [True, 6, b"6"]
    assert harness.names() == ["RAFTKV.REVISIONS", "GET", "RAFTKV.EXEC #2"]
    assert harness.asked[-1][5:10] == [b"2", b"n", b"2", b"none", b"-1"]


def test_an_answer_that_is_lost_is_asked_for_again_with_the_revisions_of_the_first_time() -> None:
    """The connection breaks after a commit that changed the watched keys. The retry neither repeats it nor reports
    a conflict."""
    harness = ClientHarness()
    begun = attempt(harness, b"n")
    break_after(harness, b"RAFTKV.EXEC", times=2)
    assert harness.drive(begun.commit([INCR, INCR])) == [1, 2]
    sent = [request for request in harness.asked if request[0] == b"RAFTKV.ONCE"]
    assert len(sent) == 3
    assert sent[0] == sent[1] == sent[2]
    assert harness.do(GET, INCR) == [b"2", 3]


def test_a_retry_repeats_the_watch_failure() -> None:
    """Nothing happened, and that is the stored reply."""
    harness = ClientHarness()
    begun = attempt(harness, b"n")
    harness.do(INCR)
    break_after(harness, b"RAFTKV.EXEC")
    outcome = harness.drive(begun.commit([INCR]))
    assert isinstance(outcome, WatchFailed)
    assert harness.do(GET, INCR) == [b"1", 2]


def test_a_watch_is_not_renewed_when_the_session_is() -> None:
    """A session that was forgotten before anything of the transaction was sent is replaced; the revisions stay."""
    harness = ClientHarness()
    harness.do(write(as_done, "SET", "other", 1))
    begun = attempt(harness, b"n")
    harness.do(INCR)

    def forgetting(request: list[bytes]) -> Answer:
        harness.script = None
        return ReplyError("NOSESSION gone")

    harness.script = forgetting
    outcome = harness.drive(begun.commit([INCR]))
    assert isinstance(outcome, WatchFailed)


@pytest.mark.parametrize(
    ("answer", "kind"),
    [
        ("NOSESSION gone", Uncertain),
        ("FORGOTTEN applied before", Uncertain),
        ("UNCERTAIN it may still happen", Uncertain),
        ("CLUSTERDOWN no leader", Uncertain),
        (f"CLUSTERDOWN {DISK_FULL}", Uncertain),
    ],
)
@pytest.mark.parametrize("waits_for_space", [True, False])
def test_unknown_outcome_after_a_broken_connection_is_uncertain(
    answer: str, kind: type[RaftkvError], waits_for_space: bool
) -> None:
    """The session was forgotten, or the reply was too large to be kept, or nobody can tell: it may have happened."""
    harness = ClientHarness()
    harness.do(INCR)
    begun = attempt(harness, b"n", timeout_s=2.0)

    def failing(request: list[bytes]) -> Answer:
        if harness.asked.count(request) == 1:
            raise ConnectionResetError("reset")
        return ReplyError(answer)

    harness.script = failing
    begun.waits_for_space = waits_for_space
    outcome = harness.drive(begun.commit([INCR]))
    assert isinstance(outcome, kind)
    harness.script = None
    assert harness.do(INCR) == [2]


def test_transaction_refused_until_the_deadline_fails_definitely() -> None:
    """The refusal is definite, and the number is used again."""
    harness = ClientHarness()
    harness.do(INCR)
    session = harness.slot.session.name
    begun = attempt(harness, b"n", timeout_s=1.0)
    harness.script = lambda request: ReplyError("CLUSTERDOWN no leader")
    outcome = harness.drive(begun.commit([INCR]))
    assert isinstance(outcome, Unavailable)
    harness.script = None
    assert harness.do(INCR) == [2]
    assert harness.slot.session.name == session


@pytest.mark.parametrize(
    ("reason", "kind"), [(DISK_FULL, ReplyError), (FOLLOWERS_FULL, ReplyError), ("no leader", Unavailable)]
)
def test_a_commit_that_does_not_wait_for_space_retries_only_other_refusals(reason, kind):
    harness = ClientHarness()
    harness.do(INCR)
    session = harness.slot.session.name
    harness.script = lambda request: ReplyError(f"CLUSTERDOWN {reason}")
    begun = attempt(harness, timeout_s=1.0)
    begun.waits_for_space = False
    assert isinstance(harness.drive(begun.commit([INCR])), kind)
    harness.script = None
    assert (harness.do(INCR), harness.slot.session.name) == ([2], session)


def test_local_commands_run_only_after_the_writes_commit() -> None:
    """In its place among the results, and not at all if nothing happened; what nodes do not know stops all of it."""
    harness = ClientHarness()
    assert harness.drive(attempt(harness).commit([PING, INCR, any_command(("PUBLISH", "c", "m")), INCR])) == [
        b"PONG",
        1,
        b"PONG",
        2,
    ]
    assert harness.names()[-3:] == ["RAFTKV.EXEC #1", "PING", "PUBLISH"]
    harness.asked.clear()
    begun = attempt(harness, b"n")
    harness.do(INCR)
    assert isinstance(harness.drive(begun.commit([INCR, PING])), WatchFailed)
    outcome = harness.drive(attempt(harness).commit([INCR, any_command(("NONSENSE",)), PING]))
    assert isinstance(outcome, ReplyError)
    assert "unknown command 'NONSENSE'" in str(outcome)
    assert b"PING" not in [request[0] for request in harness.asked]
    assert harness.do(GET) == [b"3"]


def test_a_script_is_a_write_like_any() -> None:
    """It is done once when the connection breaks, and in its place in a transaction, though no flag of EVAL says that it writes."""
    harness = ClientHarness()
    harness.do(SET)
    delete = any_command(("EVAL", Lock.LUA_RELEASE_SCRIPT, 1, "n", 5))
    break_after(harness, b"EVAL")
    assert harness.do(delete) == [1]
    assert harness.drive(attempt(harness).commit([SET, delete, INCR])) == [True, 1, 1]


def test_reads_of_a_block_show_one_moment() -> None:
    """A read-only transaction also detects changes to watched keys. A single read needs no check."""
    harness = ClientHarness()
    for looks, kind in ((1, list), (2, WatchFailed)):
        begun = attempt(harness, b"n")
        harness.do(INCR)
        for _ in range(looks):
            harness.drive(begun.look(GET))
        assert isinstance(harness.drive(begun.commit([])), kind)
    begun = attempt(harness, b"n")
    assert harness.drive(begun.look(GET)) == harness.drive(begun.look(GET))
    assert harness.drive(begun.commit([])) == []
    assert "RAFTKV.EXEC" not in [name.partition(" ")[0] for name in harness.names()]


def test_a_block_that_has_written_at_once_is_not_made_again() -> None:
    """It has changed itself what it watches: to start over would do that once more."""
    harness = ClientHarness()
    begun = attempt(harness, b"n")
    for command in (GET, INCR, GET):
        harness.drive(begun.look(command))
    assert harness.drive(begun.commit([])) == []


def test_a_command_that_blocks_is_a_part_and_does_not_wait() -> None:
    """As in Redis; by `execute` alone it is no part of the session."""
    harness = ClientHarness()
    pop = any_command(("BLPOP", "none", 0))
    assert harness.drive(attempt(harness).commit([pop, INCR])) == [None, 1]
    assert harness.core.with_kind(pop).kind is Kind.BLOCKING


def test_errors_of_single_commands_are_among_the_results() -> None:
    """They undo nothing; an answer that does not fit its command is one too."""
    harness = ClientHarness()
    wrong: AnyCommand = read(as_string_or_none, "STRLEN", "n")
    outcome = harness.drive(
        attempt(harness).commit([write(as_done, "SET", "n", "x"), INCR, wrong, write(as_integer, "INCR", "m")])
    )
    assert [type(each) for each in outcome] == [bool, ReplyError, ProtocolError, int]


def harness_of_redis(quote: str = "'") -> ClientHarness:
    """Nodes without sessions, which quote the name of a command so."""
    harness = ClientHarness()
    harness.world.sessions = False
    harness.script = lambda request: (
        ReplyError(f"ERR unknown command {quote}{request[0].decode()}{quote}")
        if request[0].startswith(b"RAFTKV")
        else [1]
        if request[0] == b"EXEC"
        else b"OK"
    )
    return harness


def test_a_transaction_without_time_leaves_nothing_watched() -> None:
    """Else the next one on that connection would fail by what it has not named."""
    harness = harness_of_redis()
    begun = attempt(harness, b"n", end_s=harness.world.now_s + 5.0)
    harness.world.now_s += 6.0
    assert isinstance(harness.drive(begun.commit([INCR])), Unavailable)
    assert harness.names()[-2:] == ["WATCH", "UNWATCH"]


@pytest.mark.parametrize("quote", ["'", "`"], ids=["Redis 7", "Redis 6"])
def test_nodes_without_sessions_are_asked_by_multi_and_exec(quote: str) -> None:
    """What is watched binds the transaction to its connection then; without a watch it is tried again."""
    harness = harness_of_redis(quote)
    assert harness.drive(attempt(harness).commit([INCR])) == [1]
    assert harness.core.sessions is False
    harness.asked.clear()
    begun = attempt(harness, b"n")
    assert harness.drive(begun.commit([INCR])) == [1]
    assert harness.names() == ["WATCH", "MULTI", "INCR", "EXEC"]
    begun = attempt(harness, b"n")
    harness.line.address = harness.slot.address = None
    outcome = harness.drive(begun.commit([INCR]))
    assert isinstance(outcome, Unavailable)
    assert "connection with the WATCH was lost" in str(outcome)


def test_sent_transaction_stays_uncertain_when_the_next_node_refuses_the_client() -> None:
    """That the client is refused there does not make it certain that nothing happened."""
    harness = ClientHarness()
    harness.do(INCR)
    step = harness.step
    broken: list[bool] = []

    def denying(effect: Effect) -> Outcome:
        if isinstance(effect, Exchange) and broken:
            return [ReplyError("WRONGPASS no")]
        if isinstance(effect, Exchange):
            broken.append(True)
            harness.line.address = None
            return Broken("reset")
        return step(effect)

    harness.step = denying  # type: ignore[method-assign]
    [outcome] = harness.do(INCR)
    assert isinstance(outcome, Uncertain)
