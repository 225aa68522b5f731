"""Sends an operator's request (`codec.operator_requests`) to a peer port, for a command or for a node that completes one."""

import asyncio
import secrets
from collections.abc import Sequence
from typing import Final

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
from raftkv.kv.versions import MACHINE_VERSION, OLDEST_LIVE_VERSION
from raftkv.server.config.settings import Address, NodeSettings
from raftkv.server.encryption.tls import NodeTls
from raftkv.server.encryption.tls_stream import TlsError
from raftkv.server.startup.join import INQUIRY_SECONDS, HandshakeRefused, Inquiry, open_inquiry

_ERRORS: Final[dict[str, type[RaftkvError]]] = {
    **dict.fromkeys(("Unavailable", "NotLeader", "Busy"), Unavailable),
    **dict.fromkeys(("InvalidRequest", "InvalidSettings"), InvalidRequest),
    "BackupError": BackupError,
}


async def connect(
    name: str,
    address: Address,
    secret: bytes,
    tls: NodeTls | None,
    as_name: str = OBSERVER,
    other_secrets: Sequence[bytes] = (),
    host: str = "",
    *,
    has_request: bool = True,
) -> tuple[Inquiry, Hello]:
    """Complete an inquiry with the node `name`, or with any at `host`, an address of `address`. The caller closes it.

    It is encrypted if it `has_request`.

    Raises:
        Unavailable: it does not answer.
        InvalidRequest: it refuses the credentials, its release is too old, or another node answers.
    """
    own = Hello(PROTOCOL_VERSION, b"", as_name, 0, 0, 0, "", "", secrets.token_bytes(NONCE_BYTES))
    own = replace(own, machine_version=MACHINE_VERSION)
    handshake = Handshake(own, secret, "", _too_old, other_secrets=other_secrets)
    try:
        async with asyncio.timeout(INQUIRY_SECONDS):
            inquiry, hello = await open_inquiry(handshake, tls, address, host, has_request=has_request)
    except (HandshakeRefused, TlsError) as error:
        raise InvalidRequest(f"cannot connect to {name} at {address}: {error}") from error
    except (OSError, ProtocolError) as error:
        raise Unavailable(str(error) or f"no answer at {address}: is that the peer port of a node?") from error
    if hello.node != name and not host:
        inquiry.transport.close()
        raise InvalidRequest(f"{hello.node} answers at {address}, the address of {name}")
    return inquiry, hello


def _too_old(hello: Hello) -> str | None:
    is_too_old = hello.machine_version < OLDEST_LIVE_VERSION
    return "its release is too old for this one; upgrade it, or use that release's command" if is_too_old else None


async def exchange[Wanted: Reply](
    inquiry: Inquiry, name: str, request: Request, kind: type[Wanted], timeout_s: float
) -> Wanted:
    """Send `request` on a connection to the node `name`, close that, and return the reply.

    Raises:
        Unavailable, InvalidRequest: the node cannot serve the request now, or refuses it. Nothing was changed.
        BackupError: the node cannot use a backup.
        Uncertain: the request has no known outcome.
    """
    try:
        async with asyncio.timeout(timeout_s):
            reply = await _answer_to(request, inquiry)
    except (OSError, ProtocolError) as error:
        raise Uncertain(f"{name} has not answered: {str(error) or f'no reply in {timeout_s:g} s'}") from error
    finally:
        inquiry.transport.close()
    if reply is None or (isinstance(reply, Failed) and reply.kind == ProtocolError.__name__):
        raise InvalidRequest(
            f"{name} runs a release that does not know this request; upgrade it, or use that release's command"
        )
    if isinstance(reply, Failed):
        raise _ERRORS.get(reply.kind, Uncertain)(reply.reason)
    if not isinstance(reply, kind):
        raise Uncertain(f"{name} has answered with {type(reply).__name__} instead of {kind.__name__}")
    return reply


async def ask_node[Wanted: Reply](
    settings: NodeSettings, name: str, address: str, request: Request, kind: type[Wanted], timeout_s: float = 10.0
) -> Wanted:
    """Ask another node with the credentials in `settings`. Raises like `connect` and `exchange`, or `InvalidSettings`."""
    parsed = Address.parse(address, what=f"the address of {name}")
    inquiry, _ = await connect(name, parsed, settings.secret or b"", settings.tls, OBSERVER, settings.other_secrets())
    return await exchange(inquiry, name, request, kind, timeout_s)


async def _answer_to(request: Request, inquiry: Inquiry) -> Request | Reply | None:
    """Return the answer to `request`, or None if the node takes it for a broken handshake."""
    sender, decoder = FrameSender(), FrameDecoder(MAX_OPERATOR_BYTES)
    sender.queue(KIND_OPERATOR, Stream.CONTROL, encode_operator_message(request))
    while sender:
        inquiry.transport.write(sender.take(MAX_OPERATOR_BYTES))
    while data := await inquiry.reader.read(MAX_OPERATOR_BYTES):
        for payload in decoder.feed(data):
            return decode_operator_message(payload.data) if payload.kind == KIND_OPERATOR else None
    raise ProtocolError("it closed the connection")
