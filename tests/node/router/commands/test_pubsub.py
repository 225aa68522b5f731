"""Pub/sub as in Redis 7.0.15: delivery, order, and the commands allowed while subscribed."""

import pytest

from raftkv.codec.peer_messages import Publish
from raftkv.kv.limits.size_limits import MAX_CHANNEL_BYTES
from raftkv.kv.replies import OK, Failure, Pushes, Reply, Simple
from raftkv.node.router.pubsub.feature import MATCHING_STEPS, MAX_PATTERN_BYTES, SUBSCRIPTION_BYTES
from tests.node.router.harness import RouterHarness


def told(*messages: list[Reply]) -> Pushes:
    """Messages in the place of one reply."""
    return Pushes(list(messages))


def heard(harness: RouterHarness, connection: int = 1) -> list[list[Reply]]:
    """Every message that the connection was sent, confirmations too, as lists."""
    return [
        list(message)
        for reply in harness.answers(connection)
        if isinstance(reply, Pushes)
        for message in reply.messages
    ]


@pytest.fixture
def harness() -> RouterHarness:
    """A node that leads, with three clients, one of which has subscribed to a channel and a pattern."""
    made = RouterHarness()
    made.lead()
    for number in (2, 3):
        made.router.open(number, "127.0.0.1:5000")
    made.router.peer_connected("n2")
    made.do("SUBSCRIBE news", "PSUBSCRIBE n*")
    made.replies.clear()
    return made


def test_a_subscription_is_confirmed_name_by_name() -> None:
    """Each name gets its own message with the number of channels and patterns so far; a name given twice counts once."""
    harness = RouterHarness()
    [reply] = harness.do("SUBSCRIBE a b a")
    assert reply == told([b"subscribe", b"a", 1], [b"subscribe", b"b", 2], [b"subscribe", b"a", 2])
    assert harness.do("PSUBSCRIBE a*") == [told([b"psubscribe", b"a*", 3])]
    assert harness.do("SSUBSCRIBE a") == [told([b"ssubscribe", b"a", 1])]
    assert harness.do("UNSUBSCRIBE a zz") == [told([b"unsubscribe", b"a", 2], [b"unsubscribe", b"zz", 2])]
    assert harness.do("UNSUBSCRIBE", "PUNSUBSCRIBE") == [
        told([b"unsubscribe", b"b", 1]),
        told([b"punsubscribe", b"a*", 0]),
    ]
    assert harness.do("SUNSUBSCRIBE", "UNSUBSCRIBE") == [
        told([b"sunsubscribe", b"a", 0]),
        told([b"unsubscribe", None, 0]),
    ]


def test_a_message_reaches_names_first_and_then_patterns(harness: RouterHarness) -> None:
    """PUBLISH answers how many subscriptions of this node it met; a connection hears it once for each."""
    assert harness.do("PUBLISH news hi", "PUBLISH no 1", "PUBLISH other 2", connection=2) == [2, 1, 0]
    assert heard(harness) == [
        [b"message", b"news", b"hi"],
        [b"pmessage", b"n*", b"news", b"hi"],
        [b"pmessage", b"n*", b"no", b"1"],
    ]


def test_a_message_goes_to_every_connected_node_once(harness: RouterHarness) -> None:
    """Each connected node gets one frame, regardless of local subscribers. Its message is delivered and not forwarded."""
    harness.router.peer_connected("n3")
    harness.take_sent()  # the subscriber reports
    harness.do("PUBLISH other hi", "SPUBLISH s hi", connection=2)
    assert [(node, frame.channel, frame.message, frame.shard, frame.number) for node, frame in harness.take_sent()] == [
        ("n2", b"other", b"hi", False, 1),
        ("n3", b"other", b"hi", False, 1),
        ("n2", b"s", b"hi", True, 2),
        ("n3", b"s", b"hi", True, 2),
    ]
    harness.router.peer_disconnected("n3")
    harness.receive("n2", Publish(b"news", b"far"))
    assert heard(harness) == [[b"message", b"news", b"far"], [b"pmessage", b"n*", b"news", b"far"]]
    assert harness.take_sent() == []
    harness.do("PUBLISH x y", connection=2)
    assert [node for node, _ in harness.take_sent()] == ["n2"]


def test_shard_channels_are_other_channels(harness: RouterHarness) -> None:
    """SPUBLISH reaches only SSUBSCRIBE subscribers, on this node and from another."""
    harness.do("SSUBSCRIBE news", connection=3)
    assert harness.do("SPUBLISH news 1", "PUBLISH news 2", connection=2) == [1, 2]
    harness.receive("n2", Publish(b"news", b"3", True))
    assert heard(harness, 3)[1:] == [[b"smessage", b"news", b"1"], [b"smessage", b"news", b"3"]]


def test_undeliverable_message_is_counted_and_does_not_block(harness: RouterHarness) -> None:
    """A node whose queue is full misses the message; the publisher is answered all the same."""
    harness.reachable.clear()
    assert harness.do("PUBLISH news hi", connection=2) == [2]
    assert harness.router.counts().messages_dropped == 1


def test_in_resp2_a_subscribed_connection_may_ask_little(harness: RouterHarness) -> None:
    """Everything else is refused in Redis's words, before its arguments are looked at but after their number; PING answers as a message."""
    words = "only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context"
    assert harness.do("GET a", "CLIENT ID", "COMMAND", "GET", "PEXPIRE a x", "HELLO 3") == [
        Failure("ERR", f"Can't execute 'get': {words}"),
        Failure("ERR", f"Can't execute 'client|id': {words}"),
        Failure("ERR", f"Can't execute 'command': {words}"),
        Failure("ERR", "wrong number of arguments for 'get' command"),
        Failure("ERR", f"Can't execute 'pexpire': {words}"),
        Failure("ERR", f"Can't execute 'hello': {words}"),
    ]
    assert harness.do("PING", "PING x") == [[b"pong", b""], [b"pong", b"x"]]
    harness.do("UNSUBSCRIBE", "PUNSUBSCRIBE")
    assert harness.do("PING", "ECHO x") == [Simple("PONG"), b"x"]


def test_a_subscription_and_what_follows_it_in_one_piece() -> None:
    """Commands pipelined after SUBSCRIBE follow the subscriber's rules, and those after UNSUBSCRIBE do not."""
    harness = RouterHarness()
    harness.lead()
    harness.ask("SET a 1", "SUBSCRIBE c", "GET a", "UNSUBSCRIBE c", "GET a")
    harness.flush()
    harness.commit()
    harness.confirm()
    harness.confirm()
    assert [type(reply) for reply in harness.answers()] == [Simple, Pushes, Failure, Pushes, bytes]


def test_messages_and_replies_keep_their_order_in_resp3() -> None:
    """A message comes after every reply that was there when it was published, and before those that were not."""
    harness = RouterHarness()
    harness.lead()
    harness.router.open(2, "")
    harness.do("HELLO 3", "SUBSCRIBE c")
    harness.replies.clear()
    harness.ask("ECHO before", "SET a 1", "ECHO behind")
    harness.do("PUBLISH c 1", connection=2)
    harness.do("PUBLISH c 2", connection=2)
    assert [reply.messages[0][2] if isinstance(reply, Pushes) else reply for reply in harness.answers()] == [
        b"before",
        b"1",
        b"2",
    ]
    harness.commit()
    assert harness.answers()[-2:] == [OK, b"behind"]


def test_a_publisher_who_listens_hears_himself_before_the_answer() -> None:
    """In RESP3, the message to oneself leaves before the reply to PUBLISH, as in Redis."""
    harness = RouterHarness()
    harness.do("HELLO 3", "SUBSCRIBE c")
    harness.replies.clear()
    [message, reply] = harness.do("PUBLISH c me")
    assert isinstance(message, Pushes)
    assert reply == 1
    assert harness.deliveries[-1][1] == [message, reply]


def test_pushes_are_not_counted_as_answers() -> None:
    """The caller learns how many replies answer no request, so that it can match the rest to the requests."""
    harness = RouterHarness()
    harness.router.open(2, "")
    harness.do("HELLO 3", "SUBSCRIBE c d")
    harness.ask("ECHO a")
    harness.do("PUBLISH c 1", "PUBLISH c 2", connection=2)
    [(_, replies, _, _)] = [delivery for delivery in harness.deliveries if delivery[0] == 1][-1:]
    assert (len(replies), harness.pushes[1]) == (3, 2)


def test_a_disconnected_client_gets_no_messages(harness: RouterHarness) -> None:
    """Its subscriptions end with it, also when it is given up because its replies cannot be taken, or says QUIT."""
    harness.router.closed(1)
    harness.do("SUBSCRIBE news", "QUIT", connection=2)
    harness.do("SUBSCRIBE news", connection=3)
    harness.broken.add(3)
    harness.receive("n2", Publish(b"news", b"1"))
    harness.receive("n2", Publish(b"news", b"2"))
    assert heard(harness) == []
    counts = harness.router.counts()
    assert (counts.channels, counts.patterns) == (0, 0)
    assert harness.router.idle


def test_hello_waits_until_messages_have_left() -> None:
    """What was pushed before HELLO is written in the RESP of before."""
    harness = RouterHarness()
    harness.do("HELLO 3", "SUBSCRIBE c")
    harness.deliveries.clear()
    harness.router.received("n2", Publish(b"c", b"1"), harness.now_ms)
    harness.ask("HELLO 2")
    harness.flush()
    assert [(type(replies[0]).__name__, protocol) for _, replies, protocol, _ in harness.deliveries] == [
        ("Pushes", 3),
        ("dict", 2),
    ]


def test_subscriptions_are_bounded() -> None:
    """At the memory limit a new subscription is refused and the others stay. Unsubscribing frees memory."""
    harness = RouterHarness(max_subscription_bytes=4 * SUBSCRIPTION_BYTES + 8)
    assert isinstance(harness.do("SUBSCRIBE aa bb")[0], Pushes)
    [too_many] = harness.do("SUBSCRIBE c")
    assert (too_many.code, f"{4 * SUBSCRIPTION_BYTES + 8} bytes" in too_many.message) == ("OVERLOADED", True)
    harness.do("UNSUBSCRIBE aa")
    assert harness.do("PSUBSCRIBE c")[0].code == "OVERLOADED"  # it weighs more
    assert harness.do("SUBSCRIBE c") == [told([b"subscribe", b"c", 2])]
    harness.router.closed(1)
    harness.router.open(1, "")
    assert isinstance(harness.do("SUBSCRIBE aa bb")[0], Pushes)


def test_names_and_messages_are_bounded() -> None:
    """A pattern that would be slow to compare, and a message beyond the largest entry, are refused with the limit named."""
    harness = RouterHarness(max_entry_bytes=100)
    [reply] = harness.do([b"PSUBSCRIBE", b"x" * (MAX_PATTERN_BYTES + 1)])
    assert isinstance(reply, Failure)
    assert harness.do([b"PUBLISH", b"c", b"x" * 100]) == [
        Failure("ERR", "the message has 101 bytes; max_entry_bytes is 100")
    ]
    limit = Failure(
        "ERR", f"the name of a channel has at most {MAX_CHANNEL_BYTES} bytes, a pattern {MAX_PATTERN_BYTES}"
    )
    assert RouterHarness().do(
        [b"PUBLISH", b"c" * (MAX_CHANNEL_BYTES + 1), b""], [b"PUBLISH", b"c" * MAX_CHANNEL_BYTES, b""]
    ) == [
        limit,
        0,
    ]


@pytest.mark.long
def test_patterns_hold_nobody_up() -> None:
    """Neither many patterns in one request nor an expensive match blocks the event loop."""
    harness = RouterHarness()
    harness.router.open(2, "")
    patterns = [b"%03d" % number + b"x" * (MAX_PATTERN_BYTES - 3) for number in range(17)]
    assert isinstance(harness.do([b"PSUBSCRIBE", *patterns], connection=2)[0], Failure)
    assert isinstance(harness.do([b"PSUBSCRIBE", *patterns[:8], b"c*"], connection=2)[0], Pushes)
    channel = b"c" * (MATCHING_STEPS // (MAX_PATTERN_BYTES * 8))
    [reached, refused] = harness.do([b"PUBLISH", channel[:-16], b"1"], [b"PUBLISH", channel, b"2"])
    assert reached == 1
    assert isinstance(refused, Failure)
    assert refused.code == "OVERLOADED"
    harness.receive("n2", Publish(channel, b"3"))
    harness.flush()
    assert [message[3] for message in heard(harness, 2)[-1:]] == [b"1"]
    assert harness.router.counts().messages_dropped == 1
    assert harness.router.counts().subscribers_closed == 1
    assert harness.do([b"PUBLISH", channel, b"4"]) == [0]


PUBSUB: list[tuple[str, Reply]] = [
    ("PUBSUB", Failure("ERR", "wrong number of arguments for 'pubsub' command")),
    ("PUBSUB CHANNELS", [b"news"]),
    ("PUBSUB CHANNELS n?ws", [b"news"]),
    ("PUBSUB channels x*", []),
    (
        "PUBSUB CHANNELS a b",
        Failure("ERR", "unknown subcommand or wrong number of arguments for 'CHANNELS'. Try PUBSUB HELP."),
    ),
    ("PUBSUB NUMSUB", []),
    ("PUBSUB NUMSUB news x", [b"news", 1, b"x", 0]),
    ("PUBSUB NUMPAT", 1),
    ("PUBSUB NUMPAT x", Failure("ERR", "wrong number of arguments for 'pubsub|numpat' command")),
    ("PUBSUB SHARDCHANNELS", []),
    ("PUBSUB SHARDNUMSUB news", [b"news", 0]),
    ("PUBSUB NOPE", Failure("ERR", "unknown subcommand 'NOPE'. Try PUBSUB HELP.")),
    ("SUBSCRIBE", Failure("ERR", "wrong number of arguments for 'subscribe' command")),
    ("PUBLISH a", Failure("ERR", "wrong number of arguments for 'publish' command")),
]


@pytest.mark.parametrize(("line", "reply"), PUBSUB, ids=[line for line, _ in PUBSUB])
def test_pubsub_reports_this_node(harness: RouterHarness, line: str, reply: Reply) -> None:
    """What PUBSUB answers, and how wrong requests are refused."""
    assert harness.do(line, connection=2) == [reply]
