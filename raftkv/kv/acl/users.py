"""A user's record, and the rows that hold it.

::

    oU name  ->  User
    oP       ->  Summary

The default user has no row until it is changed. Records hold rules as text and passwords as SHA-256 hashes, so that
applying a change does not depend on the commands that a release knows.
"""

import hashlib
import hmac
from typing import Final

from msgspec import Struct, structs

from raftkv.kv.coordination.rows import Table, prefix_end, signal
from raftkv.kv.key_access import READ_WRITE
from raftkv.kv.rows.encoding import ORDERED
from raftkv.kv.state.keyspace import Keyspace

DEFAULT: Final = b"default"
OWNER: Final = b""
"""The user of the process that embeds a node. It may do everything, and nobody can log in as it."""


ALL_COMMANDS: Final = (b"+@all",)
ALL_KEYS: Final = ((b"*", READ_WRITE),)
ALL_CHANNELS: Final = (b"*",)


class Selector(Struct, frozen=True, array_like=True, cache_hash=True):
    """One set of permissions. Of `commands`, the last rule that matches counts; `keys` pairs patterns with access."""

    commands: tuple[bytes, ...] = ()
    keys: tuple[tuple[bytes, int], ...] = ()
    channels: tuple[bytes, ...] = ()


EVERYTHING: Final = Selector(ALL_COMMANDS, ALL_KEYS, ALL_CHANNELS)


class User(Struct, frozen=True, array_like=True):
    """A user. It may make a request that one of its `selectors` allows completely; the first is the root selector."""

    name: bytes
    enabled: bool = False
    nopass: bool = False
    passwords: tuple[bytes, ...] = ()
    selectors: tuple[Selector, ...] = (Selector(),)

    @property
    def unrestricted(self) -> bool:
        """Whether the user may make every request."""
        return EVERYTHING in self.selectors

    def accepts(self, password: bytes) -> bool:
        """Return whether `password` logs this user in."""
        given = password_hash(password)
        return self.enabled and (self.nopass or any(hmac.compare_digest(given, one) for one in self.passwords))


OPEN_DEFAULT: Final = User(DEFAULT, True, True, (), (EVERYTHING,))
"""The default user until it is changed."""
_READING: Final = b"+@all -@write -@admin -raftkv.import +raftkv.htrack +raftkv.backup +role +config|get".split()
READ_ONLY_DEFAULT: Final = User(DEFAULT, True, True, (), (Selector(tuple(_READING), ALL_KEYS, ALL_CHANNELS),))
"""The only user of a read-only node, in place of the cluster's."""

_OWNER: Final = User(OWNER, selectors=(EVERYTHING,))


class Summary(Struct, frozen=True, array_like=True):
    """What the state records about all users.

    Attributes:
        revision: the index of the last entry that changed users; 0 if none did.
        count: the number of user rows.
        password_files: the hashes of the password files that have been applied, oldest first.
        resets: the ids of the offline resets that have been applied.
    """

    revision: int = 0
    count: int = 0
    password_files: tuple[bytes, ...] = ()
    resets: tuple[bytes, ...] = ()


class UserTable(Struct, frozen=True, array_like=True):
    """All stored users, as of `summary.revision`."""

    summary: Summary = Summary()
    users: tuple[User, ...] = ()


USERS: Final = Table(ORDERED + b"U", User)
SUMMARY: Final = Table(ORDERED + b"P", Summary)
CHANGED: Final = signal(b"users")
"""Is among the pushed keys of an entry that changes users."""


def password_hash(password: bytes) -> bytes:
    """Return the SHA-256 of `password` in hexadecimal, as Redis stores it."""
    return hashlib.sha256(password).hexdigest().encode()


def find(keys: Keyspace, name: bytes) -> User | None:
    """Return the user `name`, or None if there is none."""
    if name == OWNER:
        return _OWNER
    return USERS.get(keys, name) or (OPEN_DEFAULT if name == DEFAULT else None)


def summary(keys: Keyspace) -> Summary:
    """Return the summary of the users."""
    return SUMMARY.get(keys) or Summary()


def load(keys: Keyspace) -> UserTable:
    """Return all stored users."""
    rows = keys.ordered_rows(USERS.prefix, prefix_end(USERS.prefix))
    return UserTable(summary(keys), tuple(USERS.decode(row) for _, row in rows))


def with_password_file(default: User, hashed: bytes, earlier: tuple[bytes, ...]) -> User:
    """Return the `default` user with the password of a new file, in place of those of `earlier` files."""
    kept = tuple(one for one in default.passwords if one != hashed and one not in earlier)
    return structs.replace(default, nopass=False, passwords=(*kept, hashed))
