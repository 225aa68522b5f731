"""Geospatial commands give the same replies as a real redis-server, in RESP2 and RESP3.

Skipped if redis-server is not installed. Coordinates and stored distances are compared as numbers.
"""

import random
import re

import pytest

from raftkv.codec.resp import encode_reply
from raftkv.kv.commands.table import SPECS
from raftkv.node.router.frontend.commands.command import describe
from tests.kv.driver import Driver
from tests.scale import scaled

MEMBERS = [f"m{number}" for number in range(40)]
WRONG = ["x", "-1", "0", "181", "nan", "inf", "1e300", "1e-300", "any", "store", "frommember", "bybox", "text", "none"]
NUMBER = re.compile(rb"(?:\$\d+\r\n|,)(-?\d+(?:\.\d{5,}|\.?\d*e-\d+))\r\n")


class Requests:
    """Random requests about one region, which may touch an edge of the map."""

    def __init__(self, rng):
        self.rng = rng
        self.longitude = rng.choice([rng.uniform(-180, 180), 180, -180, 0])
        self.latitude = rng.choice([rng.uniform(-85, 85), rng.uniform(-85, 85), 84, -70, 0])
        self.degrees = rng.choice([0.001, 1, 30, 180])

    def position(self):
        longitude, latitude = (at + self.rng.uniform(-1, 1) * self.degrees for at in (self.longitude, self.latitude))
        return f"{(longitude + 180) % 360 - 180} {(latitude + 85) % 170 - 85}"

    def lengths(self, count):
        unit, per_degree = self.rng.choice([("m", 111_000), ("KM", 111), ("ft", 364_000), ("mi", 69)])
        return " ".join([*(str(self.rng.uniform(0, 2) * self.degrees * per_degree) for _ in range(count)), unit])

    def some(self, *options):
        return " ".join(self.rng.sample(options, self.rng.randint(0, 2)))

    def adding(self):
        places = " ".join(f"{self.position()} {member}" for member in self.rng.sample(MEMBERS, 5))
        return f"geoadd places {self.some('nx', 'XX', 'ch')} {places}"

    def any(self):
        rng = self.rng
        key, member = rng.choices(["places", "none", "text"], [30, 1, 1])[0], rng.choice(MEMBERS)
        order = self.some("asc", "DESC", "count 3", "count 4 any")
        details = f"{order} {self.some('withdist', 'WITHCOORD', 'withhash')}"
        centre = rng.choice([f"frommember {member}", f"fromlonlat {self.position()}"])
        area = f"{centre} " + rng.choice([f"byradius {self.lengths(1)}", f"bybox {self.lengths(2)}"])
        ending = rng.choice([details, details, f"{order} {self.some('store out', 'storedist out', 'withdist')}"])
        words = rng.choice(
            [
                self.adding(),
                f"{rng.choice(['geopos', 'geohash'])} {key} {member} absent",
                f"geodist {key} {member} {rng.choice(MEMBERS)} {self.some('km', 'FT')}",
                f"GeoSearch {key} {area} {details}",
                f"geosearchstore out {key} {area} {order} {self.some('storedist', 'asc')}",
                f"georadius{rng.choice(['', '_ro'])} {key} {self.position()} {self.lengths(1)} {ending}",
                f"georadiusbymember{rng.choice(['', '_ro'])} {key} {member} {self.lengths(1)} {ending}",
                "zrange out 0 -1 withscores",
            ]
        ).split()
        if rng.random() < 0.15 and words[0] != "zrange":
            at = rng.randrange(2, len(words))
            words[at : at + rng.randrange(3)] = rng.sample(WRONG, rng.randrange(2))
        return " ".join(words)


def check(server, driver, request, protocol):
    """Send `request` to both, and compare the replies."""
    args = request.encode().split()
    expected, got = (NUMBER.split(wire) for wire in (server.wire(args), encode_reply(driver.run(args), protocol)))
    assert got[::2] == expected[::2], request
    assert [*map(float, got[1::2])] == pytest.approx([*map(float, expected[1::2])], rel=1e-13, abs=1e-16), request


@pytest.mark.parametrize("protocol", [2, 3])
@pytest.mark.long
def test_replies_are_those_of_redis(server, protocol):
    """Random requests, right and wrong, get the same members in the same order, or the same error."""
    rng = random.Random(protocol)
    server.wire([b"hello", b"%d" % protocol])
    for _ in range(scaled(40)):
        driver, requests = Driver(), Requests(rng)
        for request in ("flushall", "set text 1", *(requests.adding() for _ in range(15))):
            check(server, driver, request, protocol)
        for _ in range(80):
            check(server, driver, requests.any(), protocol)


def test_the_corners_of_the_map_and_scores_beyond_it(server):
    """ZADD can give a member any score."""
    driver = Driver()
    server.wire([b"hello", b"2"])
    for request in (
        "flushall",
        "geoadd k 180 85.05112878 a -180 -85.05112878 b 180 0 c 0 0 d",
        "zadd k 0.5 e 1e18 f",
        "zrange k 0 3",
        "geopos k a b c d e f",
        "geohash k a b c d e f",
        *(f"georadiusbymember k {member} {radius} km withdist" for member in "abcdef" for radius in (0, 900, "inf")),
    ):
        check(server, driver, request, 2)


@pytest.mark.parametrize("name", [name for name, spec in SPECS.items() if spec.group == "geo"])
def test_command_info_is_that_of_redis(server, name):
    """Cluster clients find the keys through it."""
    server.wire([b"hello", b"2"])
    assert encode_reply([describe(SPECS[name])], 2) == server.wire([b"command", b"info", name.encode()])
