"""Absolute times refer to the wall clock, however far the log clock is from it."""

import pytest

from raftkv.errors import StateDamaged
from raftkv.kv.batch import FORMAT_VERSION, Batch, WallOffsets, encode_batch
from raftkv.kv.commands.table import parse_request
from raftkv.kv.rdb.crc64 import crc64
from raftkv.kv.replies import OK
from raftkv.kv.rows.encoding import MAX_MS, OFFSETS_ROW
from tests.kv.driver import START_MS, Driver, arguments, rows_of

YEAR = 365 * 86_400_000


def shifted(offset_ms, driver=None):
    driver = driver or Driver()
    driver.apply(encode_batch(Batch(FORMAT_VERSION, driver.version, driver.now_ms, [], WallOffsets(offset_ms))))
    return driver


@pytest.fixture(params=[YEAR, -YEAR])
def offset_ms(request):
    return request.param


@pytest.mark.parametrize(
    "request_",
    [
        "set k v pxat {ms}",
        "set k v exat {s}",
        "set k v ifeq v pxat {ms}",
        "getex k pxat {ms}",
        "getex k exat {s}",
        "expireat k {s}",
        "pexpireat k {ms}",
    ],
)
def test_a_key_expires_at_the_wall_time_and_reads_it_back(offset_ms, request_):
    """Once that time has passed, the same request deletes the key."""
    driver, due_ms = shifted(offset_ms), START_MS + offset_ms + 5000
    driver.write("set k v", request_.format(ms=due_ms, s=due_ms // 1000))
    assert [driver.read(f"{name} k") for name in ("pexpiretime", "expiretime", "pttl")] == [
        due_ms,
        due_ms // 1000,
        5000,
    ]
    driver.pass_ms(5001)
    assert driver.read("get k") is None
    driver.write("set k v", request_.format(ms=due_ms, s=due_ms // 1000))
    assert driver.read("get k") is None


def test_extreme_times_are_neither_lost_nor_kept_for_ever(offset_ms):
    """Conversion neither overflows nor produces 0, which means no expiry."""
    driver = shifted(offset_ms)
    driver.write(
        "set a v pxat 1", "set b v", "pexpireat b -5", f"set c v pxat {MAX_MS}", "set d v", f"set e v pxat {YEAR}"
    )
    assert [driver.read(f"pexpiretime {key}") for key in "abcde"] == [-2, -2, MAX_MS, -1, -2]


def test_conditions_compare_durations_with_absolute_times(offset_ms):
    """GT compares both times on one clock."""
    driver, wall_ms = shifted(offset_ms), START_MS + offset_ms
    assert driver.write("set k v px 5000", f"pexpireat k {wall_ms + 4000} gt", f"pexpireat k {wall_ms + 6000} gt") == [
        OK,
        0,
        1,
    ]


def test_fields_expire_at_the_wall_time(offset_ms):
    """Relative and absolute field expiries read back alike."""
    driver, due_ms = shifted(offset_ms), START_MS + offset_ms + 5000
    driver.write("hset h a 1 b 2", f"hpexpireat h {due_ms} fields 1 a", "hpexpire h 5000 fields 1 b")
    assert driver.read("hpexpiretime h fields 2 a b") == [due_ms, due_ms]
    assert driver.read("hpttl h fields 2 a b") == [5000, 5000]


def test_restore_takes_wall_times(offset_ms):
    """That holds for ABSTTL and for the field expiries inside a dump."""
    driver, due_ms = shifted(offset_ms), START_MS + offset_ms + 5000
    body = b"\x18" + due_ms.to_bytes(8, "little") + b"\x02" + b"\x01\x01a\x011" + b"\x00\x01b\x012" + b"\x0c\x00"
    dumped = body + crc64(body).to_bytes(8, "little")
    assert driver.write([b"restore", b"h", b"%d" % (due_ms + 1), dumped, b"absttl"]) == [OK]
    assert (driver.read("pttl h"), driver.read("hpttl h fields 2 a b")) == (5001, [5000, -1])


def test_streams_show_wall_times_and_measure_idle_times_on_the_logs_clock(offset_ms):
    """The times survive DUMP and RESTORE between clusters with different offsets."""
    driver, wall_ms = shifted(offset_ms), START_MS + offset_ms
    [entry, *_] = driver.write("xadd s * f v", "xgroup create s g 0", "xreadgroup group g c streams s >")
    assert entry == b"%d-0" % wall_ms
    driver.write(f"xclaim s g c 0 {wall_ms}-0 time {wall_ms - 700}")
    other = Driver()
    other.now_ms = wall_ms
    other.write([b"restore", b"s", b"0", driver.run("dump s")])
    driver.write([b"restore", b"s", b"0", other.run("dump s"), b"replace"])
    for each in (driver, other):
        [consumer] = each.run("xinfo stream s full")[b"groups"][0][b"consumers"]
        assert (consumer[b"seen-time"], consumer[b"pending"][0][1]) == (wall_ms, wall_ms - 700)
    assert shifted(0, driver).read("xpending s g - + 1")[0][2] == 700


def test_a_stream_that_ran_far_ahead_does_not_stand_still():
    """It follows the log's clock, while a new stream follows the wall clock."""
    driver = Driver(version=1)
    driver.write("xadd old * f v")
    driver.version = 2
    shifted(-YEAR, driver).pass_ms(700)
    assert driver.write("xadd old * f v", "xadd new * f v") == [
        b"%d-0" % (START_MS + 700),
        b"%d-0" % (START_MS + 700 - YEAR),
    ]


def test_a_new_offset_leaves_durations_alone(offset_ms):
    """The key keeps its remaining time."""
    driver = Driver()
    driver.write("set k v px 5000")
    assert shifted(offset_ms, driver).read("pttl k") == 5000


def test_every_way_to_read_sees_the_offset_also_after_a_flush_and_a_restart(offset_ms):
    """The offset is part of the state, and no key."""
    driver = shifted(offset_ms)
    driver.write("flushall", "set k v px 5000")
    command = parse_request(arguments("pexpiretime k"))
    for machine in (driver.machine, Driver(driver.store).machine):
        assert {machine.read(command), machine.read_concurrently(command), machine.view().read(command)} == {
            START_MS + offset_ms + 5000
        }


def test_offsets_enter_the_digest_but_not_at_version_1():
    """A version 1 entry ignores them."""
    assert shifted(1).machine.digest != shifted(2).machine.digest
    plain = Driver(version=1)
    plain.groups()
    assert rows_of(shifted(YEAR, Driver(version=1)).store) == rows_of(plain.store)


def test_corrupt_offsets_are_damage_to_the_state():
    """The node refuses the state instead of guessing."""
    store = shifted(1).store
    store.write({OFFSETS_ROW: b"\xc1"})
    with pytest.raises(StateDamaged):
        Driver(store)


def test_absolute_times_recover_in_a_state_that_ran_ahead():
    """The request that version 1 treats as past succeeds at version 2."""
    driver, request_ = Driver(version=1), f"set k v pxat {START_MS - YEAR + 5000}"
    assert driver.write(request_, "exists k") == [OK, 0]
    driver.version = 2
    assert shifted(-YEAR, driver).write(request_, "pttl k") == [OK, 5000]
