"""MSETEX and XREAD's ID `+`. `tests/conformance/test_newer_servers.py` compares them with Redis and Valkey."""

import pytest

from raftkv.kv.commands.table import SPECS, decode_logged, encode_commands, keys_of, needed_version, parse_request
from raftkv.kv.replies import NO_ARRAY, Named
from tests.kv.driver import Driver


def parsed(line):
    return parse_request(line.encode().split())


def test_msetex_sets_all_keys_or_none():
    driver = Driver()
    driver.write("RPUSH a x")
    assert driver.write("MSETEX 2 a 1 b 2 NX", "MSETEX 2 a 1 b 2 XX") == [0, 0]
    assert (driver.read("LLEN a"), driver.read("EXISTS b")) == (1, 0)
    assert driver.write("MSETEX 2 b 1 c 1 NX", "MSETEX 3 a 1 b 2 a 3 XX") == [1, 1]
    assert driver.read("MGET a b c") == [b"3", b"2", b"1"]


def test_msetex_sets_keeps_or_removes_the_ttl():
    driver = Driver()
    driver.write("MSETEX 4 a 1 b 1 c 1 d 1 EX 10", "MSETEX 1 b 2 KEEPTTL", "MSETEX 1 c 2", "MSETEX 1 d 2 PXAT 1")
    assert driver.read("MGET a b c d") == [b"1", b"2", b"2", None]
    driver.pass_ms(10_001)
    assert driver.read("MGET a b c d") == [None, None, b"2", None]


def test_the_values_and_options_of_msetex_are_not_keys():
    """Access control and sharding depend on that."""
    assert keys_of(SPECS["msetex"], b"MSETEX 2 a 1 b 2 EX 5".split()) == [b"a", b"b"]


def test_plus_reads_the_last_entry_that_exists():
    """As in Redis. Valkey finds nothing once the newest entry has been deleted."""
    driver = Driver()
    driver.write("XADD s 1 n 1", "XADD s 2 n 2", "XADD s 3 n 3", "XDEL s 3", "XADD t 1 n 1")
    assert driver.read("XREAD COUNT 9 STREAMS t s none $ + +") == Named([(b"s", [[b"2-0", [b"n", b"2"]]])])
    driver.write("XTRIM s MAXLEN 0")
    assert driver.read("XREAD STREAMS s +") == NO_ARRAY


def test_a_client_that_blocks_with_plus_misses_no_entry():
    driver = Driver()
    first = parsed("XREAD BLOCK 0 STREAMS s +").begin()
    [nothing] = driver.write(first)
    *_, found = driver.write("XADD s 1 n 1", "XADD s 2 n 2", first.again(nothing))
    assert found == Named([(b"s", [[b"1-0", [b"n", b"1"]], [b"2-0", [b"n", b"2"]]])])


@pytest.mark.parametrize(
    ("line", "stored"),
    [
        ("MSETEX 1 a b NX PX 5", "9196ccf09192c40161c4016201c20500"),
        ("XREAD STREAMS s +", "9194ccf19591c4017391c000a09100c2c2"),
        ("XREAD BLOCK 5 STREAMS s +", "9195ccf205c29591c4017391c000a09100c2"),
    ],
)
def test_the_stored_form_is_fixed_and_needs_version_7(line, stored):
    command = parsed(line)
    assert encode_commands([command]).hex() == stored
    assert decode_logged(bytes.fromhex(stored)) == [command]
    assert needed_version(command) == 7
