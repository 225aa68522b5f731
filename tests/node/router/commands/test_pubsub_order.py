"""A message is delivered after the writes that were acknowledged before it."""

import pytest

from raftkv.codec.peer_messages import Publish, ReadIndexRequest
from raftkv.node.router.frontend.publish_barrier import LEADERLESS_MS
from raftkv.node.router.pubsub import held
from tests.node.router.harness import RouterHarness
from tests.server.lua.scripting_leader import leader, script, settle

SUBSCRIBER = 3


def subscribed(harness):
    harness.router.open(SUBSCRIBER, "")
    harness.do("SUBSCRIBE c", connection=SUBSCRIBER)
    harness.replies[SUBSCRIBER] = []
    return harness


def heard(harness):
    return [message[-1] for push in harness.answers(SUBSCRIBER) for message in push.messages]


def publishing(text):
    return script("return redis.call('publish', 'c', ARGV[1])", text)


def follower():
    harness = RouterHarness()
    harness.follow()
    return subscribed(harness)


def test_a_peers_message_waits_for_the_entries_before_it():
    """It comes after their messages and before those of later entries, and later messages do not overtake it."""
    source, harness = leader(), follower()
    source.router.peer_connected("n2")
    settle(source, publishing("1"))
    settle(source, "PUBLISH c 2")
    settle(source, publishing("4"))
    [frame] = [one for _, one in source.sent if isinstance(one, Publish) and one.channel == b"c"]
    harness.receive("n2", frame)
    harness.receive("n3", Publish(b"c", b"3"))
    assert heard(harness) == []
    for payload in source.replica.log:
        harness.apply(payload)
    harness.flush()
    assert heard(harness) == [b"1", b"2", b"3", b"4"]


def test_an_entry_without_messages_releases_them():
    """The subscriber then finds the write in a local read."""
    source, harness = leader(), follower()
    harness.receive("n2", Publish(b"c", b"m", applied=1))
    assert heard(harness) == []
    harness.apply(source.replica.log[0])
    harness.flush()
    assert heard(harness) == [b"m"]


def test_a_transactions_message_follows_that_of_its_script():
    """On the publisher's own node too."""
    harness = subscribed(leader())
    settle(harness, "MULTI", publishing("1"), "PUBLISH c 2", "EXEC")
    assert heard(harness) == [b"1", b"2"]


@pytest.mark.parametrize(
    "later", [[publishing("2")], ["SET k v", publishing("2")], ["MULTI", publishing("2"), "EXEC"]], ids=len
)
def test_a_pipelined_script_does_not_overtake_a_transactions_message(later):
    """In one entry, the script's message would come first."""
    harness = subscribed(leader())
    settle(harness, "MULTI", "SET k v", "PUBLISH c 1", "EXEC", *later)
    assert heard(harness) == [b"1", b"2"]


def test_transactions_that_publish_share_an_entry():
    """Only scripts wait for them."""
    harness = subscribed(leader())
    entries = len(harness.replica.log)
    settle(harness, *["MULTI", "SET k v", "PUBLISH c m", "EXEC", "SET k w"] * 2)
    assert len(harness.replica.log) == entries + 1


@pytest.mark.parametrize("requests", [["PUBLISH c m"], ["MULTI", "PUBLISH c m", "EXEC"]])
def test_publish_waits_for_a_write_that_was_acknowledged_early(requests):
    """Under RAFTKV.ACK leader, the reply comes before the write is applied."""
    harness = subscribed(leader())
    harness.do("RAFTKV.ACK leader", "SET k v")
    harness.appended()
    assert len(harness.answers()) == 3
    harness.do(*requests)
    harness.confirm()
    assert heard(harness) == []
    assert settle(harness) in ([1], [[1]])
    assert heard(harness) == [b"m"]


def test_publish_waits_for_an_early_acknowledgement_to_another_connection():
    """A client's pool may use any of its connections. The read index alone does not cover such a write."""
    harness = subscribed(leader())
    harness.do("RAFTKV.ACK leader", "SET k v", connection=2)
    harness.appended()
    harness.do("PUBLISH c m")
    harness.confirm()
    assert heard(harness) == []
    assert settle(harness) == [1]


def member():
    """Return a follower with a subscriber, which knows that the cluster has other members."""
    harness = follower()
    harness.replica.elsewhere = {"n2": 0, "n3": 0}
    return harness


def read_index_requests(harness):
    return [one.id for _, one in harness.take_sent() if isinstance(one, ReadIndexRequest)]


@pytest.mark.parametrize("requests", [["PUBLISH c 2"], ["MULTI", "PUBLISH c 2", "EXEC"]])
def test_publish_waits_for_a_write_that_another_node_acknowledged(requests):
    """The publisher's node has not heard of the write yet."""
    source, harness = leader(), member()
    settle(source, publishing("1"))
    harness.do(*requests)
    assert heard(harness) == []
    harness.tell_point(*read_index_requests(harness), index=len(source.replica.log))
    assert heard(harness) == []
    for payload in source.replica.log:
        harness.apply(payload)
    harness.flush()
    assert heard(harness) == [b"1", b"2"]
    assert harness.answers()[-1] in (1, [1])


def test_a_read_index_covers_only_the_requests_that_arrived_before_it():
    """A pipeline needs one, and a later request needs its own."""
    harness = member()
    harness.do("SPUBLISH s 0", "PUBLISH c 1", "PUBLISH c 2")
    harness.do("PUBLISH c 3")
    assert heard(harness) == []
    for expected in ([b"1", b"2"], [b"1", b"2", b"3"]):
        harness.tell_point(*read_index_requests(harness))
        assert heard(harness) == expected


def test_publish_does_not_wait_without_need():
    """Without subscribers there is no order to keep, and a leader that has applied its log has every write."""
    harness = member()
    harness.lead()
    harness.commit()
    assert harness.do("PUBLISH c m") == [1]
    harness.follow(term=2)
    harness.router.closed(SUBSCRIBER)
    assert harness.do("PUBLISH c m") == [0]


def test_publish_waits_once_for_an_election():
    """Messages need no majority. With a new leader, they are ordered again."""
    harness = member()
    harness.follow(None)
    assert harness.do("PUBLISH c 1") == []
    harness.pass_time(1)
    harness.pass_time(LEADERLESS_MS)
    assert harness.do("PUBLISH c 2") == [1]
    assert heard(harness) == [b"1", b"2"]
    harness.follow(term=2)
    harness.pass_time(1)
    assert harness.do("PUBLISH c 3") == []


def test_a_message_is_published_if_its_read_times_out():
    """The client gets the count, not the error of the read."""
    harness = member()
    harness.router.peer_connected("n2")
    harness.do("PUBLISH c m")
    harness.pass_time(harness.settings.timeout_ms)
    assert heard(harness) == [b"m"]
    assert harness.answers() == [1]


def test_waiting_messages_are_published_if_their_client_disconnects():
    """A publisher need not await its replies."""
    harness = member()
    harness.do("PUBLISH c 1")
    harness.do("PUBLISH c 2")
    harness.router.closed(1)
    harness.flush()
    assert heard(harness) == [b"1", b"2"]


def test_subscribers_are_closed_if_the_state_does_not_advance():
    """A long entry is no reason."""
    harness = follower()
    harness.receive("n2", Publish(b"c", b"m", applied=1))
    for computing in (True, False):
        harness.replica.computing = computing
        for now_ms in (0, harness.settings.timeout_ms):
            harness.router.pubsub.tick(harness.now_ms + now_ms)
        assert harness.router.counts().subscribers_closed == (not computing)
    assert heard(harness) == []


def test_subscribers_are_closed_if_too_much_is_held(monkeypatch):
    """No message is dropped in silence."""
    monkeypatch.setattr(held, "MAX_BYTES", 1000)
    harness = follower()
    for closed in (0, 1):
        harness.receive("n2", Publish(b"c", bytes(500), applied=1))
        assert harness.router.counts().subscribers_closed == closed
