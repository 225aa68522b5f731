"""The requests that an operator's command sends to a node's peer port, and their replies.

A command completes an inquiry (`handshake`), sends one request, and gets one reply. Applications hold client passwords,
so whatever they must not do is asked here. Fields are only appended, with a default.
"""

from __future__ import annotations

from typing import Final

import msgspec
from msgspec import Struct

from raftkv.errors import ProtocolError

MAX_OPERATOR_BYTES: Final = 1 << 20


class Request(Struct, frozen=True, array_like=True):
    """The base of the requests."""


class Reply(Struct, frozen=True, array_like=True):
    """The base of the replies."""


class Done(Reply, frozen=True, tag=1):
    """The request has taken effect."""


class Failed(Reply, frozen=True, tag=2):
    """The request has raised the exception of `raftkv.errors` that is named `kind`."""

    kind: str
    reason: str


class Describe(Request, frozen=True, tag=32):
    """Asks what the node holds."""


_Message = Done | Failed | Describe
_decoder: msgspec.msgpack.Decoder[_Message] = msgspec.msgpack.Decoder(_Message)


def encode_operator_message(message: Request | Reply) -> bytes:
    """Return the payload for `message`."""
    return msgspec.msgpack.encode(message)


def decode_operator_message(data: bytes) -> Request | Reply:
    """Return the message in `data`. Raises `ProtocolError`."""
    try:
        return _decoder.decode(data)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise ProtocolError(f"not an operator's message of this release: {error}") from error
