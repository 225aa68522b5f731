"""Sorted set commands. See https://redis.io/docs/latest/commands/?group=sorted-set.

Names follow redis-py, except that each method has one return type: `zrange` returns members and `zrange_with_scores`
returns pairs.
"""

from collections.abc import Iterable, Mapping

from raftkv.client.command import Command, Key, Value, blocking, listed, method, read, scan_options, write
from raftkv.client.replies import (
    as_float,
    as_float_or_none,
    as_floats_or_none,
    as_integer,
    as_integer_or_none,
    as_rank_and_score,
    as_scored,
    as_scored_page,
    as_scored_pop,
    as_strings,
)
from raftkv.errors import InvalidRequest

Scored = Mapping[str, float] | Mapping[bytes, float]


def _limit(start: int | None, num: int | None) -> list[Value]:
    if (start is None) != (num is None):
        raise InvalidRequest("start and num must be given together")
    return [] if start is None or num is None else ["LIMIT", start, num]


def _sources(keys: Key | Iterable[Key] | Scored) -> list[Value]:
    """Return the key count, keys and optional WEIGHTS for ZUNIONSTORE and ZINTERSTORE."""
    names = listed(keys)
    weights: list[Value] = ["WEIGHTS", *keys.values()] if isinstance(keys, Mapping) else []
    return [len(names), *names, *weights]


class SortedSetCommands:
    """Sorted set commands. Each raises `ReplyError` (WRONGTYPE), without effect, if a key holds another type.

    A score bound is a number or a string in Redis syntax: ``"-inf"``, ``"+inf"``, or ``"(1.5"`` to exclude 1.5.
    """

    @method
    def zadd(
        self,
        key: Key,
        mapping: Scored,
        *,
        nx: bool = False,
        xx: bool = False,
        gt: bool = False,
        lt: bool = False,
        ch: bool = False,
    ) -> Command[int, int]:
        """ZADD: add members or update their scores.

        Args:
            key: The sorted set.
            mapping: Scores by member, at least one.
            nx: Only add new members.
            xx: Only update existing members.
            gt: Update an existing member only if its score increases.
            lt: Update an existing member only if its score decreases.
            ch: Also count members whose score changed.

        Returns:
            The number of members added, or with `ch`, added or changed.

        Raises:
            InvalidRequest: `mapping` is empty.
            ReplyError: The options conflict, or a score is not a number.
        """
        if not mapping:
            raise InvalidRequest("zadd was given nothing to add")
        options = [name for name, given in (("NX", nx), ("XX", xx), ("GT", gt), ("LT", lt), ("CH", ch)) if given]
        return write(
            as_integer, "ZADD", key, *options, *(part for member, score in mapping.items() for part in (score, member))
        )

    @method
    def zincrby(self, key: Key, amount: float, member: Value) -> Command[float, float]:
        """ZINCRBY: add `amount` to the score of `member` and return the result. A missing member starts at 0."""
        return write(as_float, "ZINCRBY", key, amount, member)

    @method
    def zrem(self, key: Key, *members: Value) -> Command[int, int]:
        """ZREM: remove `members` and return how many existed."""
        return write(as_integer, "ZREM", key, *members)

    @method
    def zcard(self, key: Key) -> Command[int, int]:
        """ZCARD: return the number of members."""
        return read(as_integer, "ZCARD", key)

    @method
    def zscore(self, key: Key, member: Value) -> Command[float | None, float | None]:
        """ZSCORE: return the score of `member`, or None."""
        return read(as_float_or_none, "ZSCORE", key, member)

    @method
    def zmscore(self, key: Key, members: Key | Iterable[Value]) -> Command[list[float | None], list[float | None]]:
        """ZMSCORE: return the scores of `members` in order, with None for missing members."""
        return read(as_floats_or_none, "ZMSCORE", key, *listed(members))

    @method
    def zrank(self, key: Key, member: Value) -> Command[int | None, int | None]:
        """ZRANK: return the 0-based rank of `member` by ascending score, or None if it is missing."""
        return read(as_integer_or_none, "ZRANK", key, member)

    @method
    def zrevrank(self, key: Key, member: Value) -> Command[int | None, int | None]:
        """ZREVRANK: return the 0-based rank of `member` by descending score, or None if it is missing."""
        return read(as_integer_or_none, "ZREVRANK", key, member)

    @method
    def zrank_with_score(self, key: Key, member: Value) -> Command[tuple[int, float] | None, tuple[int, float] | None]:
        """ZRANK WITHSCORE: like `zrank`, but return (rank, score)."""
        return read(as_rank_and_score, "ZRANK", key, member, "WITHSCORE")

    @method
    def zrevrank_with_score(
        self, key: Key, member: Value
    ) -> Command[tuple[int, float] | None, tuple[int, float] | None]:
        """ZREVRANK WITHSCORE: like `zrevrank`, but return (rank, score)."""
        return read(as_rank_and_score, "ZREVRANK", key, member, "WITHSCORE")

    @method
    def zcount(self, key: Key, min: Value, max: Value) -> Command[int, int]:
        """ZCOUNT: return the number of members with a score from `min` to `max`."""
        return read(as_integer, "ZCOUNT", key, min, max)

    @method
    def zlexcount(self, key: Key, min: Value, max: Value) -> Command[int, int]:
        """ZLEXCOUNT: return the number of members from `min` to `max` in byte order. All scores must be equal.

        A bound is ``"[a"`` (inclusive), ``"(a"`` (exclusive), ``"-"`` or ``"+"``.
        """
        return read(as_integer, "ZLEXCOUNT", key, min, max)

    @method
    def zrange(self, key: Key, start: int, end: int, *, desc: bool = False) -> Command[list[bytes], list[str]]:
        """ZRANGE: return the members from rank `start` to `end` inclusive.

        Negative ranks count from the end. With `desc`, the highest score comes first.
        """
        return read(as_strings, "ZRANGE", key, start, end, *["REV"] * desc)

    @method
    def zrevrange(self, key: Key, start: int, end: int) -> Command[list[bytes], list[str]]:
        """ZRANGE REV: like `zrange`, with the highest score first."""
        return read(as_strings, "ZRANGE", key, start, end, "REV")

    @method
    def zrange_with_scores(
        self, key: Key, start: int, end: int, *, desc: bool = False
    ) -> Command[list[tuple[bytes, float]], list[tuple[str, float]]]:
        """ZRANGE WITHSCORES: like `zrange`, but return (member, score) pairs."""
        return read(as_scored, "ZRANGE", key, start, end, *["REV"] * desc, "WITHSCORES")

    @method
    def zrangebyscore(
        self, key: Key, min: Value, max: Value, *, start: int | None = None, num: int | None = None
    ) -> Command[list[bytes], list[str]]:
        """ZRANGEBYSCORE: return the members with a score from `min` to `max`.

        With `start` and `num`, skip `start` members and return at most `num`.
        """
        return read(as_strings, "ZRANGEBYSCORE", key, min, max, *_limit(start, num))

    @method
    def zrangebyscore_with_scores(
        self, key: Key, min: Value, max: Value, *, start: int | None = None, num: int | None = None
    ) -> Command[list[tuple[bytes, float]], list[tuple[str, float]]]:
        """ZRANGEBYSCORE WITHSCORES: like `zrangebyscore`, but return (member, score) pairs."""
        return read(as_scored, "ZRANGEBYSCORE", key, min, max, "WITHSCORES", *_limit(start, num))

    @method
    def zrevrangebyscore(
        self, key: Key, max: Value, min: Value, *, start: int | None = None, num: int | None = None
    ) -> Command[list[bytes], list[str]]:
        """ZREVRANGEBYSCORE: like `zrangebyscore`, with the highest score first."""
        return read(as_strings, "ZREVRANGEBYSCORE", key, max, min, *_limit(start, num))

    @method
    def zrangebylex(
        self, key: Key, min: Value, max: Value, *, start: int | None = None, num: int | None = None
    ) -> Command[list[bytes], list[str]]:
        """ZRANGEBYLEX: return the members from `min` to `max` in byte order. See `zlexcount` for the bounds."""
        return read(as_strings, "ZRANGEBYLEX", key, min, max, *_limit(start, num))

    @method
    def zpopmin(self, key: Key, count: int = 1) -> Command[list[tuple[bytes, float]], list[tuple[str, float]]]:
        """ZPOPMIN: remove and return up to `count` (member, score) pairs with the lowest scores."""
        return write(as_scored, "ZPOPMIN", key, count)

    @method
    def zpopmax(self, key: Key, count: int = 1) -> Command[list[tuple[bytes, float]], list[tuple[str, float]]]:
        """ZPOPMAX: remove and return up to `count` (member, score) pairs with the highest scores."""
        return write(as_scored, "ZPOPMAX", key, count)

    @method
    def bzpopmin(
        self, keys: Key | Iterable[Key], timeout: float
    ) -> Command[tuple[bytes, bytes, float] | None, tuple[str, str, float] | None]:
        """BZPOPMIN: pop the lowest-scored member of the first non-empty sorted set, waiting if necessary.

        Inside a transaction it does not wait.

        Args:
            keys: One sorted set or several.
            timeout: Seconds to wait, from 0.001 to 86,400. This time is added to the call's own timeout.

        Returns:
            (key, member, score), or None on timeout.

        Raises:
            Uncertain: A member may have been popped. If so, it is lost.
            InvalidRequest: `timeout` is out of range. To wait indefinitely, call this in a loop.
        """
        return blocking(as_scored_pop, timeout, "BZPOPMIN", *listed(keys))

    @method
    def bzpopmax(
        self, keys: Key | Iterable[Key], timeout: float
    ) -> Command[tuple[bytes, bytes, float] | None, tuple[str, str, float] | None]:
        """BZPOPMAX: like `bzpopmin`, but pop the highest-scored member."""
        return blocking(as_scored_pop, timeout, "BZPOPMAX", *listed(keys))

    @method
    def zremrangebyrank(self, key: Key, start: int, end: int) -> Command[int, int]:
        """ZREMRANGEBYRANK: remove the members from rank `start` to `end` inclusive and return their number."""
        return write(as_integer, "ZREMRANGEBYRANK", key, start, end)

    @method
    def zremrangebyscore(self, key: Key, min: Value, max: Value) -> Command[int, int]:
        """ZREMRANGEBYSCORE: remove the members with a score from `min` to `max` and return their number."""
        return write(as_integer, "ZREMRANGEBYSCORE", key, min, max)

    @method
    def zremrangebylex(self, key: Key, min: Value, max: Value) -> Command[int, int]:
        """ZREMRANGEBYLEX: remove the members that `zrangebylex` selects and return their number."""
        return write(as_integer, "ZREMRANGEBYLEX", key, min, max)

    @method
    def zunionstore(self, target: Key, keys: Key | Iterable[Key] | Scored) -> Command[int, int]:
        """ZUNIONSTORE: overwrite `target` with the union of `keys`, summing the scores, and return its size.

        If `keys` is a mapping, its values are weights that multiply the scores of each set.
        """
        return write(as_integer, "ZUNIONSTORE", target, *_sources(keys))

    @method
    def zinterstore(self, target: Key, keys: Key | Iterable[Key] | Scored) -> Command[int, int]:
        """ZINTERSTORE: like `zunionstore`, but store the intersection."""
        return write(as_integer, "ZINTERSTORE", target, *_sources(keys))

    @method
    def zdiffstore(self, target: Key, keys: Key | Iterable[Key]) -> Command[int, int]:
        """ZDIFFSTORE: overwrite `target` with the first sorted set minus the others, and return its size."""
        names = listed(keys)
        return write(as_integer, "ZDIFFSTORE", target, len(names), *names)

    @method
    def zscan(
        self, key: Key, cursor: int = 0, *, match: Key | None = None, count: int | None = None
    ) -> Command[tuple[int, list[tuple[bytes, float]]], tuple[int, list[tuple[str, float]]]]:
        """ZSCAN: return the next cursor and one page of (member, score) pairs. See `scan` for the arguments."""
        return read(as_scored_page, "ZSCAN", key, cursor, *scan_options(match, count))
