"""Consumer groups, beyond what Redis can check: stored rows, the log clock, many commands per entry, and costs."""

import random
import struct
from collections.abc import Callable, Iterator
from typing import cast

import pytest

from raftkv.errors import StateDamaged
from raftkv.kv.commands import consumer_groups
from raftkv.kv.commands.consumer_groups import group_of
from raftkv.kv.commands.table import parse_request
from raftkv.kv.limits.cost_limits import TooSlowForLoop
from raftkv.kv.replies import NO_ARRAY, OK, CommandError, Failure, Named
from raftkv.kv.rows.encoding import ELEMENTS, ELEMENTS_END, STRING, VALUES, VALUES_END, decode_value
from raftkv.kv.state import pending_keys
from raftkv.kv.state.keyspace import Changes
from raftkv.kv.state_machine import ApplyPhase
from raftkv.kv.types import stream_groups
from raftkv.kv.types.collection import Collection, decode_collection
from raftkv.kv.types.stream import Id
from raftkv.kv.types.stream_groups import Group, Pending
from tests.kv.commands.stream_group_requests import request
from tests.kv.driver import Driver, batch, group, lower_limits

Plant = Callable[[pytest.MonkeyPatch], None]


def delivered(driver: Driver, count: int) -> None:
    """Add `count` entries to a stream, and give all of them to the consumer c of its group g."""
    driver.write("XGROUP CREATE s g 0 MKSTREAM")
    for first in range(1, count + 1, 1000):
        driver.write(*[f"XADD s {number} f v" for number in range(first, min(first + 1000, count + 1))])
        driver.write("XREADGROUP GROUP g c STREAMS s >")


def counted_rows(driver: Driver) -> int:
    """How many rows all collections say that they have."""
    values = [decode_value(row) for _, row in driver.store.scan(VALUES, VALUES_END)]
    return sum(decode_collection(b"", value).rows for value in values if value.type != STRING)


def parses(args: list[bytes]) -> bool:
    """Whether it is a request for the state."""
    try:
        return parse_request(args).kind.value != "connection"
    except CommandError:
        return False


def check_rows() -> None:
    """Random requests, many in one entry of the log and one in each: the same replies and groups; all their rows are counted, and go with
    their streams."""
    rng = random.Random(5)
    together, apart = Driver(), Driver()
    for _ in range(120):
        requests = [each for each in (request(rng) for _ in range(rng.randint(1, 60))) if parses(each)]
        assert together.write(*requests) == [apart.write(each)[0] for each in requests]
        for driver in (together, apart):
            assert driver.store.count(ELEMENTS, ELEMENTS_END) == counted_rows(driver)
        for key in "ab":
            assert together.run(f"XINFO STREAM {key} FULL COUNT 0") == apart.run(f"XINFO STREAM {key} FULL COUNT 0")
    assert counted_rows(together) > 50
    for driver in (together, apart):
        driver.write("DEL a b none text junk")
        assert driver.store.count(ELEMENTS, ELEMENTS_END) == 0


@pytest.mark.long
def test_many_commands_of_one_entry_see_one_another() -> None:
    """What one of them delivers, acknowledges, destroys, copies and renames, the next one sees; as in entries of their own."""
    check_rows()


def test_trimmed_entries_do_not_return_within_a_log_entry() -> None:
    """A stream may be emptied, set back and filled again by commands of one entry of the log: as by those of several."""
    requests = (
        "XTRIM s MAXLEN 0,XSETID s 1-0,XADD s 2-0 f new,XADD s 90-0 f new,COPY s t,XDEL s 50-0,XGROUP SETID s g 0"
    )
    requests += ",XREADGROUP GROUP g d STREAMS s >,XPENDING t g,XTRIM s MAXLEN 1"
    together, apart = Driver(), Driver()
    for driver in (together, apart):
        delivered(driver, 100)
        driver.write("PEXPIRE s 100")
    assert together.write(*requests.split(",")) == [apart.write(each)[0] for each in requests.split(",")]
    for driver in (together, apart):
        assert driver.store.count(ELEMENTS, ELEMENTS_END) == counted_rows(driver)
    for look in ("XINFO STREAM s FULL COUNT 0", "XINFO STREAM t FULL COUNT 0", "PTTL s"):
        assert together.run(look) == apart.run(look)
    together.pass_ms(101)
    assert together.store.count(ELEMENTS, ELEMENTS_END) == 0


@pytest.mark.long
@pytest.mark.parametrize("count", [3, 500])
def test_groups_go_with_their_stream(count: int) -> None:
    """RENAME and COPY bring them along, DEL and XGROUP DESTROY leave no row, and a copy is a stream of its own."""
    driver = Driver()
    delivered(driver, count)
    whole = driver.run("XINFO STREAM s FULL COUNT 0")
    driver.write("RENAME s t", "COPY t u")
    assert driver.run("XINFO STREAM t FULL COUNT 0") == driver.run("XINFO STREAM u FULL COUNT 0") == whole
    assert driver.run("XACK u g 1 2") == 2
    assert driver.run("XPENDING t g") == [count, b"1-0", b"%d-0" % count, [[b"c", b"%d" % count]]]
    assert driver.write("XGROUP DESTROY t g", "XGROUP CREATE t g 0", "XPENDING t g") == [
        1,
        OK,
        [0, None, None, NO_ARRAY],
    ]
    assert driver.store.count(ELEMENTS, ELEMENTS_END) == counted_rows(driver)
    driver.write("DEL t u")
    assert driver.store.count(ELEMENTS, ELEMENTS_END) == 0


def test_idle_times_are_those_of_the_log() -> None:
    """Idle times use the log's clock, and an entry cannot be claimed before its minimum idle time."""
    driver = Driver()
    delivered(driver, 2)
    driver.pass_ms(1000)
    assert driver.run("XPENDING s g - + 9 c") == [[b"1-0", b"c", 1000, 1], [b"2-0", b"c", 1000, 1]]
    assert driver.run("XPENDING s g IDLE 1001 - + 9") == []
    assert driver.run("XCLAIM s g d 1001 1") == []
    assert driver.run("XCLAIM s g d 1000 1 IDLE 300 JUSTID") == [b"1-0"]
    assert driver.run("XAUTOCLAIM s g e 301 0 JUSTID") == [b"0-0", [b"2-0"], []]
    driver.pass_ms(50)
    assert driver.run("XPENDING s g - + 9") == [[b"1-0", b"d", 350, 1], [b"2-0", b"e", 50, 1]]
    consumers = driver.run("XINFO CONSUMERS s g")
    assert isinstance(consumers, list)
    assert [each[b"idle"] for each in consumers if isinstance(each, dict)] == [1050, 50, 50]


def test_group_changes_do_not_trigger_watch() -> None:
    """A transaction is made though a group was read, acknowledged and claimed from, as in Redis, and not when the stream has changed."""
    driver = Driver()
    delivered(driver, 3)
    before = driver.run("RAFTKV.REVISIONS s")
    driver.write(
        "XACK s g 1",
        "XGROUP CREATE s h 0",
        "XREADGROUP GROUP h c STREAMS s >",
        "XCLAIM s g d 0 2",
        "XGROUP DELCONSUMER s g c",
    )
    driver.write("XGROUP SETID s g 0", "XGROUP DESTROY s h")
    assert driver.run("RAFTKV.REVISIONS s") == before
    driver.write("XADD s 9 f v")
    assert driver.run("RAFTKV.REVISIONS s") != before


def check_costs(monkeypatch: pytest.MonkeyPatch) -> None:
    """With a thousand entries pending, and no more than ten elements to be visited by a command."""
    driver = Driver()
    delivered(driver, 1000)
    lower_limits(monkeypatch, elements=10)
    assert driver.write("XACK s g 1 2 3 500 1000") == [5]
    [summary] = driver.write("XPENDING s g")
    assert summary == [995, b"4-0", b"999-0", [[b"c", b"995"]]]
    assert driver.write("XADD s 2000 f v", "XREADGROUP GROUP g d STREAMS s >")[1] == Named(
        [(b"s", [[b"2000-0", [b"f", b"v"]]])]
    )
    assert driver.write("XCLAIM s g d 0 998 JUSTID") == [[b"998-0"]]
    assert driver.write("XAUTOCLAIM s g d 0 (900 COUNT 2 JUSTID") == [[b"903-0", [b"901-0", b"902-0"], []]]
    [told] = driver.write("XREADGROUP GROUP g c COUNT 2 STREAMS s 700")
    assert isinstance(told, Named)
    assert driver.write("XGROUP CREATE s h 0", "XGROUP DESTROY s g")[1] == 1
    assert driver.write("DEL s") == [1]
    assert driver.store.count(ELEMENTS, ELEMENTS_END) == 0


@pytest.mark.long
def test_a_command_visits_what_it_is_about(monkeypatch: pytest.MonkeyPatch) -> None:
    """However much is pending, XACK, XPENDING, XREADGROUP, XCLAIM, XAUTOCLAIM and XGROUP DESTROY touch what they are asked for."""
    check_costs(monkeypatch)


@pytest.mark.long
def test_expensive_group_command_is_refused_or_runs_in_a_thread(monkeypatch: pytest.MonkeyPatch) -> None:
    """XGROUP DELCONSUMER and XREADGROUP of more than a command may visit change nothing; XPENDING of very many is not read on the loop."""
    driver = Driver()
    delivered(driver, 3000)
    with pytest.raises(TooSlowForLoop):
        driver.read("XPENDING s g - + 100000")
    lower_limits(monkeypatch, elements=100)
    driver.write("XGROUP CREATE s h 0")
    for line in ("XGROUP DELCONSUMER s g c", "XREADGROUP GROUP h c STREAMS s >", "XREADGROUP GROUP g c STREAMS s 0"):
        refused = driver.run(line)
        assert isinstance(refused, Failure)
        assert "would visit more than 100 elements" in refused.message
    assert driver.write("XPENDING s g", "XPENDING s h")[0] == [3000, b"1-0", b"3000-0", [[b"c", b"3000"]]]


@pytest.mark.long
@pytest.mark.parametrize(("line", "new"), [("XREADGROUP GROUP g c STREAMS", b">"), ("XREAD BLOCK 0 STREAMS", b"$")])
def test_streams_with_nothing_new_cost_time_too(line: str, new: bytes) -> None:
    """A short request may name very many: what looks for new entries in all of them is bounded, and is for another thread."""
    driver = Driver()
    driver.write("XGROUP CREATE s g $ MKSTREAM")
    many, too_many = ([*line.encode().split(), *[b"s"] * count, *[new] * count] for count in (1000, 50_000))
    assert driver.run(many) == NO_ARRAY
    assert isinstance(driver.run(too_many), Failure)
    payload = batch([group(driver.session, driver.next, [many])], driver.now_ms)
    assert next(driver.machine.apply_in_slices(driver.machine.applied_index + 1, 1, payload)) is ApplyPhase.COMPUTE


def test_much_is_given_in_parts(monkeypatch: pytest.MonkeyPatch) -> None:
    """A reply is limited in entries and bytes. Streams beyond the limit are omitted, so that they do not look empty."""
    monkeypatch.setattr(consumer_groups, "MAX_DELIVERED", 5)
    driver = Driver()
    for key in ("s", "t"):
        driver.write(f"XGROUP CREATE {key} g 0 MKSTREAM", *[f"XADD {key} {number} f v" for number in range(1, 9)])

    def given(request: str) -> dict[bytes, list[int]]:
        reply = driver.run(request)
        assert isinstance(reply, Named)
        told = cast("list[tuple[bytes, list[list[bytes]]]]", reply.pairs)
        return {key: [int(place.partition(b"-")[0]) for place, _ in entries] for key, entries in told}

    assert given("XREADGROUP GROUP g c STREAMS s t > >") == {b"s": [1, 2, 3, 4, 5]}
    assert given("XREADGROUP GROUP g c STREAMS s t > >") == {b"s": [6, 7, 8], b"t": [1, 2]}
    assert given("XREADGROUP GROUP g c STREAMS s t 0 0") == {b"s": [1, 2, 3, 4, 5]}
    assert given("XREADGROUP GROUP g c STREAMS s t 5 0") == {b"s": [6, 7, 8], b"t": [1, 2]}
    assert driver.run("XAUTOCLAIM s g d 1 0 COUNT 100") == [b"6-0", [], []]
    lower_limits(monkeypatch, reply_bytes=60)
    assert given("XREADGROUP GROUP g c STREAMS t >") == {b"t": [3, 4]}


@pytest.mark.long
def test_many_commands_of_one_entry_do_not_sort_all_rows_again(monkeypatch: pytest.MonkeyPatch) -> None:
    """Each looks for its rows among those of the commands before it. What that costs does not grow with the square of their number."""
    driver = Driver()
    for first in range(1, 4001, 1000):
        driver.write(*[f"XADD s {number} f v" for number in range(first, first + 1000)])
    driver.write("XGROUP CREATE s g 0")
    lengths: list[int] = []

    def counted(names: list[bytes]) -> list[bytes]:
        lengths.append(len(names))
        return sorted(names)

    monkeypatch.setattr(pending_keys, "sorted_in_runs", counted)
    driver.write(*["XREADGROUP GROUP g c COUNT 10 STREAMS s >"] * 400)
    assert driver.run("XPENDING s g") == [4000, b"1-0", b"4000-0", [[b"c", b"4000"]]]
    assert 0 < sum(lengths) < 100_000


def check_beginning() -> None:
    """Acknowledge in any order, and look where the search for pending entries begins."""
    rng = random.Random(2)
    driver = Driver()
    delivered(driver, 300)
    left = set(range(1, 301))
    while left:
        chosen = rng.sample(sorted(left)[:20], k=min(len(left), 5))
        left -= set(chosen)
        driver.write(" ".join(["XACK s g", *map(str, chosen)]))
        changes = Changes(driver.store, 9_999, driver.now_ms, 1, 1)
        assert group_of(changes, b"s", b"g").first == ((min(left), 0) if left else (0, 0))


def test_the_search_for_pending_entries_begins_at_the_first() -> None:
    """Whatever was acknowledged before it is not passed over again: the store would take longer and longer."""
    check_beginning()


@pytest.mark.parametrize(
    "line", ["XAUTOCLAIM s g d 0 0", "XREADGROUP GROUP g c STREAMS s 0", "XPENDING s g - + 9", "XPENDING s g - + 9 c"]
)
def test_nothing_is_looked_for_behind_the_last_pending_entry(monkeypatch: pytest.MonkeyPatch, line: str) -> None:
    """What was acknowledged there would be passed over each time, while an entry before it stays."""
    driver = Driver()
    delivered(driver, 300)
    driver.write(" ".join(["XACK s g", *map(str, range(3, 301))]))
    scan, found = driver.store.scan, []

    def watched(start: bytes, end: bytes, **options: bool) -> Iterator[tuple[bytes, bytes]]:
        yield from scan(start, end, **options)
        found.append(start)

    monkeypatch.setattr(driver.store, "scan", watched)
    assert b"1-0" in str(driver.run(line)).encode()
    assert found == []


def test_names_may_be_any_bytes() -> None:
    """Also in errors, which are part of the state and have to be text."""
    driver = Driver()
    name = b"\xff\r\n\x00"
    assert driver.run([b"xgroup", b"create", b"s", name, b"0", b"mkstream"]) == OK
    assert driver.run([b"xgroup", b"createconsumer", b"s", name, name]) == 1
    refused = driver.run([b"xack", b"s", name + b"x", b"1"]), driver.run([b"xclaim", b"s", b"\xfe\n", b"c", b"0", b"1"])
    assert refused[0] == 0
    assert refused[1] == Failure("NOGROUP", "No such key 's' or consumer group '\ufffd '")


def test_a_group_whose_consumer_is_gone_is_damage() -> None:
    """A pending entry whose consumer has no row is reported as corruption."""
    driver = Driver()
    delivered(driver, 1)
    [name] = [row for row, value in driver.store.scan(ELEMENTS, ELEMENTS_END) if value.endswith(b"\x01c")]
    driver.store.write({name: None})
    with pytest.raises(StateDamaged, match="restart the node"):
        driver.run("XPENDING s g - + 9")


# Rules broken on purpose.


def forget_to_count(monkeypatch: pytest.MonkeyPatch) -> None:
    """A stream does not know how many rows its groups have."""

    def faulty(changes: Changes, collection: Collection) -> None:
        collection.first = 0
        keep(changes, collection)

    keep = Changes.keep
    monkeypatch.setattr(Changes, "keep", faulty)


def tell_who_watches(monkeypatch: pytest.MonkeyPatch) -> None:
    """Whatever is done to a group counts as a change of the key."""
    monkeypatch.setattr(Changes, "keep", Changes.save)


def leave_the_order_of_the_consumer(monkeypatch: pytest.MonkeyPatch) -> None:
    """An entry that is claimed stays in the order of its old consumer."""

    def faulty(changes: Changes, group: Group, place: Id, before: Pending) -> None:
        release(changes, group, place, before)
        changes.put_element(
            group.stream.collection, group.prefix + b"q" + before.consumer + struct.pack(">QQ", *place), b""
        )

    release = stream_groups.release
    monkeypatch.setattr(stream_groups, "release", faulty)


def keep_the_beginning(monkeypatch: pytest.MonkeyPatch) -> None:
    """The search for pending entries begins where it always did."""

    def faulty(changes: Changes, group: Group) -> None:
        group.gone = False
        save(changes, group)

    save = stream_groups.save_group
    monkeypatch.setattr(consumer_groups, "save_group", faulty)


@pytest.mark.parametrize(
    ("plant", "test"),
    [
        (forget_to_count, test_many_commands_of_one_entry_see_one_another),
        (tell_who_watches, test_group_changes_do_not_trigger_watch),
        (leave_the_order_of_the_consumer, test_many_commands_of_one_entry_see_one_another),
        (keep_the_beginning, test_the_search_for_pending_entries_begins_at_the_first),
    ],
    ids=lambda value: value.__name__,
)
def test_a_broken_rule_of_groups_is_caught(
    monkeypatch: pytest.MonkeyPatch, plant: Plant, test: Callable[[], None]
) -> None:
    """With this fault, the test of the rule fails."""
    plant(monkeypatch)
    with pytest.raises((AssertionError, StateDamaged)):
        test()


def test_a_stream_counts_to_the_end_and_no_further() -> None:
    """XSETID may say that as many entries were added as can be counted: more are added all the same, and read."""
    driver = Driver()
    driver.write(
        "XADD s 1-0 f v", "XSETID s 1-0 ENTRIESADDED 9223372036854775807", "XGROUP CREATE s g $", "XADD s 2-0 f v"
    )
    [found] = driver.write("XREADGROUP GROUP g c STREAMS s >")
    assert not isinstance(found, Failure)
    assert found is not None
