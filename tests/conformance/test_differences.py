"""The comparison rules still detect replies that really differ."""

import pytest

from tests.conformance.differences import agree, corrections, is_nondeterministic
from tests.conformance.wire import Wire, parse

NO_COUNT = "-ERR the keys cannot be counted inside a transaction"


def wire(text: str) -> Wire:
    """A reply whose lines are separated by bars."""
    data = text.replace("|", "\r\n").encode() + b"\r\n"
    found = parse(data)
    assert found is not None
    assert found[1] == len(data)
    return found[0]


SAME = [
    ("get k", "$1|x", "$1|x"),
    ("ttl k", ":100", ":99"),
    ("pttl k", ":-1", ":-1"),
    ("smembers k", "*2|$1|a|$1|b", "*2|$1|b|$1|a"),
    ("hgetall k", "*4|$1|a|$1|1|$1|b|$1|2", "*4|$1|b|$1|2|$1|a|$1|1"),
    ("srandmember k", "$1|a", "$1|b"),
    ("srandmember k -2", "*2|$1|a|$1|a", "*2|$1|b|$1|a"),
    ("sscan k 0", "*2|$1|0|*2|$1|a|$1|b", "*2|$1|0|*2|$1|b|$1|a"),
    ("xpending k g - + 9", "*1|*4|$3|1-0|$1|c|:50|:1", "*1|*4|$3|1-0|$1|c|:59|:1"),
    ("xinfo consumers k g", "*1|%3|+name|$1|c|+pending|:0|+idle|:5", "*1|%3|+name|$1|c|+pending|:0|+idle|:9"),
    ("incrbyfloat k 1", "$21|9223372036854775808.5", "$19|9223372036854775808"),
]
OTHERS = [
    ("get k", "$1|x", "$1|y"),
    ("get k", "$-1", "_"),
    ("get k", "$-1", "*-1"),
    ("get k", "+x", "$1|x"),
    ("get k", "-ERR a", "-ERR b"),
    ("ttl k", ":100", ":90"),
    ("ttl k", ":-1", ":-2"),
    ("ttl k", ":1", ":-1"),
    ("smembers k", "*2|$1|a|$1|b", "*2|$1|b|$1|c"),
    ("smembers k", "~1|$1|a", "*1|$1|a"),
    ("smembers k", "-WRONGTYPE x", "*0"),
    ("lrange k 0 -1", "*2|$1|a|$1|b", "*2|$1|b|$1|a"),
    ("hgetall k", "*4|$1|a|$1|1|$1|b|$1|2", "*4|$1|a|$1|2|$1|b|$1|1"),
    ("srandmember k", "$1|a", "$-1"),
    ("srandmember k -2", "*2|$1|a|$1|a", "*1|$1|a"),
    ("sscan k 0", "*2|$1|0|*1|$1|a", "*2|$1|0|*0"),
    ("xpending k g - + 9", "*1|*4|$3|1-0|$1|c|:50|:1", "*1|*4|$3|1-0|$1|c|:50|:2"),
    ("xpending k g - + 9", "*1|*4|$3|1-0|$1|c|:50|:1", "*1|*4|$3|1-0|$1|c|:9999|:1"),
    ("xinfo consumers k g", "*1|%3|+name|$1|c|+pending|:0|+idle|:5", "*1|%3|+name|$1|c|+pending|:1|+idle|:5"),
    ("incrbyfloat k 1", "$1|1", "$1|2"),
    ("dbsize", ":1", NO_COUNT),
]


@pytest.mark.parametrize(("request_", "expected", "got"), SAME)
def test_equivalent_replies_agree(request_: str, expected: str, got: str) -> None:
    """Times within seconds, what has no order in any, and what is random in its shape."""
    assert agree(request_.encode().split(), wire(expected), wire(got))


@pytest.mark.parametrize(("request_", "expected", "got"), OTHERS)
def test_differences_are_detected(request_: str, expected: str, got: str) -> None:
    """Another value, kind, order or error does not agree, nor does an error with what is none."""
    assert not agree(request_.encode().split(), wire(expected), wire(got))


def test_commands_with_unpredictable_redis_replies_are_not_sent() -> None:
    """Times out of its clock, sets as they lie, what it forgets at leisure, what overflows in C; else these commands are asked."""
    timed = (
        "xadd k * f v",
        "XADD k maxlen ~ 5 1-1 f v",
        "xtrim k minid ~ 5",
        "sort k BY x",
        "set k v exat 1",
        "hscan k -7",
        "scan 5",
    )
    chance = (*timed, "bitfield k OVERFLOW SAT set i8 0 -9223372036854775808", "lpos k v RANK -9223372036854775808")
    certain = (
        "lpos k v rank -9223372036854775807",
        "xadd k 5-* f v",
        "xtrim k maxlen 5",
        "sort k",
        "sort k alpha get y",
        "set k v exat 5000000000",
        "get *",
        "hscan k 0",
    )
    assert [is_nondeterministic(request.encode().split()) for request in (*chance, *certain)] == [True] * 9 + [
        False
    ] * 8


def test_redis_is_made_to_have_drawn_the_same() -> None:
    """What it has drawn goes back, and what raftkv has drawn goes away; of numbers, raftkv's is set."""
    assert corrections([b"spop", b"k"], wire("$1|a"), wire("$1|b")) == [[b"sadd", b"k", b"a"], [b"srem", b"k", b"b"]]
    assert corrections([b"spop", b"k", b"2"], wire("*2|$1|a|$1|b"), wire("*2|$1|b|$1|a")) == []
    assert corrections([b"incrbyfloat", b"k", b"1"], wire("$1|1"), wire("$3|1.5")) == [
        [b"set", b"k", b"1.5", b"keepttl"]
    ]
    assert corrections([b"hincrbyfloat", b"h", b"f", b"1"], wire("$1|1"), wire("$3|1.5")) == [
        [b"hset", b"h", b"f", b"1.5"]
    ]


def test_a_reply_is_complete_or_none() -> None:
    """A reply of any kind, cut off anywhere, is none yet; what comes behind it is left."""
    whole = b"*4\r\n:1\r\n$3\r\na\r\n\r\n%1\r\n+k\r\n,1.5\r\n*-1\r\n"
    assert [parse(whole[:size]) for size in range(len(whole))] == [None] * len(whole)
    found = parse(whole + b"+OK\r\n")
    assert found is not None
    assert found[1] == len(whole)
    assert [item.raw for item in found[0].items] == [b":1\r\n", b"$3\r\na\r\n\r\n", b"%1\r\n+k\r\n,1.5\r\n", b"*-1\r\n"]
