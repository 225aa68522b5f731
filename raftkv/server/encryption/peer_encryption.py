"""Encrypts a connection between nodes without certificates: TLS 1.3, with the handshake's key as its pre-shared key.

`codec.handshake` has authenticated both sides, and has derived that key from the secret, for this one connection. OpenSSL
adds a key exchange, so the secret does not decrypt recorded traffic.

Neither side may accept a certificate in place of the key. So the acceptor has none, and never shares a context with
`NodeTls`. The dialer verifies certificates but trusts no CA; with `CERT_NONE`, it would accept any server. Both sides
also check that the key was used, which rules out TLS 1.2 too.
"""

import asyncio
import ssl
from collections.abc import Callable
from contextlib import suppress
from functools import cache
from typing import Final

from raftkv.server.encryption.tls_stream import TlsError, TlsStream
from raftkv.tls.contexts import explain

_REQUIREMENT: Final = "TLS 1.3 and a cipher suite with SHA-256"
CANNOT_ENCRYPT: Final = f"this machine's OpenSSL or its policy rules out a pre-shared key, which needs {_REQUIREMENT}"
"""Why `can_encrypt` is false, for error messages."""
_NAME: Final = "raftkv"


def _context(key: bytes, *, is_dialer: bool) -> ssl.SSLContext:
    # truststore replaces the class at any time, by a subclass that drops the key. Setters such as that of
    # `minimum_version` then recurse for ever in the original.
    original: type[ssl.SSLContext] = next(kind for kind in ssl.SSLContext.__mro__ if kind.__module__ == "ssl")
    context = original(ssl.PROTOCOL_TLS_CLIENT if is_dialer else ssl.PROTOCOL_TLS_SERVER)
    context.check_hostname = False
    if is_dialer:
        context.set_psk_client_callback(lambda hint: (_NAME, key))
    else:
        context.set_psk_server_callback(lambda identity: key)
        context.num_tickets = 0
    return context


@cache
def can_encrypt() -> bool:
    """Return whether a trial handshake passes. `ssl.HAS_PSK` is true even under a policy that rules such keys out."""
    there, back, key = ssl.MemoryBIO(), ssl.MemoryBIO(), bytes(32)
    try:
        dialer = _context(key, is_dialer=True).wrap_bio(back, there)
        acceptor = _context(key, is_dialer=False).wrap_bio(there, back, server_side=True)
        for side in (dialer, acceptor) * 3:
            with suppress(ssl.SSLWantReadError):
                side.do_handshake()
    except NotImplementedError, ssl.SSLError:
        return False
    return bool(acceptor.session_reused)


def wants_key(transport: asyncio.BaseTransport) -> bool:
    """Return whether this process offers to encrypt `transport`. Certificates may have done so already."""
    return not isinstance(transport, TlsStream) and can_encrypt()


class EncryptedStream(TlsStream):
    """Takes its place between `transport` and `protocol`, and calls `on_ready` once that protocol may write to it."""

    def __init__(
        self,
        transport: asyncio.Transport,
        protocol: asyncio.Protocol,
        key: bytes,
        on_ready: Callable[[], object],
        *,
        is_dialer: bool,
    ) -> None:
        super().__init__()
        self._application, self._on_ready = protocol, on_ready
        self.connection_made(transport)
        transport.set_protocol(self)
        self.begin(_context(key, is_dialer=is_dialer), _NAME if is_dialer else None)
        self.advance()

    def handshake_data_received(self, data: bytes) -> None:
        self.incoming.write(data)
        try:
            if not self.advance():
                return
        except ssl.SSLError as error:
            self._refuse(explain(error))
            return
        if not self._tls.session_reused:
            self._refuse("the other side has not used the key")
            return
        self._protocol = self._application
        self._on_ready()
        self._decrypt(self._application)

    def handshake_aborted(self) -> None:
        self._application.connection_lost(self._failure)

    def _refuse(self, reason: str) -> None:
        advice = f"the OpenSSL policies of both machines must share {_REQUIREMENT}"
        self._failure = TlsError(f"cannot encrypt with the cluster secret ({reason}); {advice}")
        self.tcp.abort()
