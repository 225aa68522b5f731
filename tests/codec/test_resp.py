"""RESP: requests split at any byte, Redis's error messages, bounds on memory and work, and RESP2 and RESP3 replies."""

import time
import tracemalloc
from collections.abc import Iterable

import hiredis
import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from raftkv.codec.resp import (
    BEFORE_AUTHENTICATION,
    SKIPPED,
    RequestLimits,
    RequestParser,
    encode_replies,
    encode_reply,
    whole_requests,
)
from raftkv.errors import InvalidSettings
from raftkv.kv.algorithms.floats import format_score
from raftkv.kv.replies import NO_ARRAY, OK, Failure, Named, Pairs, Pushes, Reply, SetReply, Simple
from tests.codec.samples import replies
from tests.codec.splitting import cut, every_byte
from tests.scale import scaled

Outcome = tuple[list[list[bytes]], Failure | None]
UNWANTED = b"a command that nobody wants"

arguments = st.one_of(st.binary(max_size=12), st.sampled_from([b"\r\n", b"$3\r\n", b"x" * 4096, b"x" * 4097]))
requests = st.lists(st.lists(arguments, min_size=1, max_size=14), max_size=8)


def encode(request: Iterable[bytes]) -> bytes:
    parts = list(request)
    return b"*%d\r\n" % len(parts) + b"".join(b"$%d\r\n%b\r\n" % (len(part), part) for part in parts)


def parse(pieces: Iterable[bytes], limits: RequestLimits | None = None, most: int = 1 << 30) -> Outcome:
    parser = RequestParser(limits or RequestLimits(), lambda name, size: name == UNWANTED)
    found: list[list[bytes]] = []
    for piece in pieces:
        found += parser.feed(piece, most)
        while parser.backlog:
            found += parser.feed(b"", most)
    return found, parser.problem


@pytest.mark.long
@settings(max_examples=scaled(150), deadline=None)
@given(requests, st.lists(st.integers(0, 1 << 20), max_size=6), st.sampled_from([1, 3, 11, 1 << 30]))
def test_requests_are_found_however_they_are_cut(wanted: list[list[bytes]], places: list[int], most: int) -> None:
    """The requests do not depend on the pieces in which their bytes arrive, nor on how many are asked for at a time."""
    data = b"".join(map(encode, wanted))
    assert parse(cut(data, places), most=most) == (wanted, None)


@pytest.mark.long
@settings(max_examples=scaled(200), deadline=None)
@given(
    st.lists(st.tuples(arguments | st.just(b"a\r\n$1\r\na"), st.integers(1, 140)), min_size=1, max_size=4),
    st.integers(0, 3_000),
    st.sampled_from([None, b"", b"0", b"\r", b"\n", b"\r\n", b"$"]),
    st.lists(st.integers(0, 1 << 14), max_size=3),
    st.sampled_from([50_000, 16 << 20]),
)
def test_many_arguments_are_found_as_one_by_one(
    runs: list[tuple[bytes, int]], place: int, slip: bytes | None, places: list[int], max_bytes: int
) -> None:
    """In blocks they are the same, and so is the error: of a byte that is wrong, or of a request that is too big."""
    request = [argument for argument, count in runs for _ in range(count)]
    data = encode(request) + encode([b"PING"])
    if slip is not None:
        data = data[:place] + slip + data[place + 1 :]
    limits = RequestLimits(max_bulk_bytes=8_192, max_request_bytes=max_bytes)
    found = parse(cut(data, places), limits)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("raftkv.codec.resp._short_arguments", lambda data, position, count: ([], 0))
        assert found == parse([data], limits)
    if slip is None and max_bytes == 16 << 20:
        assert found == ([request, [b"PING"]], None)


@settings(max_examples=25, deadline=None)
@given(st.lists(st.lists(st.binary(max_size=12), min_size=1, max_size=4), max_size=4))
def test_one_byte_at_a_time(wanted: list[list[bytes]]) -> None:
    """A request is complete with its last byte and not before."""
    for request in wanted:
        parser = RequestParser(RequestLimits())
        *before, last = every_byte(encode(request))
        assert not any(parser.feed(byte) for byte in before)
        assert parser.feed(last) == [request]
        assert parser.pending_bytes == 0


@pytest.mark.long
@settings(max_examples=scaled(300), deadline=None)
@given(
    st.lists(
        st.sampled_from(
            [
                b"*",
                b"$",
                b"\r",
                b"\n",
                b"\r\n",
                b"0",
                b"1",
                b"2",
                b"3",
                b"-1",
                b"999",
                b"a",
                b'"',
                b"'",
                b"\\",
                b"\0",
                b" ",
                b"*1\r\n$1\r\nx\r\n",
            ]
        ),
        max_size=30,
    ).map(b"".join),
    st.lists(st.integers(0, 200), max_size=4),
)
def test_anything_is_parsed_alike_whole_and_in_pieces(data: bytes, places: list[int]) -> None:
    """Bytes that are almost the protocol have the same requests and the same error however they are cut; nothing is
    ever raised."""
    whole = parse([data])
    assert parse(cut(data, places)) == whole
    assert parse(every_byte(data)) == whole


@pytest.mark.long
@settings(max_examples=scaled(500), deadline=None)
@given(
    st.lists(st.sampled_from([b"", b"a", b"\r", b"\r\n", b"$1", b"a\r\n$1\r\na", b"x" * 950]), min_size=1, max_size=11),
    st.integers(0, 1100),
    st.sampled_from([None, b"", b"0", b"1", b"\r\n", b"$", b"-"]),
)
def test_the_fast_path_accepts_only_whole_requests(request: list[bytes], place: int, slip: bytes | None) -> None:
    """What is taken for one whole request is what the parser finds in it; most short requests are."""
    data = encode(request)
    if slip is not None:
        data = data[:place] + slip + data[place + 1 :]
    found = whole_requests(data, 1)
    assert not found or (found, None) == parse([data[:-1], data[-1:]])
    if slip is None and len(data) <= 1024 and len(request) <= 10 and b"\r\n" not in b"".join(request):
        assert found == [request]


@settings(max_examples=scaled(100), deadline=None)
@given(st.binary(max_size=300))
def test_noise_is_parsed_alike_whole_and_in_pieces(data: bytes) -> None:
    """The same for bytes without any structure."""
    assert parse(every_byte(data)) == parse([data])


@pytest.mark.parametrize("most", [11, 1 << 30])
def test_a_damaged_pipeline_of_equal_requests_is_parsed_as_one_by_one(most: int) -> None:
    """Such a pipeline is checked in one pass. Every wrong byte in one of its requests must still be noticed."""
    request = encode([b"SET", b"key", b"value"])
    odd = [request[:at] + slip + request[at + 1 :] for at in range(len(request)) for slip in (b"", b"4", b"\r\n")]
    for middle in (request, encode([b"SET", b"key", b"x" * 5_000]), *odd):
        data = request * 8 + middle + request * 8
        assert parse([data], most=most) == parse([data], most=1), middle


def test_trailing_data_is_kept_for_the_next_request() -> None:
    """Trailing data is neither lost nor read early."""
    parser = RequestParser(RequestLimits())
    assert parser.feed(encode([b"PING"]) + b"*2\r\n$4\r\nECHO\r\n$2\r\nh") == [[b"PING"]]
    assert parser.feed(b"i\r\n*1\r\n") == [[b"ECHO", b"hi"]]
    assert parser.feed(b"$4\r\nQUIT\r\n") == [[b"QUIT"]]


def test_no_more_than_asked_for_at_a_time() -> None:
    """`feed` stops at `most` requests, says so, and goes on where it stopped, also when more bytes come first."""
    parser = RequestParser(RequestLimits())
    data = b"".join(encode([b"SET", b"k", b"%d" % number]) for number in range(50))
    assert len(parser.feed(data, 20)) == 20
    assert parser.backlog
    assert len(parser.feed(encode([b"PING"]), 20)) == 20
    assert parser.feed(b"", 20)[-1] == [b"PING"]
    assert not parser.backlog
    assert parser.feed(b"", 0) == []


def test_one_request_is_not_taken_where_none_is_wanted() -> None:
    """The bound holds for a request that comes alone too."""
    parser = RequestParser(RequestLimits())
    assert parser.feed(encode([b"PING"]), 0) == []
    assert parser.backlog
    assert parser.feed(b"", 1) == [[b"PING"]]


@pytest.mark.parametrize("begun", [b"*2\r\n", b"*2\r\n$4\r\n", b"*2\r\n$4\r\nPI", b"*", b"PING"])
def test_a_request_that_has_begun_is_pending(begun: bytes) -> None:
    """Also when all of it that has come are lines that are not kept: only with nothing pending is what comes next a
    request of its own."""
    parser = RequestParser(RequestLimits())
    parser.feed(begun)
    assert parser.pending_bytes > 0


def test_a_rest_that_is_no_request_ends_the_backlog() -> None:
    """`feed` stopped at `most`, and what is left is only the beginning of a line: more bytes have to come, also when a
    request before it had arrived in pieces that ended with an argument."""
    parser = RequestParser(RequestLimits())
    assert parser.feed(b"*2\r\n$4\r\nECHO\r\n") == []
    assert parser.feed(b"$1\r\nx\r\n*1", 1) == [[b"ECHO", b"x"]]
    assert parser.feed(b"", 1) == []
    assert not parser.backlog
    assert parser.feed(b"\r\n$4\r\nPING\r\n", 1) == [[b"PING"]]


@pytest.mark.long
@settings(max_examples=scaled(100), deadline=None)
@given(requests, st.sampled_from([1, 2, 11]))
def test_no_cut_and_no_bound_keeps_a_parser_busy(wanted: list[list[bytes]], most: int) -> None:
    """As long as there is a backlog, each `feed` finds a request or ends it: otherwise a client would not be read from
    again."""
    for size in (1, 2, 7, 30):
        data = b"".join(map(encode, wanted))
        parser = RequestParser(RequestLimits())
        found: list[list[bytes]] = []
        for at in range(0, len(data), size):
            found += parser.feed(data[at : at + size], most)
            while parser.backlog:
                more = parser.feed(b"", most)
                assert more or not parser.backlog
                found += more
        assert found == wanted


def test_empty_requests_are_work_too() -> None:
    """`most` bounds what is looked at in one call, also when nothing comes of it."""
    parser = RequestParser(RequestLimits())
    parser.feed(b"\r\n" * 1000 + b"*0\r\n" * 1000 + encode([b"PING"]), 100)
    for _ in range(19):
        assert parser.backlog
        assert parser.feed(b"", 100) == []
    assert parser.feed(b"", 100) == [[b"PING"]]


@pytest.mark.long
@settings(max_examples=scaled(20), deadline=None)
@given(st.integers(0, 80), st.integers(0, 2000))
def test_long_pipelines_are_found_however_they_lie(size: int, offset: int) -> None:
    """Requests that lie across the windows of the fast path are found like any other."""
    wanted = [[b"PING", bytes(offset)[:1000]], *([b"SET", b"%d" % number, bytes(size)] for number in range(2500))]
    data = b"".join(map(encode, wanted))
    assert parse([data]) == (wanted, None)
    assert parse([data], most=1024) == (wanted, None)


ERRORS = [
    (b"*3\r\n$3\r\nfoo\r\nx\r\n", "expected '$', got 'x'"),
    (b"*1\r\n:3\r\n", "expected '$', got ':'"),
    (b"*1\r\n\r\n", "expected '$', got ' '"),
    (b"*1\r\n $4\r\n", "expected '$', got ' '"),
    (b"*x\r\n", "invalid multibulk length"),
    (b"*\r\n", "invalid multibulk length"),
    (b"*01\r\n", "invalid multibulk length"),
    (b"*+1\r\n", "invalid multibulk length"),
    (b"*-0\r\n", "invalid multibulk length"),
    (b"*1_0\r\n", "invalid multibulk length"),
    (b"*3 \r\n", "invalid multibulk length"),
    (b"*1\n", "invalid multibulk length"),
    (b"*2147483648\r\n", "invalid multibulk length; the limit is 1048576 arguments"),
    (b"*9223372036854775808\r\n", "invalid multibulk length"),
    (b"*" + b"9" * 5000 + b"\r\n", "invalid multibulk length"),
    (b"*1\r\n$-1\r\n", "invalid bulk length"),
    (b"*1\r\n$x\r\n", "invalid bulk length"),
    (b"*1\r\n$\r\n", "invalid bulk length"),
    (b"*1\r\n$04\r\n", "invalid bulk length"),
    (b"*1\r\n$4\n", "invalid bulk length"),
    (b"*1\r\n$536870913\r\n", "invalid bulk length; the limit is 536870912 bytes"),
    (b'ECHO "a\r\n', "unbalanced quotes in request"),
    (b"ECHO 'a\r\n", "unbalanced quotes in request"),
    (b'ECHO "a"b\r\n', "unbalanced quotes in request"),
    (b"ECHO 'a\\\\'\r\n", "unbalanced quotes in request"),
    (b"A" * 65537, "too big inline request; the limit is 65536 bytes"),
    (b"*" + b"1" * 65537, "too big mbulk count string; the limit is 65536 bytes"),
    (b"*1\r\n$" + b"1" * 65537, "too big bulk count string; the limit is 65536 bytes"),
]


@pytest.mark.parametrize(("data", "text"), ERRORS, ids=[repr(data[:24]) for data, _ in ERRORS])
def test_errors_read_as_in_redis(data: bytes, text: str) -> None:
    """Every violation is answered with the text that a real Redis 7 gives for the same bytes, and then any limit."""
    assert parse([data]) == ([], Failure("ERR", f"Protocol error: {text}"))


@pytest.mark.parametrize(("data", "text"), ERRORS[:-3], ids=[repr(data[:24]) for data, _ in ERRORS[:-3]])
def test_errors_are_found_in_any_pieces(data: bytes, text: str) -> None:
    """The error is the same byte by byte, and the requests before it are not lost."""
    assert parse(every_byte(encode([b"PING"]) + data)) == ([[b"PING"]], Failure("ERR", f"Protocol error: {text}"))


def test_a_byte_of_no_encoding_in_an_error() -> None:
    """The offending byte goes back as it came."""
    parser = RequestParser(RequestLimits())
    parser.feed(b"*1\r\n\x80\r\n")
    assert parser.problem is not None
    assert encode_reply(parser.problem, 2) == b"-ERR Protocol error: expected '$', got '\x80'\r\n"


def test_a_miscounted_argument_is_an_error() -> None:
    """The bytes after an argument must be CR LF: the rest of a value is never read as a command."""
    assert parse([b"*1\r\n$4\r\nPINGXX*1\r\n$8\r\nFLUSHALL\r\n"])[0] == []


def test_nothing_is_parsed_after_an_error() -> None:
    """What a client sends after breaking the protocol is not executed."""
    parser = RequestParser(RequestLimits())
    assert parser.feed(b"*x\r\n" + encode([b"PING"])) == []
    assert parser.feed(encode([b"PING"])) == []
    assert parser.pending_bytes == 0


@pytest.mark.parametrize("line", [b"POST / HTTP/1.1\r\n", b"GET / HTTP/1.1\r\nHost: here\r\n"])
def test_http_is_refused(line: bytes) -> None:
    """A browser that was made to send a request here cannot slip a command into its body."""
    found, problem = parse([line + b"\r\n" + encode([b"FLUSHALL"])])
    assert problem is not None
    assert [b"FLUSHALL"] not in found


INLINE = [
    (b"PING\r\n", [b"PING"]),
    (b"PING\n", [b"PING"]),
    (b" SET  k\tv \r\n", [b"SET", b"k", b"v"]),
    (b'ECHO "a\\x41\\n\\t\\q"\r\n', [b"ECHO", b"aA\n\tq"]),
    (b'ECHO "\\x4"\r\n', [b"ECHO", b"x4"]),
    (b"ECHO 'it\\'s'\r\n", [b"ECHO", b"it's"]),
    (b"ECHO 'a\\b'\r\n", [b"ECHO", b"a\\b"]),
    (b"ECHO a'b c'\r\n", [b"ECHO", b"ab c"]),
    (b'ECHO a"b c" d\r\n', [b"ECHO", b"ab c", b"d"]),
    (b'ECHO ""\r\n', [b"ECHO", b""]),
    (b"ECHO \x0bb a\x0bb\r\n", [b"ECHO", b"b", b"a\x0bb"]),
    (b'ECHO "\x0bb"\r\n', [b"ECHO", b"\x0bb"]),
]


@pytest.mark.parametrize(("line", "wanted"), INLINE, ids=[repr(line) for line, _ in INLINE])
def test_inline_requests_are_quoted_as_in_redis(line: bytes, wanted: list[bytes]) -> None:
    """An inline line is split as a real Redis 7 splits it."""
    assert parse([line]) == ([wanted], None)


def test_empty_requests_are_no_requests() -> None:
    """Blank lines and arrays of nothing are skipped without an answer."""
    assert parse([b"\r\n \r\n*0\r\n*-1\r\n*0\r\n" + encode([b"PING"]) + b"\n"]) == ([[b"PING"]], None)


def test_a_claimed_count_reserves_nothing() -> None:
    """`*200000000` and `$500000000` cost no memory until the arguments really come."""
    tracemalloc.start()
    try:
        parser = RequestParser(RequestLimits(max_arguments=1 << 30))
        parser.feed(b"*200000000\r\n$500000000\r\n")
        assert tracemalloc.get_traced_memory()[1] < 16 * 1024
        assert parser.problem is None
        assert parser.pending_bytes < 1024
    finally:
        tracemalloc.stop()


@pytest.mark.long
def test_a_large_argument_in_small_pieces_takes_linear_work() -> None:
    """8 MiB in pieces of 256 bytes: copying what is there at each piece would move 128 GiB."""
    value = bytes(8 << 20)
    data = encode([b"SET", b"k", value])
    parser = RequestParser(RequestLimits())
    started = time.process_time()
    found = [request for at in range(0, len(data), 256) for request in parser.feed(data[at : at + 256])]
    assert time.process_time() - started < 5
    assert found == [[b"SET", b"k", value]]


@pytest.mark.long
def test_a_long_line_in_small_pieces_takes_linear_work() -> None:
    """Half a megabyte without a line feed, byte by byte, is looked at once: looking at all of it each time would be 128
    GiB."""
    parser = RequestParser(RequestLimits(max_line_bytes=1 << 20))
    started = time.process_time()
    for _ in range(1 << 19):
        parser.feed(b"a")
    assert time.process_time() - started < 2.5
    assert parser.feed(b"\n") == [[b"a" * (1 << 19)]]


@pytest.mark.parametrize(
    ("limits", "data", "text"),
    [
        (RequestLimits(max_arguments=20), b"*21\r\n", "invalid multibulk length; the limit is 20 arguments"),
        (RequestLimits(max_bulk_bytes=5000), b"*1\r\n$5001\r\n", "invalid bulk length; the limit is 5000 bytes"),
        (
            RequestLimits(max_request_bytes=50000),
            b"*3\r\n$30000\r\n%b\r\n$30000\r\n" % bytes(30000),
            "too big request; the limit is 50000 bytes",
        ),
        (RequestLimits(max_line_bytes=2000), b"a" * 2001, "too big inline request; the limit is 2000 bytes"),
        (BEFORE_AUTHENTICATION, b"*11\r\n", "unauthenticated multibulk length; the limit is 10 arguments"),
        (BEFORE_AUTHENTICATION, b"*1\r\n$16385\r\n", "unauthenticated bulk length; the limit is 16384 bytes"),
    ],
)
def test_limits(limits: RequestLimits, data: bytes, text: str) -> None:
    """A request beyond a limit is refused when its size is known, before its bytes are taken."""
    assert parse([data], limits) == ([], Failure("ERR", f"Protocol error: {text}"))
    assert parse(every_byte(data), limits) == ([], Failure("ERR", f"Protocol error: {text}"))


def test_limits_may_grow() -> None:
    """After authentication the larger limits hold for the next request."""
    parser = RequestParser(BEFORE_AUTHENTICATION)
    large = encode([b"SET", b"k", bytes(20_000)])
    assert parser.feed(encode([b"AUTH", b"secret"]) + large, 1) == [[b"AUTH", b"secret"]]
    parser.limits = RequestLimits()
    assert parser.feed(b"", 1) == [[b"SET", b"k", bytes(20_000)]]


def test_limits_below_the_smallest_request_are_refused() -> None:
    """A setting that would refuse every client is named."""
    with pytest.raises(InvalidSettings, match="max_bulk_bytes is 10; it must be at least 4097"):
        RequestLimits(max_bulk_bytes=10)


# --- replies
# -------------------------------------------------------------------------------------------------------------------

WIRE: list[tuple[Reply, bytes, bytes]] = [
    (None, b"$-1\r\n", b"_\r\n"),
    (NO_ARRAY, b"*-1\r\n", b"_\r\n"),
    (OK, b"+OK\r\n", b"+OK\r\n"),
    (Simple("QUEUED"), b"+QUEUED\r\n", b"+QUEUED\r\n"),
    (Failure("WRONGTYPE", "no"), b"-WRONGTYPE no\r\n", b"-WRONGTYPE no\r\n"),
    (7, b":7\r\n", b":7\r\n"),
    (-(1 << 63), b":-9223372036854775808\r\n", b":-9223372036854775808\r\n"),
    (1 << 63, b"$19\r\n9223372036854775808\r\n", b"(9223372036854775808\r\n"),
    (True, b":1\r\n", b"#t\r\n"),
    (False, b":0\r\n", b"#f\r\n"),
    (1.5, b"$3\r\n1.5\r\n", b",1.5\r\n"),
    (float("-inf"), b"$4\r\n-inf\r\n", b",-inf\r\n"),
    (NO_ARRAY, b"*-1\r\n", b"_\r\n"),
    (Pushes([[b"a", 1], [None]]), b"*2\r\n$1\r\na\r\n:1\r\n*1\r\n$-1\r\n", b">2\r\n$1\r\na\r\n:1\r\n>1\r\n_\r\n"),
    (b"", b"$0\r\n\r\n", b"$0\r\n\r\n"),
    (b"a\r\nb", b"$4\r\na\r\nb\r\n", b"$4\r\na\r\nb\r\n"),
    ([], b"*0\r\n", b"*0\r\n"),
    ([1, [b"x", None]], b"*2\r\n:1\r\n*2\r\n$1\r\nx\r\n$-1\r\n", b"*2\r\n:1\r\n*2\r\n$1\r\nx\r\n_\r\n"),
    (
        {b"k": [1], b"l": True},
        b"*4\r\n$1\r\nk\r\n*1\r\n:1\r\n$1\r\nl\r\n:1\r\n",
        b"%2\r\n$1\r\nk\r\n*1\r\n:1\r\n$1\r\nl\r\n#t\r\n",
    ),
    ({}, b"*0\r\n", b"%0\r\n"),
    (NO_ARRAY, b"*-1\r\n", b"_\r\n"),
    (SetReply([b"m", 1]), b"*2\r\n$1\r\nm\r\n:1\r\n", b"~2\r\n$1\r\nm\r\n:1\r\n"),
    (SetReply([]), b"*0\r\n", b"~0\r\n"),
    (
        Pairs([(b"m", 1.5), (b"n", None)]),
        b"*4\r\n$1\r\nm\r\n$3\r\n1.5\r\n$1\r\nn\r\n$-1\r\n",
        b"*2\r\n*2\r\n$1\r\nm\r\n,1.5\r\n*2\r\n$1\r\nn\r\n_\r\n",
    ),
    (Pairs([]), b"*0\r\n", b"*0\r\n"),
    (
        Named([(b"s", [b"x", 1]), (b"t", [])]),
        b"*2\r\n*2\r\n$1\r\ns\r\n*2\r\n$1\r\nx\r\n:1\r\n*2\r\n$1\r\nt\r\n*0\r\n",
        b"%2\r\n$1\r\ns\r\n*2\r\n$1\r\nx\r\n:1\r\n$1\r\nt\r\n*0\r\n",
    ),
]


@pytest.mark.parametrize(("reply", "resp2", "resp3"), WIRE, ids=[repr(reply) for reply, _, _ in WIRE])
def test_replies_on_the_wire(reply: Reply, resp2: bytes, resp3: bytes) -> None:
    """Each kind of reply, in both versions: RESP2 flattens maps and has no nulls, booleans and doubles of its own."""
    assert encode_reply(reply, 2) == resp2
    assert encode_reply(reply, 3) == resp3


def seen(reply: object) -> object:
    """What a client sees of `reply` in RESP3."""
    if isinstance(reply, Simple):
        return reply.text.replace("\r", " ").replace("\n", " ").encode("utf-8", "replace")
    if isinstance(reply, list):
        return [seen(item) for item in reply]
    if isinstance(reply, Pairs):
        return [[seen(one), seen(other)] for one, other in reply.pairs]
    if isinstance(reply, SetReply):
        return [seen(member) for member in reply.members]
    if isinstance(reply, Named):
        return {key: seen(value) for key, value in reply.pairs}
    if isinstance(reply, dict):
        return {key: seen(value) for key, value in reply.items()}
    return reply


@pytest.mark.long
@settings(max_examples=scaled(150), deadline=None)
@given(st.lists(replies, max_size=5))
def test_a_client_reads_what_was_replied(wanted: list[Reply]) -> None:
    """What an independent parser of the protocol reads is what was encoded, one reply for each."""
    reader = hiredis.Reader()
    reader.feed(encode_replies(wanted, 3))
    got = [reader.gets() for _ in wanted]
    assert got == [seen(reply) for reply in wanted]
    assert reader.gets() is False


@pytest.mark.long
@settings(max_examples=100, deadline=None)
@given(
    st.text(st.characters(codec=None), max_size=30),
    st.sampled_from([Simple, lambda text: Failure("ERR", text), lambda text: Failure(text, "")]),
)
@example("one\r\n+another", Simple)  # which chance does not always bring
def test_no_text_ends_a_line_early(text: str, make: type[Simple]) -> None:
    """Whatever a status or an error holds, surrogates included, it is one line: no reply can be injected."""
    wire = encode_reply(make(text), 2)
    assert wire.endswith(b"\r\n")
    assert b"\r" not in wire[:-2]
    assert b"\n" not in wire[:-2]


def test_bytes_of_a_client_survive_in_a_text() -> None:
    """An argument that is quoted in an error, decoded with surrogates, leaves with its own bytes."""
    assert encode_reply(Failure("ERR", b"bad '\xff'".decode("utf-8", "surrogateescape")), 2) == b"-ERR bad '\xff'\r\n"


@pytest.mark.parametrize(
    ("value", "text"),
    [
        (3.0, b"3"),
        (-0.0, b"-0"),
        (0.1, b"0.10000000000000001"),
        (1e17, b"1e+17"),
        (12345678.0, b"12345678"),
        (1e21, b"1e+21"),
        (1.5e300, b"1.5000000000000001e+300"),
        (1e-5, b"1.0000000000000001e-05"),
        (1.234e-05, b"1.234e-05"),
        (123456.789, b"123456.789"),
        (float("nan"), b"nan"),
        (float("inf"), b"inf"),
    ],
)
def test_doubles_are_written_as_in_redis(value: float, text: bytes) -> None:
    """With 17 digits, plain where that is short and else with an exponent, without zeros at the end."""
    assert format_score(value) == text


@settings(max_examples=scaled(200), deadline=None)
@given(st.floats(allow_nan=False))
def test_doubles_read_back_the_same(value: float) -> None:
    """No digit that matters is lost."""
    assert float(format_score(value)) == value


def test_a_wrong_end_of_an_argument_is_noticed_in_any_pieces() -> None:
    """What was known of a line that has arrived is not taken for knowledge of the next argument."""
    data = b"*2\r\n$4\r\nECHO\r\n$1\r\nx\r\xcfrest"
    whole = parse([data])
    assert whole[1] is not None
    for place in range(len(data)):
        for other in range(place, len(data)):
            assert parse(cut(data, [place, other])) == whole


LOOKS_LIKE_A_REQUEST = encode([b"FLUSHALL"])
passed_arguments = arguments | st.sampled_from([LOOKS_LIKE_A_REQUEST, *(b"x" * size for size in (99, 100, 255, 256))])


@pytest.mark.long
@settings(max_examples=200, deadline=None)
@given(
    st.lists(st.tuples(passed_arguments, st.integers(1, 300)), min_size=1, max_size=4),
    st.lists(st.integers(0, 1 << 20), max_size=6),
    st.sampled_from([1, 1 << 30]),
)
@example([(LOOKS_LIKE_A_REQUEST, 300)], [], 1)
@example([(LOOKS_LIKE_A_REQUEST * 500, 1)], [100, 200], 1)
def test_skipped_request_ends_where_a_parsed_one_would(
    parts: list[tuple[bytes, int]], places: list[int], most: int
) -> None:
    """An unwanted request is found whole or not at all, and nothing in it is taken for another."""
    unwanted = [UNWANTED, *(argument for argument, times in parts for _ in range(times))]
    wanted = [b"MSET", *unwanted[1:]]
    found, problem = parse(cut(encode(unwanted) + encode(wanted) + encode([b"PING"]), places), most=most)
    assert (found[1:], problem) == ([wanted, [b"PING"]], None)
    assert found[0] is SKIPPED or found[0] == unwanted
    assert found[0] is SKIPPED or len(unwanted) < 300 or places


def test_nothing_is_kept_of_a_long_value_that_is_unwanted() -> None:
    """Wherever its bytes are cut."""
    parser = RequestParser(RequestLimits(), lambda name, size: True)
    found = []
    for byte in every_byte(encode([b"SET", b"key", bytes(5_000), b"NX"])):
        found += parser.feed(byte)
        assert parser.pending_bytes < 200
        assert parser.missing_bytes < 10
    assert len(found) == 1
    assert found[0] is SKIPPED
    assert parser.pending_bytes == 0


LONG_REQUESTS = {
    "one long value": [b"SET", b"key", bytes(100_000), b"NX"],
    "many short ones": [b"MSET", *[bytes(20), bytes(180)] * 500],
    "many of some KB": [b"RPUSH", b"key", *[bytes(4_000)] * 1_000],
    "a few of some KB": [b"MSET", *[b"key", bytes(4_000)] * 30],
    "many long ones": [b"MSET", *[b"key", bytes(20_000)] * 100],
    "a long one and many short ones": [b"HSET", b"key", b"field", bytes(30_000), *[b"12345"] * 4_000],
}


@pytest.mark.parametrize("shape", LONG_REQUESTS)
def test_it_is_asked_early_and_seldom_whether_a_long_request_is_wanted(shape: str) -> None:
    """With its name and about its size; of a short one nothing is asked."""
    request, asked = LONG_REQUESTS[shape], []

    def unwanted(name: bytes, size: int) -> bool:
        asked.append((name, size))
        return False

    parser, data = RequestParser(RequestLimits(), unwanted), encode(request)
    assert [found for byte in every_byte(encode([b"GET", b"key"])) for found in parser.feed(byte)] == [[b"GET", b"key"]]
    assert not parser.feed(data[:64_000])
    name, size = asked[-1]
    assert name == request[0]
    assert 0.6 < size / sum(map(len, request)) < 1.1
    assert [found for at in range(64_000, len(data), 1_000) for found in parser.feed(data[at : at + 1_000])] == [
        request
    ]
    assert len(asked) < 10


def test_no_request_is_taken_for_larger_than_any_may_be() -> None:
    """However its beginning misleads."""
    limits = RequestLimits(max_request_bytes=1 << 20)
    data = encode([b"MSET", *[b"key", bytes(40_000)] * 2, *[b"k", b"v"] * 1_000])
    parser = RequestParser(limits, lambda name, size: size > limits.max_request_bytes)
    assert [len(found) for piece in cut(data, [70_000]) for found in parser.feed(piece)] == [2_005]


@pytest.mark.parametrize(
    "wrong", [b"$3\r\nabcd\r\n", b"$03\r\nabc\r\n", b"$3\nabc\r\n", b"$\r\n\r\n", b":1\r\n", b"$5000\r\n"]
)
def test_skipped_request_must_be_valid_resp(wrong: bytes) -> None:
    """The error is that of a request which is wanted."""
    tiny = b"$1\r\nx\r\n" * 300

    def outcome(name: bytes) -> Outcome:
        return parse(cut(b"*902\r\n$%d\r\n%b\r\n" % (len(name), name) + tiny + wrong + 3 * tiny, [3_000]))

    assert outcome(UNWANTED) == outcome(b"MSET")
    assert outcome(UNWANTED)[1] is not None
