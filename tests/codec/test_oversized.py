"""A request beyond a limit is reported at once and discarded, and the requests after it are parsed."""

import pytest

from raftkv.client.replies import encode_request
from raftkv.codec.resp import Oversized, RequestLimits, RequestParser

LIMITS = RequestLimits(max_arguments=1000, max_bulk_bytes=10_000, max_request_bytes=60_000, skip_oversized=True)
PING = b"*1\r\n$4\r\nPING\r\n"


@pytest.mark.parametrize("piece", [7, 4096, 1 << 20])
@pytest.mark.parametrize(
    ("arguments", "limit"),
    [
        ([b"DEL", *[b"k"] * 3000], "1000 arguments"),
        ([b"MSET", b"k", PING * 5000, b"k", PING * 5000], "10000 bytes"),
        ([b"DEL", *[bytes(100)] * 999], "60000 bytes"),
    ],
)
def test_an_oversized_request_is_skipped(arguments, limit, piece):
    """It gets one error however the input is split, and none of its content is taken for a request or kept."""
    data = PING + encode_request(arguments) + PING
    parser, found = RequestParser(LIMITS), []
    for at in range(0, len(data), piece):
        found += parser.feed(data[at : at + piece])
        assert len(found) < 2 or parser.pending_bytes < 100
    before, oversized, after = found
    assert before == after == [b"PING"]
    assert isinstance(oversized, Oversized)
    assert oversized.failure.message.endswith(f"the limit is {limit}")
    assert (parser.problem, parser.pending_bytes) == (None, 0)


@pytest.mark.parametrize("header", [b"*3000000000\r\n", b"*1\r\n$2000000000\r\n"])
def test_a_size_that_redis_refuses_ends_the_connection(header):
    """Such a header is more likely garbage than a request."""
    parser = RequestParser(LIMITS)
    assert parser.feed(header) == []
    assert parser.exceeded_limit
    assert "the limit is" in parser.problem.message
