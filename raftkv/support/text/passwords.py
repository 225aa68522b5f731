"""Reads passwords, passphrases and the cluster secret from files, in the same way for nodes and for clients."""

from pathlib import Path
from typing import Final

from raftkv.errors import InvalidSettings
from raftkv.support.text.files import read_bytes, read_text

MAX_PASSWORD_BYTES: Final = 4096
MAX_SECRET_BYTES: Final = 4096


def read_password(path: Path, *, what: str) -> str:
    """Return the password in `path`, without the whitespace around it. `what` names the setting in errors.

    Raises:
        InvalidSettings: The file is unreadable, or does not hold one password.
    """
    password = read_text(path, what=what).strip()
    if not password:
        raise InvalidSettings(f"{what} {path} is empty; write the password into it")
    if "\n" in password or len(password.encode()) > MAX_PASSWORD_BYTES:
        raise InvalidSettings(f"{what} {path} must hold one line of at most {MAX_PASSWORD_BYTES} bytes")
    return password


def read_passphrase(path: Path, *, what: str) -> bytes:
    """Return the text in `path` as UTF-8, without the whitespace around it.

    Raises:
        InvalidSettings: The file is unreadable, too large or not text.
    """
    return read_text(path, what=what, max_bytes=MAX_SECRET_BYTES).strip().encode()


def read_secret(path: Path, *, what: str) -> bytes:
    """Return the bytes in `path`, which need not be text, without the whitespace around them.

    Raises:
        InvalidSettings: The file is unreadable or too large.
    """
    secret = read_bytes(path, what=what).strip()
    if len(secret) > MAX_SECRET_BYTES:
        raise InvalidSettings(
            f"{what} {path} holds more than {MAX_SECRET_BYTES} bytes; a secret must be one short line"
        )
    return secret
