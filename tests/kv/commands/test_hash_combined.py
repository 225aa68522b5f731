"""HSETEX, HGETEX and HGETDEL. `tests/conformance/test_newer_servers.py` compares them with Redis and Valkey."""

import msgspec
import pytest

from raftkv.kv.commands.table import parse_request
from raftkv.kv.replies import CommandError
from tests.kv.driver import START_MS, Driver, arguments, lower_limits
from tests.kv.overdue_fields import overdue
from tests.node.router.notifying_node import SUBSCRIBER, NotifyingNode


def test_hsetex_sets_all_fields_or_none():
    driver = Driver()
    assert driver.write("HSETEX h FXX FIELDS 1 a 1", "EXISTS h", "HSETEX h FNX FIELDS 2 a 0 a 1") == [0, 0, 1]
    assert driver.write("HSETEX h FNX FIELDS 2 b 2 a 2", "HSETEX h FXX FIELDS 2 a 2 b 2") == [0, 0]
    assert driver.read("HGETALL h") == {b"a": b"1"}


def test_hsetex_sets_keeps_or_removes_the_ttl():
    driver = Driver()
    driver.write("HSETEX h EX 1 FIELDS 4 a 1 b 1 c 1 d 1", "HSETEX h FIELDS 1 b 2 KEEPTTL", "HSETEX h FIELDS 1 c 2")
    driver.write(f"HSETEX h PXAT {START_MS} FIELDS 1 d 2")
    assert driver.read("HPTTL h FIELDS 4 a b c d") == [1000, 1000, -1, -2]
    driver.pass_ms(1001)
    assert driver.read("HGETALL h") == {b"c": b"2"}


def test_hgetex_and_hgetdel_return_the_values_that_they_change():
    driver = Driver()
    driver.write("HSETEX h PX 9 FIELDS 4 a 1 b 2 c 3 d 4")
    replies = driver.write(
        "HGETEX h FIELDS 3 a x a", "HGETEX h PX 5 FIELDS 2 b x", "HGETEX h PERSIST FIELDS 1 c", "HGETDEL h FIELDS 2 d d"
    )
    assert replies == [[b"1", None, b"1"], [b"2", None], [b"3"], [b"4", None]]
    assert driver.read("HPTTL h FIELDS 5 a b c d x") == [9, 5, -1, -2, -2]


def test_an_expired_field_is_missing_before_it_is_deleted():
    driver = overdue()
    assert driver.write(
        "HGETEX d EX 9 FIELDS 1 f0", "HGETDEL d FIELDS 1 f1", "HSETEX d FXX FIELDS 1 f2 1",
        "HSETEX d FNX KEEPTTL FIELDS 1 f3 1", "HTTL d FIELDS 4 f0 f1 f2 f3",
    ) == [[None], [None], 0, 1, [-2, -2, -2, -1]]  # fmt: skip


def test_values_that_exceed_a_reply_are_not_deleted(monkeypatch):
    lower_limits(monkeypatch, reply_bytes=100)
    driver = Driver()
    driver.write(f"HSET h a {'x' * 60} b {'x' * 60}")
    assert [reply.code for reply in driver.write("HGETDEL h FIELDS 2 a b", "HGETEX h FIELDS 2 a a")] == ["ERR"] * 2
    assert driver.read("HLEN h") == 2


def test_events_are_those_of_redis():
    node = NotifyingNode()
    node.run("DEL first-entry")
    node.run("PSUBSCRIBE __keyevent@*", connection=SUBSCRIBER)
    node.run("CONFIG SET notify-keyspace-events EA")
    for request, events in [
        ("HSETEX h FIELDS 3 a 1 b 1 c 1", "hset"),
        ("HSETEX h FNX EX 9 FIELDS 1 a 1", ""),
        ("HSETEX h EXAT 9000000000 FIELDS 1 a 1", "hset hexpire"),
        ("HGETEX h PERSIST FIELDS 1 a", "hpersist"),
        ("HGETEX h PERSIST FIELDS 1 a", ""),
        ("HGETEX h EX 9 FIELDS 1 a", "hexpire"),
        ("HGETEX h EX 0 FIELDS 1 a", "hdel"),
        ("HGETDEL h FIELDS 1 b", "hdel"),
        ("HSETEX h PXAT 1 FIELDS 1 c 2", "hset hdel del"),
    ]:
        node.run(request)
        assert node.events() == [f"0 {event} h" for event in events.split()], request


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ("HSETEX h FXX FNX FIELDS 1 a 1", "Only one of FXX or FNX arguments can be specified"),
        ("HGETEX h EX 5 PERSIST FIELDS 1 a", "Only one of EX, PX, EXAT, PXAT or PERSIST arguments can be specified"),
        ("HGETEX h fnx FIELDS 1 a", "unknown argument: fnx"),
        ("HGETEX h FIELDS 1 a EX", "missing expire time"),
        ("HGETEX h EX 5 FIELDS", "wrong number of arguments for 'hgetex' command"),
        ("HSETEX h FIELDS 2 a 1", "wrong number of arguments"),
        ("HSETEX h FIELDS 0 a 1", "invalid number of fields"),
        ("HSETEX h FIELDS 1 a 1 FIELDS 1 b 1", "FIELDS keyword specified multiple times"),
        ("HSETEX h PXAT 70368744177664 FIELDS 1 a 1", "invalid expire time in 'hsetex' command"),
    ],
)
def test_errors_use_the_wording_of_redis(line, message):
    with pytest.raises(CommandError) as error:
        parse_request(arguments(line))
    assert error.value.failure.message == message


@pytest.mark.parametrize(
    ("line", "stored"),
    [
        ("HSETEX h FXX EX 5 FIELDS 1 a 1", [226, b"h", [b"a", b"1"], True, False, [5000, True]]),
        ("HGETEX h PERSIST FIELDS 1 a", [227, b"h", [b"a"], True, None]),
        ("HGETDEL h FIELDS 1 a", [228, b"h", [b"a"]]),
    ],
)
def test_the_stored_form_belongs_to_version_7(line, stored):
    command = parse_request(arguments(line))
    assert (msgspec.msgpack.encode(command), command.since_version) == (msgspec.msgpack.encode(stored), 7)
