"""An export ends when its state or its reader is gone."""

from types import SimpleNamespace

import pytest

from raftkv.errors import InvalidRequest, Unavailable
from raftkv.server.backup import export
from raftkv.server.backup.export import IDLE_MS, Exports
from raftkv.storage.identity import Identity
from tests.backup.samples import filled


@pytest.fixture
def node(monkeypatch):
    driver = filled(600)
    node = SimpleNamespace(ready_to_serve=True, applied_index=1, machine=driver.machine, now_ms=0, timers=[])
    node.is_live = lambda machine: machine is node.machine
    monkeypatch.setattr(export, "monotonic_ms", lambda: node.now_ms)
    identity = Identity(bytes(16), "raftkv", "n1", 1, 0, ())
    node.exports = Exports(node, driver, identity, lambda: 0, lambda delay_ms, act: node.timers.append(act))
    return node


@pytest.mark.parametrize("change", [{"ready_to_serve": False}, {"machine": None}, {"now_ms": IDLE_MS + 1}])
def test_an_export_fails_instead_of_ending(node, change):
    """After a quarantine, a new state or a long pause, the reader gets an error and not a short backup."""
    node.exports.begin(1, lambda: False)
    assert node.exports.next_page(1)
    vars(node).update(change)
    with pytest.raises(Unavailable):
        node.exports.next_page(1)
    with pytest.raises(InvalidRequest):
        node.exports.next_page(1)


def test_a_timer_ends_an_abandoned_export(node):
    """The timer then stops."""
    node.exports.begin(1, lambda: True)
    node.timers.pop()()
    assert not node.timers
    with pytest.raises(InvalidRequest):
        node.exports.next_page(1)


def test_a_node_without_a_state_refuses(node):
    """An empty state must not become a backup."""
    node.applied_index = 0
    with pytest.raises(Unavailable):
        node.exports.begin(1, lambda: False)
