"""A node that waits for the GIL warns once, and transfers leadership if that delays other members."""

from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from raftkv.errors import InvalidRequest
from raftkv.raft import Role
from raftkv.server.runtime import starvation


@pytest.mark.parametrize(
    ("waits", "role", "requests", "warnings", "transfers"),
    [
        ([True, False] * 50, Role.LEADER, 1, 0, 0),
        ([True] * 100, Role.FOLLOWER, 1, 1, 0),
        ([True] * 100, Role.LEADER, 0, 1, 0),
        ([True] * 100, Role.LEADER, 1, 1, 2),
        ([True] * 800, Role.LEADER, 1, 1, 4),
    ],
)
def test_only_lasting_starvation_has_effects(monkeypatch, waits, role, requests, warnings, transfers):
    """A refused transfer is tried again. The pauses after the others double, in case all members are starved."""
    monkeypatch.setattr(starvation, "waits_for_gil", iter(waits).__next__)
    replica, peers = Mock(raft=Mock(role=role)), SimpleNamespace(forwarded=0)
    replica.transfer_leadership.side_effect = [InvalidRequest("no other voter"), "n2", "n2", "n2"]
    monitor = starvation.StarvationMonitor(replica, peers)
    for _ in waits:
        peers.forwarded += requests
        monitor.probe()
    assert (replica.events.warning.call_count, replica.transfer_leadership.call_count) == (warnings, transfers)


@pytest.mark.parametrize(
    ("waited_s", "cpu_s", "starved"), [(0.006, 0.005, True), (0.05, 0, False), (0.001, 0.004, False)]
)
def test_a_busy_machine_is_not_starvation(monkeypatch, waited_s, cpu_s, starved):
    """Neither are threads that work without the GIL."""
    clocks = Mock(perf_counter=Mock(side_effect=[0, waited_s]), process_time=Mock(side_effect=[0, cpu_s]))
    monkeypatch.setattr(starvation, "time", clocks)
    assert starvation.waits_for_gil() == starved
