"""A private certificate authority (CA) that issues the certificates of nodes and clients.

Keys are ECDSA on P-256, for which a handshake costs a node the least. A node's certificate serves both as a server's
and as a client's, because nodes dial each other. A client's certificate cannot be used to pose as a node.
"""

import ipaddress
import os
import re
import secrets
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, timedelta
from pathlib import Path
from typing import Final

from raftkv.errors import InvalidSettings
from raftkv.support.dates import datetime
from raftkv.support.text.files import read_text

try:
    from cryptography import x509
    from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
    from cryptography.hazmat.primitives import hashes, serialization
    from cryptography.hazmat.primitives.asymmetric import ec, rsa
    from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID
except ImportError as error:
    raise InvalidSettings("creating certificates needs the package cryptography: pip install cryptography") from error

CA_DAYS: Final = 3650
DEFAULT_DAYS: Final = 825
"""The longest validity that Apple's systems accept for a server."""
_BACKDATING: Final = timedelta(hours=1)
"""A certificate is valid from this long ago, in case another machine's clock is slow."""
_HOST_NAME: Final = re.compile(r"(\*\.)?([a-z0-9_-]{1,63}\.)*(?!\d+$)[a-z0-9_-]{1,63}")
_PEM_CERTIFICATE: Final = re.compile(r"-----BEGIN CERTIFICATE-----[^-]*-----END CERTIFICATE-----\n?")

_Key = ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey


@dataclass(frozen=True)
class Credentials:
    """A certificate and its private key."""

    certificate: x509.Certificate
    key: _Key

    def files(self, name: str) -> dict[str, bytes]:
        """Return the contents of the files NAME.crt and NAME.key, in PEM format."""
        pem = serialization.Encoding.PEM
        key = self.key.private_bytes(pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
        return {f"{name}.crt": self.certificate.public_bytes(pem), f"{name}.key": key}


def create_authority(days: int = CA_DAYS) -> Credentials:
    """Create a CA. Its name is unique, so that an old and a new CA can share a bundle."""
    key = ec.generate_private_key(ec.SECP256R1())
    name = _subject(f"raftkv CA {secrets.token_hex(4)}")
    builder = _builder(name, key, datetime.now(UTC) + timedelta(days=days), is_ca=True).issuer_name(name)
    return Credentials(builder.sign(key, hashes.SHA256()), key)


def load_authority(directory: Path) -> Credentials:
    """Read the CA from ``ca.crt``, which may be a bundle, and ``ca.key`` in `directory`.

    Raises:
        InvalidSettings: the files are unusable, or the CA has expired.
    """
    cert_file, key_file = directory / "ca.crt", directory / "ca.key"
    cert_text, key_text = read_text(cert_file, what="the CA's certificate"), read_text(key_file, what="the CA's key")
    try:
        bundle = x509.load_pem_x509_certificates(cert_text.encode())
        key = serialization.load_pem_private_key(key_text.encode(), None)
    except (ValueError, TypeError, UnsupportedAlgorithm) as error:
        raise InvalidSettings(f"{cert_file} and {key_file} must be in PEM format, and not encrypted") from error
    certificate = next((one for one in bundle if one.public_key() == key.public_key()), None)
    if certificate is None or not isinstance(key, _Key):
        raise InvalidSettings(f"{key_file} is not the ECDSA or RSA key of a certificate in {cert_file}")
    if certificate.not_valid_after_utc <= datetime.now(UTC):
        raise InvalidSettings(
            f"the CA in {cert_file} has expired; run `raftkv tls init` for a new directory, and give its files to all "
            "nodes and clients"
        )
    return Credentials(certificate, key)


def issue(authority: Credentials, name: str, hosts: Sequence[str], days: int = DEFAULT_DAYS) -> Credentials:
    """Issue a certificate for a node that is reached at `hosts`, or for a client if there are none.

    It expires after `days`, or with the CA if that is sooner.

    Raises:
        InvalidSettings: a host is neither a host name nor an IP address.
    """
    key, ca = ec.generate_private_key(ec.SECP256R1()), authority.certificate
    expires = min(datetime.now(UTC) + timedelta(days=days), ca.not_valid_after_utc)
    purposes = [ExtendedKeyUsageOID.CLIENT_AUTH, *([ExtendedKeyUsageOID.SERVER_AUTH] if hosts else [])]
    builder = (
        _builder(_subject(name), key, expires, is_ca=False)
        .issuer_name(ca.subject)
        .add_extension(x509.ExtendedKeyUsage(purposes), critical=False)
        .add_extension(x509.AuthorityKeyIdentifier.from_issuer_public_key(authority.key.public_key()), critical=False)
    )
    if hosts:
        builder = builder.add_extension(x509.SubjectAlternativeName(dict.fromkeys(map(_host, hosts))), critical=False)
    return Credentials(builder.sign(authority.key, hashes.SHA256()), key)


def renewed(authority: Credentials, text: str, days: int) -> tuple[bytes, datetime] | None:
    """Return the PEM file `text` with its first certificate signed again, and the new expiry, which is as in `issue`.

    Return None unless `authority` has issued that certificate to another subject.
    """
    ca = authority.certificate
    if (found := _PEM_CERTIFICATE.search(text)) is None:
        return None
    try:
        old = x509.load_pem_x509_certificate(found[0].encode())
        old.verify_directly_issued_by(ca)
    except ValueError, TypeError, InvalidSignature, UnsupportedAlgorithm:
        return None
    if old.subject == ca.subject:
        return None
    now = datetime.now(UTC)
    expires = min(now + timedelta(days=days), ca.not_valid_after_utc)
    builder = (
        x509.CertificateBuilder()
        .issuer_name(ca.subject)
        .subject_name(old.subject)
        .public_key(old.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(min(now, expires) - _BACKDATING)
        .not_valid_after(expires)
    )
    for extension in old.extensions:
        builder = builder.add_extension(extension.value, extension.critical)
    new = builder.sign(authority.key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM)
    return text.encode().replace(found[0].encode(), new, 1), expires


def node_files(hosts: Sequence[str], days: int = DEFAULT_DAYS) -> dict[str, bytes]:
    """Return the files of a new CA, and of one certificate for the nodes at `hosts`. Raises like `issue`."""
    authority = create_authority(max(days, CA_DAYS))
    return authority.files("ca") | issue(authority, "node", hosts, days).files("node")


def write_new_files(directory: Path, files: Mapping[str, bytes]) -> None:
    """Write all of `files`, which are named relative to `directory`, or none. Only certificates are readable by others.

    Raises:
        InvalidSettings: a file exists already.
        OSError: writing failed.
    """
    if existing := [str(directory / name) for name in files if os.path.lexists(directory / name)]:
        others = f" (and {len(existing) - 1} more)" if len(existing) > 1 else ""
        raise InvalidSettings(f"{existing[0]}{others} already exists and is never overwritten; nothing was written")
    directory.mkdir(0o700, parents=True, exist_ok=True)
    written: list[Path] = []
    try:
        for name, data in files.items():
            path = directory / name
            path.parent.mkdir(0o700, exist_ok=True)
            flags = os.O_WRONLY | os.O_CREAT | os.O_EXCL | getattr(os, "O_BINARY", 0)
            with os.fdopen(os.open(path, flags, 0o644 if path.suffix == ".crt" else 0o600), "wb") as file:
                written.append(path)
                file.write(data)
    except BaseException:
        for path in written:
            path.unlink(missing_ok=True)
        raise


def _subject(name: str) -> x509.Name:
    return x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name)])


def _builder(subject: x509.Name, key: _Key, expires: datetime, *, is_ca: bool) -> x509.CertificateBuilder:
    usage = x509.KeyUsage(
        digital_signature=True,
        key_cert_sign=is_ca,
        crl_sign=is_ca,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        encipher_only=False,
        decipher_only=False,
    )
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(min(datetime.now(UTC), expires) - _BACKDATING)
        .not_valid_after(expires)
        .add_extension(x509.BasicConstraints(ca=is_ca, path_length=0 if is_ca else None), critical=True)
        .add_extension(usage, critical=True)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
    )


def _host(host: str) -> x509.GeneralName:
    try:
        return x509.IPAddress(ipaddress.ip_address(host.removeprefix("[").removesuffix("]").partition("%")[0]))
    except ValueError:
        pass
    try:
        name = host.removesuffix(".").encode("idna").decode().lower()
    except UnicodeError:
        name = ""
    if len(name) > 253 or not _HOST_NAME.fullmatch(name):
        raise InvalidSettings(f"{host[:80]!r} is not a host name or an IP address; write it without a port or scheme")
    return x509.DNSName(name)
