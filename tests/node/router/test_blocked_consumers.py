"""Blocked XREADGROUP: one queue per consumer group, one attempt at a time, and how a wait ends."""

from collections.abc import Callable

import pytest

from raftkv.kv.commands.consumer_groups import AwaitGroup
from raftkv.kv.limits import cost_limits
from raftkv.kv.replies import Failure, Named, Reply
from raftkv.node.router.frontend.blocked_clients import BlockedClients
from tests.node.router.blocking_node import Node, in_session, numbered

GONE = Failure("UNBLOCKED", "the stream key no longer exists")


def prepared() -> Node:
    """One, with a stream that has two groups."""
    made = Node()
    made.run("XGROUP CREATE s g 0 MKSTREAM", "XGROUP CREATE s h 0", connection=5)
    return made


@pytest.fixture
def node() -> Node:
    """The same."""
    return prepared()


def given(*numbers: int) -> Named:
    """What a consumer is told who is given these entries."""
    return Named([(b"s", [[b"%d-0" % number, [b"f", b"v"]] for number in numbers])])


def wait(group: str, connection: int, more: str = "COUNT 1") -> str:
    """A request of the consumer of a connection."""
    return f"XREADGROUP GROUP {group} c{connection} {more} BLOCK 0 STREAMS s >"


def test_one_of_each_group_tries(node: Node) -> None:
    """A new entry causes one attempt per consumer group, for the group's first waiter."""
    for connection, group in ((1, "g"), (2, "g"), (3, "h"), (4, "g")):
        assert node.run(wait(group, connection), connection=connection) == []
    node.other("XADD s 1-0 f v")
    assert node.attempts() == 2
    node.settle()
    assert [node.answers(number) for number in (1, 2, 3, 4)] == [[given(1)], [], [given(1)], []]
    node.other("XADD s 2-0 f v", "XADD s 3-0 f v")
    assert node.attempts() == 1
    node.settle()
    assert [node.answers(number) for number in (2, 4)] == [[given(2)], [given(3)]]
    assert node.router.counts().blocked == 0
    assert not node.router.front_end.blocked._groups


def test_a_waiter_is_not_refused_for_the_cost_of_others(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    """Waiters that exceed one log entry's budget are served by later entries. One that can never fit gets an error."""
    monkeypatch.setattr(cost_limits, "MAX_STEPS", 50)
    for connection, group in ((1, "g"), (2, "h")):
        node.run(wait(group, connection, ""), connection=connection)
    node.run("XREAD BLOCK 0 STREAMS s $", connection=3)
    node.other("XADD s 1-0 f v", "XADD s 2-0 f v")
    node.settle()
    assert [node.answers(number) for number in (1, 2, 3)] == [[given(1, 2)]] * 3
    node.run(wait("g", 1, ""))
    node.other(*[f"XADD s {number}-0 f v" for number in range(3, 9)])
    node.settle()
    assert isinstance(node.answers()[1], Failure)


def test_a_consumer_survives_a_change_of_leader(node: Node) -> None:
    """Parked or trying, it is given an entry once, under the new leader."""
    node.run(wait("g", 1))
    node.run(wait("g", 2), connection=2)
    node.other("XADD s 1-0 f v", "XADD s 2-0 f v")
    node.follow("n2", 2)
    [group] = node.forwarded()
    node.follow("n3", 3)
    [again] = node.forwarded()
    assert again == group
    node.commit_groups(again)
    node.commit_groups(*node.forwarded(), again)
    assert (node.answers(), node.answers(2)) == ([given(1)], [given(2)])


@pytest.mark.parametrize(
    ("what", "answer"),
    [
        ("FLUSHALL", GONE),
        ("DEL s", GONE),
        ("RENAME s t", GONE),
        ("SET s x", GONE),
        ("PEXPIRE s 1", GONE),
        ("XGROUP DESTROY s g", Failure("NOGROUP", "the consumer group this client was blocked on no longer exists")),
    ],
)
def test_all_waiters_learn_that_their_stream_or_group_is_gone(node: Node, what: str, answer: Reply) -> None:
    """One after the other, whichever client deletes it."""
    for connection in (1, 2, 3):
        node.run(wait("g", connection), connection=connection)
    node.other(what)
    node.settle()
    node.pass_time(2)
    node.other("SET other x")
    node.settle()
    assert [node.answers(number) for number in (1, 2, 3)] == [[answer]] * 3
    assert node.router.counts().blocked == 0


@pytest.mark.long
def test_a_woken_consumer_gets_at_most_1000_entries(node: Node) -> None:
    """Unless it says how many it wants; there may be any number by then."""
    node.run(wait("g", 1, ""))
    node.other(*[f"XADD s {number} f v" for number in range(1, 1101)])
    node.settle()
    assert node.answers() == [given(*range(1, 1001))]


def test_a_consumer_with_a_session_is_given_an_entry_once() -> None:
    """Its sequence number is used up only by a delivery, and a retry gets the same reply."""
    node = in_session()
    node.run("XGROUP CREATE s g 0 MKSTREAM", connection=2)
    request = numbered(1, "XREADGROUP GROUP g c BLOCK 0 STREAMS s >")
    node.run(request)
    node.other("XADD s 1-0 f v")
    node.settle()
    node.run(request, connection=3)
    assert node.answers()[-1:] == node.answers(3)[-1:] == [given(1)]


# Rules broken on purpose.


def stand_in_one_line(monkeypatch: pytest.MonkeyPatch) -> None:
    """All who wait for a stream do so together, whatever their group."""
    monkeypatch.setattr(AwaitGroup, "group", None)


def tell_nobody_of_the_end(monkeypatch: pytest.MonkeyPatch) -> None:
    """When all keys are deleted, nobody tries again."""
    monkeypatch.setattr(BlockedClients, "skipped", lambda self: None)


@pytest.mark.parametrize(
    ("plant", "test"),
    [
        (stand_in_one_line, test_one_of_each_group_tries),
        (
            tell_nobody_of_the_end,
            lambda node: test_all_waiters_learn_that_their_stream_or_group_is_gone(node, "FLUSHALL", GONE),
        ),
    ],
)
def test_a_broken_rule_of_groups_is_caught(
    monkeypatch: pytest.MonkeyPatch, plant: Callable[[pytest.MonkeyPatch], None], test: Callable[[Node], None]
) -> None:
    """With this fault, the test of the rule fails."""
    plant(monkeypatch)
    with pytest.raises(AssertionError):
        test(prepared())
