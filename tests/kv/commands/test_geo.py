"""What the comparison with Redis cannot show of the geospatial commands: determinism, costs, versions and access."""

import ast
import math
import random
from pathlib import Path

import pytest
from xxhash import xxh3_64_hexdigest

from raftkv.kv.algorithms import geohash, trigonometry
from raftkv.kv.commands import geo
from raftkv.kv.commands.table import decode_logged, encode_commands, needed_version, parse_request
from raftkv.kv.replies import Failure, Simple
from raftkv.node.router.frontend.commands.key_specs import keys_with_flags
from tests.kv.driver import Driver, arguments, lower_limits

ENCODED = {
    "GEOADD k CH 0 0 m": "9194cd02bcc4016b9192c4016dcb432800000000000010",
    "GEOHASH k m": "9194cd02bdc4016b91c4016dc3",
    "GEODIST k a b": "9195cd02bec4016bc40161c40162c4016d",
    "GEORADIUSBYMEMBER_RO k a 1 m": "9194cd02bfc41447454f52414449555342594d454d4245525f524fc4016b93c40161c40131c4016d",
    "GEORADIUS k 0 0 1 m STORE d": "9195cd02c0c40947454f524144495553c4016b96c40130c40130c40131c4016dc40553544f5245c40164c40164",
}


@pytest.mark.parametrize("text", ENCODED)
def test_the_stored_form_is_fixed_and_needs_version_3(text):
    """That includes GEOADD, although an older node could apply it as ZADD."""
    command = parse_request(arguments(text))
    assert encode_commands([command]).hex() == ENCODED[text]
    assert decode_logged(encode_commands([command])) == [command]
    assert needed_version(command) == 3


@pytest.mark.parametrize(
    ("name", "low", "high"), [("sin", -math.pi, math.pi), ("cos", -math.pi, math.pi), ("asin", 0, 1)]
)
def test_trigonometry_is_accurate(name, low, high):
    """It is within a few units in the last place of the C library, also near the zeros."""
    rng = random.Random(1)
    for number in (low, high, high / 2, 0.0, 1e-9, *(rng.uniform(low, high) for _ in range(2000))):
        expected = getattr(math, name)(number)
        assert abs(getattr(trigonometry, name)(number) - expected) <= 3 * math.ulp(expected), number


def test_stored_distances_have_the_same_bits_everywhere():
    """The checksum fails on a platform, or after a change, that would make replicas diverge."""
    driver = Driver()
    driver.write(*(f"GEOADD k {n * 37 % 360 - 180} {n * 11 % 170 - 85} m{n}" for n in range(300)))
    assert driver.write("GEOSEARCHSTORE d k FROMLONLAT 13 38 BYRADIUS 30000 km STOREDIST") == [300]
    assert xxh3_64_hexdigest(repr(driver.read("ZRANGE d 0 -1 WITHSCORES").pairs).encode()) == "4b095c69ee2c0ad1"


@pytest.mark.parametrize("module", [geo, geohash, trigonometry])
def test_only_exact_functions_come_from_the_math_module(module):
    """The others call the C library."""
    for node in ast.walk(ast.parse(Path(module.__file__).read_text())):
        if isinstance(node, ast.Import):
            assert "math" not in [alias.name for alias in node.names]
        elif isinstance(node, ast.ImportFrom) and node.module == "math":
            assert {alias.name for alias in node.names} <= {"comb", "factorial", "pi", "sqrt"}


def test_a_search_that_visits_too_many_members_stores_nothing(monkeypatch):
    """Members outside the area count too. A read has no such limit."""
    driver = Driver()
    driver.write("SET d old", *(f"GEOADD k 1 1.{n} m{n}" for n in range(100)))
    lower_limits(monkeypatch, elements=50)
    assert isinstance(driver.run("GEOSEARCHSTORE d k FROMLONLAT 1 1 BYBOX 500 0.001 km"), Failure)
    assert driver.read("GET d") == b"old"
    assert len(driver.run("GEOSEARCH k FROMLONLAT 1 1 BYRADIUS 500 km")) == 100


@pytest.mark.parametrize("options", ["STORE d", "STORE x STOREDIST d", "STORE store COUNT 1 store d"])
def test_access_control_sees_the_key_that_is_written(options):
    """The last STORE or STOREDIST wins."""
    driver, request = Driver(), f"GEORADIUSBYMEMBER k store 1 m {options}"
    assert driver.write("GEOADD k 1 1 store", request) == [1, 1]
    assert sorted(driver.read("KEYS *")) == [b"d", b"k"]
    assert keys_with_flags(arguments(request))[1:] == [(b"d", [Simple("OW"), Simple("update")])]
