"""Geospatial commands. See https://redis.io/docs/latest/commands/?group=geo.

Each method has one return type: `geosearch` returns members, and `geosearch_with_details` returns tuples.
"""

from collections.abc import Iterable, Mapping
from typing import Literal

from raftkv.client.command import Command, Key, Value, method, read, write
from raftkv.client.replies import (
    as_float_or_none,
    as_integer,
    as_places,
    as_positions,
    as_strings,
    as_strings_or_none,
)
from raftkv.errors import InvalidRequest

Position = tuple[float, float]
"""A longitude and a latitude, in degrees."""
Unit = Literal["m", "km", "ft", "mi"]
Order = Literal["ASC", "DESC"]


def _search(
    centre: Position | Value, within: float | tuple[float, float], unit: Unit, sort: Order | None, count: int | None
) -> Iterable[Value]:
    yield from ("FROMLONLAT", *centre) if isinstance(centre, tuple) else ("FROMMEMBER", centre)
    yield from ("BYBOX", *within, unit) if isinstance(within, tuple) else ("BYRADIUS", within, unit)
    if sort is not None:
        yield sort
    if count is not None:
        yield from ("COUNT", count)


class GeoCommands:
    """Commands on a sorted set whose scores are positions. A position is a (longitude, latitude) tuple."""

    @method
    def geoadd(
        self,
        key: Key,
        positions: Mapping[str, Position] | Mapping[bytes, Position],
        *,
        nx: bool = False,
        xx: bool = False,
        ch: bool = False,
    ) -> Command[int, int]:
        """GEOADD: add members or move them. The options and the result are those of `zadd`.

        Raises:
            InvalidRequest: `positions` is empty.
            ReplyError: A longitude is beyond 180 degrees, or a latitude beyond 85.05112878.
        """
        if not positions:
            raise InvalidRequest("geoadd was given nothing to add")
        args: list[Value] = [name for name, given in (("NX", nx), ("XX", xx), ("CH", ch)) if given]
        for member, (longitude, latitude) in positions.items():
            args += (longitude, latitude, member)
        return write(as_integer, "GEOADD", key, *args)

    @method
    def geopos(self, key: Key, *members: Value) -> Command[list[Position | None], list[Position | None]]:
        """GEOPOS: return the positions of `members`, to within half a metre, with None for missing members."""
        return read(as_positions, "GEOPOS", key, *members)

    @method
    def geohash(self, key: Key, *members: Value) -> Command[list[bytes | None], list[str | None]]:
        """GEOHASH: return the geohashes of `members`, with None for missing members."""
        return read(as_strings_or_none, "GEOHASH", key, *members)

    @method
    def geodist(self, key: Key, first: Value, second: Value, unit: Unit = "m") -> Command[float | None, float | None]:
        """GEODIST: return the distance between two members, or None if one is missing."""
        return read(as_float_or_none, "GEODIST", key, first, second, unit)

    @method
    def geosearch(
        self,
        key: Key,
        centre: Position | Value,
        within: float | tuple[float, float],
        unit: Unit = "m",
        *,
        sort: Order | None = None,
        count: int | None = None,
    ) -> Command[list[bytes], list[str]]:
        """GEOSEARCH: return the members inside a circle or a box.

        Args:
            key: The sorted set.
            centre: A position, or a member.
            within: The radius of a circle, or the (width, height) of a box.
            unit: The unit of `within` and of the distances.
            sort: Sort by the distance from `centre`.
            count: Return at most this many: the nearest, or with ``sort="DESC"`` the farthest.

        Raises:
            ReplyError: `centre` is neither a valid position nor a member of the set.
        """
        return read(as_strings, "GEOSEARCH", key, *_search(centre, within, unit, sort, count))

    @method
    def geosearch_with_details(
        self,
        key: Key,
        centre: Position | Value,
        within: float | tuple[float, float],
        unit: Unit = "m",
        *,
        sort: Order | None = None,
        count: int | None = None,
    ) -> Command[list[tuple[bytes, float, Position]], list[tuple[str, float, Position]]]:
        """GEOSEARCH WITHDIST WITHCOORD: like `geosearch`, but return (member, distance, position) tuples."""
        return read(as_places, "GEOSEARCH", key, *_search(centre, within, unit, sort, count), "WITHDIST", "WITHCOORD")

    @method
    def geosearchstore(
        self,
        destination: Key,
        key: Key,
        centre: Position | Value,
        within: float | tuple[float, float],
        unit: Unit = "m",
        *,
        sort: Order | None = None,
        count: int | None = None,
        storedist: bool = False,
    ) -> Command[int, int]:
        """GEOSEARCHSTORE: replace `destination` with the members that `geosearch` finds, and return their number.

        With `storedist`, their scores are distances instead of positions.
        """
        args = [*_search(centre, within, unit, sort, count), *(["STOREDIST"] if storedist else [])]
        return write(as_integer, "GEOSEARCHSTORE", destination, key, *args)
