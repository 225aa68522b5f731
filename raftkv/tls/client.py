"""`ClientTls`: the TLS settings of a client.

A client reads its files again when they have changed, so a long-running program survives a renewal or a new CA.
Every client imports this module, so it loads `ssl` only when TLS is used.
"""

from __future__ import annotations

import os
import socket
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING
from urllib.parse import quote

from raftkv.errors import InvalidSettings
from raftkv.net.resolver import RESOLVER
from raftkv.support.text.files import expand_path
from raftkv.tls.contexts import NAME_MISMATCHES, OtherNameError, explain, file_versions, new_context, present, trust
from raftkv.tls.contexts import TlsConnectionError as TlsConnectionError

if TYPE_CHECKING:
    import ssl

FilePath = str | os.PathLike[str]


@dataclass
class ClientTls:
    """The files with which a client verifies nodes and identifies itself.

    Args:
        ca: the certificates of the CAs to trust. None means the system's.
        cert: the client's certificate, for nodes that require one.
        key: its private key, unless `cert` contains it.
        names: the host names that the user gave for the cluster. A certificate for one of them is as good as one for
            the address of a discovered node, so nodes whose addresses change can share one.

    Raises:
        InvalidSettings: a file is unusable.
    """

    ca: Path | None = None
    cert: Path | None = None
    key: Path | None = None
    names: tuple[str, ...] = ()
    _versions: list[tuple[int, ...] | None] = field(default_factory=list, init=False, repr=False, compare=False)
    _context: ssl.SSLContext = field(init=False, repr=False, compare=False)

    def __post_init__(self) -> None:
        if self.key is not None and self.cert is None:
            raise InvalidSettings("tls_key is given without tls_cert; give both or neither")
        self._versions = file_versions(self.ca, self.cert, self.key)
        self._context = self._load()

    def __reduce__(self) -> tuple[type[ClientTls], tuple[object, ...]]:
        """Support pickling. The other process reads the files itself."""
        return type(self), (self.ca, self.cert, self.key, self.names)

    @classmethod
    def of(
        cls, ca: FilePath | None, cert: FilePath | None, key: FilePath | None, names: tuple[str, ...] = ()
    ) -> ClientTls:
        """Create the settings from paths as users write them. The program may change its directory afterwards."""
        ca, cert, key = (None if path is None else expand_path(path).absolute() for path in (ca, cert, key))
        return cls(ca, cert, key, names)

    def names_for(self, host: str) -> list[str]:
        """Return the names for which the certificate of the node at `host` may be valid.

        Each needs a handshake of its own, so the names that are known to lead to `host` come first.
        """
        if host in self.names:
            return [host]
        return sorted([host, *self.names], key=lambda name: host not in RESOLVER.last_known(name))

    def context(self) -> ssl.SSLContext:
        """Return the context for a new connection. While changed files are unusable, the previous ones apply."""
        with suppress(OSError, InvalidSettings):
            if (versions := file_versions(self.ca, self.cert, self.key)) != self._versions:
                self._context, self._versions = self._load(), versions
        return self._context

    def wrap(self, connection: socket.socket, host: str, timeout_s: float) -> socket.socket:
        """Perform the handshake with `host` on `connection`, which the result replaces.

        Raises:
            OSError: the handshake failed. The connection is closed.
        """
        connection.settimeout(max(timeout_s, 0.001))
        try:
            return self.context().wrap_socket(connection, server_hostname=server_name(host))
        except OSError as error:
            connection.close()
            raise handshake_failure(error) from error

    def _load(self) -> ssl.SSLContext:
        from raftkv.tls.sockets import TlsSocket

        context = new_context(server_side=False)
        context.sslsocket_class = TlsSocket
        if self.ca is None:
            context.load_default_certs()
        else:
            trust([context], self.ca, what="tls_ca")
        if self.cert is not None:
            names = ("tls_cert", "tls_key" if self.key else "tls_key is not given, and tls_cert")
            present([context], self.cert, self.key or self.cert, what=names)
        return context


def url_options(ca: FilePath | None, cert: FilePath | None = None, key: FilePath | None = None) -> str:
    """Return the options of a client URL that name these files, joined by ``&``."""
    files = {"tls_ca": ca, "tls_cert": cert, "tls_key": key}
    return "&".join(f"{name}={quote(os.fsencode(path))}" for name, path in files.items() if path is not None)


def server_name(host: str) -> str:
    """Return the name that a certificate for `host` must have: without an IPv6 zone or a final dot."""
    return host.partition("%")[0].removesuffix(".")


def handshake_failure(error: OSError) -> OSError:
    """Return the error to report when a client's handshake ended with `error`."""
    import ssl

    kind = OtherNameError if getattr(error, "verify_code", 0) in NAME_MISMATCHES else TlsConnectionError
    if isinstance(error, ssl.SSLError):
        reason = explain(error)
        if isinstance(error, ssl.SSLCertVerificationError) and ("issuer" in reason or "signed" in reason):
            reason += " (name the cluster's CA with tls_ca or --tls-ca)"
    elif isinstance(error, TimeoutError):
        reason = "it timed out; does the node use TLS?"
    else:
        reason = str(error) or "the other side closed the connection"
    return kind(f"the TLS handshake failed: {reason}")
