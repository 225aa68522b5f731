"""The command history of `raftkv shell`, kept in a file that only its owner can read.

Each line is appended as it is entered, so concurrent shells do not overwrite each other's history. Lines that contain a
password are not saved.
"""

import os
from contextlib import suppress
from pathlib import Path
from typing import Final

from raftkv.kv.acl.redaction import redacted

MAX_LINES: Final = 1000
_PASSWORDS: Final = frozenset({b"MASTERAUTH", b"REQUIREPASS"})


def history_path() -> Path:
    """Return the path of the history file, under ``$XDG_STATE_HOME`` or by default ``~/.local/state``."""
    return Path(os.environ.get("XDG_STATE_HOME") or Path.home() / ".local" / "state") / "raftkv" / "history"


def is_secret(words: list[bytes]) -> bool:
    """Return whether the command `words` contains a password."""
    upper = [word.upper() for word in words]
    if upper and upper[0].isdigit():  # a repeat count
        upper = upper[1:]
    if upper[:2] == [b"CONFIG", b"SET"]:
        return not _PASSWORDS.isdisjoint(upper[2::2])
    return redacted(upper) != upper


class History:
    """A history file, oldest line first. It is created when the first line is added."""

    def __init__(self, path: Path) -> None:
        self._path = path

    def load(self) -> list[str]:
        """Return the newest `MAX_LINES` lines, and trim the file to them if it has more than twice as many.

        Raises:
            OSError: The file cannot be read.
        """
        try:
            lines = self._path.read_bytes().decode("utf-8", "surrogateescape").split("\n")[:-1]
        except FileNotFoundError:
            return []
        if len(lines) > 2 * MAX_LINES:
            fresh = self._path.with_suffix(f".{os.getpid()}")
            with suppress(FileNotFoundError):
                fresh.unlink()
            self._append(fresh, lines[-MAX_LINES:])
            fresh.replace(self._path)
        return lines[-MAX_LINES:]

    def add(self, line: str) -> None:
        """Append a line.

        Raises:
            OSError: The file cannot be written.
        """
        self._path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        self._append(self._path, [line])

    def _append(self, path: Path, lines: list[str]) -> None:
        descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o600)
        with open(descriptor, "ab") as file:
            file.write("".join(f"{line}\n" for line in lines).encode("utf-8", "surrogateescape"))
