"""What the router learns when a snapshot is installed under later entries, and in which order."""

import random
from typing import Any, cast

import pytest
from msgspec.structs import replace

from raftkv.kv.batch import ScriptMessage
from raftkv.node.replica.applier import Applier
from raftkv.node.replica.replica import Replica
from raftkv.raft.messages import Append
from raftkv.sim.env.disk import SimDisk
from tests.node.replica.single_node import ENTRIES, Node


class _Recorder:
    """A listener that notes what it is told, and where the state stands then."""

    def __init__(self, replica: Replica) -> None:
        self._replica = replica
        self.told: list[tuple[str, int]] = []

    def __getattr__(self, name: str) -> Any:
        return lambda *arguments: None

    def applied(self, index: int, groups: object, now_ms: int, pushed: object = ()) -> None:
        self.told.append(("applied", index))

    def snapshot_installed(self, now_ms: int) -> None:
        self.told.append(("jumped", self._replica.applied_index))

    def state_replaced(self) -> None:
        self.told.append(("replaced", self._replica.applied_index))

    def published(self, messages: object) -> None:
        self.told.append(("notifications", self._replica.applied_index))

    def scripts_published(self, messages: object) -> None:
        self.told.append(("messages", self._replica.applied_index))


class _Behind(Replica):
    """It is too slow to apply anything before its state is replaced."""

    def _apply(self, now_ms: int) -> None:
        if self.machine.applied_index:
            super()._apply(now_ms)


def told(replica_type: type[Replica]) -> list[tuple[str, int]]:
    """What the listener of n1 is told, which has the log up to index 4, is quarantined, and is rebuilt from a state at
    index 3."""
    node = Node(SimDisk(random.Random(1)), replica_type)
    node.is_quarantined()
    recorder = _Recorder(node.replica)
    node.replica.attach(cast(Any, recorder))
    node.is_rebuilt()
    node.hears_the_leader()
    return recorder.told


def test_a_snapshot_is_reported_before_later_entries() -> None:
    """The answers to writes whose entries were skipped are looked up in the state; those of later entries come only then, for by them
    the router would take the earlier answers for lost, and tell clients UNCERTAIN."""
    assert told(_Behind) == [("jumped", 3), ("applied", 4)]


def test_a_state_that_goes_back_skips_nothing() -> None:
    """A node that has heard of all entries in a snapshot has missed none: that state may not even know the sessions of today."""
    assert told(Replica) == [("replaced", 3), ("applied", 4)]


def test_entries_that_are_applied_again_publish_nothing() -> None:
    """Entry 5 is published, a snapshot takes the state back to index 3, and then entry 6 is new."""
    apply = Applier.apply

    def publishing(applier, machine, entry):
        applied = apply(applier, machine, entry)
        return replace(applied, published=[(b"event", b"set")], messages=[ScriptMessage(b"news", b"text")])

    def commit(index):
        entry = replace(ENTRIES[-1], index=index)
        node.replica.receive("n2", Append("n2", "n1", 1, 7, index - 1, 1, (entry,), index))
        node.settle()

    node = Node(SimDisk(random.Random(1)))
    recorder = _Recorder(node.replica)
    node.replica.attach(cast(Any, recorder))
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Applier, "apply", publishing)
        commit(5)
        node.is_quarantined()
        node.is_rebuilt()
        commit(6)
    assert [index for what, index in recorder.told if what == "applied"] == [5, 4, 5, 6]
    for kind in ("notifications", "messages"):
        assert [index for what, index in recorder.told if what == kind] == [5, 6]


def test_a_snapshot_that_is_reported_late_is_caught() -> None:
    """Told the other way round, the router has given up what it would have found."""

    class Late(_Behind):
        def _resume(self, now_ms: int) -> None:
            ready, _ = self._store.finish_install()
            self._execute(ready, now_ms)
            self._listener.snapshot_installed(now_ms)

    assert told(Late) != told(_Behind)
