"""A subscriber that may have missed a message is disconnected, and no other is."""

import pytest

from raftkv.kv.replies import Pushes
from raftkv.raft.ready import Role
from tests.node.router.harness import RouterHarness

NAMES = ("n1", "n2", "n3")


class Mesh:
    """Three routers. Connection 1 of n1 is a subscriber, which subscribes again when it is closed; connection 2 of each node publishes."""

    def __init__(self, subscribe="SUBSCRIBE news", protocol=2):
        self.subscribe = [f"HELLO {protocol}", subscribe]
        self.harnesses = {}
        self.lives = 0
        self.silent = set()
        for name in NAMES:
            self.restart(name)
        for one, other in (("n1", "n2"), ("n1", "n3"), ("n2", "n3")):
            self.connect(one, other)
        self.closed = 0
        self.harnesses["n1"].do(*self.subscribe)
        self.run(500)

    def restart(self, name):
        self.lives += 1
        harness = self.harnesses[name] = RouterHarness(session=self.lives)
        harness.replica.lacking = lambda index: [other for other in NAMES if other != name]
        harness.replica.role = Role.LEADER  # so it publishes without a read index
        harness.reachable = set()
        harness.router.open(2, "")

    def connect(self, one, other):
        for here, there in ((one, other), (other, one)):
            self.silent.discard((here, there))
            self.harnesses[here].reachable.add(there)
            self.harnesses[here].router.peer_connected(there)

    def disconnect(self, one, other):
        for here, there in ((one, other), (other, one)):
            self.harnesses[here].reachable.discard(there)
            self.harnesses[here].router.peer_disconnected(there)

    def partition(self, one, *others):
        """Packets vanish until TCP gives up."""
        self.silent |= {pair for other in others for pair in ((one, other), (other, one))}
        self.run(5000)
        for other in others:
            self.disconnect(one, other)

    def publish(self, name, command="PUBLISH news m"):
        self.harnesses[name].do(command, connection=2)

    def run(self, ms):
        """Let time pass. Returns how often the subscriber has been closed in all."""
        for _ in range(ms // 100):
            for name, harness in self.harnesses.items():
                harness.pass_time(100)
                frames = harness.take_sent()
                for other in harness.reachable:
                    if (name, other) not in self.silent:
                        self.harnesses[other].router.peer_refuses_writes(name, "")
                        for frame in (frame for node, frame in frames if node == other):
                            self.harnesses[other].receive(name, frame)
            own = self.harnesses["n1"]
            if own.router.counts().subscribers_closed > self.closed:
                assert own.router.counts().clients == 1
                self.closed += 1
                own.router.open(1, "")
                own.do(*self.subscribe)
        return self.closed


@pytest.mark.parametrize("protocol", [2, 3])
@pytest.mark.parametrize(
    ("subscribe", "publish"), [("SUBSCRIBE", "PUBLISH"), ("PSUBSCRIBE", "PUBLISH"), ("SSUBSCRIBE", "SPUBLISH")]
)
def test_a_message_lost_with_a_connection_closes_subscribers(subscribe, publish, protocol):
    """This holds for channels, patterns and shard channels, in both protocols."""
    mesh = Mesh(f"{subscribe} news", protocol)
    mesh.publish("n2", f"{publish} news m")
    mesh.harnesses["n2"].take_sent()
    mesh.disconnect("n1", "n2")
    mesh.connect("n1", "n2")
    assert mesh.run(5000) == 1
    assert mesh.harnesses["n1"].router.counts().messages_missed == 1


@pytest.mark.parametrize("restart", [False, True])
def test_a_break_or_restart_that_lost_nothing_closes_nobody(restart):
    """The other node may be away for long, and third nodes may publish meanwhile."""
    mesh = Mesh()
    mesh.publish("n2")
    mesh.run(100)
    mesh.disconnect("n1", "n2")
    mesh.disconnect("n3", "n2")
    mesh.publish("n3")
    mesh.run(20_000)
    if restart:
        mesh.restart("n2")
    mesh.connect("n1", "n2")
    mesh.connect("n3", "n2")
    mesh.publish("n2")
    assert mesh.run(5000) == 0


def test_a_message_dropped_from_a_full_queue_closes_subscribers():
    """A marker reveals the drop although no later message follows."""
    mesh = Mesh()
    mesh.harnesses["n2"].reachable = set()
    mesh.publish("n2")
    assert mesh.run(500) == 0
    mesh.harnesses["n2"].reachable = {"n1", "n3"}
    assert mesh.run(500) == 1
    assert mesh.harnesses["n2"].router.counts().messages_dropped == 2


def test_no_message_is_delivered_after_a_gap():
    """The connection is closed before the message that reveals the gap."""
    mesh = Mesh()
    mesh.publish("n2", "PUBLISH news lost")
    mesh.publish("n2", "PUBLISH news late")
    own = mesh.harnesses["n1"]
    own.replies.clear()
    own.receive("n2", next(frame for _, frame in mesh.harnesses["n2"].take_sent() if frame.message == b"late"))
    own.flush()
    assert own.router.counts().subscribers_closed == 1
    assert not any(isinstance(reply, Pushes) for reply in own.answers())


def test_a_third_node_reveals_what_a_partial_partition_loses():
    """The subscriber is closed during the partition, and not again for the same message when it heals."""
    mesh = Mesh()
    mesh.disconnect("n1", "n2")
    assert mesh.run(3000) == 0
    mesh.publish("n2")
    assert mesh.run(3000) == 1
    assert mesh.harnesses["n2"].router.counts().messages_dropped == 1
    mesh.connect("n1", "n2")
    assert mesh.run(3000) == 1


def test_a_member_that_vanishes_closes_subscribers_once():
    """Subscribers that come back stay connected while the member is down."""
    mesh = Mesh()
    mesh.partition("n2", "n1", "n3")
    mesh.publish("n3")
    assert mesh.run(30_000) == 1


def test_a_node_that_restarts_while_cut_off_may_have_published():
    """Its new process cannot say what the old one published."""
    mesh = Mesh()
    mesh.partition("n2", "n1", "n3")
    assert mesh.run(100) == 1
    mesh.publish("n2")
    mesh.restart("n2")
    mesh.connect("n1", "n2")
    assert mesh.run(1000) == 2


def test_a_cut_off_node_keeps_closing_its_subscribers():
    """Subscribers that return to it are closed once per request timeout."""
    mesh = Mesh()
    mesh.partition("n1", "n2", "n3")
    assert mesh.run(100) == 1
    assert mesh.run(11_000) == 3


def test_the_last_survivor_closes_its_subscribers_once():
    """The other processes ended, so nothing is published there."""
    mesh = Mesh()
    mesh.disconnect("n1", "n2")
    mesh.disconnect("n1", "n3")
    assert mesh.run(20_000) == 1


def test_a_pause_of_this_node_is_not_silence_of_the_others():
    """A peer that stops just after the pause was not unreachable."""
    mesh = Mesh()
    mesh.harnesses["n1"].pass_time(60_000)
    mesh.disconnect("n1", "n2")
    assert mesh.run(1000) == 0


def test_writes_are_not_forwarded_again_to_a_leader_that_was_only_slow():
    """They are if the connection changed while no leader was known."""
    harness = RouterHarness()
    harness.follow()
    harness.do("INCR a")
    (group,) = harness.forwarded()
    harness.change(Role.FOLLOWER, None, 1)
    harness.follow()
    assert harness.forwarded() == []
    harness.change(Role.FOLLOWER, None, 1)
    harness.router.peer_connected("n2")
    harness.follow()
    assert harness.forwarded() == [group]
