"""Reads a password from a file, in the same way for nodes and for clients."""

from __future__ import annotations

from pathlib import Path
from typing import Final

from raftkv.errors import InvalidSettings
from raftkv.text.files import read_text

MAX_PASSWORD_BYTES: Final = 4096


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
