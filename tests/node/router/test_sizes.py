"""Large requests: parsing in a worker thread, and deadlines during a long entry."""

import pytest

from raftkv.codec.resp import RequestLimits, RequestParser
from raftkv.kv.replies import OK
from raftkv.node.router.frontend.transactions import ABORTED, QUEUED, UNWATCHED
from raftkv.node.router.long_requests import MAX_INLINE_ARGUMENTS, MAX_LOCAL_ARGUMENTS
from tests.node.router.harness import RouterHarness

LONG = [b"RPUSH", b"l", *[b""] * MAX_INLINE_ARGUMENTS]


def leader(version=2, **settings):
    """Return a leader that has applied an entry of `version`."""
    harness = RouterHarness(version=version, **settings)
    harness.lead()
    ask(harness, "SET first 1")
    return harness


def ask(harness, *requests):
    """Return the replies to a pipeline."""
    harness.do(*requests)
    for _ in requests:
        harness.confirm()
        harness.commit()
    return harness.replies.pop(1)


def test_a_published_message_takes_no_room_in_a_transaction():
    """A value of the largest size can be stored and published together."""
    value = bytes(9000)
    replies = ask(leader(max_entry_bytes=10_000), "MULTI", [b"SET", b"k", value], [b"PUBLISH", b"c", value], "EXEC")
    assert replies[-1] == [OK, 0]


@pytest.mark.long
@pytest.mark.parametrize("inside", [False, True])
def test_a_long_request_is_parsed_in_the_background(inside):
    """The requests after it keep their order."""
    harness, jobs = leader(), []
    harness.router.parse_in(lambda work, done: jobs.append((work, done)))
    requests = ["RPUSH l a", LONG, "RPUSH l b"]
    harness.do(*(["MULTI", *requests, "EXEC"] if inside else requests))
    harness.commit()
    assert harness.answers() == ([OK, QUEUED] if inside else [1])
    [(work, done)] = jobs
    done(work())
    harness.flush()
    harness.commit()
    harness.commit()
    lengths = [1, MAX_INLINE_ARGUMENTS + 1, MAX_INLINE_ARGUMENTS + 2]
    assert (harness.answers()[-1] if inside else harness.answers()) == lengths


def test_errors_of_long_requests_are_replies():
    """A local command has a lower limit, because it runs on the event loop."""
    wrong, local, after = ask(leader(), [b"ZADD", *LONG[1:]], [b"SUBSCRIBE", *[b"c"] * MAX_LOCAL_ARGUMENTS], "SET a 1")
    assert "not a valid float" in wrong.message
    assert f"the limit is {MAX_LOCAL_ARGUMENTS}" in local.message
    assert after == OK


@pytest.mark.parametrize(
    ("name", "inside", "last"), [(b"SET", True, ABORTED), (b"WATCH", False, UNWATCHED), (b"SET", False, [OK])]
)
def test_an_oversized_request_never_leaves_half_a_transaction(name, inside, last):
    """It aborts the transaction that it belongs to, or that it was to guard."""
    parser = RequestParser(RequestLimits(max_arguments=10, skip_oversized=True))
    [oversized] = parser.feed(b"*11\r\n$%d\r\n%b\r\n" % (len(name), name))
    replies = ask(leader(), *(("MULTI", oversized) if inside else (oversized, "MULTI")), "SET a 1", "EXEC")
    assert "the limit is 10 arguments" in replies[inside].message
    assert replies[-1] == last


@pytest.mark.parametrize("computing", [False, True])
def test_a_write_outlasts_its_timeout_only_while_an_entry_is_applied(computing):
    """Its deadline moves by the duration of that entry."""
    harness = leader()
    harness.do("SET a 1")

    def wait(seconds):
        for _ in range(10 * seconds):
            harness.now_ms += 100
            harness.router.tick(harness.now_ms)
            harness.flush()

    harness.replica.computing = computing
    wait(7)
    assert len(harness.answers()) == (not computing)
    harness.replica.computing = False
    wait(6)
    assert [reply.code for reply in harness.answers()] == ["UNCERTAIN"]
