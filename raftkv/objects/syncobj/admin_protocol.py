"""What `syncobj_admin` says to a node, byte by byte: the messages of PySyncObj's TcpUtility, read without unpickling them.

A message is its length in four bytes of the machine's own order, and a pickle that is compressed and, where there is a password, encrypted.
What always holds:

- Nothing is unpickled. The steps of a pickle are listed, and compared with those that a list of words would have; anything else is refused.
- With a password a request has to be encrypted with it, and to repeat a number that was drawn for this connection: one that was recorded
  elsewhere is of no use.
- A message is bounded before and after it is unpacked.
"""

from __future__ import annotations

import pickletools
import secrets
import struct
import time
import zlib
from typing import Any, Final

from raftkv.errors import ProtocolError
from raftkv.objects.syncobj.signed_pickle import pickled

Words = list[str | int]
"""A command and its arguments."""

MOST_BYTES: Final = 4096
"""What a message has at most, packed or not."""
FIRST_BYTES: Final = 5
_PROTOCOL: Final = 2
_LENGTH: Final = struct.Struct("=i")
_OPENINGS: Final = b"xg"
"""The first byte of what is compressed, and of what is encrypted."""
_KEY_BYTES: Final = 32
_WORDS: Final = frozenset({"BINUNICODE", "BININT", "BININT1", "BININT2"})


def is_request(first: bytes) -> bool:
    """Whether a connection that begins with `first`, of FIRST_BYTES, is that of a TcpUtility. In a frame of another node the last of these
    bytes begins the number of its group, which is below a billion."""
    return first[_LENGTH.size] in _OPENINGS


class Request:
    """One connection of a TcpUtility: it asks for one thing, and is given one answer.

    Args:
        cipher: pysyncobj's encryptor for the password of the cluster, None if there is none.
    """

    def __init__(self, cipher: Any | None) -> None:
        self.words: Words | None = None
        """What is asked for, once that is known and proved."""
        self._cipher = cipher
        self._pending = b""
        self._theirs: bytes | None = None
        self._own = secrets.token_bytes(_KEY_BYTES)

    def receive(self, data: bytes) -> bytes:
        """The other side sent `data`. What to send.

        Raises:
            ProtocolError: it is no request, or comes from somebody who does not know the password.
        """
        self._pending += data
        if len(self._pending) < _LENGTH.size:
            return b""
        [length] = _LENGTH.unpack_from(self._pending)
        if not 0 < length <= MOST_BYTES or len(self._pending) > _LENGTH.size + length:
            raise ProtocolError(
                f"a request of syncobj_admin has {length} bytes, or something behind it; at most {MOST_BYTES} are allowed"
            )
        if len(self._pending) < _LENGTH.size + length:
            return b""
        message, self._pending = self._pending[_LENGTH.size :], b""
        return self._take(read_message(_unpacked(message if self._cipher is None else self._decrypted(message))))

    def _take(self, message: Message) -> bytes:
        key, words = message
        if self._cipher is not None and self._theirs is None:
            if not key or words is not None:
                raise ProtocolError("a request of syncobj_admin did not begin with a key")
            self._theirs = key
            return self._packed(self._own)
        if not words or key != (b"" if self._cipher is None else self._own):
            raise ProtocolError("a request of syncobj_admin has no command, or was made for another connection")
        self.words = words
        return b""

    def answer(self, value: object) -> bytes:
        """What to send when the outcome is `value`."""
        return self._packed(value)

    def _packed(self, value: object) -> bytes:
        data = zlib.compress(pickled(value if self._theirs is None else (self._theirs, value), _PROTOCOL))
        if self._cipher is not None:
            data = self._cipher.encrypt_at_time(data, int(time.monotonic()))
        return _LENGTH.pack(len(data)) + data

    def _decrypted(self, message: bytes) -> bytes:
        try:
            data: bytes = self._cipher.decrypt(message)  # type: ignore[union-attr]  # there is one
        except Exception as error:  # that of a package that may not be installed
            raise ProtocolError("syncobj_admin asked without the password of the cluster, or with another") from error
        return data


Message = tuple[bytes, Words | None]
"""A key, empty if there is none, and words, if there are some."""


def read_message(data: bytes) -> Message:
    """What `data` is the pickle of: a list of words, a key, or a pair of a key and such a list.

    Raises:
        ProtocolError: it is that of something else.
    """
    try:
        steps = _steps(data)
        words: list[Any] = [argument for name, argument in steps if name in _WORDS]
        if steps == _steps(pickled(words, _PROTOCOL)):
            return b"", words
        key = str(words[0]).encode("latin1") if words else b""
        if steps == _steps(pickled(key, _PROTOCOL)):
            return key, None
        if steps == _steps(pickled((key, words[2:]), _PROTOCOL)):  # behind a key stands how it is spelled
            return key, words[2:]
    except (ValueError, Warning) as error:  # a warning, where the program has made errors of them
        raise ProtocolError(f"a request of syncobj_admin is no pickle: {error}") from error
    raise ProtocolError("a request of syncobj_admin is the pickle of something else than a few words")


def _steps(pickle: bytes) -> list[tuple[str, Any]]:
    """The steps by which `pickle` would be read, but for those that only keep something for later. None is taken."""
    return [(step.name, argument) for step, argument, _ in pickletools.genops(pickle) if step.name != "BINPUT"]


def _unpacked(data: bytes) -> bytes:
    unpacking = zlib.decompressobj()
    try:
        unpacked = unpacking.decompress(data, MOST_BYTES)
    except zlib.error as error:
        raise ProtocolError(f"a request of syncobj_admin cannot be unpacked: {error}") from error
    if not unpacking.eof or unpacking.unused_data:
        raise ProtocolError(
            f"a request of syncobj_admin is cut off, or has more than {MOST_BYTES} bytes when it is unpacked"
        )
    return unpacked
