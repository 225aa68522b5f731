"""HyperLogLog counts and stored bytes match those of a real Redis."""

import random

import pytest

from raftkv.kv.limits.cost_limits import TooSlowForLoop
from raftkv.kv.replies import OK, Failure
from tests.kv.driver import Driver
from tests.kv.redis_server import RedisServer

WRONG = Failure("WRONGTYPE", "Key is not a valid HyperLogLog string value.")


@pytest.mark.long
def test_different_elements_are_counted() -> None:
    """Exactly while they are few, and about when they are many; what was added again changes nothing."""
    driver = Driver()
    assert driver.run("pfadd p a b c a") == 1
    assert driver.run("pfadd p c b") == 0
    assert driver.run("pfadd q d") == driver.run("pfadd empty") == 1
    assert driver.run("pfadd empty") == 0
    assert [driver.read(f"pfcount {keys}") for keys in ("p", "p q empty none", "none")] == [3, 4, 0]
    for start in range(0, 50_000, 1000):
        driver.write([b"pfadd", b"many", *(b"%d" % number for number in range(start, start + 1000))])
    count = driver.read("pfcount many")
    assert isinstance(count, int)
    assert abs(count - 50_000) < 1000
    assert driver.run("pfmerge sum p many") == OK
    assert driver.read("strlen sum") == 12_304


def test_another_string_is_no_hyperloglog() -> None:
    """Nor is a damaged one."""
    driver = Driver()
    driver.write("set s text", "set n 7", "rpush l x")
    assert [driver.run(f"pfadd {key} x") for key in ("s", "n")] == [WRONG, WRONG]
    assert driver.read("pfcount s") == driver.run("pfmerge new s") == WRONG
    assert driver.run("pfcount l") == Failure("WRONGTYPE", "Operation against a key holding the wrong kind of value")
    driver.write([b"set", b"cut", b"HYLL\1\0\0\0" + bytes(8) + b"\x7f"])
    assert driver.read("pfcount cut") == Failure("INVALIDOBJ", "Corrupted HLL object detected")


@pytest.mark.parametrize("registers", [[63] * 4, [51] * 4, [63, 63, 63, 50]])
def test_registers_that_no_elements_lead_to_are_refused(registers: list[int]) -> None:
    """They would be those of more elements than there can be."""
    driver = Driver()
    packed = sum(value << 6 * place for place, value in enumerate(registers)).to_bytes(3, "little")
    driver.write([b"set", b"k", b"HYLL" + bytes(12) + packed * 4096])
    assert driver.read("pfcount k") == Failure("INVALIDOBJ", "Corrupted HLL object detected")


@pytest.mark.long
def test_merge_cost_is_counted() -> None:
    """A short request may name many values, each of thousands of registers: no more than one command may visit."""
    driver = Driver(version=1)  # its limit is reached with fewer values
    driver.write([b"pfadd", b"dense", *(b"%d" % number for number in range(5000))])
    names = [b"k%d" % number for number in range(1200)]
    driver.write(*([b"copy", b"dense", name] for name in names))
    assert driver.run([b"pfmerge", b"all", *names[:365]]) == OK
    refused = driver.run([b"pfmerge", b"all", *names])
    assert isinstance(refused, Failure)
    assert "more than" in refused.message
    with pytest.raises(TooSlowForLoop):
        driver.read([b"pfcount", *names[:60]])


@pytest.mark.long
def test_additions_to_long_counts_are_counted() -> None:
    """Each goes through all registers, however short it is."""
    driver = Driver(version=1)
    driver.write([b"pfadd", b"k", *(b"%d" % number for number in range(1000))])
    replies = driver.write(*([b"pfadd", b"k", b"x%d" % number] for number in range(400)))
    assert any(isinstance(reply, Failure) and "send fewer of them together" in reply.message for reply in replies)


@pytest.mark.long
@pytest.mark.parametrize("seed", range(4))
def test_counts_are_those_of_redis(server: RedisServer, seed: int) -> None:
    """Of any elements, few or many, alone and merged; and each side counts what the other has written."""
    rng = random.Random(seed)
    driver = Driver()
    server.ask([b"flushall"])
    for _ in range(150):
        keys = rng.choices([b"a", b"b", b"c"], k=rng.randint(1, 3))
        if rng.random() < 0.6:
            most = rng.choice([9, 10**4, 10**9])
            elements = [b"%d" % rng.randrange(most) * rng.choice([1, 1, 5]) for _ in range(rng.choice([0, 1, 5, 500]))]
            request = [b"pfadd", keys[0], *elements]
        else:
            request = [rng.choice([b"pfcount", b"pfcount", b"pfmerge"]), *keys]
        assert driver.run(request) == server.ask(request), request
    for key in (b"a", b"b", b"c"):
        theirs, ours = server.ask([b"get", key]), driver.run([b"get", key])
        wanted = server.ask([b"pfcount", key])
        if isinstance(theirs, bytes) and isinstance(ours, bytes):
            assert len(theirs) == len(ours)
            driver.write([b"set", key, theirs])
            server.ask([b"set", key, ours])
        assert driver.read([b"pfcount", key]) == server.ask([b"pfcount", key]) == wanted
