"""The encryption of backups: scrypt derives one key for AES-256-GCM and one for HMAC-SHA256 from a passphrase.

Every backup has a random salt, and so its own keys. That is why a page's number can be its nonce, which also ties the
page to its place in the file.
"""

import hashlib
import hmac
import secrets
from importlib.util import find_spec
from typing import Final

from raftkv.errors import BackupError, InvalidSettings
from raftkv.support.threads import delaying_exit

MIN_PASSPHRASE_BYTES: Final = 16
SALT_BYTES: Final = 16


def check_passphrase(passphrase: bytes, *, what: str) -> None:
    """Check that backups can be encrypted with `passphrase`, which the setting `what` has supplied.

    Raises:
        InvalidSettings: it is too short, or the package for encryption is not installed.
    """
    if len(passphrase) < MIN_PASSPHRASE_BYTES:
        raise InvalidSettings(f"{what} holds fewer than {MIN_PASSPHRASE_BYTES} bytes; such a short key can be guessed")
    if find_spec("cryptography") is None:
        raise InvalidSettings(f"{what} needs the cryptography package: pip install cryptography")


def _derive(passphrase: bytes, salt: bytes) -> bytes:
    with delaying_exit():
        return hashlib.scrypt(passphrase, salt=salt, n=1 << 15, r=8, p=1, maxmem=64 << 20, dklen=64)


def fingerprint(passphrase: bytes, salt: bytes = b"") -> bytes:
    """Return a salt and a hash that identify `passphrase`. Testing a guess costs as much as with a backup."""
    salt = salt or secrets.token_bytes(SALT_BYTES)
    return salt + _derive(passphrase, b"fingerprint " + salt)[:16]


def has_fingerprint(passphrase: bytes | None, expected: bytes) -> bool:
    """Return whether `expected` is a `fingerprint` of `passphrase`."""
    return passphrase is not None and hmac.compare_digest(fingerprint(passphrase, expected[:SALT_BYTES]), expected)


class Cipher:
    """The keys of one backup. Deriving them takes 32 MiB and about 0.1 s, during which the GIL is released."""

    def __init__(self, passphrase: bytes, salt: bytes) -> None:
        from cryptography.hazmat.primitives.ciphers.aead import AESGCM

        keys = _derive(passphrase, salt)
        self.salt = salt
        self._aes = AESGCM(keys[:32])
        self._signing_key = keys[32:]

    def encrypt(self, number: int, page: bytes) -> bytes:
        """Encrypt the page `number`."""
        return self._aes.encrypt(number.to_bytes(12), page, None)

    def decrypt(self, number: int, page: bytes) -> bytes:
        """Decrypt the page `number`. Raises `BackupError` if it was changed or moved."""
        from cryptography.exceptions import InvalidTag

        try:
            return self._aes.decrypt(number.to_bytes(12), page, None)
        except InvalidTag:
            raise BackupError(f"page {number} of the data was changed after it was encrypted") from None

    def sign(self, body: bytes) -> str:
        """Return the signature of a manifest's body, in hexadecimal."""
        return hmac.new(self._signing_key, body, "sha256").hexdigest()
