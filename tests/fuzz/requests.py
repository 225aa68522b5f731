"""Fuzzes client requests: from RESP arrays and inline commands to arguments, and from arguments to commands.

The first byte of an input selects the limits, and the rest is what the client sends.
"""

from collections.abc import Iterable, Sequence

from raftkv.codec.resp import BEFORE_AUTHENTICATION, RequestLimits, RequestParser, encode_replies, whole_requests
from raftkv.kv.command import Kind
from raftkv.kv.commands.table import decode_logged, encode_commands, may_enter_log, parse_request
from raftkv.kv.replies import CommandError, Failure
from tests.fuzz.checks import bounded, expect, splits
from tests.fuzz.target import Target
from tests.node.router.harness import RouterHarness

SMALL = RequestLimits(max_arguments=12, max_bulk_bytes=4097, max_request_bytes=48 * 1024, max_line_bytes=1024)
MOST_LOOKED_AT = 30
"""The number of requests executed per input, which could otherwise contain thousands of short lines."""

LIMITS = (RequestLimits(), BEFORE_AUTHENTICATION, SMALL)

_Outcome = tuple[list[list[bytes]], Failure | None]


def encode_request(arguments: Sequence[bytes]) -> bytes:
    """Encode a request as clients do."""
    return b"*%d\r\n" % len(arguments) + b"".join(b"$%d\r\n%b\r\n" % (len(part), part) for part in arguments)


def parse(pieces: Iterable[bytes], limits: RequestLimits, most: int = 1 << 30) -> _Outcome:
    """Return the parsed requests and the protocol error, checking the buffered size after each piece."""
    parser = RequestParser(limits)
    found: list[list[bytes]] = []
    fed = 0
    for piece in pieces:
        fed += len(piece)
        found += parser.feed(piece, most)
        while parser.backlog:
            found += parser.feed(b"", most)
        expect(parser.pending_bytes >= 0, "less than nothing is held")
        # An argument counts as 48 bytes more than its length, and takes at least 6 bytes on the wire.
        expect(parser.pending_bytes <= 9 * fed, f"{parser.pending_bytes} bytes are held of {fed}")
    return found, parser.problem


def run(data: bytes) -> None:
    """Check that requests do not depend on splitting, respect the limits, and each become a command or an error."""
    limits = LIMITS[data[0] % len(LIMITS)] if data else LIMITS[0]
    sent = data[1:]
    outcome = bounded(
        data, lambda: parse([sent], limits), steps=200 + 40 * len(sent), peak_bytes=20_000 + 150 * len(sent)
    )
    found, problem = outcome
    alone = whole_requests(sent, 1)
    expect(not alone or outcome == (alone, None), "what is taken for one request is something else")
    for pieces in splits(sent):
        expect(parse(pieces, limits) == outcome, "the requests depend on the pieces")
    expect(parse([sent], limits, 1) == outcome, "the requests depend on how many are asked for")
    ping = encode_request([b"PING"])
    longer, _ = parse([sent + ping], limits)
    expect(longer[: len(found)] == found, "what follows changes the requests before it")
    if problem is not None:
        expect(encode_replies([problem], 2).count(b"\n") == 1, "an error does not fit in a line")
    for request in found[:MOST_LOOKED_AT]:
        expect(len(request) <= limits.max_line_bytes + limits.max_arguments, "too many arguments")
        if len(request) <= limits.max_arguments and all(len(part) <= limits.max_bulk_bytes for part in request):
            expect(
                parse([encode_request(request)], limits) == ([request], None), "a request is not what its encoding says"
            )
        execute(request)
    serve(found[:MOST_LOOKED_AT])


def execute(request: list[bytes]) -> None:
    """Check that a request becomes a one-line error or a command, and that a write survives a round trip."""
    try:
        command = parse_request(request)
    except CommandError as error:
        expect(encode_replies([error.failure], 3).count(b"\n") == 1, "an error does not fit in a line")
        return
    if command.kind is Kind.WRITE:
        (again,) = decode_logged(encode_commands([command]))
        expect(again == command, f"{command} became {again}")
        expect(may_enter_log(encode_commands([command])), f"the leader would refuse {command} forever")


def serve(requests: list[list[bytes]]) -> None:
    """Check that a leader answers every request with a reply that can be encoded."""
    harness = RouterHarness()
    harness.lead()
    harness.commit_groups()  # raises the machine version, for which newer commands would wait
    harness.ask(*[list(request) for request in requests])
    for _ in range(len(requests) + 1):
        if len(harness.answers()) == len(requests):
            break
        harness.flush()
        harness.commit()
        harness.confirm()
        while harness.replica.slow:
            command, done = harness.replica.slow.pop()
            done(harness.replica.machine.read(command))
    expect(not harness.replica.machine.faults, f"a read failed inside: {harness.replica.machine.faults}")
    answers = harness.answers()
    closed = any(close for _, _, _, close in harness.deliveries)
    expect(len(answers) == len(requests) or closed, f"{len(requests)} requests have {len(answers)} answers")
    for protocol in (2, 3):
        encode_replies(answers, protocol)


def seeds() -> list[bytes]:
    """Return requests of every kind."""
    many = [
        [b"SET", b"k", b"v"], [b"SET", b"k", b"v", b"EX", b"10", b"NX", b"GET"], [b"SET", b"k", b"v", b"KEEPTTL"],
        [b"INCRBY", b"n", b"-9223372036854775808"],
        [b"SCAN", b"18446744073709551615", b"MATCH", b"a[^b-c]*?", b"COUNT", b"5"],
        [b"SCAN", b"-1", b"TYPE", b"string"], [b"PEXPIRE", b"k", b"9223372036854775807", b"GT", b"XX"],
        [b"EXISTS", *[b"k"] * 11],
        [b"CLIENT", b"SETNAME", b"x"], [b"COMMAND", b"DOCS", b"get"],
        [b"HELLO", b"3", b"AUTH", b"u", b"p", b"SETNAME", b"n"],
        [b"nosuch", b"\r\n\0", b"\xff\xfe"], [b"FLUSHALL", b"ASYNC"], [b"TTL", b""], [b"MGET", b"a", b"b"],
        [b"DEL", b"a"],
    ]  # fmt: skip
    arrays = [b"\0" + encode_request(request) for request in many]
    lines = [
        b"\1SET k \"a\\x41\\n\\\"\" 'it\\'s'\r\n", b"\2PING\n\r\n\n*0\r\n*-1\r\nGET a\v\fb\r\n", b"\1GET 'open\r\n",
        b"\1POST / HTTP/1.1\r\n",
        b"\2*1\r\n$4097\r\n" + b"x" * 4097 + b"\r\n", b"\2*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$5\r\na\r\nb",
        b"\0*11\r\n" + b"$1\r\na\r\n" * 11,
    ]  # fmt: skip
    return [
        *arrays,
        *lines,
        b"\0" + b"".join(map(encode_request, many)),
        b"\1*1000\r\n$5\r\n",
        b"\0" + encode_request([b"PING"]) * 12,
        (
            b"\0GEOADD k CH 180 85 a 1.5 -2 b\nZADD k -1e30 c inf d\nGEOPOS k c d\nGEODIST k a c mi\nGEOHASH k a\n"
            b"GEOSEARCH k FROMMEMBER a BYBOX 9e4 1e308 km COUNT 2 ANY WITHDIST\nGEORADIUS k 1 -2 99 km STOREDIST d\n"
        ),
    ]


TARGET = Target("requests", run, seeds)
