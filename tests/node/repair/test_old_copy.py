"""How a node notices an old copy of its directory, how long the mark lasts, and what an operator can do about it."""

import random
from itertools import count

import pytest
import structlog

from raftkv.node.repair.old_copy import OldCopyGuard
from raftkv.raft.messages import Append, LogReport, PreVoteResponse
from raftkv.raft.old_copy import POLL_TERM
from raftkv.sim.env.disk import SimDisk
from raftkv.sim.swarm import Rates
from tests.raft.bare import INCARNATIONS, bare, batch, hears, leading, ticks
from tests.sim.scenarios import COMPACTING, first_violation, swarm_with

RESTORES = swarm_with(Rates(restore=150, kill=500, partition=600), tuning=COMPACTING, fault_phase_ms=2_000)
_seeds = count()


class Member:
    """A guard on a simulated disk, with a clock that stands still. Background work runs at once, and timers when `wait`
    is called."""

    def __init__(self, name="n1"):
        self.name = name
        self.disk = SimDisk(random.Random(0))

    def start(self, entries=1, raft=None, suspect=None, **settings):
        self.raft = raft or bare(*[1] * entries, committed=entries, suspect=suspect)
        self.raft.node, self.raft.incarnation = self.name, INCARNATIONS[self.name]
        self.timers = []
        self.guard = OldCopyGuard(
            self.raft, self.disk, self, lambda: 1_000, random.Random(next(_seeds)), structlog.get_logger()
        )
        self.guard.open(**settings)
        return self

    def background(self, work, done):
        try:
            result = work()
        except Exception as error:
            result = error
        done(result)

    def after(self, delay_ms, act):
        self.timers.append(act)

    def wait(self):
        timers, self.timers = self.timers, []
        for act in timers:
            act()

    def meet(self, other):
        """The other node hears this one first: it must not forget its evidence."""
        other.guard.heard(self.name, self.guard.report())
        self.guard.heard(other.name, other.guard.report())

    def catch_up(self):
        voters = ("n1", "n2", "n3")
        hears(
            self.raft,
            *(
                PreVoteResponse(n, "n1", 1, INCARNATIONS[n], POLL_TERM, False, 0, LogReport(1, 1, voters))
                for n in voters[1:]
            ),
        )
        hears(self.raft, Append("n2", "n1", 1, 102, 0, 0, (batch(1, 1),), 1))
        ticks(self.raft, 1)
        self.wait()

    @property
    def marked(self):
        return self.raft.old_copy is not None

    @property
    def code(self):
        return self.guard.waiting.split()[-1]


def rolled_back():
    """A node whose machine was restored from before its last start, and a peer that has restarted since it saw that
    start."""
    node, peer = Member().start(), Member("n2").start()
    image = node.disk.image()
    node.start().meet(peer)
    peer.start()
    node.disk.restore(image, by_file=False)
    return node.start(), peer


def test_restarts_raise_no_alarm():
    """Not even more of them than a node records, while its peer is away."""
    node, peer = Member().start(), Member("n2").start()
    for restarts in (1, 2, 40):
        for _ in range(restarts):
            node.start()
        node.meet(peer)
        assert not node.marked


def test_copied_files_mark_the_node():
    """The node says what it waits for."""
    node = Member().start()
    node.disk.restore(node.disk.image(), by_file=True)
    assert node.start().marked
    assert "n2, n3" in node.guard.waiting


def test_a_node_under_a_leader_names_the_silent_voter():
    """The leader alone cannot end the mark."""
    node = Member().start(restored=True)
    hears(node.raft, PreVoteResponse("n2", "n1", 1, 102, POLL_TERM, False), Append("n2", "n1", 1, 102, 1, 1, (), 1))
    assert "for n3 " in node.guard.waiting


def test_a_peer_remembers_a_missed_start():
    """The copy has started as often as the original."""
    node, peer = rolled_back()
    assert not node.marked
    node.meet(peer)
    assert node.marked


def test_a_peer_remembers_a_longer_log():
    """The image was taken while the node ran, so it has missed no start."""
    node, peer = Member().start(), Member("n2").start()
    image = node.disk.image()
    hears(node.raft, Append("n2", "n1", 1, 102, 1, 1, (batch(2, 1),), 2))
    node.meet(peer)
    peer.guard.peer_lost()
    peer.start()
    node.disk.restore(image, by_file=False)
    node.start().meet(peer)
    assert node.marked


def test_a_leader_remembers_acknowledgements():
    """They are newer than the follower's last report."""
    leader, node = Member().start(raft=leading(1)), Member("n2").start()
    node.meet(leader)
    assert node.marked


def test_a_log_shorter_than_recorded_marks_the_node():
    """Only part of the directory was put back. A log with an uncertain tail is explained otherwise."""
    assert Member().start(entries=5).start(entries=2).marked
    assert not Member().start(entries=5).start(entries=2, suspect=5).marked


def test_the_mark_survives_restarts_until_the_node_is_caught_up():
    """Afterwards the peer's evidence is void."""
    node, peer = rolled_back()
    node.meet(peer)
    assert node.start().marked
    node.catch_up()
    assert node.guard.waiting == ""
    node.start().meet(peer)
    assert not node.marked


def test_the_operator_declares_a_restore():
    """The mark outlasts the setting."""
    assert Member().start(restored=True).start().marked


def test_an_override_ends_one_alarm_only():
    """Left in a unit file, it does not disable detection."""
    node = Member().start(restored=True)
    code = node.code
    assert not node.start(trust_copy=code).marked
    node.disk.restore(node.disk.image(), by_file=True)
    assert node.start(trust_copy=code).marked


def test_an_override_voids_what_peers_remember():
    """Otherwise they would raise the alarm again at once."""
    node, peer = Member().start(entries=5), Member("n2").start()
    node.meet(peer)
    node.start(entries=2).start(entries=2, trust_copy=node.code).meet(peer)
    assert not node.marked


def test_a_full_disk_delays_the_mark_on_disk():
    """The node starts, obeys the mark, and saves it when there is space."""
    node = Member()
    node.disk.capacity_bytes = 0
    assert node.start(restored=True).marked
    node.disk.capacity_bytes = None
    node.wait()
    assert node.start().marked


@pytest.mark.long
def test_a_simulated_cluster_survives_restores():
    """No committed entry is lost, and every mark ends."""
    assert first_violation(RESTORES, 2) is None
