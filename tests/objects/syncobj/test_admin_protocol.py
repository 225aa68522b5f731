"""`syncobj_admin` requests are parsed without unpickling and cannot be replayed on another connection."""

import struct
import zlib
from typing import Any

import pytest

from raftkv.errors import ProtocolError
from raftkv.objects.syncobj.admin_protocol import Request, Words, read_message
from raftkv.objects.syncobj.signed_pickle import pickled, unpickle

KEY = bytes(range(32))


class Cipher:
    """Stands for the encryption by a password that both sides know."""

    def encrypt_at_time(self, data: bytes, now_s: int) -> bytes:
        """Mark `data` as encrypted."""
        return b"gA" + data

    def decrypt(self, data: bytes) -> bytes:
        """Take the mark away."""
        if data[:2] != b"gA":
            raise ValueError("it was not encrypted")
        return data[2:]


def sent(value: object) -> bytes:
    """A message that holds `value`, encrypted."""
    data = Cipher().encrypt_at_time(zlib.compress(pickled(value, 2)), 0)
    return struct.pack("=i", len(data)) + data


def key_in(answer: bytes) -> bytes:
    """The number that a node has drawn for the connection."""
    theirs, drawn = unpickle(zlib.decompress(Cipher().decrypt(answer[4:])))
    assert theirs == KEY
    return bytes(drawn)


def test_a_request_that_was_recorded_is_of_no_use_elsewhere() -> None:
    """It repeats a number that the node draws for each connection."""
    words: Words = ["add", "127.0.0.1:4321"]
    first, second, third = (Request(Cipher()) for _ in range(3))
    recorded = sent((key_in(first.receive(sent(KEY))), words))
    assert first.receive(recorded) == b""
    assert first.words == words
    second.receive(sent(KEY))
    for request, data in ((second, recorded), (third, recorded), (Request(Cipher()), sent(words))):
        with pytest.raises(ProtocolError):
            request.receive(data)
        assert request.words is None


def test_only_words_are_read() -> None:
    """Whatever else a pickle holds is refused, and is not made."""
    assert read_message(pickled(["status"], 2)) == (b"", ["status"])
    assert read_message(pickled((KEY, ["set_version", 300]), 2)) == (KEY, ["set_version", 300])
    plain = ["own", "own", None, True, False, 1.5, 1 << 40]
    assert read_message(pickled(plain, 2)) == (b"", plain)
    others: list[Any] = [
        {"status"},
        ("status",),
        [["status"]],
        ["status", {}],
        [KEY],
        "status",
        Cipher(),
        [print],
        (KEY, KEY),
    ]
    for other in others:
        with pytest.raises(ProtocolError):
            read_message(pickled(other, 2))
