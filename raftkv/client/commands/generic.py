"""Commands for keys of any type. See https://redis.io/docs/latest/commands/?group=generic."""

from datetime import timedelta
from typing import Literal

from raftkv.client.command import (
    Command,
    Key,
    Kind,
    Value,
    in_milliseconds,
    method,
    of_each_key,
    read,
    scan_options,
    write,
)
from raftkv.client.replies import as_done, as_flag, as_integer, as_page, as_string, as_strings
from raftkv.support.dates import datetime

Condition = Literal["NX", "XX", "GT", "LT"]
"""When to set an expiry: NX if there is none, XX if there is one, GT if the new one is later, LT if it is earlier."""


class KeyCommands:
    """Commands for keys of any type, such as DEL, EXISTS and EXPIRE."""

    @method
    def delete(self, *keys: Key) -> Command[int, int]:
        """DEL: delete `keys` and return how many existed.

        In a sharded cluster, keys of different slots are not deleted atomically, and `Uncertain` may mean that some were.
        """
        return of_each_key(Kind.WRITE, as_integer, "DEL", keys)

    @method
    def unlink(self, *keys: Key) -> Command[int, int]:
        """UNLINK: the same as `delete`."""
        return of_each_key(Kind.WRITE, as_integer, "UNLINK", keys)

    @method
    def keys(self, pattern: Key = "*") -> Command[list[bytes], list[str]]:
        """KEYS: return all keys that match the glob `pattern`. For a large database, use `scan_iter`."""
        return read(as_strings, "KEYS", pattern)

    @method
    def exists(self, *keys: Key) -> Command[int, int]:
        """EXISTS: return how many of `keys` exist. A key given twice counts twice.

        In a sharded cluster, keys of different slots are not read atomically.
        """
        return of_each_key(Kind.READ, as_integer, "EXISTS", keys)

    @method
    def type(self, key: Key) -> Command[bytes, str]:
        """TYPE: return the type of `key`, such as ``string`` or ``hash``, or ``none`` if it is missing."""
        return read(as_string, "TYPE", key)

    @method
    def rename(self, key: Key, new: Key) -> Command[bool, bool]:
        """RENAME: rename `key` to `new`, overwriting any value there. Return True.

        Raises:
            ReplyError: `key` does not exist.
        """
        return write(as_done, "RENAME", key, new)

    @method
    def move(self, key: Key, db: int) -> Command[bool, bool]:
        """MOVE: move `key` to the database `db`. Return False if it is missing here or exists there."""
        return write(as_flag, "MOVE", key, db)

    @method
    def expire(self, key: Key, seconds: int | timedelta, condition: Condition | None = None) -> Command[bool, bool]:
        """EXPIRE: expire `key` in `seconds`. Zero or less deletes it.

        `condition` is NX (only if it has no expiry), XX (only if it has one), GT (only if later) or LT (only if
        earlier).

        Returns:
            False if the key is missing or `condition` was not met, otherwise True.
        """
        if isinstance(seconds, timedelta):
            return write(as_flag, "PEXPIRE", key, in_milliseconds(seconds), *given(condition))
        return write(as_flag, "EXPIRE", key, seconds, *given(condition))

    @method
    def pexpire(
        self, key: Key, milliseconds: int | timedelta, condition: Condition | None = None
    ) -> Command[bool, bool]:
        """PEXPIRE: like `expire`, in milliseconds."""
        return write(as_flag, "PEXPIRE", key, in_milliseconds(milliseconds), *given(condition))

    @method
    def expire_at(self, key: Key, seconds: int, condition: Condition | None = None) -> Command[bool, bool]:
        """EXPIREAT: like `expire`, with a Unix time in seconds."""
        return write(as_flag, "EXPIREAT", key, seconds, *given(condition))

    @method
    def expireat(self, key: Key, when: int | datetime) -> Command[bool, bool]:
        """EXPIREAT: `expire_at` as redis-py spells it, also with a `datetime`."""
        return write(as_flag, "EXPIREAT", key, int(when.timestamp()) if isinstance(when, datetime) else when)

    @method
    def persist(self, key: Key) -> Command[bool, bool]:
        """PERSIST: remove the expiry of `key` and return whether it had one."""
        return write(as_flag, "PERSIST", key)

    @method
    def ttl(self, key: Key) -> Command[int, int]:
        """TTL: return the seconds until `key` expires: -1 if it has no expiry, -2 if it is missing."""
        return read(as_integer, "TTL", key)

    @method
    def pttl(self, key: Key) -> Command[int, int]:
        """PTTL: like `ttl`, in milliseconds."""
        return read(as_integer, "PTTL", key)

    @method
    def scan(
        self, cursor: int = 0, *, match: Key | None = None, count: int | None = None, type: str | None = None
    ) -> Command[tuple[int, list[bytes]], tuple[int, list[str]]]:
        """SCAN: return one page of keys. A client's `scan_iter` iterates over all pages.

        Args:
            cursor: 0 to start, or the cursor from the previous call.
            match: Return only keys that match this glob pattern, such as ``user:*``.
            count: The approximate number of keys to examine.
            type: Return only keys of this type.

        Returns:
            The next cursor, which is 0 at the end, and the keys found.
        """
        return read(as_page, "SCAN", cursor, *scan_options(match, count, type))


def given(condition: Condition | None) -> list[Value]:
    """Return `condition` as a list of zero or one arguments."""
    return [] if condition is None else [condition]
