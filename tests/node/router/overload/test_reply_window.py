"""Pipelined pops are issued only as fast as the client reads their replies."""

import pytest

from raftkv.node.router.overload.limits import INITIAL_WRITES, MAX_WRITES
from raftkv.node.router.overload.reply_window import returns_values
from tests.node.router.harness import RouterHarness

JOB = "j" * 1000
SESSION = "0" * 32


def queue_of(count, **settings):
    harness = RouterHarness(**settings)
    harness.lead()
    harness.do(f"RAFTKV.SESSION {SESSION}", "RPUSH q" + f" {JOB}" * count)
    settle(harness)
    harness.replies.clear()
    return harness


def settle(harness):
    harness.appended()
    harness.commit()


PIPELINES = {
    "plain": lambda number: ["LPOP q"],
    "mixed": lambda number: ["SET k v", "lpop q", "SET k w"],
    "transactions": lambda number: ["MULTI", "LPOP q", "EXEC"],
    "session": lambda number: [f"RAFTKV.ONCE {SESSION} {number + 1} {number} LPOP q"],
}


@pytest.mark.parametrize("kind", PIPELINES)
def test_pops_stop_while_the_client_does_not_read(kind):
    """A client that stops reading has at most a window popped for it. The rest stays queued and follows in order when it reads."""
    harness = queue_of(100, reply_window_bytes=10_500)
    harness.do(*[line for number in range(100) for line in PIPELINES[kind](number)])
    settle(harness)
    harness.router.output_full(1)
    for _ in range(30):
        settle(harness)
    assert 0 < repr(harness.answers()).count(JOB) <= INITIAL_WRITES + 10
    assert harness.router.must_deliver(1)
    harness.router.output_drained(1)
    for _ in range(30):
        settle(harness)
    assert repr(harness.answers()).count(JOB) == 100


def test_the_window_grows_for_small_values():
    """Small pops reach the largest window within three rounds, and no more than that."""
    harness = queue_of(1000)
    harness.do(*["LPOP q"] * 1000)
    seen = []
    for _ in range(4):
        harness.appended()
        harness.commit(1)
        seen.append(len(harness.answers()) - sum(seen))
    assert seen == [INITIAL_WRITES, 32, MAX_WRITES, MAX_WRITES]


def test_other_writes_are_not_limited():
    """Writes with short replies go into the log together."""
    harness = queue_of(1)
    harness.do(*["SET k v EX 10", "INCR n"] * 200)
    settle(harness)
    assert len(harness.answers()) == 400
    assert not harness.router.must_deliver(1)


@pytest.mark.parametrize(
    ("line", "expected"), [("SET k v get", True), ("SET k get", False), ("RAFTKV.ONCE", False), ("GetDel k", True)]
)
def test_value_returning_writes_are_recognized(line, expected):
    """The name and the options decide, in any letter case; keys and values do not."""
    assert returns_values(line.encode().split()) is expected
