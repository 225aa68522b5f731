"""The RESP parser that preserves wire types."""

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from raftkv.client.raw_replies import (
    MAX_DEPTH,
    MAX_LINE_BYTES,
    Double,
    Map,
    Push,
    Set,
    Status,
    Verbatim,
    VerbatimReader,
)
from raftkv.client.replies import Answer, ReplyReader
from raftkv.codec.resp import encode_replies
from raftkv.errors import ProtocolError, ReplyError
from raftkv.kv.replies import Failure, Reply, Simple
from tests.codec.splitting import cut

LINES = st.text("ab :+$*-1\u00e4", max_size=12)
REPLIES: st.SearchStrategy[Reply] = st.recursive(
    st.none() | st.booleans() | st.integers(-(2**63), 2**63 - 1) | st.binary(max_size=40) | st.floats(allow_nan=False)
    | LINES.map(Simple) | LINES.map(lambda text: Failure("ERR", text)),
    lambda inner: st.lists(inner, max_size=4) | st.dictionaries(st.binary(max_size=8), inner, max_size=3),
    max_leaves=20,
)  # fmt: skip


def read(*pieces: bytes, count: int = 1 << 30) -> list[Answer]:
    """The answers in `pieces`."""
    reader = VerbatimReader()
    answers: list[Answer] = []
    for piece in pieces:
        reader.feed(piece)
        reader.take(answers, count)
    return answers


def coarse(answer: Answer) -> Answer:
    """The answer as a program that only counts and stores would have it."""
    match answer:
        case Double():
            return float(answer)
        case Map():
            return dict(zip(map(coarse, answer[::2]), map(coarse, answer[1::2]), strict=True))
        case list():
            return list(map(coarse, answer))
        case bytes():
            return bytes(answer)
    return answer


def comparable(answer: Answer) -> object:
    """The answer with errors as their texts, which compare."""
    if isinstance(answer, ReplyError):
        return ("error", str(answer))
    if isinstance(answer, list):
        return list(map(comparable, answer))
    if isinstance(answer, dict):
        return {key: comparable(value) for key, value in answer.items()}
    return answer


@pytest.mark.long
@settings(deadline=None, suppress_health_check=[HealthCheck.too_slow])
@given(st.lists(REPLIES, max_size=4), st.sampled_from([2, 3]), st.lists(st.integers(0, 300), max_size=6))
def test_they_are_the_answers_of_the_other_reader(replies: list[Reply], protocol: int, places: list[int]) -> None:
    """What nodes encode is read as hiredis reads it, in both protocols and however the bytes are cut, but for the finer types."""
    data = encode_replies(replies, protocol)
    other = ReplyReader()
    other.feed(data)
    expected: list[Answer] = []
    other.take(expected, len(replies))
    found = read(*cut(data, sorted(place for place in places if place < len(data))))
    assert comparable(list(map(coarse, found))) == comparable(expected)


def test_every_kind_has_its_type() -> None:
    """A status is told from a string, a set from an array, a fraction keeps its spelling."""
    data = b"+OK\r\n$2\r\nOK\r\n~1\r\n:1\r\n%1\r\n*0\r\n:2\r\n>1\r\n_\r\n,1.50\r\n=8\r\ntxt:text\r\n"
    data += b"(99999999999999999999\r\n!5\r\nERR x\r\n"
    answers = read(data)
    assert list(map(type, answers)) == [Status, bytes, Set, Map, Push, Double, Verbatim, Status, ReplyError]
    assert answers[:8] == [b"OK", b"OK", [1], [[], 2], [None], b"1.50", b"text", b"9" * 20]
    assert str(answers[8]) == "ERR x"


def test_no_more_is_taken_than_is_asked_for() -> None:
    """The answers behind those that were asked for stay for the next time."""
    assert read(b":1\r\n:2\r\n", count=1) == [1]


@pytest.mark.parametrize(
    "data",
    [
        b"?\r\n", b"\r\n", b":x\r\n", b":1_0\r\n", b"$x\r\n", b"$1\r\nabc", b"#x\r\n", b"_x\r\n", b"*" + b"1" * 30 + b"\r\n",
        b"*1\r\n" * (MAX_DEPTH + 1), b"+" * MAX_LINE_BYTES,
    ],
)  # fmt: skip
def test_invalid_resp_is_refused(data: bytes) -> None:
    """Unknown kinds, numbers that are none, strings longer than they say, and nesting or lines without end."""
    with pytest.raises(ProtocolError):
        read(data)
