"""Parsing takes linear time in the length of an argument.

Nothing is timed: each input is so long that a quadratic algorithm would run for many minutes.
"""

import pytest

from raftkv.kv.algorithms.decimals import MAX_DECIMAL_BYTES, parse_decimal
from raftkv.kv.algorithms.floats import bound, parse_score
from raftkv.kv.commands.blocking import timeout
from raftkv.kv.commands.table import parse_request
from raftkv.kv.replies import CommandError

LONG = 1_000_000


@pytest.mark.parametrize(
    "text",
    [
        b"1" * LONG + b"x",
        b"1." + b"1" * LONG + b"x",
        b"." + b"1" * LONG + b"x",
        b"0x" + b"f" * LONG + b"x",
        b"0x." + b"f" * LONG + b"x",
        b"1e" + b"1" * LONG + b"x",
        b"0x1p" + b"1" * LONG + b"x",
    ],
    ids=lambda text: text[:6].decode(),
)
def test_a_long_text_that_is_no_score_is_soon_refused(text: bytes) -> None:
    """Digits can be read in one way only, so that what follows them is looked at once."""
    assert parse_score(text) is None
    with pytest.raises(CommandError):
        bound(text)


@pytest.mark.long
@pytest.mark.parametrize("head", [b"", b"0x"])
def test_many_texts_that_are_no_numbers_are_soon_refused(head: bytes) -> None:
    """So it is with increments and timeouts, which are shorter, but of which there may be many."""
    text = (head + b"1" * MAX_DECIMAL_BYTES)[: MAX_DECIMAL_BYTES - 1] + b"x"
    for _ in range(3000):
        assert parse_decimal(text) is None
        with pytest.raises(CommandError):
            timeout(text)


@pytest.mark.long
@pytest.mark.parametrize(
    "request_text", ["sort l asc", "sort_ro l limit 0 1", "zunion 1 z withscores", "zinterstore a 1 z aggregate sum"]
)
def test_an_option_that_is_repeated_is_read_once_each_time(request_text: str) -> None:
    """What follows an option is not moved or copied for each."""
    words = request_text.encode().split()
    at = next(at for at, word in enumerate(words) if word in (b"asc", b"limit", b"withscores", b"aggregate"))
    assert parse_request([*words[:at], *words[at:] * LONG]) == parse_request(words)
