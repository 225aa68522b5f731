"""Hash commands, with redis-py's names and arguments. See https://redis.io/docs/latest/commands/?group=hash."""

from collections.abc import Iterable, Mapping
from datetime import timedelta

from raftkv.client.command import Command, Key, Value, in_milliseconds, listed, method, read, scan_options, write
from raftkv.client.commands.generic import Condition, given
from raftkv.client.replies import (
    as_done,
    as_flag,
    as_float,
    as_integer,
    as_integers,
    as_map,
    as_map_page,
    as_page,
    as_pairs,
    as_string_or_none,
    as_strings,
    as_strings_or_none,
)
from raftkv.errors import InvalidRequest


class HashCommands:
    """Hash commands. Each raises `ReplyError` (WRONGTYPE), without effect, if the key holds another type."""

    @method
    def hset(
        self,
        key: Key,
        field: Key | None = None,
        value: Value | None = None,
        mapping: Mapping[str, Value] | Mapping[bytes, Value] | None = None,
    ) -> Command[int, int]:
        """HSET: set `field` to `value`, and all items of `mapping`. Return the number of new fields.

        Raises:
            InvalidRequest: There is nothing to set, or only one of `field` and `value` was given.
        """
        if (field is None) != (value is None):
            raise InvalidRequest("hset was given a field without a value, or a value without a field")
        pairs: list[Value] = [] if field is None or value is None else [field, value]
        pairs += [part for pair in (mapping or {}).items() for part in pair]
        if not pairs:
            raise InvalidRequest("hset was given nothing to store")
        return write(as_integer, "HSET", key, *pairs)

    @method
    def hsetnx(self, key: Key, field: Key, value: Value) -> Command[bool, bool]:
        """HSETNX: set `field` only if it does not exist. Return whether it was set."""
        return write(as_flag, "HSETNX", key, field, value)

    @method
    def hget(self, key: Key, field: Key) -> Command[bytes | None, str | None]:
        """HGET: return the value of `field`, or None."""
        return read(as_string_or_none, "HGET", key, field)

    @method
    def hmget(self, key: Key, fields: Key | Iterable[Key], *more: Key) -> Command[list[bytes | None], list[str | None]]:
        """HMGET: return the values of `fields` in order, with None for missing fields."""
        return read(as_strings_or_none, "HMGET", key, *listed(fields), *more)

    @method
    def hgetall(self, key: Key) -> Command[dict[bytes, bytes], dict[str, str]]:
        """HGETALL: return all fields and values, or an empty dict if the key is missing."""
        return read(as_map, "HGETALL", key)

    @method
    def hdel(self, key: Key, *fields: Key) -> Command[int, int]:
        """HDEL: delete `fields` and return how many existed."""
        return write(as_integer, "HDEL", key, *fields)

    @method
    def hexists(self, key: Key, field: Key) -> Command[bool, bool]:
        """HEXISTS: return whether `field` exists."""
        return read(as_flag, "HEXISTS", key, field)

    @method
    def hkeys(self, key: Key) -> Command[list[bytes], list[str]]:
        """HKEYS: return all field names."""
        return read(as_strings, "HKEYS", key)

    @method
    def hvals(self, key: Key) -> Command[list[bytes], list[str]]:
        """HVALS: return all values."""
        return read(as_strings, "HVALS", key)

    @method
    def hlen(self, key: Key) -> Command[int, int]:
        """HLEN: return the number of fields."""
        return read(as_integer, "HLEN", key)

    @method
    def hstrlen(self, key: Key, field: Key) -> Command[int, int]:
        """HSTRLEN: return the length of the value of `field` in bytes, or 0 if it is missing."""
        return read(as_integer, "HSTRLEN", key, field)

    @method
    def hincrby(self, key: Key, field: Key, amount: int = 1) -> Command[int, int]:
        """HINCRBY: add `amount` to the integer in `field` and return the result. A missing field counts as 0.

        Raises:
            ReplyError: The value or the result is not a 64-bit integer.
        """
        return write(as_integer, "HINCRBY", key, field, amount)

    @method
    def hincrbyfloat(self, key: Key, field: Key, amount: float = 1.0) -> Command[float, float]:
        """HINCRBYFLOAT: add `amount` to the number in `field` and return the result.

        Raises:
            ReplyError: The value is not a number, or the result is not finite.
        """
        return write(as_float, "HINCRBYFLOAT", key, field, amount)

    @method
    def hexpire(
        self, key: Key, seconds: int | timedelta, *fields: Key, condition: Condition | None = None
    ) -> Command[list[int], list[int]]:
        """HEXPIRE: expire `fields` in `seconds`. Zero deletes them.

        Returns:
            For each field: 1 if the expiry was set, 2 if the field was deleted, 0 if `condition` was not met, or -2 if
                the field is missing.
        """
        name = "HPEXPIRE" if isinstance(seconds, timedelta) else "HEXPIRE"
        amount = in_milliseconds(seconds) if isinstance(seconds, timedelta) else seconds
        return write(as_integers, name, key, amount, *given(condition), "FIELDS", len(fields), *fields)

    @method
    def hpexpire(
        self, key: Key, milliseconds: int | timedelta, *fields: Key, condition: Condition | None = None
    ) -> Command[list[int], list[int]]:
        """HPEXPIRE: like `hexpire`, in milliseconds."""
        amount = in_milliseconds(milliseconds)
        return write(as_integers, "HPEXPIRE", key, amount, *given(condition), "FIELDS", len(fields), *fields)

    @method
    def hexpireat(
        self, key: Key, seconds: int, *fields: Key, condition: Condition | None = None
    ) -> Command[list[int], list[int]]:
        """HEXPIREAT: like `hexpire`, with a Unix time in seconds."""
        return write(as_integers, "HEXPIREAT", key, seconds, *given(condition), "FIELDS", len(fields), *fields)

    @method
    def hpersist(self, key: Key, *fields: Key) -> Command[list[int], list[int]]:
        """HPERSIST: remove the expiry of `fields`. Return for each: 1 if removed, -1 if it had none, -2 if missing."""
        return write(as_integers, "HPERSIST", key, "FIELDS", len(fields), *fields)

    @method
    def httl(self, key: Key, *fields: Key) -> Command[list[int], list[int]]:
        """HTTL: return the seconds left for each field, rounded up: -1 if it has no expiry, -2 if it is missing."""
        return read(as_integers, "HTTL", key, "FIELDS", len(fields), *fields)

    @method
    def hpttl(self, key: Key, *fields: Key) -> Command[list[int], list[int]]:
        """HPTTL: like `httl`, in milliseconds."""
        return read(as_integers, "HPTTL", key, "FIELDS", len(fields), *fields)

    @method
    def hrandfield(self, key: Key) -> Command[bytes | None, str | None]:
        """HRANDFIELD: return a random field name, or None if the key is missing."""
        return read(as_string_or_none, "HRANDFIELD", key)

    @method
    def hrandfields(self, key: Key, count: int) -> Command[list[tuple[bytes, bytes]], list[tuple[str, str]]]:
        """HRANDFIELD WITHVALUES: return up to `count` distinct random (field, value) pairs.

        A negative `count` returns exactly ``-count`` pairs, which may repeat.
        """
        return read(as_pairs, "HRANDFIELD", key, count, "WITHVALUES")

    @method
    def hscan(
        self, key: Key, cursor: int = 0, *, match: Key | None = None, count: int | None = None
    ) -> Command[tuple[int, dict[bytes, bytes]], tuple[int, dict[str, str]]]:
        """HSCAN: return one page of fields and values.

        Args:
            key: The hash.
            cursor: 0 to start, or the cursor from the previous call.
            match: Return only fields that match this glob pattern.
            count: The approximate number of fields to examine.

        Returns:
            The next cursor, which is 0 at the end, and the fields found.
        """
        return read(as_map_page, "HSCAN", key, cursor, *scan_options(match, count))

    @method
    def hscan_no_values(
        self, key: Key, cursor: int = 0, *, match: Key | None = None, count: int | None = None
    ) -> Command[tuple[int, list[bytes]], tuple[int, list[str]]]:
        """HSCAN NOVALUES: like `hscan`, but return only the names of the fields."""
        return read(as_page, "HSCAN", key, cursor, *scan_options(match, count), "NOVALUES")

    @method
    def hmset(self, key: Key, mapping: Mapping[str, Value] | Mapping[bytes, Value]) -> Command[bool, bool]:
        """HMSET: set all items of `mapping` and return True. Use `hset` to learn how many fields are new.

        Raises:
            InvalidRequest: `mapping` is empty.
        """
        if not mapping:
            raise InvalidRequest("hmset was given nothing to store")
        return write(as_done, "HMSET", key, *(part for pair in mapping.items() for part in pair))
