"""Positions as sorted set scores, distances between them, and the score ranges that cover an area.

The map is a grid of 2**26 by 2**26 cells, and a score interleaves the bits of a cell's column and row. A cell of a
coarser grid is therefore one range of scores. The constants, and the choice and order of the cells that a search
visits, are Redis's, because they show in the replies. All arithmetic is the same on every platform (`trigonometry`).
"""

from math import pi, sqrt
from typing import Final, NamedTuple

from raftkv.kv.algorithms.trigonometry import asin, cos, sin

MAX_LONGITUDE: Final = 180.0
MAX_LATITUDE: Final = 85.05112878
"""The edge of the Web Mercator projection."""

_BITS: Final = 26
_EARTH_RADIUS_M: Final = 6372797.560856
_HALF_EQUATOR_M: Final = 20037726.37
_RADIANS: Final = pi / 180
_BASE32: Final = b"0123456789bcdefghjkmnpqrstuvwxyz"
_NEIGHBOURS: Final = ((0, 0), (0, 1), (0, -1), (1, 0), (-1, 0), (1, 1), (-1, 1), (1, -1), (-1, -1))
"""Steps to the east and to the north."""


class Position(NamedTuple):
    """A place, in degrees."""

    longitude: float
    latitude: float


def score_at(position: Position) -> int:
    """Return the score of the cell that contains `position`."""
    return _interleave(*_cell(position, _BITS))


def position_of(score: float) -> Position:
    """Return the centre of the cell `score`. ZADD can store any score, so every score has a position on the map."""
    bits = format(int(score) % 2**64 if -(2**63) <= score < 2**64 else 0, "064b")
    return Position(_centre(int(bits[::2], 2), MAX_LONGITUDE), _centre(int(bits[1::2], 2), MAX_LATITUDE))


def standard_geohash(position: Position) -> bytes:
    """Return the 11-character geohash, whose grid reaches the poles. The last character is always 0."""
    bits = _interleave(_index(position.longitude, MAX_LONGITUDE, _BITS), _index(position.latitude, 90.0, _BITS))
    return bytes(_BASE32[bits >> shift & 31] for shift in range(47, 0, -5)) + b"0"


def distance_m(one: Position, other: Position) -> float:
    """Return the great-circle distance, by the haversine formula."""
    across = sin((other.longitude * _RADIANS - one.longitude * _RADIANS) / 2)
    if not across:
        return _meridian_distance_m(one, other)
    first, second = one.latitude * _RADIANS, other.latitude * _RADIANS
    along = sin((second - first) / 2)
    haversine = along * along + cos(first) * cos(second) * across * across
    return 2 * _EARTH_RADIUS_M * asin(sqrt(min(haversine, 1.0)))


class Area(NamedTuple):
    """A circle or a box around `centre`. Both half-lengths of a circle are its radius."""

    centre: Position
    half_width_m: float
    half_height_m: float
    is_box: bool

    def distance_if_inside(self, position: Position) -> float | None:
        """Return the distance in metres from the centre to `position`, or None if that is outside."""
        centre = self.centre
        if not self.is_box:
            distance = distance_m(centre, position)
            return distance if distance <= self.half_width_m else None
        if _meridian_distance_m(centre, position) > self.half_height_m:
            return None
        if distance_m(position, Position(centre.longitude, position.latitude)) > self.half_width_m:
            return None
        return distance_m(centre, position)

    def score_ranges(self) -> list[tuple[int, int]]:
        """Return up to nine half-open ranges that cover the area: the centre's cell, and the neighbours that matter."""
        width, height = self.half_width_m, self.half_height_m
        bits = _bits_for(sqrt(width * width + height * height) if self.is_box else width, self.centre.latitude)
        if bits > 1 and not self._fits_neighbours(bits):
            bits -= 1
        column, row = _cell(self.centre, bits)
        eastward, northward = {-1, 0, 1}, {-1, 0, 1}
        if bits > 1:
            west, east, south, north = self._bounds()
            eastward = _steps_needed(column, MAX_LONGITUDE, bits, west, east)
            northward = _steps_needed(row, MAX_LATITUDE, bits, south, north)
        cells = dict.fromkeys(
            _interleave(_moved(column, right, bits), _moved(row, up, bits))
            for right, up in _NEIGHBOURS
            if right in eastward and up in northward
        )
        shift = 2 * (_BITS - bits)
        return [(cell << shift, cell + 1 << shift) for cell in cells]

    def _fits_neighbours(self, bits: int) -> bool:
        west, east, south, north = self._bounds()
        column, row = _cell(self.centre, bits)
        return all(
            _edge(_moved(index, -1, bits), limit, bits) <= low
            and high <= _edge(_moved(index, 1, bits) + 1, limit, bits)
            for index, limit, low, high in ((column, MAX_LONGITUDE, west, east), (row, MAX_LATITUDE, south, north))
        )

    def _bounds(self) -> tuple[float, float, float, float]:
        """Return the western, eastern, southern and northern bounds. The area is widest at the edge nearest a pole."""
        longitude, latitude = self.centre
        height = self.half_height_m / _EARTH_RADIUS_M / _RADIANS
        poleward = latitude - height if latitude < 0 else latitude + height
        width = self.half_width_m / _EARTH_RADIUS_M / cos(poleward * _RADIANS) / _RADIANS
        return longitude - width, longitude + width, latitude - height, latitude + height


def _meridian_distance_m(one: Position, other: Position) -> float:
    return _EARTH_RADIUS_M * abs(other.latitude * _RADIANS - one.latitude * _RADIANS)


def _bits_for(radius_m: float, latitude: float) -> int:
    """Return the bits per axis of a grid whose cells are somewhat larger than `radius_m`. They narrow near the poles."""
    if not radius_m:
        return _BITS
    bits = -1 - (abs(latitude) > 66) - (abs(latitude) > 80)
    while radius_m < _HALF_EQUATOR_M and bits < _BITS:
        radius_m *= 2
        bits += 1
    return max(bits, 1)


def _steps_needed(index: int, limit: float, bits: int, low: float, high: float) -> set[int]:
    """Return the steps along one axis from cell `index` to the cells that the range from `low` to `high` reaches."""
    return {0, -(_edge(index, limit, bits) >= low), int(_edge(index + 1, limit, bits) <= high)}


def _cell(position: Position, bits: int) -> tuple[int, int]:
    return _index(position.longitude, MAX_LONGITUDE, bits), _index(position.latitude, MAX_LATITUDE, bits)


def _index(degrees: float, limit: float, bits: int) -> int:
    return int((degrees + limit) / (2 * limit) * (1 << bits))


def _edge(index: int, limit: float, bits: int) -> float:
    return index / (1 << bits) * (2 * limit) - limit


def _centre(index: int, limit: float) -> float:
    return min((_edge(index, limit, _BITS) + _edge(index + 1, limit, _BITS)) / 2, limit)


def _moved(index: int, step: int, bits: int) -> int:
    return (index + step) % (1 << bits) if step else index


def _interleave(column: int, row: int) -> int:
    """Alternate the bits of the two numbers. Reading binary digits in base 4 puts a zero before each."""
    return int(format(column, "b"), 4) << 1 | int(format(row, "b"), 4)
