"""Fuzzes the skipping of oversized requests: the requests around one arrive intact, and its data is never run.

An input is a recipe for a stream of well-formed requests, whose arguments look like requests themselves.
"""

from msgspec import structs

from raftkv.codec.resp import ARGUMENT_OVERHEAD_BYTES, SKIPPED, Oversized, RequestParser
from tests.fuzz.checks import Recipe, expect, splits
from tests.fuzz.requests import SMALL, encode_request
from tests.fuzz.target import Target

LIMITS = tuple(structs.replace(SMALL, max_arguments=most, skip_oversized=True) for most in (12, 300))
COUNTS = (0, 1, 2, 11, 12, 13, 130, 299, 300, 700)
LENGTHS = (0, 1, 14, 120, 4096, 4097, 4098, 20_000)
FILLINGS = (b"x", b"\r\n", encode_request([b"FLUSHALL"]), b"$1\r\na\r\n")
READ_BYTES = (509, 4099, 1 << 20, 0)
"""The sizes of the pieces that the parser is fed; 0 for a few random ones."""
MOST_REQUESTS = 3
MOST_REQUEST_BYTES = 60_000
SHED = b"SHED"
"""The name of the requests that the server wants to skip whatever their size."""


def _request(recipe: Recipe) -> list[bytes]:
    name, count, filling = recipe.choice((b"SET", SHED)), recipe.choice(COUNTS), recipe.choice(FILLINGS)
    usual, other = (
        (filling * (length // len(filling) + 1))[:length] for length in (recipe.choice(LENGTHS), recipe.choice(LENGTHS))
    )
    arguments = [usual] * min(count, MOST_REQUEST_BYTES // (len(usual) + 1))
    if arguments:
        arguments[recipe.number() % len(arguments)] = other
    return [name, *arguments]


def _is_oversized(request, limits) -> bool:
    return (
        len(request) > limits.max_arguments
        or max(map(len, request)) > limits.max_bulk_bytes
        or sum(map(len, request)) + ARGUMENT_OVERHEAD_BYTES * len(request) > limits.max_request_bytes
    )


def _parse(pieces, limits, most):
    """Return the parsed requests, checking after each piece that the parser holds no more than its limit."""
    parser = RequestParser(limits, lambda name, size: name == SHED)
    found = []
    for piece in pieces:
        found += parser.feed(piece, most)
        while parser.backlog:
            found += parser.feed(b"", most)
        held = len(parser._pending) + sum(map(len, parser._arguments))
        expect(held <= (limits.max_line_bytes if parser.skipping else limits.max_request_bytes), f"{held} bytes held")
    expect(parser.problem is None, f"well-formed requests got {parser.problem}")
    expect(not parser.pending_bytes and not parser.skipping, "the parser waits for more")
    return found


def run(data: bytes) -> None:
    """Check that each request yields itself or one placeholder, however the stream is split."""
    recipe = Recipe(data)
    limits, size, most = recipe.choice(LIMITS), recipe.choice(READ_BYTES), recipe.choice((1, 1 << 30))
    requests = [*(_request(recipe) for _ in range(MOST_REQUESTS) if recipe), [b"PING"]]
    sent = b"".join(map(encode_request, requests))
    pieces = [sent[at : at + size] for at in range(0, len(sent), size)] if size else splits(sent)[1]
    found = _parse(pieces, limits, most)
    expect(len(found) == len(requests), f"{len(requests)} requests became {len(found)}")
    for request, parsed in zip(requests, found, strict=True):
        if parsed is SKIPPED:
            expect(request[0] == SHED, "a request was skipped without a reason")
        elif isinstance(parsed, Oversized):
            expect(_is_oversized(request, limits), "a request within the limits was refused")
            expect(parsed.name in (None, request[0]), "the refusal names another command")
            expect("the limit is" in parsed.failure.message, "the refusal names no limit")
        else:
            expect(parsed == request and not _is_oversized(request, limits), "a wrong request was accepted")


def seeds() -> list[bytes]:
    """Return streams that exceed each limit, also in a request that is being shed."""
    # Each has the name, the count, the filling, the usual length, the other length and its place.
    long_value, many, large = [0, 2, 2, 1, 7, 1], [0, 9, 3, 1, 2, 200], [0, 6, 1, 4, 1, 0]
    shed, fitting = [1, 6, 2, 3, 6, 100], [0, 3, 2, 2, 5, 3]
    return [
        bytes([0, 0, 0, *long_value, *fitting]),
        bytes([0, 1, 1, *many, *fitting]),
        bytes([1, 1, 0, *large, *shed]),
        bytes([1, 2, 1, *fitting, *many, *long_value]),
    ]


TARGET = Target("oversized", run, seeds, max_bytes=32)
