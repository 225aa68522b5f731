"""How a member's silence adds up, what resets it, and which silent members may be dialed seldom."""

from types import SimpleNamespace

import pytest

from raftkv.codec.attendance import AttendanceRecord, MemberKind
from raftkv.codec.peer_messages import AttendanceReport, Health
from raftkv.node.membership.attendance import Attendance
from raftkv.raft.membership import View
from raftkv.raft.types import Configuration, Member

VOTERS = ("n1", "n2", "n3")
STEP_MS = 500
STORE_MS = 5_000


class Group:
    """The records of three voters and the standby n4. Messages arrive at once, unless their link is in `broken`."""

    def __init__(self, kind=MemberKind.JOINED, voters=VOTERS, incarnation=4):
        members = (*(Member(name, int(name[1])) for name in VOTERS), Member("n4", incarnation))
        self.view = View(Configuration(members, voters, learners=tuple({"n3", "n4"} - {*voters})))
        self.kinds = dict.fromkeys(VOTERS, MemberKind.JOINED) | {"n4": kind}
        self.nodes, self.rafts, self.broken, self.receivers = {}, {}, [], []
        self.now_ms = self.term = 0
        for name in self.view.nodes:
            self.start(name, AttendanceRecord())
        self.run(2, "n1")

    def start(self, name, stored):
        def is_connected(peer):
            return peer != name and peer in self.nodes and {name, peer} not in self.broken

        def send(peer, report):
            self.receivers.append(peer)
            self.nodes[peer].on_report(name, report, self.now_ms)
            return True

        def health(peer):
            return self.health(peer) if is_connected(peer) else None

        raft = SimpleNamespace(
            node=name, incarnation=int(name[1]), view=self.view, configuration=self.view.configuration
        )
        self.rafts[name] = raft
        self.nodes[name] = Attendance(raft, self.kinds[name], stored, STORE_MS, send, is_connected, health)

    def health(self, name):
        return Health((), 0, 0, None, "", incarnation=int(name[1]), kind=self.kinds[name])

    def kill(self, name):
        return self.nodes.pop(name).to_store()

    def run(self, seconds, leader):
        """Let time pass in a new term."""
        self.term += 1
        for raft in self.rafts.values():
            raft.term, raft.leader = self.term, leader
        for _ in range(seconds * 1000 // STEP_MS):
            self.now_ms += STEP_MS
            for node in self.nodes.values():
                for peer in filter(node.is_connected, self.nodes):
                    node.on_health(peer, self.health(peer), self.now_ms)
                node.to_store()
            if leader is not None:
                self.nodes[leader].lead(self.now_ms, [leader])

    def silent_s(self, at):
        return self.nodes[at].silent_ms("n4") / 1000


def test_silence_adds_up_across_leaders():
    group = Group()
    group.kill("n4")
    for leader in VOTERS:
        group.run(20, leader)
    assert 55 <= group.silent_s("n3") <= 60


def test_silence_outlasts_a_crash_of_all_nodes():
    group = Group()
    group.kill("n4")
    group.run(60, "n1")
    for name in VOTERS:
        group.start(name, group.kill(name))
    group.run(10, "n2")
    assert 60 <= group.silent_s("n2") <= 70


def test_a_leader_without_a_record_learns_it_from_the_others():
    group = Group()
    group.kill("n4")
    group.run(60, "n1")
    group.start("n2", AttendanceRecord())
    group.run(3, "n2")
    assert 58 <= group.silent_s("n2") <= 63


def test_time_without_a_running_leader_does_not_count():
    group = Group()
    group.kill("n4")
    group.run(10, "n1")
    group.run(60, None)
    group.run(1, "n1")
    group.nodes["n1"].lead(group.now_ms + 60_000, VOTERS)  # after a pause
    assert 9 <= group.silent_s("n1") <= 11


def test_contact_with_a_follower_counts():
    group = Group()
    group.broken = [{"n1", "n4"}, {"n2", "n4"}]
    group.run(30, "n1")
    assert group.silent_s("n1") <= 1
    assert not group.nodes["n2"].dormant()


def test_a_leader_that_was_down_learns_that_the_member_was_back():
    group = Group()
    group.kill("n4")
    group.run(60, "n1")
    outdated = group.kill("n1")
    group.start("n4", AttendanceRecord())
    group.run(5, "n2")
    group.kill("n4")
    group.start("n1", outdated)
    group.run(3, "n1")
    assert group.silent_s("n1") <= 3


def test_a_new_member_inherits_neither_the_silence_nor_the_kind_of_its_predecessor():
    """A node that has not learned of the replacement still reports the predecessor."""
    old = Group(MemberKind.EPHEMERAL, incarnation=4)
    old.kill("n4")
    old.run(60, "n1")
    new = Group(incarnation=5)
    new.kill("n4")
    new.start("n2", AttendanceRecord())
    new.nodes["n2"].on_report("n1", AttendanceReport(old.nodes["n1"].record(), is_reply=True), new.now_ms)
    assert (new.silent_s("n2"), new.nodes["n2"].kind("n4")) == (0, MemberKind.UNKNOWN)


def test_a_complete_cluster_sends_and_stores_nothing():
    group = Group()
    stored = [node.to_store() for node in group.nodes.values()]
    group.receivers.clear()
    group.run(30, "n1")
    assert group.receivers == ["n2", "n3", "n4"]  # at the start of the term
    assert [node.to_store() for node in group.nodes.values()] == stored


@pytest.mark.parametrize("kind", [MemberKind.JOINED, MemberKind.EPHEMERAL, MemberKind.UNKNOWN])
def test_a_dead_standby_is_dormant_only_under_a_leader(kind):
    group = Group(kind)
    group.kill("n4")
    group.run(6, "n1")
    assert [node.dormant() for node in group.nodes.values()] == [{"n4"}] * 3
    group.run(1, None)
    assert not group.nodes["n2"].dormant()


def test_a_member_that_may_rely_on_being_dialed_is_never_dormant():
    for group in (Group(MemberKind.INITIAL), Group(incarnation=0), Group(voters=("n1", "n2", "n4"))):
        group.kill("n4")
        group.start("n2", AttendanceRecord())
        group.run(10, "n1")
        assert group.silent_s("n2") > 5
        assert not group.nodes["n2"].dormant()
