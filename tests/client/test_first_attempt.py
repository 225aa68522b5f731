"""The first attempt of a single write needs no retry state, and behaves like one that has it."""

from __future__ import annotations

from unittest import mock

import pytest

from raftkv.client import protocol
from raftkv.client.replies import Answer
from raftkv.errors import ReplyError
from tests.client.scripted_nodes import INCR, ClientHarness

CODES = ("CLUSTERDOWN", "OVERLOADED", "UNCERTAIN", "UNDERREPLICATED", "FORGOTTEN", "NOSESSION", "GAP", "WRONGTYPE")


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


@pytest.mark.parametrize("takes_s", [0, 10], ids=["in time", "at the deadline"])
@pytest.mark.parametrize("failure", [*map(ReplyError, CODES), OSError("reset"), b"malformed"], ids=repr)
def test_a_failure_is_handled_as_on_the_general_path(failure: Answer | OSError, takes_s: int) -> None:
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
        return repr(harness.do(INCR) + harness.do(INCR)), harness.asked, harness.opened, harness.world.now_s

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
