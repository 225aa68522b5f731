"""What `syncobj_admin` asks at the peer port of a program that was written for PySyncObj. An input is a pickle, which travels packed."""

from __future__ import annotations

import struct
import zlib

from raftkv.errors import ProtocolError
from raftkv.objects.syncobj.admin_protocol import MOST_BYTES, Request, Words, is_request
from raftkv.objects.syncobj.signed_pickle import pickled, unpickle
from tests.fuzz.checks import bounded, expect, splits
from tests.fuzz.target import Target


def asked(pieces: list[bytes]) -> Words | None:
    """What is asked for by somebody without a password, None if it is refused."""
    request = Request(None)
    try:
        for piece in pieces:
            expect(request.receive(piece) == b"", "something is said before the request is complete")
    except ProtocolError:
        return None
    return request.words


def run(data: bytes) -> None:
    """What is taken is a few words, the same that the pickle holds, however the network cuts it; nothing costs more than its size."""
    packed = zlib.compress(data)
    message = struct.pack("=i", len(packed)) + packed
    expect(is_request(message), "it goes to the protocol of nodes")
    words = bounded(data, lambda: asked([message]), steps=3000 + 60 * len(data), peak_bytes=200_000 + 600 * len(data))
    for pieces in splits(message):
        expect(asked(pieces) == words, "it depends on how the bytes arrive")
    asked([data])
    if words is not None:
        expect(len(data) <= MOST_BYTES, "more is unpacked than is allowed")
        expect(all(type(word) in (str, int) for word in words), "there is something else among the words")
        expect(unpickle(data) == words, "the pickle holds something else")


def seeds() -> list[bytes]:
    """What the command asks for, what it says before where there is a password, and too much."""
    key = bytes(range(200, 232))
    commands: list[Words] = [
        ["status"],
        ["add", "127.0.0.1:4321"],
        ["set_version", 1],
        ["set_version", 70000],
        ["transfer", ""],
    ]
    return [pickled(value, 2) for value in (*commands, key, (key, ["status"]), ["add", "a" * 3 * MOST_BYTES])]


TARGET = Target("admin", run, seeds)
