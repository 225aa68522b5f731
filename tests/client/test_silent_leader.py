"""A client leaves a silent leader once another node names its successor, and stays with one that is merely slow."""

import socket

import pytest

from raftkv.client.protocol import LEADER_CHECK_S, Exchange, Open, Probe, Silent
from tests.client.exchanges import exchange_async, exchange_blocking
from tests.client.network import NODES, Line
from tests.client.scripted_nodes import GET, INCR, ClientHarness


class Stalling(ClientHarness):
    """A client whose first leader is silent for `silent_s`, and is replaced after `replaced_s`."""

    def __init__(self, silent_s, replaced_s):
        super().__init__()
        self.stalled, self.held, self.probes = None, None, 0
        self.do(INCR)
        self.stalled, self.began_s = self.world.leader, self.world.now_s
        self.silent_s, self.replaced_s = silent_s, replaced_s

    @property
    def elapsed_s(self):
        return self.world.now_s - self.began_s

    def step(self, effect):
        if isinstance(effect, Probe):
            assert effect.address != self.stalled
            self.probes += 1
            if self.elapsed_s >= self.replaced_s:
                self.world.leader = NODES[1]
            line = Line(self.world)
            line.do(Open(effect.address, 1))
            return line.exchange(effect.data, effect.count, 1)
        if isinstance(effect, Exchange) and self.stalled is not None and self.line.address == self.stalled:
            self.held = effect if effect.data else self.held
            if effect.check_s and self.elapsed_s + effect.check_s < self.silent_s:
                self.world.now_s += effect.check_s
                return Silent("silent")
            self.world.now_s = max(self.world.now_s, self.began_s + self.silent_s)
            effect = self.held
        return super().step(effect)


@pytest.mark.parametrize(("command", "reply"), [(INCR, 2), (GET, b"1")])
def test_a_replaced_leader_is_left_at_once(command, reply):
    """The call does not wait for half of its timeout."""
    harness = Stalling(silent_s=60, replaced_s=0.35)
    assert harness.do(command) == [reply]
    assert (harness.slot.address, harness.elapsed_s < 0.5) == (NODES[1], True)


def test_a_slow_leader_keeps_the_request():
    """The request is sent once."""
    harness = Stalling(silent_s=2, replaced_s=60)
    harness.asked.clear()
    assert harness.do(INCR) == [2]
    assert (harness.names(), harness.slot.address) == (["INCR #2"], NODES[0])
    assert 0 < harness.probes < 30


def test_a_silent_leader_without_a_successor_gets_half_of_the_timeout():
    """The checks do not prolong the wait."""
    harness = Stalling(silent_s=60, replaced_s=60)
    harness.do(GET)
    assert 2.5 <= harness.elapsed_s < 5.1


def test_a_short_timeout_needs_no_check():
    """The attempt ends before an election could."""
    harness = Stalling(silent_s=0.1, replaced_s=60)
    assert harness.do(GET, timeout_s=2 * LEADER_CHECK_S) == [b"1"]
    assert harness.held.check_s == 0


@pytest.mark.parametrize("do", [exchange_blocking, exchange_async])
@pytest.mark.parametrize(("received", "silent"), [(b"", True), (b"$5\r\nab", False)])
def test_only_a_reply_that_has_not_begun_is_silence(do, received, silent):
    """After the first byte the ordinary timeout applies."""
    here, there = socket.socketpair()
    with here, there:
        there.send(received)
        outcome = do(here, Exchange(b"GET k\r\n", 1, 0.2, 0.2, 0.01 if silent else 0.19))
    assert isinstance(outcome, Silent) is silent
