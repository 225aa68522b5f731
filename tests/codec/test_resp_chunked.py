"""Chunked encoding of long replies yields the same bytes, in chunks of bounded size."""

import random

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from raftkv.codec import resp_chunked
from raftkv.codec.resp import encode_replies
from raftkv.codec.resp_chunked import CHUNK_VALUES, ChunkedEncoder
from raftkv.kv.replies import Named, Pairs, Reply, SetReply
from tests.codec.samples import replies
from tests.scale import scaled


def taken(wanted: list[Reply], protocol: int) -> list[bytes]:
    found = ChunkedEncoder(wanted, protocol)
    made: list[bytes] = []
    while not found.done:
        made.append(found.take())
    return made


@pytest.mark.long
@settings(max_examples=scaled(100), deadline=None, suppress_health_check=[HealthCheck.function_scoped_fixture])
@given(st.lists(replies, max_size=8), st.sampled_from([2, 3]), st.integers(1, 12))
def test_the_pieces_are_the_replies(
    monkeypatch: pytest.MonkeyPatch, wanted: list[Reply], protocol: int, size: int
) -> None:
    """However replies are cut into pieces, these are together what they are when encoded at once."""
    monkeypatch.setattr(resp_chunked, "CHUNK_VALUES", size)
    assert b"".join(taken(wanted, protocol)) == encode_replies(wanted, protocol)


MANY = 10 * CHUNK_VALUES

LINE: Reply = [b"v"] * MANY
ROW: Reply = [b"v"] * 60
WIDE: Reply = [ROW] * 60

LONG: dict[str, Reply] = {
    "list": [b"v"] * MANY,
    "set": SetReply([b"v"] * MANY),
    "map": {b"%d" % number: b"v" for number in range(MANY)},
    "pairs": Pairs([(b"v", 1)] * MANY),
    "entries": [[b"1-1", [b"f", b"v"]]] * MANY,
    "streams": Named([(b"s", [[b"1-1", [b"f", b"v"]]] * MANY)]),
    "one long inside": [LINE, [LINE], 1],
    "wide at each level": [WIDE] * 60,
}


@pytest.mark.parametrize("protocol", [2, 3])
@pytest.mark.parametrize("kind", LONG)
@pytest.mark.long
def test_no_piece_is_long(kind: str, protocol: int) -> None:
    """No piece has many more values than a piece may have, however the reply is made; and the replies are left as they
    were."""
    made = taken([LONG[kind]], protocol)
    assert (
        max(piece.count(b"\r\n") for piece in made) <= 6 * CHUNK_VALUES
    )  # a value has up to two lines, and the arrays have theirs
    assert b"".join(made) == encode_replies([LONG[kind]], protocol)


def test_long_strings_make_shorter_pieces() -> None:
    """Strings count by their bytes: a piece has no more than one that is long."""
    values: Reply = [*[bytes(4 << 20)] * 5, *[bytes(100_000)] * 100]
    made = taken([values], 2)
    assert max(map(len, made)) < 7 << 20


@pytest.mark.parametrize("odd", [b"", b"\r\n", bytes(511), bytes(512), bytes(5_000), 7, None, [b"x"]], ids=range(8))
@pytest.mark.parametrize("count", [31, 32, 300, CHUNK_VALUES + 1])
def test_many_strings_are_encoded_like_single_ones(count: int, odd: Reply) -> None:
    rng = random.Random(count)
    values: list[Reply] = [rng.randbytes(rng.randrange(20)) for _ in range(count)]
    values[rng.randrange(count)] = odd
    expected = b"*%d\r\n" % count + b"".join(encode_replies([value], 2) for value in values)
    encoder, chunks = ChunkedEncoder([values], 2), []
    while not encoder.done:
        chunks.append(encoder.take())
    assert b"".join(chunks) == encode_replies([values], 2) == expected


@pytest.mark.parametrize(
    "other",
    [[b"%b", []], [b"1-1", None], [b"1-1", [b"f", 1]], [1, [b"f"]], [b"1-1", [b"v"] * 40], [b"1-1", [b"v"], 3], b"v"],
)
def test_entries_of_a_stream_are_encoded_together(monkeypatch, other):
    """Only those that follow a value of another form are weighed one by one."""
    wanted = [[[b"%d-0" % number, [b"f\r\n", b"%d"] * (number % 3)] for number in range(300)] + [other]]
    expected, weight, weighed = encode_replies(wanted, 3), resp_chunked._weight, []
    monkeypatch.setattr(resp_chunked, "CHUNK_VALUES", 299)
    monkeypatch.setattr(resp_chunked, "_weight", lambda reply, most: weighed.append(reply) or weight(reply, most))
    assert b"".join(taken(wanted, 3)) == expected
    assert len(weighed) < 50


MEMBERS = [b"%d%%b\r\n" % number for number in range(40)]
SCORES = [0.0, -0.0, 1.5, 1e300, float("inf")] * 8


@pytest.mark.parametrize("protocol", [2, 3])
@pytest.mark.parametrize(
    ("reply", "is_bulk"),
    [
        (MEMBERS, True),
        (SetReply(MEMBERS), True),
        (dict(zip(MEMBERS, MEMBERS, strict=True)), True),
        (Pairs([*zip(MEMBERS, SCORES, strict=True)]), True),
        ([[member, [b"field", member]] for member in MEMBERS], True),
        (Pairs([*zip(MEMBERS, MEMBERS, strict=True)]), False),
        (Pairs([(1, 1.0)]), False),
        ([*MEMBERS, None], False),
        ([*MEMBERS, b"v" * 512], False),
        ([b"v"] * (CHUNK_VALUES + 1), False),
        ([], True),
        ({}, False),
        (b"v", False),
    ],
)
def test_the_usual_collections_are_encoded_in_bulk(reply, is_bulk, protocol):
    assert resp_chunked.encode_collection(reply, protocol) == encode_replies([reply], protocol) * is_bulk
    mixed = [reply, reply, 1, reply, [None], reply]
    assert b"".join(taken(mixed, protocol)) == encode_replies(mixed, protocol)
