"""Which requests of a pipeline are dispatched together."""

import pytest

from raftkv.kv.command import MAX_KEY_BYTES, Command, Kind
from raftkv.kv.commands.strings import Get, RewrittenBytes
from raftkv.kv.commands.table import SPECS, parse_request
from raftkv.kv.limits.cost_limits import LONG_BYTES, MAX_ANSWERED_BYTES
from raftkv.kv.replies import OK, Simple
from raftkv.node.router.frontend.pipeline_batching import REWRITTEN_BYTES, collect_run
from raftkv.node.router.frontend.reads_between import MAX_READS_BETWEEN_WRITES, POINT_READS
from raftkv.node.router.long_requests import LongRequest
from raftkv.node.router.overload.limits import INITIAL_WRITES
from raftkv.node.router.overload.reply_window import ReplyWindow
from tests.node.router.harness import RouterHarness

SESSION = "5e" * 16


def length(*texts: str) -> int:
    """How many of the requests the first one's run has, when the value of `long` is long."""
    requests = [text.encode().split() for text in texts]
    return len(collect_run(requests, 0, parse_request(requests[0]), lambda: 0, size_of, ReplyWindow(1 << 20))[0])


def size_of(read: Command) -> int:
    """What a read of `long` answers is long, and of `longest` so long that two edits of it are a run."""
    sizes: dict[Command, int] = {Get(b"long"): LONG_BYTES + 1, RewrittenBytes(b"longest"): REWRITTEN_BYTES // 2}
    return sizes.get(read, 1)


@pytest.mark.parametrize(
    ("requests", "taken"),
    [
        (("set a 1", "get a", "set a 2"), 3),
        (("set a 1", "GET a", "hget h f", "set a 2", "get a"), 4),
        (("set a 1", "get a"), 1),
        (("set a 1", "get a", "keys *", "set a 2"), 1),
        (("set a 1", "get a", "hgetall h", "set a 2"), 1),
        (("set a 1", "get a", "nonsense", "set a 2"), 1),
        (("set a 1", "get a", "blpop l 0", "set a 2"), 1),
        (("set a 1", "get a", "ping", "set a 2"), 1),
        (
            (
                f"raftkv.once {SESSION} 1 0 set a 1",
                f"raftkv.once {SESSION} 2 0 set a 2",
                f"raftkv.once {SESSION} 3 0 blpop l 0",
            ),
            2,
        ),
        (("get a", "set a 1", "get a"), 1),
        (("get a",) * 9, 9),
        ((*["get a"] * 5, "del a", "get a"), 5),
        ((*["get a"] * 5, "get a b", "get a"), 5),
        ((*["get a"] * 5, "get " + "k" * (MAX_KEY_BYTES + 1), "get a"), 5),
        ((*["incrby a 1"] * 5, "incrby a x", "incrby a 1"), 5),
        (("lpop a",) * 9, INITIAL_WRITES),
        (("set a 1", "get a", "set a 2", "get long", "set a 3"), 3),
        (("set a 1", "strlen long", "set a 2"), 3),
        (("get a", "get long", "get a"), 3),
        ((*["setbit a 1 1"] * 40, "set a 1"), 41),
        (("set a 1", *["setbit longest 1 1"] * 4), 3),
        (("append longest x", "set a 1", "setrange longest 1 x", "set a 1"), 3),
        (("set a 1", *["get a"] * MAX_READS_BETWEEN_WRITES, "set a 2"), MAX_READS_BETWEEN_WRITES + 2),
        (("set a 1", *["get a"] * (MAX_READS_BETWEEN_WRITES + 1), "set a 2"), 1),
    ],
    ids=lambda value: str(value)[:80],
)
def test_a_run_of_writes_has_the_quick_reads_between_them(requests: tuple[str, ...], taken: int) -> None:
    """Not those behind the last one, not many in a row, and none that may take long."""
    assert length(*requests) == taken


def test_quick_reads_are_reads_that_visit_nothing() -> None:
    """Each is in the table, is a read, and is not for another thread."""
    for name in POINT_READS:
        spec = SPECS[name.decode()]
        assert spec.kind is Kind.READ
        assert "fast" in spec.flags
        assert not parse_request([name, *[b"1"] * (abs(spec.arity) - 1)]).slow


def test_reads_and_writes_that_alternate_take_one_entry() -> None:
    """Each read is told what is there at its place, between the writes before it and those after."""
    harness = RouterHarness()
    harness.lead()
    assert harness.do("SET a 1", "GET a", "SET a 2", "GET a", "INCR a", "GET a", "PING") == []
    (batch,) = harness.batches()
    assert [group.count for group in batch.session_batches] == [5]
    harness.commit()
    assert harness.answers() == [OK, b"1", OK, b"2", 3, b"3", Simple("PONG")]


def test_a_resent_read_between_writes_gets_the_same_reply() -> None:
    """A group that was applied before the answer was lost is answered from what is kept, reads too."""
    harness = RouterHarness()
    harness.follow()
    harness.do("SET a 1", "GET a", "SET a 2")
    [group] = harness.forwarded()
    harness.commit_groups(group, group)
    assert harness.answers() == [OK, b"1", OK]
    [again] = [each for each in harness.replica.machine.stored_replies(group.session, 1, 3) or [] if each == b"1"]
    assert again == b"1"


@pytest.mark.long
def test_long_values_between_writes_are_never_too_much() -> None:
    """They are read as others are, so that the bound on what an entry answers refuses none."""
    harness = RouterHarness()
    harness.lead()
    size = MAX_ANSWERED_BYTES // 8
    harness.do([b"SET", b"long", bytes(size)])
    harness.commit()
    harness.do(*["SET a 1", "GET long"] * 10, "SET a 2")
    for _ in range(12):
        harness.commit()
        harness.confirm()
    assert harness.answers() == [OK, *[OK, bytes(size)] * 10, OK]


def test_few_edits_of_long_strings_are_under_way_at_a_time() -> None:
    """However they came, so that the writes of others are applied in between."""
    harness = RouterHarness()
    harness.replica.versions.version = 5  # a long string is one row
    harness.router.open(2, "")
    harness.lead()
    harness.do([b"SET", b"long", bytes(REWRITTEN_BYTES // 4)])
    harness.commit()
    harness.replies.clear()
    edits = ["SETBIT long 1 1"] * 5
    for _ in range(3):
        harness.ask(*edits)
    harness.do("SET a 1", connection=2)
    harness.commit()
    assert (len(harness.answers()), harness.answers(2)) == (4, [OK])
    for _ in range(3):
        harness.commit()
    assert harness.answers() == [0, *[1] * 14]


def test_an_edit_of_a_chunked_string_counts_as_one_chunk() -> None:
    """So 256 edits share an entry, whatever the length of the string."""
    harness = RouterHarness()
    harness.lead()
    harness.do([b"SET", b"long", bytes(1 << 20)])
    harness.commit()
    harness.replies.clear()
    harness.do(*["SETBIT long 1 1"] * 300)
    harness.commit()
    assert len(harness.answers()) == 256


def test_a_pipeline_of_long_requests_is_not_parsed_on_the_event_loop() -> None:
    """Each forms a run of its own, even if all have the same form."""
    requests: list[list[bytes]] = [LongRequest(b"zadd z 1 a 2 b".split()) for _ in range(8)]
    first = parse_request(requests[0])
    assert collect_run(requests, 0, first, lambda: 0, size_of, ReplyWindow(1 << 20))[0] == [first]
