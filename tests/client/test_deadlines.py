"""The client core under time pressure: a call ends by its deadline and reports why it failed."""

from collections.abc import Generator

import pytest

from raftkv.client.command import blocking
from raftkv.client.protocol import Effect, Exchange, Open, Outcome, Pause
from raftkv.client.replies import as_is
from raftkv.client.topology import Topology
from raftkv.errors import Unavailable
from tests.client.network import NODES
from tests.client.scripted_nodes import INCR, ClientHarness


class Slow(ClientHarness):
    """Nodes that answer, and take `share` of the time that they have for it."""

    share = 0.9
    patience_s = 0.0
    """How long the last of them was waited for."""

    def step(self, effect: Effect) -> Outcome:
        if isinstance(effect, Open | Exchange):
            self.patience_s = effect.timeout_s
            self.world.now_s += self.share * effect.timeout_s
        return super().step(effect)


@pytest.mark.parametrize("nodes", [1, 3])
def test_a_call_ends_in_its_time_though_each_step_takes_long(nodes: int) -> None:
    """To connect, to greet, to ask who leads, to open a session and to write have one deadline together, and none its own."""
    harness = Slow()
    harness.core.topology, harness.world.members = Topology(NODES[:nodes]), NODES[:nodes]
    began_s = harness.world.now_s
    [outcome] = harness.do(INCR, timeout_s=0.5)
    assert harness.world.now_s <= began_s + 0.53  # the steps themselves take some ms
    assert isinstance(outcome, Unavailable) == ("INCR #1" not in harness.names())


def test_a_wait_leaves_time_for_its_answer() -> None:
    """A slow connect shortens the blocking timeout, so that a popped element arrives before the call's deadline."""
    harness = Slow()
    harness.share = 0.1
    harness.core.topology, harness.world.members = Topology(NODES[:1]), NODES[:1]
    harness.script = lambda request: b"OK" if request[0] == b"RAFTKV.SESSION" else None
    assert harness.do(blocking(as_is, 30.0, "BLPOP", "k"), timeout_s=5.0) == [None]
    [waits_s] = [float(request[-1]) for request in harness.asked if request[4:5] == [b"BLPOP"]]
    assert waits_s < harness.patience_s - 2.4


def test_a_node_that_hangs_is_given_the_time_that_a_pop_may_wait() -> None:
    """While a pop waits, silence means nothing; when it should be over, another node is asked."""
    harness = Slow()
    harness.share = 0.0
    assert harness.do(blocking(as_is, 30.0, "BLPOP", "q"), timeout_s=4.0) == [None]
    assert 31.0 < harness.patience_s < 33.0


def test_a_timeout_spent_waiting_for_a_connection_is_reported() -> None:
    """Nothing is asked then, and the error names no time below nothing."""
    harness = ClientHarness()
    [outcome] = harness.do(INCR, timeout_s=-0.0004)
    assert isinstance(outcome, Unavailable)
    assert str(outcome) == "no time was left; INCR did not happen"
    assert not harness.asked


def test_a_last_try_that_had_no_time_does_not_hide_what_is_wrong() -> None:
    """A timeout of a few milliseconds does not replace the earlier, more useful error."""
    harness, now_s = ClientHarness(), [0.0]
    harness.core.clock = lambda: now_s[0]

    def step(left_s: float) -> Generator[Effect, Outcome, str]:
        yield Pause(0.332)
        now_s[0] += 0.332
        return "another cluster" if left_s > 0.1 else "no answer"

    def told() -> Generator[Effect, Outcome, list[object]]:
        return [(yield from harness.core.retry(step, 1.0))]

    assert harness.drive(told()) == ["no answer (before that: another cluster)"]
