"""Reads PEM files into `ssl` contexts, and explains TLS errors.

A context always verifies the certificate and the host name of a server, and accepts nothing older than TLS 1.2.
Every certificate that it is told to trust ends a chain, so an intermediate CA can be trusted without its root.
Every client imports this module, so only its functions import `ssl`, which is slow to load.
"""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Final, NoReturn

from raftkv.errors import InvalidSettings
from raftkv.support.text.files import read_bytes, read_text

if TYPE_CHECKING:
    import ssl

RENEWAL_ADVICE: Final = (
    "renew the certificates with `raftkv tls renew DIR`, where DIR holds ca.key, or at your own CA, and copy them to "
    "their machines"
)

NAME_MISMATCHES: Final = (62, 64)  # X509_V_ERR_HOSTNAME_MISMATCH and X509_V_ERR_IP_ADDRESS_MISMATCH

_REFUSED: Final = "the other side does not accept this side's certificate"
_EXPLANATIONS: Final = {
    "WRONG_VERSION_NUMBER": "the other side does not use TLS",
    "RECORD_LAYER_FAILURE": "the other side does not use TLS",
    "PEER_DID_NOT_RETURN_A_CERTIFICATE": "the other side presented no certificate",
    "TLSV13_ALERT_CERTIFICATE_REQUIRED": "the other side requires a client certificate",
    "TLSV1_ALERT_UNKNOWN_CA": "the other side does not trust the CA of this side's certificate",
    "SSLV3_ALERT_CERTIFICATE_EXPIRED": f"{_REFUSED}, which has expired",
    "SSLV3_ALERT_BAD_CERTIFICATE": _REFUSED,
    "SSLV3_ALERT_UNSUPPORTED_CERTIFICATE": _REFUSED,
    "UNSUPPORTED_PROTOCOL": "the other side offers nothing newer than TLS 1.1",
}


class TlsConnectionError(ConnectionError):
    """The node accepted the connection, but TLS failed."""


class OtherNameError(TlsConnectionError):
    """The node's certificate is trusted, but is for another name."""


def explain(error: ssl.SSLError) -> str:
    """Describe `error` without OpenSSL's codes."""
    import ssl

    if isinstance(error, ssl.SSLCertVerificationError):
        return f"certificate verify failed: {error.verify_message.rstrip('.')}"
    if isinstance(error, ssl.SSLEOFError | ssl.SSLZeroReturnError):
        return "the other side closed the connection"
    reason = getattr(error, "reason", None) or str(error)
    return _EXPLANATIONS.get(reason, reason.lower().replace("_", " "))


def reports_expiry(message: str) -> bool:
    """Return whether `message` contains what `explain` says about an expired certificate of either side."""
    return "certificate has expired" in message or _EXPLANATIONS["SSLV3_ALERT_CERTIFICATE_EXPIRED"] in message


def new_context(*, server_side: bool) -> ssl.SSLContext:
    """Return a context that has no certificate and trusts no CA yet."""
    import ssl

    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER if server_side else ssl.PROTOCOL_TLS_CLIENT)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    context.options |= ssl.OP_NO_RENEGOTIATION
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    return context


def trust(contexts: list[ssl.SSLContext], ca: Path, *, what: str) -> None:
    """Make `contexts` trust the certificates in the file `ca`, which is the value of the setting `what`.

    Raises:
        InvalidSettings: the file is unreadable or holds no certificate.
    """
    import ssl

    bundle = read_text(ca, what=what).encode("ascii", "replace").decode()  # comments in a bundle may be in any language
    try:
        for context in contexts:
            context.load_verify_locations(cadata=bundle)
    except (ssl.SSLError, ValueError) as error:
        raise InvalidSettings(f"{what} {ca} is not a file of certificates in PEM format") from error


def file_versions(*paths: Path | None) -> list[tuple[int, ...] | None]:
    """Return a value that changes when one of the files does, even if a link to it is swapped, as in Kubernetes."""
    return [_file_version(path) for path in paths if path is not None]


def _file_version(path: Path) -> tuple[int, ...] | None:
    try:
        found = path.stat()
    except OSError:  # loading reports the reason
        return None
    return found.st_ino, found.st_mtime_ns, found.st_ctime_ns, found.st_size


def present(contexts: list[ssl.SSLContext], cert: Path, key: Path, *, what: tuple[str, str]) -> None:
    """Make `contexts` present the certificate chain in `cert`. `what` names the settings for `cert` and `key`.

    Raises:
        InvalidSettings: a file is unreadable or malformed, the key is encrypted, or it belongs to another certificate.
    """
    import ssl

    cert_name, key_name = f"{what[0]} {cert}", f"{what[1]} {key}"
    cert_text, key_text = read_text(cert, what=what[0]), read_text(key, what=what[1])
    if "CERTIFICATE-----" not in cert_text:
        raise InvalidSettings(f"{cert_name} holds no certificate in PEM format")
    if "PRIVATE KEY-----" not in key_text:
        raise InvalidSettings(f"{key_name} holds no private key in PEM format")

    def refuse_passphrase() -> NoReturn:  # OpenSSL would otherwise wait for input from the terminal
        raise InvalidSettings(f"{key_name} is encrypted; decrypt it with `openssl pkey`")

    def load(cert_file: Path, key_file: Path) -> None:
        for context in contexts:
            context.load_cert_chain(cert_file, key_file, refuse_passphrase)

    try:
        if (read_bytes(cert, what=what[0]), read_bytes(key, what=what[1])) == (cert_text.encode(), key_text.encode()):
            load(cert, key)
        else:  # OpenSSL reads only files, and only in ASCII
            import tempfile  # it would slow the start of every client

            with tempfile.TemporaryDirectory() as private:
                both = Path(private, "both.pem")
                both.write_bytes(f"{cert_text}\n{key_text}".encode())
                load(both, both)
    except ssl.SSLError as error:
        if error.reason in ("KEY_VALUES_MISMATCH", "NO_CERTIFICATE_ASSIGNED"):
            raise InvalidSettings(f"{key_name} is not the key of {cert_name}") from error
        reason = explain(error) if error.reason else "one of them is damaged or incomplete"
        raise InvalidSettings(f"{cert_name} and {key_name} cannot be used: {reason}") from error
    except OSError as error:
        raise InvalidSettings(f"{cert_name} and {key_name} cannot be loaded: {error}") from error
