"""An entry's messages are delivered over several loop iterations, in order, and never dropped in silence."""

import pytest

from raftkv.codec.peer_messages import Publish
from raftkv.kv.batch import ScriptMessage
from raftkv.kv.replies import OK
from raftkv.node.router.pubsub import backlog as pubsub_backlog
from tests.node.router.harness import RouterHarness

SUBSCRIBER = 2
STEPS = 40
TEXTS = [b"%d" % number for number in range(500)]


@pytest.fixture
def harness(monkeypatch):
    """A leader with a small budget, and a subscriber of the channel and the shard channel `c`."""
    monkeypatch.setattr(pubsub_backlog, "STEPS_PER_ITERATION", STEPS)
    return subscribed()


def subscribed():
    made = RouterHarness()
    made.lead()
    made.router.open(SUBSCRIBER, "")
    made.do("SUBSCRIBE c", "SSUBSCRIBE c", connection=SUBSCRIBER)
    made.replies[SUBSCRIBER] = []
    return made


def heard(harness):
    return [message[-1] for push in harness.answers(SUBSCRIBER) for message in push.messages]


def slices(harness):
    """Flush while the router asks for it, and return how many messages each flush delivered."""
    counts, wakes = [], -1
    while wakes != harness.wakes:
        before, wakes = len(heard(harness)), harness.wakes
        harness.flush()
        counts.append(len(heard(harness)) - before)
    return counts


@pytest.mark.parametrize("source", ["notifications", "script", "many entries"])
def test_a_loop_iteration_delivers_a_bounded_number(harness, source):
    """The router asks for further iterations until all have been delivered."""
    if source == "notifications":
        harness.router.published([(b"c", text) for text in TEXTS])
    elif source == "script":
        harness.router.scripts_published([ScriptMessage(b"c", text, int(text) % 7 == 0) for text in TEXTS])
    else:
        for text in TEXTS:
            harness.router.published([(b"c", text)])
    assert max(slices(harness)) <= STEPS
    assert heard(harness) == TEXTS


def test_long_messages_and_many_subscribers_count_more(harness):
    """The budget is for work, not for messages."""
    harness.router.published([(b"c", bytes(STEPS << 10))] * 3)
    assert slices(harness) == [1, 1, 1]
    for number in range(3, 3 + STEPS):
        harness.router.open(number, "")
        harness.do("SUBSCRIBE c", connection=number)
    harness.router.published([(b"c", b"x")] * 3)
    assert slices(harness) == [1, 1, 1]


def test_a_publish_does_not_overtake_the_backlog(harness):
    """Neither a client's nor a peer's. Writes are answered meanwhile."""
    harness.router.published([(b"c", text) for text in TEXTS])
    assert harness.do("PUBLISH c local") == [1]
    harness.receive("n2", Publish(b"c", b"remote"))
    harness.do("SET k v")
    harness.commit()
    assert harness.answers()[-1] == OK
    assert len(heard(harness)) < len(TEXTS)
    slices(harness)
    assert heard(harness) == [*TEXTS, b"local", b"remote"]


def test_subscribers_are_disconnected_when_the_backlog_overflows(harness, monkeypatch):
    """That is how a Redis client learns that it has missed messages."""
    monkeypatch.setattr(pubsub_backlog, "MAX_BYTES", 1_000)
    for _ in range(3):
        harness.router.published([(b"c", text) for text in TEXTS])
    assert [close for number, _, _, close in harness.deliveries if number == SUBSCRIBER][-1]
    assert slices(harness) == [0]


def test_the_backlog_ends_with_the_last_subscriber(harness):
    """A later subscriber does not get it."""
    harness.router.published([(b"c", text) for text in TEXTS])
    harness.router.closed(SUBSCRIBER)
    harness.router.open(SUBSCRIBER, "")
    harness.do("SUBSCRIBE c", connection=SUBSCRIBER)
    assert slices(harness) == [0]
