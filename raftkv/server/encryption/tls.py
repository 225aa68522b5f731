"""`NodeTls`: a node's certificate and CA bundle, which can be replaced while it runs.

Files are used only after a trial handshake of the node with itself has passed. A certificate that has expired, that the
bundle does not cover or that cannot serve in both directions is therefore refused here, and not later by the peers.
A replacement applies to new connections. tls_port.py encrypts the connections.
"""

import ssl
import threading
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from raftkv.errors import InvalidSettings
from raftkv.net.addresses import is_numeric
from raftkv.tls.client import server_name
from raftkv.tls.contexts import (
    NAME_MISMATCHES,
    RENEWAL_ADVICE,
    explain,
    file_versions,
    new_context,
    present,
    reports_expiry,
    trust,
)

_TRIAL_ROUNDS: Final = 4

_Certificate = Mapping[str, Any]
"""A certificate as the `ssl` module decodes it."""


@dataclass(frozen=True, kw_only=True)
class Contexts:
    """The contexts from one reading of the files.

    Args:
        anonymous: accepts connections without asking for a certificate.
        mutual: accepts connections that present a certificate from one of the CAs.
        dialing: dials other nodes.
        expires_at: when the certificate expires, in Unix seconds.
        ca_expires_at: when the first CA of the certificate's chain expires, or None if the chain has no CA.
        uncovered_hosts: the node's advertised hosts for which the certificate is not valid.
        is_shared: the certificate is valid for the name of the service, instead of the node's own host.
    """

    anonymous: ssl.SSLContext
    mutual: ssl.SSLContext
    dialing: ssl.SSLContext
    expires_at: float
    ca_expires_at: float | None
    uncovered_hosts: tuple[str, ...]
    is_shared: bool


class NodeTls:
    """The TLS configuration of a node. Thread-safe.

    Args:
        cert: the file with the node's certificate, followed by any intermediate ones.
        key: the file with its private key.
        ca: the file with the CAs that vouch for other nodes and for clients.
        hosts: the node's advertised hosts, each with whether the node is useless unless the certificate is valid for
            it. A host for which a certificate was valid becomes required for its replacements.
        service: the hosts in `join`. A certificate for one of these names is as good as one for a peer's own host, so
            nodes whose addresses change can share one.
        optional: whether connections without TLS are allowed too.
        auth_clients: whether the client port requires a certificate.
        called: returns the name to use for a setting in errors.

    Raises:
        InvalidSettings: the files are unusable.
    """

    def __init__(
        self,
        cert: Path,
        key: Path,
        ca: Path,
        *,
        hosts: Mapping[str, bool],
        service: Sequence[str] = (),
        optional: bool = False,
        auth_clients: bool = False,
        called: Callable[[str], str] = str,
    ) -> None:
        self.cert, self.key, self.ca = cert.absolute(), key.absolute(), ca.absolute()
        self.optional = optional
        self.auth_clients = auth_clients
        self._names = {name: called(f"tls_{name}") for name in ("cert", "key", "ca")}
        self._hosts = dict(hosts)
        self._service = [host for host in service if not is_numeric(host)]
        self._reloading = threading.Lock()
        self.loaded_versions = self.versions()
        """The `versions` of the files in use."""
        self.contexts = self._load()

    @property
    def expires_at(self) -> float:
        """When the certificate in use expires, in Unix seconds."""
        return self.contexts.expires_at

    @property
    def ca_expires_at(self) -> float | None:
        """See `Contexts`."""
        return self.contexts.ca_expires_at

    def names_for(self, host: str) -> list[str]:
        """Return the names for which the certificate of the peer at `host` may be valid, the likeliest first."""
        others = [] if host in self._service else self._service
        return [*others, host] if self.contexts.is_shared or not self._hosts else [host, *others]

    def versions(self) -> object:
        """Return a value that changes with the files."""
        return file_versions(self.cert, self.key, self.ca)

    def reload(self) -> None:
        """Read the files again.

        Raises:
            InvalidSettings: they are unusable. The previous ones stay in use.
        """
        with self._reloading:
            versions = self.versions()
            self.contexts, self.loaded_versions = self._load(), versions

    def _load(self) -> Contexts:
        names = self._names
        anonymous, mutual = new_context(server_side=True), new_context(server_side=True)
        dialing = new_context(server_side=False)
        present([anonymous, mutual, dialing], self.cert, self.key, what=(names["cert"], names["key"]))
        trust([mutual, dialing], self.ca, what=names["ca"])
        mutual.verify_mode = ssl.CERT_REQUIRED
        for context in (anonymous, mutual):  # a resumed session would skip the verification
            context.num_tickets = 0
            context.options |= ssl.OP_NO_TICKET
        try:
            dialing.check_hostname = False
            chain = _trial(mutual, dialing, None)
            dialing.check_hostname = True
            uncovered = tuple(host for host in self._hosts if not _covers(mutual, dialing, host))
        except ssl.SSLError as error:
            reason = explain(error).removeprefix("certificate verify failed: ")
            if "purpose" in reason:
                reason += "; a node's certificate must allow both serverAuth and clientAuth"
            elif reports_expiry(reason):
                reason += f"; {RENEWAL_ADVICE}"
            raise InvalidSettings(
                f"{names['cert']} {self.cert} fails verification against {names['ca']} {self.ca}: {reason}"
            ) from error
        missing = [host for host in uncovered if self._hosts[host]]
        if missing and not any(_covers(mutual, dialing, name) for name in self._service):
            raise InvalidSettings(
                f"{names['cert']} {self.cert} is not valid for {missing[0]}, where others reach this node; "
                "issue one that names this host, or the host in join"
            )
        uncovered = tuple(host for host in uncovered if host not in missing)
        self._hosts = {host: host not in uncovered for host in self._hosts}
        own = new_context(server_side=True)
        with suppress(InvalidSettings):  # only the bundle counts then
            trust([own], self.cert, what=names["cert"])
        authorities = _continued(chain, [*mutual.get_ca_certs(), *own.get_ca_certs()])[1:]
        return Contexts(
            anonymous=anonymous,
            mutual=mutual,
            dialing=dialing,
            expires_at=_expiry(chain[0]),
            ca_expires_at=min(map(_expiry, authorities), default=None),
            uncovered_hosts=uncovered,
            is_shared=bool(missing),
        )


def _expiry(certificate: _Certificate) -> float:
    return ssl.cert_time_to_seconds(certificate["notAfter"])


def _continued(chain: list[_Certificate], known: list[_Certificate]) -> list[_Certificate]:
    """Return `chain` with its `known` issuers. It ends at the first trusted CA, but other programs need the root."""
    last = chain[-1]
    issuers = [one for one in known if one["subject"] == last["issuer"]]
    if not issuers or any(one["subject"] == last["issuer"] for one in chain):
        return chain
    return _continued([*chain, max(issuers, key=_expiry)], known)


def _covers(accepting: ssl.SSLContext, dialing: ssl.SSLContext, host: str) -> bool:
    try:
        _trial(accepting, dialing, server_name(host))
    except ssl.SSLCertVerificationError as error:
        if error.verify_code in NAME_MISMATCHES:
            return False
        raise
    return True


def _trial(accepting: ssl.SSLContext, dialing: ssl.SSLContext, host: str | None) -> list[_Certificate]:
    """Perform a handshake in memory, and return the verified chain, beginning with the node's certificate.

    Raises:
        ssl.SSLError: either side refused the other.
    """
    there, back = ssl.MemoryBIO(), ssl.MemoryBIO()
    dialer = dialing.wrap_bio(back, there, server_hostname=host)
    acceptor = accepting.wrap_bio(there, back, server_side=True)
    for side in (dialer, acceptor) * _TRIAL_ROUNDS:
        with suppress(ssl.SSLWantReadError):
            side.do_handshake()
    # The public method does not decode the certificates.
    return [one.get_info() for one in dialer._sslobj.get_verified_chain()]  # type: ignore[attr-defined]
