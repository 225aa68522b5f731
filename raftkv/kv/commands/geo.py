"""Geospatial commands. A geospatial index is a sorted set whose scores are positions (`kv.algorithms.geohash`).

A search carries its arguments unparsed, because Redis checks the key, and looks up a member, between checking them.
"""

from collections.abc import Iterator, Sequence
from itertools import islice
from operator import attrgetter
from typing import ClassVar, Final, NamedTuple

from raftkv.kv.algorithms.floats import score
from raftkv.kv.algorithms.geohash import (
    MAX_LATITUDE,
    MAX_LONGITUDE,
    Area,
    Position,
    distance_m,
    position_of,
    score_at,
    standard_geohash,
)
from raftkv.kv.algorithms.sorting import sorted_in_runs
from raftkv.kv.arguments import SYNTAX_ERROR, integer, printable_text
from raftkv.kv.command import MAX_KEY_BYTES, Command, Read, Trait, Write
from raftkv.kv.commands.declaration import TWO_KEYS, Family
from raftkv.kv.commands.sorted_sets import AddMembers, parse_add_options
from raftkv.kv.key_access import READ, WRITE, KeyQuery, Keys
from raftkv.kv.key_events import EventClass, Events, Outcome
from raftkv.kv.replies import NO_ARRAY, Reply, fail
from raftkv.kv.state.keyspace import Changes, Keyspace
from raftkv.kv.types.collection import Collection
from raftkv.kv.types.zset import ByScore, range_elements, score_of, sorted_set, store_charged

FAMILY: Final = Family("geo")

_METRES: Final = {b"m": 1.0, b"km": 1000.0, b"ft": 0.3048, b"mi": 1609.34}

_STEPS_PER_PLACE: Final = 10
"""The work of decoding a position and measuring its distance."""
_STEPS_PER_SEARCH: Final = 50

_COORDINATES: Final = "Coordinates have 17 significant digits, not 17 decimals."
_STORED_DISTANCES: Final = "Stored distances may differ in their last digits."


def _position(longitude: bytes, latitude: bytes) -> Position:
    position = Position(score(longitude), score(latitude))
    if abs(position.longitude) > MAX_LONGITUDE or abs(position.latitude) > MAX_LATITUDE:
        fail(f"invalid longitude,latitude pair {position.longitude:f},{position.latitude:f}")
    return position


def _unit_m(name: bytes) -> float:
    return _METRES.get(name.lower()) or fail("unsupported unit provided. please use M, KM, FT, MI")


def _format_distance(distance: float) -> bytes:
    return b"%d.%04d" % divmod(round(distance * 10_000), 10_000)


def _positions(keys: Keyspace, key: bytes, members: Sequence[bytes]) -> list[Position | None]:
    keys.look_up(len(members))
    keys.work(_STEPS_PER_PLACE * len(members))
    found = sorted_set(keys, key)
    scores = (None if found is None else score_of(keys, found, member) for member in members)
    return [None if number is None else position_of(number) for number in scores]


# Members


class AddPlaces(AddMembers, frozen=True, array_like=True, gc=False, tag=700):
    """GEOADD, which is ZADD with the positions as scores."""

    logged_as: ClassVar[str] = "GEOADD"
    since_version: ClassVar[int] = 3


def _parse_geoadd(args: Sequence[bytes]) -> Command:
    start = 2
    while start < len(args) and args[start].upper() in (b"NX", b"XX", b"CH"):
        start += 1
    words, rest = {word.upper() for word in args[2:start]}, args[start:]
    if len(rest) % 3 or not rest or {b"NX", b"XX"} <= words:
        fail(SYNTAX_ERROR)
    scores = [float(score_at(position)) for position in map(_position, rest[::3], rest[1::3], strict=False)]
    return AddPlaces(args[1], tuple(zip(rest[2::3], scores, strict=True)), parse_add_options(words))


FAMILY.declare(
    "geoadd",
    -5,
    "write denyoom",
    _parse_geoadd,
    "Add members with positions to a sorted set",
    since="3.2.0",
    key_flags="RW update",
)


class GetPositions(Read, frozen=True, array_like=True, gc=False, tag=701):
    """GEOPOS, and with `as_geohash` GEOHASH."""

    since_version: ClassVar[int] = 3

    key: bytes
    members: tuple[bytes, ...]
    as_geohash: bool

    def read(self, keys: Keyspace) -> Reply:
        positions = _positions(keys, self.key, self.members)
        if self.as_geohash:
            return [None if position is None else standard_geohash(position) for position in positions]
        return [NO_ARRAY if position is None else [*position] for position in positions]


FAMILY.declare(
    "geopos",
    -2,
    "readonly",
    lambda args: GetPositions(args[1], tuple(args[2:]), False),
    "Return the longitudes and latitudes of members",
    since="3.2.0",
    differs=_COORDINATES,
)
FAMILY.declare(
    "geohash",
    -2,
    "readonly",
    lambda args: GetPositions(args[1], tuple(args[2:]), True),
    "Return the positions of members as geohashes",
    since="3.2.0",
)


class GetDistance(Read, frozen=True, array_like=True, gc=False, tag=702):
    """GEODIST."""

    since_version: ClassVar[int] = 3

    key: bytes
    first: bytes
    second: bytes
    unit: bytes

    def read(self, keys: Keyspace) -> Reply:
        unit_m = _unit_m(self.unit)
        one, other = _positions(keys, self.key, (self.first, self.second))
        return None if one is None or other is None else _format_distance(distance_m(one, other) / unit_m)


def _parse_geodist(args: Sequence[bytes]) -> Command:
    if len(args) > 5:
        fail(SYNTAX_ERROR)
    return GetDistance(args[1], args[2], args[3], args[4] if len(args) == 5 else b"m")


FAMILY.declare("geodist", -4, "readonly", _parse_geodist, "Return the distance between two members", since="3.2.0")


# Searches


class _Place(NamedTuple):
    member: bytes
    score: float
    position: Position
    distance_m: float


_DETAILS: Final = frozenset((b"WITHDIST", b"WITHHASH", b"WITHCOORD"))
_STORING: Final = (b"STORE", b"STOREDIST")
_ARITIES: Final = {b"FROMMEMBER": 1, b"FROMLONLAT": 2, b"BYRADIUS": 2, b"BYBOX": 3}
_EXCLUSIVE: Final = ((b"FROMMEMBER", b"FROMLONLAT"), (b"BYRADIUS", b"BYBOX"))


class _Search:
    """One execution of the search command `name`. The constructor checks the key, and parses the `arguments` after it."""

    def __init__(self, keys: Keyspace, name: bytes, key: bytes, arguments: Sequence[bytes]) -> None:
        keys.work(_STEPS_PER_SEARCH + _STEPS_PER_PLACE * len(arguments))
        self._keys = keys
        self._found = sorted_set(keys, key)
        self._name = name.lower()
        self._area = Area(Position(0.0, 0.0), 0.0, 0.0, False)
        self._unit_m = 1.0
        self._count = 0
        self._order = b""
        self._storing = b"STORE" if self._name == b"geosearchstore" else b""
        self._given: set[bytes] = set()
        rest = list(reversed(arguments))
        self._parse_fixed_arguments(rest)
        while rest:
            self._parse_option(rest.pop().upper(), rest)
        self._check_options(printable_text(name))

    def _parse_fixed_arguments(self, rest: list[bytes]) -> None:
        if self._name.startswith(b"georadiusbymember"):
            self._parse_area(b"FROMMEMBER", rest)
            if self._found is None:  # Redis then ignores the radius
                del rest[-2:]
            else:
                self._parse_area(b"BYRADIUS", rest)
        elif self._name.startswith(b"georadius"):
            self._parse_area(b"FROMLONLAT", rest)
            self._parse_area(b"BYRADIUS", rest)

    def _parse_option(self, option: bytes, rest: list[bytes]) -> None:
        if option in (b"ASC", b"DESC"):
            self._order = option
        elif option == b"COUNT" and rest:
            self._count = integer(rest.pop())
            if self._count <= 0:
                fail("COUNT must be > 0")
        elif option in _STORING and rest and self._name in (b"georadius", b"georadiusbymember"):
            self._storing = option
            rest.pop()  # the command holds the destination
        elif option == b"STOREDIST" and self._name == b"geosearchstore":
            self._storing = option
        elif option in _ARITIES and self._name.startswith(b"geosearch"):
            self._parse_area(option, rest)
        elif option == b"ANY" or option in _DETAILS:
            self._given.add(option)
        else:
            fail(SYNTAX_ERROR)

    def _parse_area(self, option: bytes, rest: list[bytes]) -> None:
        """Take the arguments of an option that gives the centre or the shape."""
        self._given.add(option)
        if len(rest) < _ARITIES[option] or any(map(self._given.issuperset, _EXCLUSIVE)):
            fail(SYNTAX_ERROR)
        if option == b"FROMLONLAT":
            self._area = self._area._replace(centre=_position(rest.pop(), rest.pop()))
        elif option == b"FROMMEMBER":
            member = rest.pop()
            if self._found is not None:
                number = score_of(self._keys, self._found, member)
                if number is None:
                    fail("could not decode requested zset member")
                self._area = self._area._replace(centre=position_of(number))
        else:
            is_box = option == b"BYBOX"
            if is_box:
                width, height = score(rest.pop(), "need numeric width"), score(rest.pop(), "need numeric height")
            else:
                width = height = score(rest.pop(), "need numeric radius")
            if width < 0 or height < 0:
                fail(f"{'height or width' if is_box else 'radius'} cannot be negative")
            self._unit_m = _unit_m(rest.pop())
            scale = self._unit_m / 2 if is_box else self._unit_m
            self._area = Area(self._area.centre, width * scale, height * scale, is_box)

    def _check_options(self, name: str) -> None:
        is_geosearch = self._name.startswith(b"geosearch")
        if self._storing and self._given & _DETAILS:
            storing = "GEOSEARCHSTORE" if is_geosearch else "STORE option in GEORADIUS"
            fail(f"{storing} is not compatible with WITHDIST, WITHHASH and WITHCOORD options")
        for pair, text in zip(_EXCLUSIVE, ("FROMMEMBER or FROMLONLAT", "BYRADIUS and BYBOX"), strict=True):
            if is_geosearch and self._given.isdisjoint(pair):
                fail(f"exactly one of {text} can be specified for {name}")
        if b"ANY" in self._given and not self._count:
            fail("the ANY argument requires COUNT argument")

    def reply(self) -> Reply:
        """Return the members in the area, each with the details that the options ask for."""
        if self._given & _DETAILS:
            return [self._details(place) for place in self._places()]
        return [place.member for place in self._places()]

    def store(self, changes: Changes, destination: bytes) -> int:
        """Replace `destination` with the members in the area, and return their number."""
        distances = self._storing == b"STOREDIST"
        elements = [(one.member, one.distance_m / self._unit_m if distances else one.score) for one in self._places()]
        return store_charged(changes, destination, elements)

    def _details(self, place: _Place) -> Reply:
        details: list[Reply] = [place.member]
        if b"WITHDIST" in self._given:
            details.append(_format_distance(place.distance_m / self._unit_m))
        if b"WITHHASH" in self._given:
            details.append(int(place.score))
        if b"WITHCOORD" in self._given:
            details.append([*place.position])
        return details

    def _places(self) -> list[_Place]:
        if self._found is None:
            return []
        count, takes_any = min(self._count, self._found.count) or None, b"ANY" in self._given
        places = list(islice(self._scan(self._found), count if takes_any else None))
        if self._order or (count and not takes_any):
            places = sorted_in_runs(places, key=attrgetter("distance_m"), reverse=self._order == b"DESC")
        return places[:count]

    def _scan(self, found: Collection) -> Iterator[_Place]:
        for low, high in self._area.score_ranges():
            span = ByScore(float(low), False, float(high), True)
            for member, number in range_elements(self._keys, found, span, False):
                self._keys.work(_STEPS_PER_PLACE)
                position = position_of(number)
                if (distance := self._area.distance_if_inside(position)) is not None:
                    yield _Place(member, number, position, distance)


class SearchPlaces(Read, frozen=True, array_like=True, gc=False, tag=703):
    """GEOSEARCH, GEORADIUS_RO and GEORADIUSBYMEMBER_RO. `name` is spelt as in the request, for the errors."""

    since_version: ClassVar[int] = 3

    name: bytes
    key: bytes
    arguments: tuple[bytes, ...]

    def read(self, keys: Keyspace) -> Reply:
        return _Search(keys, self.name, self.key, self.arguments).reply()


class StorePlaces(Write, frozen=True, array_like=True, gc=False, tag=704):
    """GEOSEARCHSTORE, GEORADIUS and GEORADIUSBYMEMBER. Without a `destination`, it replies as `SearchPlaces` does."""

    logged_as: ClassVar[str] = "GEOSEARCHSTORE/GEORADIUS"
    since_version: ClassVar[int] = 3
    replaces = True

    name: bytes
    key: bytes
    arguments: tuple[bytes, ...]
    destination: bytes | None

    def apply(self, changes: Changes) -> Reply:
        search = _Search(changes, self.name, self.key, self.arguments)
        return search.reply() if self.destination is None else search.store(changes, self.destination)

    def events(self, outcome: Outcome) -> Events:
        name = "geosearchstore" if self.name.lower() == b"geosearchstore" else "georadiusstore"
        return outcome.stored(EventClass.SORTED_SET, name)


def _parse_search(args: Sequence[bytes]) -> Command:
    return SearchPlaces(args[0], args[1], tuple(args[2:]))


def _destination(request: Sequence[bytes]) -> bytes | None:
    """Return the key after the last STORE or STOREDIST. Access control and the write both take it from here."""
    destination, options = None, iter(request[5:])
    for option in options:
        if option.upper() in _STORING:
            destination = next(options, destination)
    return destination


def _keys_of_radius(query: KeyQuery) -> list[Keys]:
    destination = _destination(query.request)
    return [Keys(query.request[1], READ), *([] if destination is None else [Keys(destination, WRITE)])]


def _parse_radius(args: Sequence[bytes]) -> Command:
    destination = _destination(args)
    if destination is not None and len(destination) > MAX_KEY_BYTES:
        fail(f"key is longer than {MAX_KEY_BYTES} bytes")
    return StorePlaces(args[0], args[1], tuple(args[2:]), destination)


FAMILY.declare(
    "geosearch",
    -7,
    "readonly",
    _parse_search,
    "Return the members inside a circle or a box",
    since="6.2.0",
    differs=_COORDINATES,
)
FAMILY.declare(
    "geosearchstore",
    -8,
    "write denyoom",
    lambda args: StorePlaces(args[0], args[2], tuple(args[3:]), args[1]),
    "Store the members inside a circle or a box",
    since="6.2.0",
    keys=TWO_KEYS,
    key_flags="OW update, RO access",
    differs=_STORED_DISTANCES,
)

for _name, _arity, _centre in (("georadius", -6, "a position"), ("georadiusbymember", -5, "a member")):
    FAMILY.declare(
        _name,
        _arity,
        "write denyoom movablekeys",
        _parse_radius,
        f"Return or store the members within a distance of {_centre}",
        since="3.2.0",
        key_flags="RO access, OW update",
        keyword_keys=tuple((word, -_arity) for word in _STORING),
        find_keys=_keys_of_radius,
        traits=Trait.RETURNS_VALUES,
        differs=f"A write even without STORE; GEOSEARCH is faster. {_COORDINATES} {_STORED_DISTANCES}",
    )
    FAMILY.declare(
        f"{_name}_ro",
        _arity,
        "readonly",
        _parse_search,
        f"Return the members within a distance of {_centre}",
        since="3.2.10",
        differs=_COORDINATES,
    )
