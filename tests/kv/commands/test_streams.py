"""Streams, beyond what Redis can check: IDs from the log clock, many commands per entry, limits and mutants."""

import random
from collections.abc import Callable, Iterator

import pytest

from raftkv.errors import StateDamaged
from raftkv.kv.commands import streams as stream_commands
from raftkv.kv.commands.streams import Append
from raftkv.kv.limits.cost_limits import TooSlowForLoop
from raftkv.kv.replies import Failure, Named
from raftkv.kv.state.keyspace import Changes
from raftkv.kv.types import stream as streams
from raftkv.kv.types.stream import MAX_ID_PART, Id, Stream
from tests.kv.driver import Driver, lower_limits, rows_of

Plant = Callable[[pytest.MonkeyPatch], None]


def added(driver: Driver, count: int, key: str = "s") -> None:
    """Add `count` entries, in entries of the log of a thousand each."""
    for first in range(0, count, 1000):
        driver.write(*[f"XADD {key} * f {number}" for number in range(first, min(first + 1000, count))])


def test_ids_are_made_by_the_clock_of_the_log() -> None:
    """An entry without an ID gets the time of the log, and counts on within a millisecond and where the last ID is ahead of the clock."""
    driver = Driver()
    start_ms = driver.now_ms
    assert driver.write("XADD s * f v", "XADD s * f v") == [b"%d-0" % start_ms, b"%d-1" % start_ms]
    driver.now_ms += 5
    assert driver.write("XADD s * f v") == [b"%d-0" % (start_ms + 5)]
    assert driver.write(f"XADD s {start_ms + 1000}-7 f v", "XADD s * f v")[1] == b"%d-8" % (start_ms + 1000)
    assert driver.write(f"XADD s {start_ms + 1001}-18446744073709551615 f v", "XADD s * f v")[1] == b"%d-0" % (
        start_ms + 1002
    )


@pytest.mark.long
def test_the_length_is_exact_also_where_some_more_may_stay() -> None:
    """With `~` nothing more stays, up to 10,000 entries at once or as many as LIMIT says, so that a short command does not take long."""
    driver = Driver()
    added(driver, 12_000)
    assert driver.run("XADD s MAXLEN ~ 11999 * f v")
    assert driver.run("XLEN s") == 11_999
    assert driver.run("XTRIM s MAXLEN ~ 11000 LIMIT 10") == 10
    assert driver.run("XTRIM s MAXLEN ~ 5") == 10_000
    assert driver.run("XTRIM s MINID ~ 99999999999999 LIMIT 80") == 80
    assert driver.run("XLEN s") == 1909
    assert driver.run("XTRIM s MINID ~ 99999999999999 LIMIT 0") == 1909
    assert driver.run("EXISTS s") == 1


@pytest.mark.long
def test_many_commands_of_one_entry_see_one_another() -> None:
    """What one of them adds, deletes and cuts off, in ranges and one by one, the next one sees; as in entries of their own."""
    rng = random.Random(3)
    together, apart = Driver(), Driver()
    for _ in range(40):
        requests = ["XADD s * f v"] * rng.randint(1, 200)
        for _ in range(20):
            requests.append(
                rng.choice(
                    [
                        "XADD s * f v",
                        f"XTRIM s MAXLEN {rng.randint(0, 150)}",
                        "XTRIM s MAXLEN 30",
                        "RENAME s t",
                        "RENAME t s",
                    ]
                )
            )
            if rng.random() < 0.1:
                requests.append("DEL s")
        replies = together.write(*requests)
        assert replies == [apart.write(request)[0] for request in requests]
        assert together.run("XRANGE s - +") == apart.run("XRANGE s - +")
        assert together.run("XLEN s") == apart.run("XLEN s")
    entries = [row for row, _ in rows_of(together.store) if row.startswith(b"e")]
    held = [together.run(f"XLEN {key}") for key in ("s", "t") if together.run(f"EXISTS {key}")]
    assert all(isinstance(length, int) for length in held)
    assert len(entries) == sum(length + 1 for length in held if isinstance(length, int))


@pytest.mark.long
def test_deleted_stream_leaves_no_rows() -> None:
    """DEL of a stream, long or short, takes its entries and what it remembers along."""
    for count in (3, 3000):
        driver = Driver()
        added(driver, count)
        driver.write("DEL s")
        assert not [row for row, _ in rows_of(driver.store) if row.startswith(b"e")]
        assert driver.run("XADD s 1-0 f v") == b"1-0"


def test_trimmed_rows_are_not_visited_again_within_a_log_entry() -> None:
    """A second cut, and a read behind it, begin where the first one ended, though its rows are still found until the entry is done."""
    driver = Driver()
    added(driver, 300)
    [_, _, _, first] = driver.write(
        "XTRIM s MAXLEN 200", "XTRIM s MAXLEN 190", "XADD s * f v", "XREAD BLOCK 1 COUNT 1 STREAMS s 0"
    )
    assert driver.run("XLEN s") == 191
    read = driver.run("XRANGE s - +")
    assert isinstance(read, list)
    assert len(read) == 191
    assert first == Named([(b"s", read[:1])])


def test_trimmed_rows_are_deleted_only_once() -> None:
    """Also the entry with the greatest ID, behind which no other could begin."""
    driver = Driver()
    driver.write(*[f"XADD s {number}-1 f v" for number in range(1, 80)], f"XADD s {MAX_ID_PART}-{MAX_ID_PART} f v")
    assert driver.write("XTRIM s MAXLEN 0", f"XDEL s {MAX_ID_PART}-{MAX_ID_PART}", "XLEN s") == [80, 0, 0]


@pytest.mark.long
def test_a_cut_in_the_middle_of_very_many_is_refused() -> None:
    """To count more entries than one entry of the log may visit would stop the nodes. From either end it is possible, and so is all."""
    driver = Driver()
    added(driver, 2100)
    with pytest.MonkeyPatch.context() as patch:
        lower_limits(patch, elements=1_000)
        refused = driver.run("XTRIM s MAXLEN 1050")
        assert isinstance(refused, Failure)
        assert "would visit more than 1000 elements" in refused.message
        assert driver.run("XTRIM s MAXLEN 2090") == 10
        assert driver.run("XTRIM s MAXLEN 10") == 2080
        assert driver.run("XTRIM s MAXLEN 0") == 10


@pytest.mark.long
def test_long_reads_are_for_another_thread() -> None:
    """XRANGE and XREAD of more entries than one turn of the event loop allows say so; a few of many are read at once."""
    driver = Driver()
    added(driver, 5_000)
    for request in ("XRANGE s - +", "XREAD STREAMS s 0"):
        with pytest.raises(TooSlowForLoop):
            driver.read(request)
    assert isinstance(driver.read("XRANGE s - + COUNT 5"), list)
    assert isinstance(driver.read("XREAD COUNT 5 STREAMS s 0"), Named)


@pytest.mark.parametrize("line", ["XRANGE s - +", "XREAD STREAMS s 0", "XINFO STREAM s FULL"])
def test_nothing_is_looked_for_behind_the_last_entry(monkeypatch: pytest.MonkeyPatch, line: str) -> None:
    """What was removed there would be passed over each time, while an entry before it stays."""
    driver = Driver()
    driver.write(*[f"XADD s {number} f v" for number in range(1, 100)])
    driver.write(" ".join(["XDEL s", *map(str, range(3, 100))]))
    scan, ended = driver.store.scan, []

    def watched(start: bytes, end: bytes, **options: bool) -> Iterator[tuple[bytes, bytes]]:
        yield from scan(start, end, **options)
        ended.append(start)

    monkeypatch.setattr(driver.store, "scan", watched)
    assert b"2-0" in str(driver.run(line)).encode()
    assert [start for start in ended if start[13:14] == b"i"] == []


def test_a_stream_without_its_memory_is_damage() -> None:
    """A stream without its metadata row is reported as corrupt, not as empty."""
    driver = Driver()
    driver.write("XADD s 5-0 f v")
    [name] = [row for row, _ in rows_of(driver.store) if row.startswith(b"e") and row.endswith(b"h")]
    driver.store.write({name: None})
    with pytest.raises(StateDamaged, match="restart the node"):
        driver.run("XLEN s")


# Rules broken on purpose.


def keep_the_beginning(monkeypatch: pytest.MonkeyPatch) -> None:
    """A stream that was cut is still looked at from where it began."""
    cut = streams._trim

    def faulty(changes: Changes, stream: Stream, count: int, first: Id | None) -> int:
        before = stream.first
        removed = cut(changes, stream, count, first)
        stream.first = before
        return removed

    monkeypatch.setattr(streams, "_trim", faulty)


def go_by_the_clock_alone(monkeypatch: pytest.MonkeyPatch) -> None:
    """An entry gets the time for its ID, whatever was there before it."""
    monkeypatch.setattr(Append, "_new_id", lambda self, last, clock_ms: (clock_ms, 0))


def end_with_the_last_entry(monkeypatch: pytest.MonkeyPatch) -> None:
    """A stream goes away with its last entry, and what it remembers with it."""

    def faulty(changes: Changes, stream: Stream) -> None:
        if stream.length:
            save(changes, stream)
        else:
            stream.collection.count = 0
            changes.save(stream.collection)

    save = streams.save
    monkeypatch.setattr(stream_commands, "save", faulty)


def visit_without_counting(monkeypatch: pytest.MonkeyPatch) -> None:
    """What goes through a stream counts nothing."""
    monkeypatch.setattr(Changes, "elements", Changes.walk)
    monkeypatch.setattr(Changes, "expect", lambda changes, count: None)


@pytest.mark.parametrize(
    ("plant", "test"),
    [
        (keep_the_beginning, test_trimmed_rows_are_not_visited_again_within_a_log_entry),
        (go_by_the_clock_alone, test_ids_are_made_by_the_clock_of_the_log),
        (end_with_the_last_entry, test_the_length_is_exact_also_where_some_more_may_stay),
        (visit_without_counting, test_a_cut_in_the_middle_of_very_many_is_refused),
    ],
    ids=lambda value: value.__name__,
)
def test_a_broken_rule_of_streams_is_caught(
    monkeypatch: pytest.MonkeyPatch, plant: Plant, test: Callable[[], None]
) -> None:
    """With this fault, the test of the rule fails."""
    plant(monkeypatch)
    with pytest.raises(AssertionError):
        test()
