"""List commands. See https://redis.io/docs/latest/commands/?group=list.

Names and arguments follow redis-py, except that each method has one return type: `lpop` returns one element and
`lpop_many` a list.
"""

from collections.abc import Iterable
from typing import Literal

from raftkv.client.command import Command, Key, Value, blocking, listed, method, read, write
from raftkv.client.replies import (
    as_done,
    as_integer,
    as_integer_or_none,
    as_popped,
    as_string_or_none,
    as_strings,
    as_strings_if_any,
)

End = Literal["LEFT", "RIGHT"]
"""An end of a list."""


class ListCommands:
    """List commands. Each raises `ReplyError` (WRONGTYPE), without effect, if a key holds another type."""

    @method
    def lpush(self, key: Key, *values: Value) -> Command[int, int]:
        """LPUSH: insert `values` at the head, one after another, and return the new length."""
        return write(as_integer, "LPUSH", key, *values)

    @method
    def rpush(self, key: Key, *values: Value) -> Command[int, int]:
        """RPUSH: append `values` at the tail and return the new length."""
        return write(as_integer, "RPUSH", key, *values)

    @method
    def lpushx(self, key: Key, *values: Value) -> Command[int, int]:
        """LPUSHX: like `lpush`, but do nothing and return 0 if the list does not exist."""
        return write(as_integer, "LPUSHX", key, *values)

    @method
    def rpushx(self, key: Key, *values: Value) -> Command[int, int]:
        """RPUSHX: like `rpush`, but do nothing and return 0 if the list does not exist."""
        return write(as_integer, "RPUSHX", key, *values)

    @method
    def lpop(self, key: Key) -> Command[bytes | None, str | None]:
        """LPOP: remove and return the first element, or None if the list is empty."""
        return write(as_string_or_none, "LPOP", key)

    @method
    def rpop(self, key: Key) -> Command[bytes | None, str | None]:
        """RPOP: remove and return the last element, or None if the list is empty."""
        return write(as_string_or_none, "RPOP", key)

    @method
    def lpop_many(self, key: Key, count: int) -> Command[list[bytes], list[str]]:
        """LPOP with a count: remove and return up to `count` elements from the head."""
        return write(as_strings_if_any, "LPOP", key, count)

    @method
    def rpop_many(self, key: Key, count: int) -> Command[list[bytes], list[str]]:
        """RPOP with a count: remove and return up to `count` elements from the tail, last element first."""
        return write(as_strings_if_any, "RPOP", key, count)

    @method
    def llen(self, key: Key) -> Command[int, int]:
        """LLEN: return the length of the list."""
        return read(as_integer, "LLEN", key)

    @method
    def lrange(self, key: Key, start: int, end: int) -> Command[list[bytes], list[str]]:
        """LRANGE: return the elements from `start` to `end` inclusive. Negative indexes count from the tail."""
        return read(as_strings, "LRANGE", key, start, end)

    @method
    def lindex(self, key: Key, index: int) -> Command[bytes | None, str | None]:
        """LINDEX: return the element at `index`, or None."""
        return read(as_string_or_none, "LINDEX", key, index)

    @method
    def lset(self, key: Key, index: int, value: Value) -> Command[bool, bool]:
        """LSET: replace the element at `index` and return True.

        Raises:
            ReplyError: The list does not exist or `index` is out of range.
        """
        return write(as_done, "LSET", key, index, value)

    @method
    def lrem(self, key: Key, count: int, value: Value) -> Command[int, int]:
        """LREM: remove elements equal to `value` and return how many were removed.

        A positive `count` removes up to that many from the head, a negative one from the tail, and 0 removes all.
        """
        return write(as_integer, "LREM", key, count, value)

    @method
    def ltrim(self, key: Key, start: int, end: int) -> Command[bool, bool]:
        """LTRIM: keep only the elements from `start` to `end`, indexed as in `lrange`. Return True."""
        return write(as_done, "LTRIM", key, start, end)

    @method
    def linsert(self, key: Key, where: Literal["BEFORE", "AFTER"], pivot: Value, value: Value) -> Command[int, int]:
        """LINSERT: insert `value` before or after the first element equal to `pivot`.

        Returns:
            The new length, -1 if `pivot` was not found, or 0 if the list does not exist.
        """
        return write(as_integer, "LINSERT", key, where, pivot, value)

    @method
    def lpos(self, key: Key, value: Value, *, rank: int = 1, maxlen: int = 0) -> Command[int | None, int | None]:
        """LPOS: return the index of `value`, or None.

        Args:
            key: The list.
            value: The element to find.
            rank: Which match to return. A negative rank searches from the tail.
            maxlen: The maximum number of elements to compare, or 0 for no limit.
        """
        return read(as_integer_or_none, "LPOS", key, value, "RANK", rank, "MAXLEN", maxlen)

    @method
    def lmove(
        self, source: Key, target: Key, src: End = "LEFT", dest: End = "RIGHT"
    ) -> Command[bytes | None, str | None]:
        """LMOVE: move an element from the `src` end of `source` to the `dest` end of `target`.

        Returns:
            The element, or None if `source` is empty.
        """
        return write(as_string_or_none, "LMOVE", source, target, src, dest)

    @method
    def blpop(
        self, keys: Key | Iterable[Key], timeout: float
    ) -> Command[tuple[bytes, bytes] | None, tuple[str, str] | None]:
        """BLPOP: pop the head of the first non-empty list, waiting for an element if necessary.

        Inside a transaction it does not wait.

        Args:
            keys: One list or several.
            timeout: Seconds to wait, from 0.001 to 86,400. This time is added to the call's own timeout.

        Returns:
            (key, element), or None on timeout.

        Raises:
            Uncertain: An element may have been popped. If so, it is lost.
            InvalidRequest: `timeout` is out of range. To wait indefinitely, call this in a loop.
        """
        return blocking(as_popped, timeout, "BLPOP", *listed(keys))

    @method
    def brpop(
        self, keys: Key | Iterable[Key], timeout: float
    ) -> Command[tuple[bytes, bytes] | None, tuple[str, str] | None]:
        """BRPOP: like `blpop`, but pop from the tail."""
        return blocking(as_popped, timeout, "BRPOP", *listed(keys))

    @method
    def blmove(
        self, source: Key, target: Key, timeout: float, src: End = "LEFT", dest: End = "RIGHT"
    ) -> Command[bytes | None, str | None]:
        """BLMOVE: like `lmove`, but wait up to `timeout` seconds for an element, as `blpop` does.

        After `Uncertain`, the element is in one of the two lists, so it is never lost.
        """
        return blocking(as_string_or_none, timeout, "BLMOVE", source, target, src, dest)
