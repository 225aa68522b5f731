"""Several clients get the same bytes from a router as from a real redis-server.

The tests ask the server which clients are blocked, and never sleep. Skipped if redis-server is not installed.
"""

import pytest

from raftkv.codec.resp import encode_replies
from tests.node.router.blocking_node import Node
from tests.node.router.redis_comparison import Clients, Steps, compare

BLOCKING: dict[str, Steps] = {
    "served": [(1, "BLPOP a b 0"), (2, "RPUSH b x y"), (2, "LRANGE b 0 -1")],
    "order": [(2, "BLPOP q 0"), (1, "BRPOP q 0"), (3, "RPUSH q 1"), (3, "RPUSH q 2 3"), (3, "LRANGE q 0 -1")],
    "many": [(2, "BLPOP q 0"), (1, "BLPOP q 0"), (3, "RPUSH q 1 2 3"), (3, "LRANGE q 0 -1")],
    "move": [(1, "BLMOVE q r LEFT RIGHT 0"), (2, "BLPOP r 0"), (3, "RPUSH q 1"), (3, "EXISTS q r")],
    "circle": [(1, "BRPOPLPUSH q q 0"), (3, "RPUSH q 1 2"), (3, "LRANGE q 0 -1")],
    "first": [(1, "BLMPOP 0 2 a q RIGHT COUNT 2"), (3, "RPUSH q 1 2 3"), (3, "LRANGE q 0 -1")],
    "unblock": [
        (1, "BLPOP q 0"),
        (2, "CLIENT UNBLOCK #1"),
        (1, "BLMOVE q r LEFT LEFT 0"),
        (2, "CLIENT UNBLOCK #1 TIMEOUT"),
    ],
    "unblock with an error": [
        (1, "BLPOP q 0"),
        (2, "CLIENT UNBLOCK #1 ERROR"),
        (2, "CLIENT UNBLOCK #1 ERROR"),
        (2, "RPUSH q 1"),
    ],
    "another type": [(1, "BLPOP k 0"), (2, "SET k x"), (2, "DEL k"), (2, "RPUSH k y")],
    "destination": [(2, "SET s x"), (1, "BLMOVE q s LEFT LEFT 0"), (2, "RPUSH q y"), (2, "LRANGE q 0 -1")],
    "renamed": [(1, "BLPOP q 0"), (2, "RPUSH other x"), (2, "RENAME other q"), (2, "EXISTS q other")],
    "behind": [(1, "BLPOP q 0"), (1, "GET k"), (2, "SET k 1"), (2, "RPUSH q x")],
    "sorted sets": [
        (1, "BZPOPMIN y z 0"),
        (2, "BZPOPMAX z 0"),
        (3, "ZADD z 1.5 a 2 b 3 c"),
        (3, "ZRANGE z 0 -1 WITHSCORES"),
    ],
    "sorted sets, first": [
        (1, "BZMPOP 0 2 y z MAX COUNT 2"),
        (3, "ZADD z 1.5 a 2 b 3 c"),
        (1, "BZMPOP 0 1 z MIN"),
        (3, "EXISTS z"),
    ],
    "a list is no sorted set": [
        (1, "BZPOPMIN z 0"),
        (2, "BLPOP z 0"),
        (3, "ZADD z 1 a"),
        (1, "BZPOPMIN z 0"),
        (3, "RPUSH z x"),
    ],
    "nobody waits for another type": [
        (1, "BLPOP z 0"),
        (2, "BZPOPMIN z 0"),
        (3, "ZADD z 1 a"),
        (3, "EXISTS z"),
        (3, "RPUSH z x"),
    ],
    "nor for a list": [(1, "BZPOPMIN z 0"), (2, "BLPOP z 0"), (3, "RPUSH z a"), (3, "EXISTS z"), (3, "ZADD z 1 x")],
    "twice the same key": [(1, "BLPOP q q 0"), (2, "RPUSH q x y"), (2, "LLEN q")],
}

_MADE: Steps = [(3, "XGROUP CREATE s g 0 MKSTREAM"), (3, "XGROUP CREATE s h 0")]
_WAITING: Steps = [*_MADE, (1, "XREADGROUP GROUP g a BLOCK 0 STREAMS s >")]
_SUMMARIES: Steps = [(3, f"XPENDING s {group}") for group in "gh"]
GROUPS: dict[str, Steps] = {
    "served": [*_WAITING, (2, "XADD s 1-1 f v"), *_SUMMARIES, (3, "XACK s g 1-1")],
    "one of a group, all groups": [
        *_WAITING,
        (2, "XREADGROUP GROUP g b BLOCK 0 STREAMS s >"),
        (3, "XADD s 1-1 f v"),
        (1, "XREADGROUP GROUP h a BLOCK 0 STREAMS s >"),
        (1, "XREADGROUP GROUP h a COUNT 1 BLOCK 0 STREAMS s >"),
        (3, "XADD s 2-1 f v"),
        *_SUMMARIES,
    ],
    "count": [
        *_WAITING[:2],
        (1, "XREADGROUP GROUP g a COUNT 1 NOACK BLOCK 0 STREAMS t s > >"),
        (2, "XADD s 1-1 f v"),
        *_SUMMARIES,
    ],
    "several streams": [
        *_WAITING[:2],
        (3, "XGROUP CREATE t g $ MKSTREAM"),
        (1, "XREADGROUP GROUP g a BLOCK 0 STREAMS t s > >"),
        (2, "XADD s 1-1 f v"),
        (1, "XREADGROUP GROUP g a BLOCK 0 STREAMS t s > 0"),
    ],
    "readers beside them": [*_WAITING, (2, "XREAD BLOCK 0 STREAMS s $"), (3, "XADD s 1-1 f v"), (3, "XADD s 2-1 f v")],
    "pops beside them": [*_WAITING, (2, "BLPOP s 0"), (3, "DEL s"), (3, "RPUSH s x")],
    "group destroyed": [*_WAITING, (3, "XGROUP DESTROY s h"), (3, "XGROUP DESTROY s g"), (3, "XINFO GROUPS s")],
    "stream deleted": [*_WAITING, (3, "DEL s")],
    "stream replaced": [*_WAITING, (3, "SET s x")],
    "stream renamed": [*_WAITING, (3, "RENAME s t")],
    "all deleted": [*_WAITING, (3, "FLUSHALL")],
    "stream again": [*_WAITING, (3, "MULTI"), (3, "DEL s"), (3, "XADD s 1-1 f v"), (3, "EXEC")],
    "unblock": [
        *_WAITING,
        (2, "CLIENT UNBLOCK #1"),
        (1, "XREADGROUP GROUP g a BLOCK 0 STREAMS s >"),
        (2, "CLIENT UNBLOCK #1 ERROR"),
    ],
    "not in a transaction": [
        *_MADE,
        (1, "MULTI"),
        (1, "XREADGROUP GROUP g a BLOCK 0 STREAMS s >"),
        (1, "EXEC"),
        (1, "XINFO GROUPS s"),
    ],
    "group set back": [
        *_WAITING,
        (3, "XADD s 1-1 f v"),
        (1, "XREADGROUP GROUP g b BLOCK 0 STREAMS s >"),
        (3, "XGROUP SETID s g 0"),
        (3, "XADD s 2-1 f v"),
    ],
}


@pytest.mark.parametrize("name", GROUPS)
def test_blocked_consumers_get_the_replies_of_redis(clients: Clients, name: str) -> None:
    """This covers which consumer gets each entry, and unblocking when the group or stream is deleted."""
    compare(clients, GROUPS[name])


@pytest.mark.parametrize("name", BLOCKING)
def test_blocking_pops_are_those_of_redis(clients: Clients, name: str) -> None:
    compare(clients, BLOCKING[name])


PUBLISHING: dict[str, Steps] = {
    "channels": [
        (1, "SUBSCRIBE a b a"),
        (2, "SUBSCRIBE a"),
        (3, "PUBLISH a hi"),
        (3, "PUBLISH b hi"),
        (3, "PUBLISH c hi"),
    ],
    "patterns": [
        (1, "PSUBSCRIBE a* a*"),
        (2, "PSUBSCRIBE *"),
        (1, "SUBSCRIBE ab"),
        (3, "PUBLISH ab hi"),
        (3, "PUBLISH x hi"),
    ],
    "shards": [
        (1, "SSUBSCRIBE a"),
        (1, "SUBSCRIBE a"),
        (3, "SPUBLISH a 1"),
        (3, "PUBLISH a 2"),
        (3, "PUBSUB SHARDNUMSUB a b"),
    ],
    "unsubscribing": [
        (1, "UNSUBSCRIBE"),
        (1, "SUBSCRIBE a"),
        (1, "UNSUBSCRIBE"),
        (1, "PUNSUBSCRIBE x"),
        (1, "GET a"),
        (3, "PUBLISH a 1"),
    ],
    "telling": [(1, "SUBSCRIBE a"), (3, "PUBSUB CHANNELS"), (3, "PUBSUB CHANNELS [b"), (3, "PUBSUB NUMSUB a b")],
    "context": [
        (1, "SUBSCRIBE a"),
        *((1, line) for line in ("GET a", "GET", "NOPE", "CLIENT ID", "CLIENT", "COMMAND", "PING", "PING x")),
    ],
    "transactions": [(1, "SUBSCRIBE a"), (1, "MULTI"), (1, "EXEC")],
    "unknown": [(1, "PUBSUB NOPE"), (1, "PUBSUB"), (1, "PUBSUB CHANNELS a b"), (1, "PUBSUB NUMPAT x")],
    "wrong": [
        (1, line) for line in ("SUBSCRIBE", "PSUBSCRIBE", "SSUBSCRIBE", "PUBLISH a", "PUBLISH a b c", "SPUBLISH a")
    ],
}


@pytest.mark.parametrize("name", PUBLISHING)
def test_publishing_is_that_of_redis(clients: Clients, name: str) -> None:
    compare(clients, PUBLISHING[name])


WRONG = (
    "BLPOP q", "BLPOP q x", "BLPOP q -1", "BLPOP q nan", "BLPOP q inf", "BLPOP q -inf", "BLPOP q 1e30", "BLPOP q 1e400", "BLPOP q 1_0",
    "BLPOP q 9223372036854776", "BLPOP q -0.0015", "BLPOP q ' 1'", "BLPOP q '1 '", "BLPOP q ''", "BLPOP q 0x", "BLPOP q 1e", "BLPOP q .",
    "BLPOP s x", "BLPOP s q 1", "BLPOP q l s x", "BRPOP q x", "BLMOVE q r up left x", "BLMOVE q r left up x", "BLMOVE q r left left x",
    "BLMOVE s r left left 0", "BLMOVE q r left left", "BLMOVE l s left left 0", "BRPOPLPUSH q r x", "BRPOPLPUSH s r 0", "BLMPOP x 0 q left",
    "BLMPOP x a q left", "BLMPOP x 1 q up", "BLMPOP x 1 q left", "BLMPOP x 1 q left count 0", "BLMPOP x 1 q left count",
    "BLMPOP 0 1 q left count 2 count 3", "BLMPOP x 2 q left", "BLMPOP -1 1 q left", "BLMPOP 0 1 s left", "BLMPOP 0 1 q",
    "CLIENT UNBLOCK", "CLIENT UNBLOCK x", "CLIENT UNBLOCK 999", "CLIENT UNBLOCK 999 nope", "CLIENT UNBLOCK x nope",
    "CLIENT UNBLOCK 1 timeout x",
    "BZPOPMIN q", "BZPOPMIN q x", "BZPOPMIN s q 0", "BZPOPMAX q -1", "BZMPOP x 0 q min", "BZMPOP x a q min", "BZMPOP x 1 q mid",
    "BZMPOP x 1 q min", "BZMPOP x 1 q min count 0", "BZMPOP 0 1 q min count 1 count 2", "BZMPOP 0 1 s min", "BZMPOP x 2 q min",
    "BLPOP l 0x1p-3", "BLPOP l .5", "BLPOP l +5.", "BLPOP l 1E-5",
)  # fmt: skip


def test_wrong_requests_are_refused_as_redis_refuses_them(clients: Clients) -> None:
    """Error texts and their precedence match, and so do the accepted spellings of a timeout."""
    compare(clients, [(1, "SET s x"), (1, "RPUSH l 1 2 3 4 5 6"), *((1, line) for line in WRONG)])


@pytest.mark.parametrize(
    "line",
    ["BLPOP q 0.01", "BRPOP q 1e-2", "BLMOVE q r left left 0x0.01p0", "BLMPOP .01 1 q left", "BRPOPLPUSH q r 0.01"],
)
def test_the_answer_of_a_timeout_is_that_of_redis(clients: Clients, line: str) -> None:
    """It is the nil of an array, whatever the command."""
    node = Node()
    node.run(line)
    node.pass_time(20)
    expected = encode_replies(node.answers(), 2)
    clients.send(1, line)
    assert clients.receive(1, len(expected)) == expected
