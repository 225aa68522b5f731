"""DUMP and RESTORE with recent servers. The payloads without a builder were recorded from Redis 8.8 and Valkey 9.1."""

import pytest

from raftkv.kv.rdb.format import encode_string, with_footer
from raftkv.kv.replies import OK, Failure
from tests.kv.driver import Driver

RELEASED_AND_IDEMPOTENT = bytes.fromhex(
    "1b0110000000000000000100000000000000013c3c000000140003010001010181610200010201000100018162020401020101010001816302"
    "04010201f4339ad5b1a201000009dfff028162020401ff0381000001a2b1d59a34000101000003010167020102020000000000000001000000"
    "000000000100000000000000000100000000000000020000000000000001339ad5b1a201000001010163339ad5b1a2010000339ad5b1a20100"
    "000100000000000000020000000000000001010000000000000001000000000000000140644064010370696401036969648100"
    "0001a2b1d59a340001000e00c2beeeae6a6c7d9c"
)
"""Three entries. The consumer c has 2-1, XNACK has released 1-1, and the last was added with IDMP."""
VALKEY_HASH = bytes.fromhex("160201610162e620d7b1a201000001630164ffffffffffffffff5000357b50b4591bfeab")
EXPIRES_AT_MS = 0x01A2B1D720E6
"""When the field a of `VALKEY_HASH` expires. Its field c has no TTL."""
BOUNDARIES = {16_378: b"\x7f\xff", 2_097_146: b"\x7f\xff\xff"}
"""The string lengths at which servers disagree, each with the trailing length that recent ones write."""
BAD_FORMAT = Failure("ERR", "Bad data format")


def at_version(version):
    driver = Driver()
    driver.version = version
    return driver


def restore(driver, data):
    return driver.run([b"restore", b"k", b"0", data, b"replace"])


def listpack(*items):
    body = b"".join(items)
    return encode_string((len(body) + 7).to_bytes(4, "little") + len(items).to_bytes(2, "little") + body + b"\xff")


def long_item(size, trailer):
    return b"\xf0" + size.to_bytes(4, "little") + b"x" * size + trailer


def test_a_stream_of_redis_8_8_is_restored():
    """A released entry stays pending, and any consumer can claim it at once."""
    driver = Driver()
    assert restore(driver, RELEASED_AND_IDEMPOTENT) == OK
    assert driver.run("xlen k") == 3
    assert [entry[:2] for entry in driver.run("xpending k g - + 10")] == [[b"1-1", b""], [b"2-1", b"c"]]
    assert driver.run("xclaim k g d 1 1-1 justid") == [b"1-1"]


def test_a_stream_of_redis_8_6_is_restored():
    """It has the state of IDMP at its end."""
    driver = Driver()
    driver.write("xadd s 1-1 f v")
    data = with_footer([b"\x1a", driver.run("dump s")[1:-10], b"\x05\x05\x01\x01p\x01\x01i\x01\x01\x01\x00"], 13)
    assert restore(driver, data) == OK
    assert driver.run("xrange k - +") == driver.run("xrange s - +")


HASHES = [
    VALKEY_HASH,
    with_footer([b"\x16\x02\x81", EXPIRES_AT_MS.to_bytes(8), b"\x01a\x01b\x00\x01c\x01d"], 12),
    with_footer(
        [
            b"\x17",
            listpack(
                b"\x81a\x02", b"\x81b\x02", b"\xf4" + EXPIRES_AT_MS.to_bytes(8, "little") + b"\x09",
                b"\x81c\x02", b"\x81d\x02", b"\x00\x01",
            ),
        ],
        12,
    ),
]  # fmt: skip


@pytest.mark.parametrize("data", HASHES, ids=["valkey", "redis-22", "redis-23"])
def test_a_hash_keeps_the_ttls_of_its_fields(data):
    """Type 22 has one layout in Valkey and another in Redis, which the RDB version distinguishes."""
    driver = Driver()
    assert restore(driver, data) == OK
    assert driver.run("hmget k a c") == [b"b", b"d"]
    assert driver.run("hpexpiretime k fields 2 a c") == [EXPIRES_AT_MS, -1]


@pytest.mark.long
@pytest.mark.parametrize("size", BOUNDARIES)
def test_both_forms_of_a_boundary_length_are_read(size):
    """Lists are affected like streams. Version 1 reads only the long form."""
    short = BOUNDARIES[size]
    for trailer in (short, b"\0" + b"\xff" * len(short)):
        data = with_footer([b"\x12\x01\x02", listpack(long_item(size, trailer), b"\x07\x01")])
        driver = Driver()
        assert restore(driver, data) == OK
        assert driver.run("lrange k 0 -1") == [b"x" * size, b"7"]
        assert restore(at_version(1), data) == (BAD_FORMAT if trailer == short else OK)


@pytest.mark.parametrize("size", BOUNDARIES)
@pytest.mark.parametrize("version", [1, 2])
def test_dump_writes_a_boundary_length_as_its_version_reads_it(size, version):
    """Version 2 writes the form of recent servers, under an RDB version that Redis 7.0 refuses."""
    driver = at_version(version)
    driver.write([b"xadd", b"s", b"1-1", b"f", b"x" * size])
    data = driver.run("dump s")
    short = BOUNDARIES[size]
    assert long_item(size, short if version == 2 else b"\0" + b"\xff" * len(short)) in data
    assert data[-10] == (11 if version == 2 else 10)
    assert driver.write("dump s") == [data]
    assert restore(driver, data) == OK
    assert driver.run("xrange k - +") == driver.run("xrange s - +")


def test_version_1_refuses_the_new_types():
    """It must reply as the first release does."""
    for data in (RELEASED_AND_IDEMPOTENT, *HASHES):
        assert restore(at_version(1), data) == BAD_FORMAT
