"""Fuzzes the requests that `syncobj_admin` sends to the peer port. An input is a pickle, before compression."""

import struct
import zlib

from raftkv.errors import ProtocolError
from raftkv.objects.syncobj.admin_protocol import MOST_BYTES, Request, Words, is_request
from raftkv.objects.syncobj.signed_pickle import pickled, unpickle
from tests.fuzz.checks import bounded, expect, splits
from tests.fuzz.target import Target


def asked(pieces: list[bytes]) -> Words | None:
    """Return the words of a request sent without a password, or None if it is refused."""
    request = Request(None)
    try:
        for piece in pieces:
            expect(request.receive(piece) == b"", "something is said before the request is complete")
    except ProtocolError:
        return None
    return request.words


def run(data: bytes) -> None:
    """Check that an accepted request equals the pickle's content however it is split, at a cost linear in its size."""
    packed = zlib.compress(data)
    message = struct.pack("=i", len(packed)) + packed
    expect(is_request(message), "it goes to the protocol of nodes")
    words = bounded(data, lambda: asked([message]), steps=3000 + 60 * len(data), peak_bytes=200_000 + 600 * len(data))
    for pieces in splits(message):
        expect(asked(pieces) == words, "it depends on how the bytes arrive")
    asked([data])
    if words is not None:
        expect(len(data) <= MOST_BYTES, "more is unpacked than is allowed")
        expect(
            all(isinstance(word, str | int | float | None) for word in words), "there is something else among the words"
        )
        expect(unpickle(data) == words, "the pickle holds something else")


def seeds() -> list[bytes]:
    """Return the admin commands, the messages of password authentication, and an oversized request."""
    key = bytes(range(200, 232))
    commands: list[Words] = [
        ["status"],
        ["add", "127.0.0.1:4321"],
        ["set_version", 1],
        ["set_version", 70000],
        ["transfer", ""],
        ["own", "own", None, True, 1.5, 1 << 40],
    ]
    return [pickled(value, 2) for value in (*commands, key, (key, ["status"]), ["add", "a" * 3 * MOST_BYTES])]


TARGET = Target("admin", run, seeds)
