"""When a node says that it can serve clients."""

from types import SimpleNamespace
from typing import Any

from raftkv.raft.membership import View
from raftkv.raft.types import Configuration, Member
from raftkv.server.admin_port.readiness import MAX_LAG, Readiness

PATIENCE_MS = 5_000


class MemberInfo:
    """A follower of n1, which has `committed` so much."""

    def __init__(self) -> None:
        self.committed, self.now_ms = 100, 0
        self.raft = SimpleNamespace(
            quarantined=None, leader="n1", disk_hangs=False, committed=0, node="n2", incarnation=2
        )
        self.is_member(Configuration((Member("n1", 1), Member("n2", 2)), ("n1", "n2")))
        self.replica = SimpleNamespace(raft=self.raft, ready_to_serve=True, applied_index=100, waits_for_vote=False)
        replica: Any = self.replica
        self.readiness = Readiness(replica, self.health_of, lambda: self.now_ms, PATIENCE_MS)

    def is_member(self, configuration: Configuration) -> None:
        """It has a log that says so."""
        self.raft.configuration, self.raft.view = configuration, View(configuration)

    def health_of(self, node: str) -> Any:
        """What the leader tells."""
        return SimpleNamespace(committed=self.committed)

    def asked_after(self, ms: int) -> bool:
        """What it says some time later."""
        self.now_ms += ms
        return self.readiness.check().ok


def test_a_busy_node_is_ready() -> None:
    """It is always a little behind, however often it is asked."""
    place = MemberInfo()
    assert place.asked_after(0)
    for _ in range(50):
        place.committed += 500
        assert place.asked_after(1_000)
        place.replica.applied_index = place.committed - 100


def test_a_node_that_applies_nothing_is_not() -> None:
    """Also where little is written: it has no time for ever."""
    place = MemberInfo()
    assert place.asked_after(0)
    place.committed += 1
    assert [place.asked_after(PATIENCE_MS // 2) for _ in range(5)] == [True, True, True, False, False]
    place.replica.applied_index += 1
    assert place.asked_after(1)


def test_a_node_that_comes_back_catches_up_first() -> None:
    """An operator who restarts one node after the other waits for that."""
    place = MemberInfo()
    assert place.asked_after(0)
    place.raft.leader = None
    assert not place.asked_after(1_000)
    place.raft.leader, place.committed = "n1", 1_000_000
    assert not place.asked_after(1_000)
    place.replica.applied_index = place.committed - 1  # the last entry may be huge
    assert not place.asked_after(1_000)
    place.replica.applied_index = place.committed
    place.committed += MAX_LAG
    assert place.asked_after(1_000)


def test_a_restarted_node_waits_for_the_report_of_its_leader() -> None:
    """Its own commit index is as old as its state."""
    place = MemberInfo()
    place.readiness = Readiness(place.replica, lambda node: None, lambda: 0, PATIENCE_MS)
    assert not place.asked_after(0)


def test_a_hung_disk_is_reported() -> None:
    """Nothing that is written there would be answered."""
    place = MemberInfo()
    place.raft.disk_hangs = True
    assert place.readiness.check().reason == "the disk hangs"


def test_a_full_disk_is_not_reported_as_hung() -> None:
    """A write that waits for space looks the same to the core. The node is ready as long as it keeps up."""
    place = MemberInfo()
    readiness = Readiness(place.replica, place.health_of, lambda: 0, PATIENCE_MS, lambda: True)
    assert readiness.check().ok
    place.raft.disk_hangs = True
    assert readiness.check().reason.startswith("the disk is full")


def test_node_that_does_not_count_is_not_ready() -> None:
    """An operator who stopped another node then might take the majority, or the last copy."""
    place = MemberInfo()
    place.raft.incarnation = 3  # it came back without its data
    assert not place.asked_after(0)
    place = MemberInfo()  # it joins: it knows a leader, and nothing that is committed
    place.is_member(Configuration((Member("n1", 1), Member("n2", 2)), ("n1",), learners=("n2",)))
    place.committed = place.replica.applied_index = 0
    assert not place.asked_after(0)
    place.is_member(Configuration((Member("n1", 1), Member("n2", 2)), ("n1",), learners=("n2",), standbys=("n2",)))
    assert place.asked_after(0)
