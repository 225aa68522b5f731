"""PUBLISH and PUBSUB count the subscribers of the whole cluster."""

import random

import pytest

from raftkv.codec.peer_messages import Publish, decode_message, encode_message
from raftkv.kv.replies import Pushes
from raftkv.node.router.pubsub.broadcast import SILENCE_MS
from raftkv.node.router.pubsub.peers import CONFIRM_MS, KEEPALIVE_MS
from tests.node.router.harness import RouterHarness
from tests.server.lua.scripting_leader import settle

NAMES = ("n1", "n2", "n3")


class Trio:
    """Three connected routers with the connections 1 to 3. A `frozen` node neither receives nor sends."""

    def __init__(self):
        self.harnesses = {name: RouterHarness(session=number) for number, name in enumerate(NAMES, 1)}
        self.frozen = set()
        for name, harness in self.harnesses.items():
            harness.reachable = set(NAMES) - {name}
            harness.router.open(2, "")
            harness.router.open(3, "")
            for other in harness.reachable:
                harness.router.peer_connected(other)
        self.run(100)

    def __getitem__(self, name):
        return self.harnesses[name]

    def deliver(self):
        """Pass on peer messages until there are none."""
        while sent := [(name, *one) for name, harness in self.harnesses.items() for one in harness.take_sent()]:
            for sender, receiver, frame in sent:
                if not self.frozen & {sender, receiver}:
                    self[receiver].receive(sender, decode_message(encode_message(frame)))

    def run(self, ms):
        for _ in range(ms // 100):
            for name, harness in self.harnesses.items():
                harness.pass_time(100)
                for other in harness.reachable - self.frozen if name not in self.frozen else ():
                    harness.router.peer_refuses_writes(other, "")
            self.deliver()

    def do(self, name, *lines, connection=1):
        self[name].do(*lines, connection=connection)
        self.deliver()


def kinds(replies):
    """Return the first word of each confirmation and message."""
    return [item[0] for reply in replies if isinstance(reply, Pushes) for item in reply.messages]


def test_every_node_gives_the_counts_of_one_server():
    """Channels, patterns and shard channels add up, and a name that two nodes share is listed once."""
    trio = Trio()
    trio.do("n1", "SUBSCRIBE a b", "PSUBSCRIBE a*", "SSUBSCRIBE s")
    trio.do("n2", "SUBSCRIBE a", "PSUBSCRIBE a* ?")
    trio.do("n2", "SUBSCRIBE a", "SSUBSCRIBE s a", connection=2)
    for harness in trio.harnesses.values():
        requests = ("PUBLISH a m", "SPUBLISH s m", "PUBSUB NUMPAT", "PUBSUB NUMSUB a s", "PUBSUB SHARDNUMSUB a s")
        expected = [6, 2, 2, [b"a", 3, b"s", 0], [b"a", 1, b"s", 2]]
        assert harness.do(*requests, connection=3) == expected
        assert harness.do("MULTI", *requests, "EXEC", connection=3)[-1] == expected
        listed = harness.do("PUBSUB CHANNELS", "PUBSUB CHANNELS b*", "PUBSUB SHARDCHANNELS", connection=3)
        assert list(map(sorted, listed)) == [[b"a", b"b"], [b"b"], [b"a", b"s"]]


def test_a_script_counts_the_whole_cluster():
    """It runs on the leader, which has no subscriber here."""
    trio = Trio()
    trio.do("n2", "SUBSCRIBE a", "PSUBSCRIBE a*")
    trio["n1"].lead()
    script = (
        b"return {redis.call('publish', 'a', 'm'), redis.call('PUBSUB', 'NUMSUB', 'a'), redis.call('pubsub', 'numpat')}"
    )
    settle(trio["n1"], "DEL k")
    assert settle(trio["n1"], [b"EVAL", script, b"0"]) == [[2, [b"a", 1], 1]]


@pytest.mark.parametrize("protocol", [2, 3])
def test_a_confirmation_waits_for_the_peers_and_precedes_the_messages(protocol):
    """A message that is published meanwhile is counted and delivered, but after the confirmation."""
    trio = Trio()
    harness = trio["n1"]
    harness.do(f"HELLO {protocol}")
    assert harness.do("SUBSCRIBE b", "SUBSCRIBE a") == []
    assert harness.do("PUBLISH a m", connection=2) == [1]
    assert harness.do("UNSUBSCRIBE a") == []
    assert kinds(harness.answers()) == []
    trio.deliver()
    assert kinds(harness.answers()) == [b"subscribe", b"subscribe", b"message", b"unsubscribe"]
    assert trio["n2"].do("PUBLISH a m") == [0]


def test_messages_keep_their_order_around_a_pending_read():
    """In RESP3 a read may follow SUBSCRIBE, and be answered after it."""
    trio = Trio()
    harness = trio["n1"]
    harness.follow("n2")
    harness.do("HELLO 3")
    harness.do("SUBSCRIBE a", "GET k")
    (request,) = [frame for _, frame in harness.sent if not isinstance(frame, Publish)]
    harness.sent.remove(("n2", request))
    harness.do("PUBLISH a 1", connection=2)
    trio.deliver()
    harness.do("PUBLISH a 2", connection=2)
    harness.tell_point(request.id)
    pushed = [reply.messages[0][2] for reply in harness.answers() if isinstance(reply, Pushes)]
    assert (pushed, None in harness.answers()) == ([1, b"1", b"2"], True)


def test_a_frozen_node_delays_one_confirmation_and_no_publisher():
    """Its subscribers stop counting once it is silent, and it learns the missed changes when it returns."""
    trio = Trio()
    trio.do("n3", "SUBSCRIBE a")
    trio.frozen = {"n3"}
    assert trio["n1"].do("PUBLISH a m", connection=2) == [1]
    trio.do("n1", "SUBSCRIBE b")
    assert trio["n1"].answers() == []
    trio.run(CONFIRM_MS)
    trio.do("n1", "SUBSCRIBE c")
    assert kinds(trio["n1"].answers()) == [b"subscribe", b"subscribe"]
    trio.run(SILENCE_MS)
    assert trio["n2"].do("PUBSUB NUMSUB a") == [[b"a", 0]]
    trio.frozen = set()
    trio.run(2 * KEEPALIVE_MS)
    assert trio["n3"].do("PUBSUB NUMSUB b c", connection=2) == [[b"b", 1, b"c", 1]]


def test_a_lost_node_is_neither_counted_nor_awaited():
    """The confirmation that waited for it is sent at once."""
    trio = Trio()
    trio.do("n3", "SUBSCRIBE a")
    trio.frozen = {"n3"}
    trio.do("n1", "SUBSCRIBE a")
    trio["n1"].router.peer_disconnected("n3")
    assert trio["n1"].do("PUBSUB NUMSUB a", connection=2) == [[b"a", 1]]
    assert kinds(trio["n1"].answers()) == [b"subscribe"]


def test_an_older_release_is_not_awaited_and_gets_one_report():
    """It sends no markers and no acknowledgements."""
    harness = RouterHarness()
    harness.router.peer_connected("n2")
    harness.receive("n2", Publish(b"a", b"m"))
    for number in range(3):
        assert kinds(harness.do(f"SUBSCRIBE c{number}")) == [b"subscribe"]
        harness.pass_time(KEEPALIVE_MS)
    assert sum(frame.report is not None for _, frame in harness.take_sent()) == 1


@pytest.mark.long
def test_many_subscriptions_cross_in_several_reports():
    """A peer that reconnects gets them all again, and closing the client withdraws them."""
    trio = Trio()
    trio.do("n1", [b"SUBSCRIBE", *(b"channel:%d" % number for number in range(4000))])
    trio["n2"].router.peer_connected("n1")
    trio.deliver()
    assert len(trio["n2"].do("PUBSUB CHANNELS")[0]) == 4000
    trio["n1"].router.closed(1)
    trio.deliver()
    assert trio["n2"].do("PUBSUB CHANNELS") == [[]]


@pytest.mark.parametrize("seed", range(10))
def test_counts_converge_after_lost_reports_and_reconnections(seed):
    """Either side may miss that the connection was replaced, and a queue may be full."""
    rng, trio = random.Random(seed), Trio()
    harness, subscribed = trio["n1"], set()
    harness.router.pubsub.broadcast._on_gap = lambda reason: None  # keep the subscriber, although markers are lost too
    for _ in range(40):
        channel = rng.choice("abc")
        subscribed ^= {channel}
        harness.do(f"{'' if channel in subscribed else 'UN'}SUBSCRIBE {channel}")
        harness.reachable = rng.choice([{"n3"}, {"n2", "n3"}, {"n2", "n3"}])
        trio.frozen = rng.choice([set(), set(), {"n2"}])
        if rng.random() < 0.2:
            here, there = rng.sample(("n1", "n2"), 2)
            trio[here].router.peer_connected(there)
        trio.run(100)
    harness.reachable, trio.frozen = {"n2", "n3"}, set()
    trio.run(3 * KEEPALIVE_MS)
    assert sorted(trio["n2"].do("PUBSUB CHANNELS")[0]) == sorted(channel.encode() for channel in subscribed)
