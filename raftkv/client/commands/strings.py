"""String commands. See https://redis.io/docs/latest/commands/?group=string."""

from collections.abc import Iterable, Mapping
from datetime import timedelta
from typing import cast

from raftkv.client.command import (
    Command,
    Key,
    Kind,
    Value,
    about_node,
    encode,
    in_milliseconds,
    listed,
    method,
    of_each_key,
    read,
    write,
)
from raftkv.client.replies import as_done, as_float, as_integer, as_string_or_none, as_strings_or_none
from raftkv.errors import InvalidRequest


def _expiry(
    ex: int | timedelta | None, px: int | timedelta | None, exat: int | None, pxat: int | None, keep_ttl: bool
) -> list[Value]:
    """Return the expiry options of SET."""
    given: list[Value] = ["KEEPTTL"] if keep_ttl else []
    for name, amount in (("EX", ex), ("PX", px), ("EXAT", exat), ("PXAT", pxat)):
        if amount is not None:
            relative = isinstance(amount, timedelta) and name in ("EX", "PX")
            given += ["PX", in_milliseconds(amount)] if relative else [name, cast("int", amount)]
    return given


class StringCommands:
    """String and counter commands, such as GET, SET and INCR."""

    @method
    def get(self, key: Key) -> Command[bytes | None, str | None]:
        """GET: return the value of `key`, or None.

        Raises:
            ReplyError: The key holds another type (WRONGTYPE).
        """
        return read(as_string_or_none, "GET", key)

    @method
    def set(
        self,
        key: Key,
        value: Value,
        *,
        ex: int | timedelta | None = None,
        px: int | timedelta | None = None,
        exat: int | None = None,
        pxat: int | None = None,
        keep_ttl: bool = False,
        nx: bool = False,
        xx: bool = False,
        keepttl: bool = False,
    ) -> Command[bool, bool]:
        """SET: store `value` under `key`, replacing a value of any type.

        Args:
            key: The key.
            value: The value.
            ex: Expire after this many seconds, or a `timedelta`.
            px: Expire after this many milliseconds, or a `timedelta`.
            exat: Expire at this Unix time in seconds.
            pxat: Expire at this Unix time in milliseconds.
            keep_ttl: Keep the key's current expiry.
            nx: Store only if the key does not exist.
            xx: Store only if the key exists.
            keepttl: The same as `keep_ttl`, as redis-py spells it.

        Returns:
            False if `nx` or `xx` prevented the write, otherwise True.

        Raises:
            ReplyError: The options conflict, or a time is out of range.
        """
        condition = ["NX"] * nx + ["XX"] * xx
        return write(as_done, "SET", key, value, *condition, *_expiry(ex, px, exat, pxat, keep_ttl or keepttl))

    @method
    def setex(self, key: Key, time: int | timedelta, value: Value) -> Command[bool, bool]:
        """SET EX: store `value` for `time` seconds, and return True."""
        return write(as_done, "SET", key, value, "PX" if isinstance(time, timedelta) else "EX", in_milliseconds(time))

    @method
    def psetex(self, key: Key, time_ms: int | timedelta, value: Value) -> Command[bool, bool]:
        """SET PX: like `setex`, in milliseconds."""
        return write(as_done, "SET", key, value, "PX", in_milliseconds(time_ms))

    @method
    def setnx(self, key: Key, value: Value) -> Command[bool, bool]:
        """SET NX: store `value` only if `key` does not exist. Return whether it was stored."""
        return write(as_done, "SET", key, value, "NX")

    @method
    def getset(self, key: Key, value: Value) -> Command[bytes | None, str | None]:
        """SET GET: store `value` without an expiry and return the previous value, or None.

        Raises:
            ReplyError: The key holds another type (WRONGTYPE). Nothing was stored.
        """
        return write(as_string_or_none, "SET", key, value, "GET")

    @method
    def getdel(self, key: Key) -> Command[bytes | None, str | None]:
        """GETDEL: delete `key` and return its value, or None.

        Raises:
            ReplyError: The key holds another type (WRONGTYPE).
        """
        return write(as_string_or_none, "GETDEL", key)

    @method
    def mget(self, *keys: Key | Iterable[Key]) -> Command[list[bytes | None], list[str | None]]:
        """MGET: return the values of `keys` in order, with None for keys that are missing or not strings.

        In a sharded cluster, keys of different slots are not read atomically.
        """
        names = [name for one in keys for name in (listed(one) if isinstance(one, Iterable) else [one])]
        if keys and not names:  # the node would refuse an empty list
            return about_node(lambda _: [], "PING")
        return of_each_key(Kind.READ, as_strings_or_none, "MGET", names)

    @method
    def mset(self, values: Mapping[str, Value] | Mapping[bytes, Value]) -> Command[bool, bool]:
        """MSET: store all the keys and values in `values` atomically, and return True.

        Raises:
            InvalidRequest: `values` is empty.
        """
        if not values:
            raise InvalidRequest("mset was given nothing to store")
        return write(as_done, "MSET", *(part for pair in values.items() for part in pair))

    @method
    def append(self, key: Key, value: Value) -> Command[int, int]:
        """APPEND: append `value` to the string, creating it if necessary. Return the new length in bytes.

        Raises:
            ReplyError: The key holds another type (WRONGTYPE), or the result would be too long.
        """
        return write(as_integer, "APPEND", key, value)

    @method
    def strlen(self, key: Key) -> Command[int, int]:
        """STRLEN: return the length of the string in bytes, or 0 if the key is missing.

        Raises:
            ReplyError: The key holds another type (WRONGTYPE).
        """
        return read(as_integer, "STRLEN", key)

    @method
    def incr(self, key: Key, amount: int = 1) -> Command[int, int]:
        """INCR: add `amount` to the integer in `key` and return the result. A missing key counts as 0.

        Raises:
            ReplyError: The value or the result is not a 64-bit integer.
        """
        return write(as_integer, "INCR", key) if encode(amount) == b"1" else write(as_integer, "INCRBY", key, amount)

    @method
    def incr_by(self, key: Key, amount: int) -> Command[int, int]:
        """INCRBY: add `amount` to the integer in `key` and return the result.

        Raises:
            ReplyError: The value or the result is not a 64-bit integer.
        """
        return write(as_integer, "INCRBY", key, amount)

    @method
    def incr_by_float(self, key: Key, amount: float) -> Command[float, float]:
        """INCRBYFLOAT: add `amount` to the number in `key` and return the result.

        Raises:
            ReplyError: The value is not a number, or the result is not finite.
        """
        return write(as_float, "INCRBYFLOAT", key, amount)

    @method
    def decr(self, key: Key, amount: int = 1) -> Command[int, int]:
        """DECR: subtract `amount` from the integer in `key` and return the result. See `incr` for errors."""
        return write(as_integer, "DECR", key) if encode(amount) == b"1" else write(as_integer, "DECRBY", key, amount)

    @method
    def decr_by(self, key: Key, amount: int) -> Command[int, int]:
        """DECRBY: subtract `amount` from the integer in `key` and return the result. See `incr_by` for errors."""
        return write(as_integer, "DECRBY", key, amount)

    @method
    def incrby(self, key: Key, amount: int = 1) -> Command[int, int]:
        """INCRBY: `incr_by` as redis-py spells it."""
        return write(as_integer, "INCRBY", key, amount)

    @method
    def decrby(self, key: Key, amount: int = 1) -> Command[int, int]:
        """DECRBY: `decr_by` as redis-py spells it."""
        return write(as_integer, "DECRBY", key, amount)

    @method
    def incrbyfloat(self, key: Key, amount: float = 1) -> Command[float, float]:
        """INCRBYFLOAT: `incr_by_float` as redis-py spells it."""
        return write(as_float, "INCRBYFLOAT", key, amount)
