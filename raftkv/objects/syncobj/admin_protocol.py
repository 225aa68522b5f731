"""The wire protocol of PySyncObj's TcpUtility, which `syncobj_admin` uses, parsed without unpickling.

A message is a 4-byte length in native byte order, followed by a compressed pickle that is encrypted if there is a
password.

Invariants:
- Nothing is unpickled. The pickle's opcodes are compared with those of the expected list of words, and anything else is
  rejected.
- With a password, a request must be encrypted and must echo this connection's nonce, which prevents replay.
- The size of a message is limited both before and after decompression.
"""

import pickletools
import secrets
import struct
import time
import zlib
from typing import Any, Final

from raftkv.errors import ProtocolError
from raftkv.objects.syncobj.signed_pickle import pickled

Words = list[str | int | float | None]
"""A command and its arguments."""

MOST_BYTES: Final = 4096
"""Maximum size of a message, compressed or not."""
FIRST_BYTES: Final = 5
_PROTOCOL: Final = 2
_LENGTH: Final = struct.Struct("=i")
_OPENINGS: Final = b"xg"
"""The first byte of a zlib stream and of an encrypted message."""
_KEY_BYTES: Final = 32
_WORDS: Final = frozenset({"BINUNICODE", "BININT", "BININT1", "BININT2", "LONG1", "BINFLOAT", "NONE"})
_BOOLEANS: Final = {"NEWTRUE": True, "NEWFALSE": False}


def is_request(first: bytes) -> bool:
    """Return whether the `first` bytes of a connection come from a TcpUtility. FIRST_BYTES are needed.

    In a peer frame, the last of these bytes is the high byte of the Raft group number, which is below one billion.
    """
    return first[_LENGTH.size] in _OPENINGS


class Request:
    """The server side of one TcpUtility connection: one request and one reply.

    Args:
        cipher: PySyncObj's encryptor for the cluster's password, or None.
    """

    def __init__(self, cipher: Any | None) -> None:
        self.words: Words | None = None
        """The request, once it is complete and authenticated."""
        self._cipher = cipher
        self._pending = b""
        self._theirs: bytes | None = None
        self._own = secrets.token_bytes(_KEY_BYTES)

    def receive(self, data: bytes) -> bytes:
        """Process received `data` and return the bytes to send.

        Raises:
            ProtocolError: The request is malformed or the password is wrong.
        """
        self._pending += data
        if len(self._pending) < _LENGTH.size:
            return b""
        [length] = _LENGTH.unpack_from(self._pending)
        if not 0 < length <= MOST_BYTES or len(self._pending) > _LENGTH.size + length:
            raise ProtocolError(
                f"a syncobj_admin request has {length} bytes or trailing data; at most {MOST_BYTES} are allowed"
            )
        if len(self._pending) < _LENGTH.size + length:
            return b""
        message, self._pending = self._pending[_LENGTH.size :], b""
        return self._take(read_message(_unpacked(message if self._cipher is None else self._decrypted(message))))

    def _take(self, message: Message) -> bytes:
        key, words = message
        if self._cipher is not None and self._theirs is None:
            if not key or words is not None:
                raise ProtocolError("a syncobj_admin request did not begin with a key")
            self._theirs = key
            return self._packed(self._own)
        if not words or key != (b"" if self._cipher is None else self._own):
            raise ProtocolError("a syncobj_admin request has no command, or was made for another connection")
        self.words = words
        return b""

    def answer(self, value: object) -> bytes:
        """Encode the reply `value`."""
        return self._packed(value)

    def _packed(self, value: object) -> bytes:
        data = zlib.compress(pickled(value if self._theirs is None else (self._theirs, value), _PROTOCOL))
        if self._cipher is not None:
            data = self._cipher.encrypt_at_time(data, int(time.monotonic()))
        return _LENGTH.pack(len(data)) + data

    def _decrypted(self, message: bytes) -> bytes:
        try:
            data: bytes = self._cipher.decrypt(message)  # type: ignore[union-attr]
        except Exception as error:  # the exception class is in an optional package
            raise ProtocolError("a syncobj_admin request has a missing or wrong password") from error
        return data


Message = tuple[bytes, Words | None]
"""A nonce (empty if absent) and a list of words (None if absent)."""


def read_message(data: bytes) -> Message:
    """Parse the pickle of a list of words, a nonce, or a (nonce, words) pair.

    Raises:
        ProtocolError: `data` is anything else.
    """
    try:
        steps = _steps(data)
        words: list[Any] = [
            _BOOLEANS.get(name, argument) for name, argument in steps if name in _WORDS or name in _BOOLEANS
        ]
        if steps == _steps(pickled(words, _PROTOCOL)):
            return b"", words
        key = str(words[0]).encode("latin1") if words else b""
        if steps == _steps(pickled(key, _PROTOCOL)):
            return key, None
        # protocol 2 pickles bytes as two strings: data and codec
        if steps == _steps(pickled((key, words[2:]), _PROTOCOL)):
            return key, words[2:]
    except (ValueError, Warning) as error:  # the program may have turned warnings into errors
        raise ProtocolError(f"a syncobj_admin request is not a pickle: {error}") from error
    raise ProtocolError("a syncobj_admin request is not a pickled list of words")


def _steps(pickle: bytes) -> list[tuple[str, Any]]:
    """List the opcodes of `pickle` without executing them, with a repeated string written out each time."""
    steps: list[tuple[str, Any]] = []
    memo: dict[object, list[tuple[str, Any]]] = {}
    for step, argument, _ in pickletools.genops(pickle):
        if step.name == "BINPUT":
            memo[argument] = [last for last in steps[-1:] if last[0] == "BINUNICODE"]
        else:
            steps += (step.name == "BINGET" and memo.get(argument)) or [(step.name, argument)]
    return steps


def _unpacked(data: bytes) -> bytes:
    unpacking = zlib.decompressobj()
    try:
        unpacked = unpacking.decompress(data, MOST_BYTES)
    except zlib.error as error:
        raise ProtocolError(f"a syncobj_admin request cannot be decompressed: {error}") from error
    if not unpacking.eof or unpacking.unused_data:
        raise ProtocolError(f"a syncobj_admin request is truncated or exceeds {MOST_BYTES} bytes when decompressed")
    return unpacked
