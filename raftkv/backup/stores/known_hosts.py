"""Finds the keys of a host in OpenSSH's known_hosts files, whose format is in sshd(8).

paramiko's own reader fails on markers such as @revoked, and ignores wildcards. Like OpenSSH, this one skips damaged
lines. It also skips @cert-authority lines, because paramiko cannot verify a host certificate.
"""

import hmac
import os
from base64 import b64decode
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass, field
from fnmatch import fnmatchcase
from pathlib import Path
from typing import Final

FILES: Final = ("~/.ssh/known_hosts", "/etc/ssh/ssh_known_hosts")
SECOND_FILES: Final = ("~/.ssh/known_hosts2", "/etc/ssh/ssh_known_hosts2")
SSH_PORT: Final = 22


@dataclass
class KnownHost:
    """What the files say about the host `name`. Keys are in SSH's wire format."""

    name: str
    keys: set[bytes] = field(default_factory=set)
    key_types: set[str] = field(default_factory=set)
    revoked: set[bytes] = field(default_factory=set)
    further_keys: set[bytes] = field(default_factory=set)
    """Other keys that OpenSSH accepts. They can verify the host, but never cause a refusal."""

    def read(self, content: bytes) -> None:
        """Add the lines of a file that apply to this host."""
        for line in content.splitlines():
            with suppress(ValueError):
                self._read_line(line.decode(errors="replace").split())

    def _read_line(self, words: list[str]) -> None:
        match words:
            case ["@revoked", hosts, _, key, *_] if self._matches(hosts):
                self.revoked.add(b64decode(key, validate=True))
            case [hosts, key_type, key, *_] if not hosts.startswith(("#", "@")) and self._matches(hosts):
                self.keys.add(b64decode(key, validate=True))
                self.key_types.add(key_type)

    def _matches(self, hosts: str) -> bool:
        if hosts.startswith("|1|"):
            salt, digest = hosts.removeprefix("|1|").split("|")
            return hmac.digest(b64decode(salt), self.name.encode(), "sha1") == b64decode(digest)
        patterns = hosts.lower().replace("[", "[[]").split(",")  # only * and ? are wildcards
        matching = [pattern for pattern in patterns if fnmatchcase(self.name, pattern.removeprefix("!"))]
        return bool(matching) and not any(pattern.startswith("!") for pattern in matching)

    def contradicts(self, key: bytes) -> bool:
        """Return whether `key` is revoked, or the host is known only by other keys."""
        if key in self.revoked:
            return True
        return bool(self.keys) and not self.verifies(key)

    def verifies(self, key: bytes) -> bool:
        """Return whether the host is known by `key`."""
        return key in self.keys or key in self.further_keys


def look_up(host: str, port: int) -> KnownHost:
    """Return what the user's and the machine's files say about a server. An unreadable file counts as empty."""
    name = host if port == SSH_PORT else f"[{host}]:{port}"
    known, further = _read_files(name, FILES), _read_files(name, SECOND_FILES)
    if port != SSH_PORT and not (known.keys or further.keys):  # OpenSSH then tries the name without the port
        further = _read_files(host, (*FILES, *SECOND_FILES))
    known.further_keys = further.keys - further.revoked
    known.key_types = known.key_types or further.key_types
    return known


def _read_files(name: str, files: Iterable[str]) -> KnownHost:
    known = KnownHost(name.lower())
    for file in files:
        with suppress(OSError):
            known.read(Path(os.path.expanduser(file)).read_bytes())
    return known
