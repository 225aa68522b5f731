"""The first attempt of a single read or write needs no retry state, and behaves like one that has it."""

import random
from unittest import mock

import pytest

from raftkv.client import protocol
from raftkv.client.command import AnyCommand
from raftkv.client.options import View
from raftkv.client.replies import Answer
from raftkv.errors import ReplyError
from tests.client.scripted_nodes import GET, INCR, ClientHarness

CODES = ("CLUSTERDOWN", "OVERLOADED", "UNCERTAIN", "UNDERREPLICATED", "FORGOTTEN", "NOSESSION", "GAP", "WRONGTYPE")
VIEWS = (View(), View("local"), View("session"), View("bounded", 200), View(writes="all"))


def connected() -> ClientHarness:
    harness = ClientHarness()
    assert harness.do(INCR) == [1]
    harness.asked.clear()
    return harness


def test_a_successful_write_builds_no_call() -> None:
    """Its sequence numbers continue those of the general path."""
    harness = connected()
    with mock.patch.object(protocol, "Call") as call:
        assert harness.do(INCR) + harness.do(INCR) == [2, 3]
    assert (call.mock_calls, harness.names()) == ([], ["INCR #2", "INCR #3"])


def test_a_successful_read_builds_no_call() -> None:
    harness = connected()
    with mock.patch.object(protocol, "Call") as call:
        assert harness.do(GET) == [b"1"]
    assert call.mock_calls == []


def test_random_calls_send_what_the_general_path_sends() -> None:
    """A connection keeps the options of the last call's view."""

    def trace() -> tuple[object, ...]:
        harness, rng = connected(), random.Random(1)
        calls = [(rng.choice([GET, GET, INCR]), rng.choice(VIEWS)) for _ in range(60)]
        outcomes = [harness.drive(harness.core.perform(harness.slot, [command], 5.0, view)) for command, view in calls]
        return repr(outcomes), harness.asked

    with mock.patch.object(protocol.ClientProtocol, "_is_ready_for", return_value=False):
        expected = trace()
    assert trace() == expected, "other requests"


@pytest.mark.parametrize("command", [INCR, GET], ids=["write", "read"])
@pytest.mark.parametrize("takes_s", [0, 10], ids=["in time", "at the deadline"])
@pytest.mark.parametrize("failure", [*map(ReplyError, CODES), OSError("reset"), b"malformed"], ids=repr)
def test_a_failure_is_handled_as_on_the_general_path(
    failure: Answer | OSError, takes_s: int, command: AnyCommand
) -> None:
    """The outcomes, requests, connections and pauses are equal, also for the next write."""

    def trace() -> tuple[object, ...]:
        harness = connected()

        def fail_once(request: list[bytes]) -> Answer:
            harness.script = None
            harness.world.now_s += takes_s
            if isinstance(failure, OSError):
                raise failure
            return failure

        harness.script = fail_once
        return repr(harness.do(command) + harness.do(INCR)), harness.asked, harness.opened, harness.world.now_s

    with mock.patch.object(protocol.ClientProtocol, "_is_ready_for", return_value=False):
        expected = trace()
    assert trace() == expected


def test_a_cancelled_write_abandons_its_session() -> None:
    """It may still be applied, so the next write must not follow it in that session."""
    harness = connected()
    flow = harness.core.perform(harness.slot, [INCR], 5.0)
    next(flow)
    flow.close()
    assert harness.do(INCR) == [2]
    assert [name for name in harness.names() if name.startswith("INCR")] == ["INCR #1"]
