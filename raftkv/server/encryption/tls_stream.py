"""`TlsStream`: TLS between a TCP transport and a protocol.

It replaces the event loop's own TLS, which runs every handshake as soon as its bytes arrive, cannot keep sending after
the other side has finished, and takes 256 KiB for each connection. Here the owner decides when a handshake advances
(tls_port.py). The stream keeps no plaintext, so flow control passes straight through in both directions.
"""

import asyncio
import ssl
from collections.abc import Iterator
from contextlib import suppress
from typing import Any, Final, cast

from raftkv.tls.contexts import explain

_RECORD_BYTES: Final = 16 << 10
"""The most plaintext in one TLS record."""
_WRITE_BYTES: Final = 4 * _RECORD_BYTES
"""Plaintext is encrypted in slices, because OpenSSL's buffer never shrinks."""


class TlsError(ConnectionError):
    """The other side answered, but TLS failed: for example, one side does not accept the other's certificate."""


class TlsStream(asyncio.Protocol, asyncio.Transport):
    """The protocol of a TCP transport, and, after `open`, the transport of the application's protocol.

    Subclasses drive the handshake, through `handshake_data_received` and `handshake_aborted`.
    """

    def __init__(self) -> None:
        asyncio.Transport.__init__(self)
        self.tcp = cast(asyncio.Transport, None)  # set by `connection_made`
        self.incoming = ssl.MemoryBIO()
        self._outgoing = ssl.MemoryBIO()
        self._tls = cast(ssl.SSLObject, None)  # set by `begin`
        self._protocol: asyncio.Protocol | None = None
        self._input_ended = False
        self._writing_paused = False
        self._failure: Exception | None = None

    # The handshake.

    def handshake_data_received(self, data: bytes) -> None:
        """Handle bytes that arrive before `open`. They reach the handshake only if written to `incoming`."""
        raise NotImplementedError

    def handshake_aborted(self) -> None:
        """Handle the end of the connection before `open`."""
        raise NotImplementedError

    def begin(self, context: ssl.SSLContext, host: str | None = None) -> None:
        """Prepare the handshake: as the client of `host`, or else as the server."""
        self._tls = context.wrap_bio(self.incoming, self._outgoing, server_side=host is None, server_hostname=host)

    def advance(self) -> bool:
        """Continue the handshake with the bytes in `incoming`, and return whether it is complete.

        Raises:
            ssl.SSLError: it failed. The alert for the other side has been sent.
        """
        try:
            self._tls.do_handshake()
        except ssl.SSLWantReadError:
            return False
        finally:
            self._send_pending()
        return True

    def open(self, protocol: asyncio.Protocol) -> None:
        """Connect `protocol` to this stream, whose handshake is complete."""
        self._protocol = protocol
        protocol.connection_made(self)
        if self._writing_paused:
            protocol.pause_writing()
        self._decrypt(protocol)

    # As the protocol of the TCP transport.

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.tcp = cast(asyncio.Transport, transport)

    def data_received(self, data: bytes) -> None:
        if self._protocol is None:
            self.handshake_data_received(data)
        elif not self._input_ended:
            self.incoming.write(data)
            self._decrypt(self._protocol)

    def eof_received(self) -> bool:
        if self._protocol is not None:
            self._end_input(self._protocol)
        return self._protocol is not None

    def connection_lost(self, exc: Exception | None) -> None:
        protocol, self._protocol = self._protocol, None
        if protocol is None:
            self.handshake_aborted()
        else:
            protocol.connection_lost(self._failure or exc)

    def pause_writing(self) -> None:
        self._writing_paused = True
        if self._protocol is not None:
            self._protocol.pause_writing()

    def resume_writing(self) -> None:
        self._writing_paused = False
        if self._protocol is not None:
            self._protocol.resume_writing()

    def _decrypt(self, protocol: asyncio.Protocol) -> None:
        """Deliver all complete records in one call, as if they had been one read."""
        records, ended = [], False
        try:
            while self.incoming.pending and not ended:
                records.append(self._tls.read(_RECORD_BYTES))
                ended = not records[-1]
        except ssl.SSLWantReadError:
            pass  # the last record is incomplete
        except ssl.SSLZeroReturnError:
            ended = True
        except ssl.SSLError as error:
            self._fail(error)
            return
        if self._outgoing.pending:
            self._send_pending()
        if (data := b"".join(records)) and not self.tcp.is_closing():
            protocol.data_received(data)
        if ended:
            self._end_input(protocol)

    def _end_input(self, protocol: asyncio.Protocol) -> None:
        if not (self._input_ended or self.tcp.is_closing()):
            self._input_ended = True
            if not protocol.eof_received():
                self.close()

    def _fail(self, error: ssl.SSLError) -> None:
        self._failure = TlsError(f"TLS: {explain(error)}")
        self._send_pending()
        self.tcp.abort()

    def _send_pending(self) -> None:
        if (data := self._outgoing.read()) and not self.tcp.is_closing():
            self.tcp.write(data)

    # As the transport of the application's protocol.

    def write(self, data: bytes | bytearray | memoryview[Any]) -> None:
        if not data or self.tcp.is_closing():
            return
        try:
            if len(data) <= _RECORD_BYTES:  # OpenSSL takes one record whole
                self._tls.write(data)
                encrypted = self._outgoing.read()
            else:
                encrypted = b"".join(self._encrypt_slices(memoryview(data)))
        except ssl.SSLError as error:
            self._fail(error)
        else:
            self.tcp.write(encrypted)

    def _encrypt_slices(self, rest: memoryview[Any]) -> Iterator[bytes]:
        while rest:
            rest = rest[self._tls.write(rest[:_WRITE_BYTES]) :]
            yield self._outgoing.read()

    def close(self) -> None:
        if not self.tcp.is_closing():
            with suppress(ssl.SSLError):  # it sends close_notify, and would then wait for the other side's
                self._tls.unwrap()
            self._send_pending()
            self.tcp.close()

    def abort(self) -> None:
        self.tcp.abort()

    def is_closing(self) -> bool:
        return self.tcp.is_closing()

    def pause_reading(self) -> None:
        self.tcp.pause_reading()

    def resume_reading(self) -> None:
        self.tcp.resume_reading()

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        self.tcp.set_write_buffer_limits(high, low)

    def get_write_buffer_size(self) -> int:
        return self.tcp.get_write_buffer_size()

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        return self._tls if name == "ssl_object" else self.tcp.get_extra_info(name, default)
