"""WAIT counts the nodes that have a write. DEBUG SLEEP delays only its own connection."""

from collections.abc import Callable

import pytest

from raftkv.kv.batch import FORMAT_VERSION, Batch, encode_batch
from raftkv.kv.command import ConnectionCommand
from raftkv.kv.replies import OK, Failure, Simple
from raftkv.node.router.connection import Connection
from raftkv.node.router.frontend.delayed_replies import DelayedReplies
from tests.node.router.commands.client_list import listed
from tests.node.router.harness import WALL_MS, RouterHarness

PONG = Simple("PONG")


def after_a_write(*, cluster: int = 5) -> RouterHarness:
    """A leader of so many nodes, whose connection 1 has set a key in entry 1."""
    harness = RouterHarness()
    harness.router.open(2, "127.0.0.1:50002")
    harness.replica.majority = cluster // 2 + 1
    harness.replica.peer_match_indexes = [0] * (cluster - 1)
    harness.lead()
    harness.ask("SET k v")
    harness.flush()
    harness.commit()
    return harness


def test_a_majority_is_known_at_once() -> None:
    """WAIT never reports less than a majority for an acknowledged write."""
    harness = after_a_write()
    assert harness.do("WAIT 0 0", "WAIT 2 0", "WAIT -1 0") == [2, 2, 2]


def test_more_nodes_are_waited_for() -> None:
    """WAIT for more than a majority blocks, with the requests after it, until that many nodes have the write."""
    harness = after_a_write()
    assert harness.do("WAIT 3 0", "PING") == []
    harness.replica.peer_match_indexes = [1, 1, 0, 0]
    harness.flush()
    assert harness.answers()[1:] == []
    harness.replica.peer_match_indexes = [1, 1, 0, 1]
    harness.flush()
    assert harness.answers()[1:] == [3, PONG]
    assert harness.router.idle


def test_a_wait_ends_with_its_time() -> None:
    """At its timeout, WAIT returns the current count. A timeout of 0 means no limit."""
    harness = after_a_write()
    harness.do("WAIT 4 500")
    harness.do("WAIT 4 0", connection=2)
    harness.replica.peer_match_indexes = [1, 1, 1, 0]
    harness.pass_time(499)
    assert harness.answers()[1:] == []
    harness.pass_time(1)
    assert harness.answers()[1:] == [3]
    harness.pass_time(1 << 40)
    assert harness.answers(2) == [4], "connection 2 has written nothing, and every node that is known has that"


def test_a_wait_is_for_the_writes_of_its_connection() -> None:
    """WAIT returns at once if the connection has written nothing, and ignores other connections' later writes."""
    harness = after_a_write()
    harness.replica.peer_match_indexes = [1, 1, 1, 1]
    harness.ask("SET other v", connection=2)
    harness.flush()
    harness.commit()
    assert harness.do("WAIT 4 0") == [4]
    assert harness.do("WAIT 4 0", connection=2) == []
    harness.replica.peer_match_indexes = [2, 2, 2, 2]
    harness.flush()
    assert harness.answers(2)[1:] == [4]


def test_a_wait_in_a_pipeline_is_for_what_came_before_it() -> None:
    """WAIT and its timeout start once the preceding write is answered."""
    harness = after_a_write()
    harness.replica.peer_match_indexes = [1, 1, 1, 1]
    harness.ask("SET k w", "WAIT 4 300", "SET k x")
    harness.flush()
    harness.pass_time(200)
    harness.commit()
    assert harness.answers()[1:] == [OK]
    harness.pass_time(200)
    assert harness.answers()[2:] == []
    harness.pass_time(200)
    assert harness.answers()[2:] == [2]
    harness.commit()
    assert harness.answers()[3:] == [OK]


def test_request_after_a_wait_gets_its_full_timeout() -> None:
    """Also where a write before it has used up its own."""
    harness = after_a_write()
    harness.do("SET k w")
    harness.pass_time(5_000)
    harness.do("WAIT 0 0")
    assert harness.do("WAIT 4 8000", "SET k x") == []
    harness.pass_time(8_000)
    harness.commit()
    assert harness.answers()[3:] == [2, OK]


def test_wait_reports_once_that_the_outcome_of_a_write_is_not_known() -> None:
    """The replicas of an earlier write say nothing about the uncertain one. The next acknowledged write clears the error."""
    harness = after_a_write()
    harness.replica.peer_match_indexes = [1, 1, 1, 1]
    for _ in range(2):
        harness.do("SET k w")
        harness.pass_time(5_000)
        doubt, nodes = harness.do("WAIT 4 0", "WAIT 4 0")
        assert isinstance(doubt, Failure)
        assert (doubt.code, nodes) == ("UNCERTAIN", 4)
    harness.do("SET k w")
    harness.pass_time(5_000)
    harness.do("SET k x")
    harness.commit()
    harness.replica.peer_match_indexes = [9, 9, 9, 9]
    assert harness.do("WAIT 4 0") == [4]


def test_a_leader_ack_clears_an_earlier_uncertain_write() -> None:
    """WAIT is about the newest write, whichever node acknowledged it."""
    harness = after_a_write()
    harness.do("SET k w")
    harness.pass_time(5_000)
    harness.do("RAFTKV.ACK leader", "SET k x")
    harness.appended()
    harness.replica.peer_match_indexes = [9, 9, 9, 9]
    assert harness.do("WAIT 4 0") == [4]


def test_a_forwarded_write_is_waited_for() -> None:
    """A follower learns a write's index by applying it. If the reply came from a snapshot, WAIT uses the snapshot's index."""
    harness = after_a_write()
    harness.follow("n2", 2)
    harness.ask("SET k w")
    harness.flush()
    groups = harness.forwarded()
    harness.commit_groups(*groups)
    assert harness.router.front_end.connections.by_id[1].written_index == 2
    harness.ask("SET k x")
    harness.flush()
    (group,) = harness.forwarded()
    payload = encode_batch(Batch(FORMAT_VERSION, 1, WALL_MS + 2000, [group]))
    harness.replica.machine.apply(3, 2, payload)
    harness.replica.machine.apply(4, 2, encode_batch(Batch(FORMAT_VERSION, 1, WALL_MS + 2000, [])))
    harness.router.snapshot_installed(harness.now_ms)
    harness.flush()
    assert harness.answers() == [OK, OK, OK]
    assert harness.router.front_end.connections.by_id[1].written_index == 4


def test_those_who_wait_are_blocked_clients() -> None:
    """INFO counts them and CLIENT LIST marks them."""
    harness = after_a_write()
    harness.do("WAIT 4 0")
    assert listed(harness.do("CLIENT LIST ID 1", connection=2)[0])[0]["flags"] == "b"
    assert harness.router.counts().blocked == 1


def test_a_client_that_is_gone_waits_no_more() -> None:
    """Nothing is kept of a connection that closes, or is closed, while it waits."""
    harness = after_a_write()
    harness.do("WAIT 4 0", "PING")
    harness.router.closed(1)
    harness.flush()
    assert harness.router.counts().blocked == 0
    assert harness.router.idle


def test_a_node_that_stops_lets_nobody_wait() -> None:
    """On shutdown, pending and new WAITs return the current count at once."""
    harness = after_a_write()
    harness.do("WAIT 4 0")
    assert not harness.router.drain()
    harness.flush()
    assert harness.answers()[1:] == [2]
    assert harness.do("WAIT 4 0") == [2]
    assert harness.router.drain()


def test_wait_returns_at_once_where_it_cannot_block() -> None:
    """Executed by itself, as in a transaction, WAIT answers at once."""
    harness = after_a_write()
    connection = harness.router.front_end.connections.by_id[1]
    assert (
        harness.router.front_end.dispatcher.local.commands.execute(connection, ConnectionCommand("wait", (b"4", b"0")))
        == 2
    )


@pytest.mark.parametrize(("request_", "ms"), [("DEBUG SLEEP 0.5", 500), ("debug sleep 2", 2000)])
def test_a_sleep_holds_one_connection(request_: str, ms: int) -> None:
    """DEBUG SLEEP answers after its time, while others are served."""
    harness = after_a_write()
    assert harness.do(request_, "PING") == []
    assert harness.do("PING", connection=2) == [PONG]
    harness.pass_time(ms - 1)
    assert harness.answers()[1:] == []
    harness.pass_time(1)
    assert harness.answers()[1:] == [OK, PONG]


def test_no_time_is_no_sleep() -> None:
    """DEBUG SLEEP returns at once unless its duration is positive, and a huge duration does not overflow."""
    harness = after_a_write()
    assert harness.do("DEBUG SLEEP 0", "DEBUG SLEEP -1", "DEBUG SLEEP x", "DEBUG SLEEP nan") == [OK] * 4
    assert harness.do("DEBUG SLEEP inf") == []
    harness.pass_time(1 << 40)
    assert harness.answers()[5:] == []


# Planted faults.


def count_every_known_node(patch: pytest.MonkeyPatch) -> None:
    """Every node that is known is taken for one that holds the write."""
    patch.setattr(DelayedReplies, "nodes_with", lambda delayed, index: len(delayed._replica.peer_match_indexes))


def forget_what_was_written(patch: pytest.MonkeyPatch) -> None:
    """A connection does not remember the entry of its last write."""
    answered = Connection.writes_answered
    patch.setattr(
        Connection, "writes_answered", lambda client, ticket, replies, index: answered(client, ticket, replies, 0)
    )


def claim_the_first_write(patch: pytest.MonkeyPatch) -> None:
    """A connection waits for its first write only."""
    answered = Connection.writes_answered
    patch.setattr(
        Connection,
        "writes_answered",
        lambda client, ticket, replies, index: answered(client, ticket, replies, client.written_index or index),
    )


def wait_for_nobody(patch: pytest.MonkeyPatch) -> None:
    """WAIT is answered as soon as it is met."""
    patch.setattr(DelayedReplies, "may_answer", lambda delayed, connection, command, now_ms: True)


def look_at_nothing_new(patch: pytest.MonkeyPatch) -> None:
    """Acknowledgements that arrive end no wait."""
    patch.setattr(DelayedReplies, "poll", lambda delayed, now_ms: None)


TESTS = (
    test_more_nodes_are_waited_for,
    test_a_wait_ends_with_its_time,
    test_a_wait_in_a_pipeline_is_for_what_came_before_it,
    test_a_wait_is_for_the_writes_of_its_connection,
)
PLANTS = (count_every_known_node, forget_what_was_written, claim_the_first_write, wait_for_nobody, look_at_nothing_new)


@pytest.mark.parametrize("plant", PLANTS, ids=lambda plant: plant.__name__)
def test_faults_are_caught(monkeypatch: pytest.MonkeyPatch, plant: Callable[[pytest.MonkeyPatch], None]) -> None:
    """A router with this fault does not pass the tests above."""
    plant(monkeypatch)
    caught = 0
    for test in TESTS:
        try:
            test()
        except AssertionError:
            caught += 1
    assert caught
