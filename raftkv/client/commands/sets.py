"""Set commands. See https://redis.io/docs/latest/commands/?group=set.

Names follow redis-py, except that each method has one return type: `spop` returns one member and `spop_many` a set.
"""

from collections.abc import Iterable

from raftkv.client.command import Command, Key, Value, all_listed, listed, method, read, scan_options, write
from raftkv.client.replies import as_flag, as_flags, as_integer, as_page, as_set, as_string_or_none, as_strings


class SetCommands:
    """Set commands. Each raises `ReplyError` (WRONGTYPE), without effect, if a key holds another type."""

    @method
    def sadd(self, key: Key, *members: Value) -> Command[int, int]:
        """SADD: add `members` and return how many are new."""
        return write(as_integer, "SADD", key, *members)

    @method
    def srem(self, key: Key, *members: Value) -> Command[int, int]:
        """SREM: remove `members` and return how many existed."""
        return write(as_integer, "SREM", key, *members)

    @method
    def smembers(self, key: Key) -> Command[set[bytes], set[str]]:
        """SMEMBERS: return all members, or an empty set if the key is missing."""
        return read(as_set, "SMEMBERS", key)

    @method
    def sismember(self, key: Key, member: Value) -> Command[bool, bool]:
        """SISMEMBER: return whether `member` is in the set."""
        return read(as_flag, "SISMEMBER", key, member)

    @method
    def smismember(self, key: Key, members: Key | Iterable[Value]) -> Command[list[bool], list[bool]]:
        """SMISMEMBER: return, for each of `members`, whether it is in the set."""
        return read(as_flags, "SMISMEMBER", key, *listed(members))

    @method
    def scard(self, key: Key) -> Command[int, int]:
        """SCARD: return the number of members."""
        return read(as_integer, "SCARD", key)

    @method
    def spop(self, key: Key) -> Command[bytes | None, str | None]:
        """SPOP: remove and return a random member, or None if the set is empty."""
        return write(as_string_or_none, "SPOP", key)

    @method
    def spop_many(self, key: Key, count: int) -> Command[set[bytes], set[str]]:
        """SPOP with a count: remove and return up to `count` random members."""
        return write(as_set, "SPOP", key, count)

    @method
    def srandmember(self, key: Key) -> Command[bytes | None, str | None]:
        """SRANDMEMBER: return a random member without removing it, or None if the set is empty."""
        return read(as_string_or_none, "SRANDMEMBER", key)

    @method
    def srandmembers(self, key: Key, count: int) -> Command[list[bytes], list[str]]:
        """SRANDMEMBER with a count: return up to `count` distinct random members.

        A negative `count` returns exactly ``-count`` members, which may repeat.
        """
        return read(as_strings, "SRANDMEMBER", key, count)

    @method
    def smove(self, source: Key, target: Key, member: Value) -> Command[bool, bool]:
        """SMOVE: move `member` from `source` to `target`. Return whether it was in `source`."""
        return write(as_flag, "SMOVE", source, target, member)

    @method
    def sinter(self, *keys: Key | Iterable[Key]) -> Command[set[bytes], set[str]]:
        """SINTER: return the intersection of the sets."""
        return read(as_set, "SINTER", *all_listed(keys))

    @method
    def sunion(self, *keys: Key | Iterable[Key]) -> Command[set[bytes], set[str]]:
        """SUNION: return the union of the sets."""
        return read(as_set, "SUNION", *all_listed(keys))

    @method
    def sdiff(self, *keys: Key | Iterable[Key]) -> Command[set[bytes], set[str]]:
        """SDIFF: return the members of the first set that are in none of the others."""
        return read(as_set, "SDIFF", *all_listed(keys))

    @method
    def sinterstore(self, target: Key, keys: Key | Iterable[Key]) -> Command[int, int]:
        """SINTERSTORE: overwrite `target` with the intersection of `keys` and return its size."""
        return write(as_integer, "SINTERSTORE", target, *listed(keys))

    @method
    def sunionstore(self, target: Key, keys: Key | Iterable[Key]) -> Command[int, int]:
        """SUNIONSTORE: overwrite `target` with the union of `keys` and return its size."""
        return write(as_integer, "SUNIONSTORE", target, *listed(keys))

    @method
    def sdiffstore(self, target: Key, keys: Key | Iterable[Key]) -> Command[int, int]:
        """SDIFFSTORE: overwrite `target` with the result of `sdiff` and return its size."""
        return write(as_integer, "SDIFFSTORE", target, *listed(keys))

    @method
    def sintercard(self, keys: Key | Iterable[Key], limit: int = 0) -> Command[int, int]:
        """SINTERCARD: return the size of the intersection. Stop counting at `limit`, unless it is 0."""
        names = listed(keys)
        return read(as_integer, "SINTERCARD", len(names), *names, "LIMIT", limit)

    @method
    def sscan(
        self, key: Key, cursor: int = 0, *, match: Key | None = None, count: int | None = None
    ) -> Command[tuple[int, list[bytes]], tuple[int, list[str]]]:
        """SSCAN: return the next cursor and one page of members. See `scan` for the arguments."""
        return read(as_page, "SSCAN", key, cursor, *scan_options(match, count))
