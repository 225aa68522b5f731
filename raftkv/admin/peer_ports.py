"""`PeerPorts`: an operator's access to the peer ports of a cluster, with its secret."""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import Mapping
from typing import Final, TypeVar

from msgspec.structs import replace

from raftkv.codec.frames import FrameDecoder, FrameSender, Stream
from raftkv.codec.handshake import KIND_OPERATOR, NONCE_BYTES, OBSERVER, PROTOCOL_VERSION, Handshake, Hello
from raftkv.codec.operator_requests import (
    MAX_OPERATOR_BYTES,
    Failed,
    Reply,
    Request,
    decode_operator_message,
    encode_operator_message,
)
from raftkv.errors import BackupError, InvalidRequest, ProtocolError, RaftkvError, Unavailable, Uncertain
from raftkv.kv.versions import MACHINE_VERSION
from raftkv.server.settings import Address
from raftkv.server.startup.join import INQUIRY_SECONDS, HandshakeRefused, Inquiry, open_inquiry
from raftkv.server.tls import NodeTls
from raftkv.server.tls_stream import TlsError

_Reply = TypeVar("_Reply", bound=Reply)
_ERRORS: Final[dict[str, type[RaftkvError]]] = {
    **dict.fromkeys(("Unavailable", "NotLeader", "Busy"), Unavailable),
    **dict.fromkeys(("InvalidRequest", "InvalidSettings", "ProtocolError"), InvalidRequest),
    "BackupError": BackupError,
}


class PeerPorts:
    """The nodes whose peer addresses are `cluster`, by name."""

    def __init__(self, cluster: Mapping[str, Address], secret: bytes, tls: NodeTls | None) -> None:
        self.cluster = dict(cluster)
        self._secret = secret
        self._tls = tls

    def at(self, cluster: Mapping[str, Address]) -> PeerPorts:
        """Return other nodes, with the same credentials."""
        return PeerPorts(cluster, self._secret, self._tls)

    async def hello(self, name: str, as_name: str = OBSERVER) -> Hello:
        """Return what the node `name` states in a handshake.

        Raises:
            Unavailable: it does not answer.
            InvalidRequest: it refuses the credentials, or another node answers.
        """
        inquiry, hello = await self._open(name, as_name)
        inquiry.transport.close()
        return hello

    async def ask(self, name: str, request: Request, kind: type[_Reply], timeout_s: float = INQUIRY_SECONDS) -> _Reply:
        """Send `request` to the node `name`, and return its reply.

        Raises:
            Unavailable: it does not answer the handshake, or cannot serve the request now. Nothing was changed.
            InvalidRequest: as for `hello`, or the node refuses the request. Nothing was changed.
            BackupError: the node cannot use a backup.
            Uncertain: the request was sent, and has no known outcome.
        """
        inquiry, _ = await self._open(name, OBSERVER)
        try:
            async with asyncio.timeout(timeout_s):
                reply = await _exchange(inquiry, request)
        except (OSError, ProtocolError) as error:
            raise Uncertain(f"{name} has not answered: {str(error) or f'no reply in {timeout_s:g} s'}") from error
        finally:
            inquiry.transport.close()
        if reply is None:
            raise InvalidRequest(f"{name} runs a release that does not know this request; upgrade it")
        if isinstance(reply, Failed):
            raise _ERRORS.get(reply.kind, Uncertain)(reply.reason)
        if not isinstance(reply, kind):
            raise Uncertain(f"{name} has answered with {type(reply).__name__} instead of {kind.__name__}")
        return reply

    async def _open(self, name: str, as_name: str) -> tuple[Inquiry, Hello]:
        address = self.cluster[name]
        own = Hello(PROTOCOL_VERSION, b"", as_name, 0, 0, 0, "", "", secrets.token_bytes(NONCE_BYTES))
        handshake = Handshake(replace(own, machine_version=MACHINE_VERSION), self._secret, "", lambda hello: None)
        try:
            async with asyncio.timeout(INQUIRY_SECONDS):
                inquiry, hello = await open_inquiry(handshake, self._tls, address)
        except (HandshakeRefused, TlsError) as error:
            raise InvalidRequest(f"cannot connect to {name} at {address}: {error}") from error
        except (OSError, ProtocolError) as error:
            raise Unavailable(str(error) or f"no answer at {address}: is that the peer port of a node?") from error
        if hello.node != name:
            inquiry.transport.close()
            raise InvalidRequest(f"{hello.node} answers at {address}, the address of {name}")
        return inquiry, hello


async def _exchange(inquiry: Inquiry, request: Request) -> Request | Reply | None:
    """Return the answer to `request`, or None if the node takes it for a broken handshake."""
    sender, decoder = FrameSender(), FrameDecoder(MAX_OPERATOR_BYTES)
    sender.queue(KIND_OPERATOR, Stream.CONTROL, encode_operator_message(request))
    while sender:
        inquiry.transport.write(sender.take(MAX_OPERATOR_BYTES))
    while data := await inquiry.reader.read(MAX_OPERATOR_BYTES):
        for payload in decoder.feed(data):
            return decode_operator_message(payload.data) if payload.kind == KIND_OPERATOR else None
    raise ProtocolError("it closed the connection")
