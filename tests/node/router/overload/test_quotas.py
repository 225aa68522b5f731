"""One client, or a few, cannot use up a budget that all clients share."""

import pytest

from raftkv.kv.replies import NO_ARRAY, OK, Failure, Pushes, Reply
from raftkv.node.router.frontend.transactions import QUEUED
from raftkv.node.router.overload.limits import IDLE_MS
from raftkv.node.router.overload.quotas import within_quota
from raftkv.node.router.pubsub import feature as pubsub
from raftkv.node.router.pubsub.feature import MATCHING_STEPS, MAX_PATTERN_BYTES, MOST_PATTERN_BYTES
from tests.node.router.harness import RouterHarness


def clients(**settings: int) -> RouterHarness:
    """A leader with ten clients."""
    harness = RouterHarness(**settings)
    for number in range(2, 11):
        harness.router.open(number, "")
    harness.lead()
    return harness


def refused(replies: list[Reply]) -> bool:
    """Whether the last of `replies` says that somebody wants too much."""
    last = replies[-1]
    return isinstance(last, Failure) and last.code == "OVERLOADED"


def test_everybody_has_a_small_part() -> None:
    """However much the others hold; and no client holds more than it leaves."""
    assert within_quota(1, 20_000, 10_000)
    assert not within_quota(2, 20_000, 10_000)
    assert within_quota(50, 0, 100)
    assert not within_quota(51, 0, 100)
    assert not within_quota(41, 20, 100)


@pytest.mark.long
def test_a_dozen_idle_transactions_leave_room_for_an_ordinary_one():
    """Each of twelve connections queues as much as it may and goes idle. Another one still queues 1% of the budget."""
    harness = RouterHarness(max_commands=4000)  # a node queues 3 times as many
    harness.lead()
    held = 0
    for number in range(2, 14):
        harness.router.open(number, "")
        most = max(count for count in range(12_000) if within_quota(count, held, 12_000))
        harness.do("MULTI", connection=number)
        for first in range(0, most, 100):
            count = min(most - first, 100)
            assert harness.do(*["INCR a"] * count, connection=number) == [QUEUED] * count
        held += most
        harness.pass_time(IDLE_MS)
    assert harness.do("MULTI", *["INCR b"] * 120)[1:] == [QUEUED] * 120


def test_a_long_transaction_leaves_room_for_others() -> None:
    """A client that queues commands without end is refused when it holds half of the memory limit, and nothing of its transaction is done."""
    harness = clients(max_commands=100)
    harness.do("MULTI")
    for _ in range(150):  # a node queues 3 times as many commands as it has in flight
        assert harness.do("INCR a") == [QUEUED]
    assert harness.do("MULTI", *["INCR b"] * 20, connection=2)[-1] == QUEUED
    assert refused(harness.do("INCR a"))
    assert isinstance(harness.do("EXEC")[0], Failure)


def test_a_transaction_of_long_commands_leaves_room_for_others() -> None:
    """Bytes count as commands do, also those that are about to be queued."""
    harness = clients(max_bytes=100_000)
    assert refused(harness.do("MULTI", "SET a " + "x" * 60_000))
    assert harness.do("MULTI", "SET a " + "x" * 40_000, connection=2) == [OK, QUEUED]
    harness.pass_time(IDLE_MS)
    assert refused(harness.do("WATCH " + "x" * 40_000, connection=3))


def test_blocking_on_many_keys_leaves_memory_for_requests() -> None:
    """A few clients who wait in many lines do not keep others from writing, or from waiting for a key or two."""
    harness = clients(max_bytes=200_000)
    many = " ".join(f"k{number}" for number in range(60))
    for number in range(1, 9):
        harness.do(f"BLPOP {many} 0", connection=number)
        harness.commit()
    assert harness.answers(1) == []
    assert refused(harness.answers(8))
    assert harness.do("SET a " + "x" * 90_000, connection=9) == []
    harness.commit()
    assert harness.answers(9) == [OK]
    harness.do("BLPOP q 0", connection=10)
    harness.commit()
    assert harness.answers(10) == []
    for number in range(1, 11):
        harness.router.closed(number)
    assert harness.router.front_end.blocked.held_bytes == 0


@pytest.mark.long
def test_long_patterns_leave_room_for_others(monkeypatch: pytest.MonkeyPatch) -> None:
    """Who subscribes to long patterns without end is refused when as much is left to others, though it is little memory."""
    monkeypatch.setattr(pubsub, "MOST_PATTERN_BYTES", 32 * MAX_PATTERN_BYTES)
    harness = clients()
    patterns = [b"%02d" % number + b"x" * (MAX_PATTERN_BYTES - 2) for number in range(32)]
    for number in range(16):
        assert isinstance(harness.do([b"PSUBSCRIBE", patterns[number]])[0], Pushes)
    assert isinstance(harness.do([b"PSUBSCRIBE", *patterns[16:20]], connection=2)[0], Pushes)
    assert refused(harness.do([b"PSUBSCRIBE", patterns[20]]))


def test_all_patterns_can_be_compared_with_a_channel_of_a_usual_name() -> None:
    """Subscribing never keeps others from publishing there."""
    assert MOST_PATTERN_BYTES * (255 + 1) <= MATCHING_STEPS


def test_many_subscriptions_leave_room_for_others() -> None:
    """Nobody has more than half of what subscriptions may take."""
    harness = clients(max_subscription_bytes=10_000)
    names = " ".join(f"c{number}" for number in range(9))
    assert isinstance(harness.do(f"SUBSCRIBE {names}")[0], Pushes)
    assert refused(harness.do("SUBSCRIBE c10"))
    assert isinstance(harness.do(f"SUBSCRIBE {names[:11]}", connection=2)[0], Pushes)


@pytest.mark.parametrize("wait", ["BLPOP q 0", "WAIT 9 0"])
def test_requests_queued_after_a_blocking_command_leave_memory_for_others(wait: str) -> None:
    """However many clients send what cannot be dispatched, because something before it may wait for ever, others write. A client that had sent much is
    told in its place that it did not happen."""
    harness = clients(max_bytes=10_000_000)
    for number in range(1, 9):
        harness.do(wait, connection=number)
        harness.commit()
        harness.do(
            f"SET a{number} " + ("little" if number == 1 else "x" * 1_200_000),
            "MULTI",
            "SET b 1",
            "EXEC",
            connection=number,
        )
    assert harness.do("SET b " + "x" * 3_000_000, connection=9) == []
    harness.commit()
    assert harness.answers(9) == [OK]
    harness.do("SET a9 1", connection=8)  # there is room for it again
    for number in range(1, 9):
        assert harness.do(f"CLIENT UNBLOCK {number}", connection=9) == [1]
    harness.commit()
    assert harness.answers(1)[1:3] == [OK, OK]
    waited, *behind, last = harness.answers(8)
    assert waited in (None, 0, NO_ARRAY)
    assert [getattr(reply, "code", reply) for reply in behind] == ["OVERLOADED", OK, "OVERLOADED", "EXECABORT"]
    assert last == OK
    for number in range(1, 11):
        harness.router.closed(number)
    assert (harness.router.front_end.overload.commands, harness.router.front_end.overload.bytes) == (0, 0)
