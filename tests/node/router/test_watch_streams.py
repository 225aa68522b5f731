"""RAFTKV.REGISTRY.STREAM pushes pages of events, and otherwise ends as RAFTKV.REGISTRY.WATCH does."""

from raftkv.kv.replies import NO_ARRAY, Pushes
from tests.kv.driver import Driver
from tests.node.router.current_leader import leader


def streaming(request="1 0 a"):
    """A leader with a stream on connection 2."""
    harness = leader()
    harness.router.open(2, "127.0.0.1:50002")
    assert harness.do(f"RAFTKV.REGISTRY.STREAM {request}", connection=2) == []
    return harness


def put(harness, *keys):
    """Put each key in a revision of its own, in one entry."""
    harness.do(*(f"RAFTKV.REGISTRY.PUT {key} v" for key in keys))
    harness.commit()


def test_each_event_is_pushed_once_and_in_order():
    """Other keys push nothing until the cursor has moved far."""
    harness = streaming()
    put(harness, "a")
    put(harness, "b")
    put(harness, "a", "a")
    assert harness.answers(2) == [
        Pushes([[b"registry", 2, [[b"a", b"v", 2, 2, 1, 0]]]]),
        Pushes([[b"registry", 5, [[b"a", b"v", 2, 4, 2, 0], [b"a", b"v", 2, 5, 3, 0]]]]),
    ]
    put(harness, *"b" * 99)
    assert harness.answers(2)[2:] == []
    put(harness, "b")
    assert harness.answers(2)[2:] == [Pushes([[b"registry", 105, []]])]


def test_a_client_that_does_not_read_gets_a_reply_and_no_more_pushes():
    """It continues from that cursor when it is ready."""
    harness = streaming()
    harness.router.output_full(2)
    put(harness, "a")
    put(harness, "a")
    assert harness.answers(2) == [[2, [[b"a", b"v", 2, 2, 1, 0]]]]


def test_a_long_page_is_the_reply():
    """Replies are encoded in chunks."""
    harness = streaming()
    put(harness, *"a" * 101)
    [[cursor, events]] = harness.answers(2)
    assert (cursor, len(events)) == (102, 101)


def test_a_stream_ends_with_its_timeout_or_its_node():
    """A push does not prolong it."""
    harness = streaming("1 500 a")
    put(harness, "a")
    harness.router.open(3, "127.0.0.1:50003")
    harness.do("RAFTKV.REGISTRY.STREAM 2 0 a", connection=3)
    harness.pass_time(500)
    assert harness.answers(2)[1:] == [NO_ARRAY]
    harness.router.drain()
    harness.flush()
    assert [reply.code for reply in harness.answers(3)] == ["CLUSTERDOWN"]


def test_an_attempt_through_the_log_is_an_ordinary_watch():
    """A busy node logs the attempt, and a stored reply cannot be a push."""
    driver = Driver()
    request = "RAFTKV.REGISTRY.STREAM 1 0 a"
    assert driver.write(request, "RAFTKV.REGISTRY.PUT a v", request) == [NO_ARRAY, 2, [2, [[b"a", b"v", 2, 2, 1, 0]]]]
