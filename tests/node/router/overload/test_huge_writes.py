"""A huge write delays all other requests, so the next one pauses for them."""

from collections import Counter

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from raftkv.kv.batch import SessionBatch
from raftkv.kv.commands.strings import Get, Set
from raftkv.kv.commands.table import encode_commands
from raftkv.kv.replies import OK, Failure
from tests.node.router.harness import RouterHarness
from tests.node.router.overload.committing import commit_all

HUGE = "x" * 20_000
TOOK_MS = 50


def after_a_huge_write(others: int, *, took_ms: int = TOOK_MS, writers: int = 1) -> RouterHarness:
    """A leader that has just answered a huge write of client 1, while so many `others` read, and all other `writers` came with theirs."""
    harness = RouterHarness(huge_bytes=len(HUGE), admission_window=10_000)
    harness.lead()
    for number in range(2, 30):
        harness.router.open(number, "")
    harness.do(f"SET first {HUGE}")
    for number in range(2, writers + 1):
        harness.do(f"SET first {HUGE}", connection=number)
    for number in range(others):
        harness.do("GET short", connection=10 + number)
    harness.now_ms += took_ms
    harness.commit(1)
    assert harness.answers() == [OK]
    return harness


def waits_ms(harness: RouterHarness) -> int:
    """How long it takes until the next huge write is proposed."""
    began, entries = harness.now_ms, harness.replica.applied_index
    harness.do(f"SET second {HUGE}")
    while len(harness.replica.log) == entries and harness.now_ms < began + 1_000:
        harness.now_ms += 1
        harness.flush()
    return harness.now_ms - began


@pytest.mark.parametrize(("others", "times"), [(0, 0), (1, 1), (3, 3), (4, 4), (15, 4)])
def test_each_who_waited_has_as_much_time_as_the_huge_write_took(others: int, times: int) -> None:
    """After a huge write, the next pauses for that duration per waiting client, up to four. With none, there is no pause."""
    harness = after_a_huge_write(others)
    assert waits_ms(harness) == times * TOOK_MS
    assert [due_ms for due_ms, _ in harness.timers] == [harness.now_ms + 1] * bool(times)
    wakes = harness.wakes
    for _, act in harness.timers:
        act()
    assert harness.wakes == wakes + bool(times)


@pytest.mark.parametrize(
    "asked",
    [
        [["GET a", "GET b"]],
        [["MULTI", "SET a 1", "EXEC"]],
        [[f"SET a {'x' * 9_000}"]],
        [["READONLY"], ["GET a"], ["GET a"], ["GET a"]],
    ],
    ids=["pipeline", "transaction", "bulk", "one after the other"],
)
def test_a_client_counts_once_whatever_it_requests(asked: list[list[str]]) -> None:
    """That holds however the client ends."""
    harness = RouterHarness(huge_bytes=len(HUGE))
    harness.lead()
    harness.router.open(2, "")
    harness.do(f"SET first {HUGE}")
    for requests in asked:
        harness.do(*requests, connection=2)
    harness.now_ms += TOOK_MS
    commit_all(harness)
    assert waits_ms(harness) == TOOK_MS


def test_those_who_write_huge_values_do_not_pause_for_each_other() -> None:
    """The cluster would only be idle."""
    assert waits_ms(after_a_huge_write(0, writers=4)) == 0


def test_several_who_write_huge_values_have_a_share_each() -> None:
    """Otherwise their writes would time out."""
    assert waits_ms(after_a_huge_write(4, writers=4)) == TOOK_MS


def test_a_write_that_took_very_long_shuts_out_nobody() -> None:
    """The pause after a very slow write leaves the next one most of its timeout."""
    assert waits_ms(after_a_huge_write(4, took_ms=3_000)) == 500


def test_writers_own_requests_do_not_count() -> None:
    """Neither before the huge write nor behind it."""
    harness = RouterHarness(huge_bytes=len(HUGE))
    harness.lead()
    harness.do("SET short 1")
    harness.commit()
    harness.do(f"SET first {HUGE}")
    harness.do("SET short 2")
    harness.now_ms += TOOK_MS
    commit_all(harness)
    assert waits_ms(harness) == 0


def test_writes_of_other_nodes_count() -> None:
    """Their clients wait for the same log."""
    harness = RouterHarness(huge_bytes=len(HUGE))
    harness.follow("n2")
    harness.do(f"SET first {HUGE}")
    harness.now_ms += TOOK_MS
    harness.commit_groups(
        SessionBatch(0, b"o" * 16, 1, 0, 1, encode_commands([Set(b"short", b"1")])), *harness.forwarded()
    )
    harness.do(f"SET second {HUGE}")
    assert harness.forwarded() == []
    harness.pass_time(TOOK_MS)
    assert len(harness.forwarded()) == 1


def test_the_time_of_an_election_is_not_charged() -> None:
    """The huge write was not what the others waited for."""
    harness = RouterHarness(huge_bytes=len(HUGE))
    harness.router.open(2, "")
    harness.lead()
    harness.do(f"SET first {HUGE}")
    harness.do("GET short", connection=2)
    harness.follow(None, 2)
    harness.pass_time(1_000)
    harness.lead(3)
    commit_all(harness)
    assert waits_ms(harness) == 0


@pytest.mark.parametrize("leaves", [False, True])
def test_a_huge_write_that_never_left_the_node_earns_no_pause(leaves: bool) -> None:
    """It was refused, or its client has gone."""
    harness = RouterHarness(huge_bytes=len(HUGE))
    harness.router.open(2, "")
    harness.follow("n2")
    harness.reachable.clear()
    harness.do(f"SET first {HUGE}")
    harness.do("PING", connection=2)
    if leaves:
        harness.router.closed(1)
    harness.pass_time(3_000 if leaves else 60_000)
    harness.reachable.add("n2")
    harness.do("SET short 1", connection=2)
    harness.commit_groups(*harness.forwarded())
    assert (harness.answers(2)[-1], harness.timers) == (OK, [])


def test_a_client_that_had_its_share_is_not_counted_again() -> None:
    """The second huge write is alone."""
    harness = after_a_huge_write(1)
    assert waits_ms(harness) == TOOK_MS
    harness.now_ms += TOOK_MS
    harness.commit()
    assert waits_ms(harness) == 0


def test_pipelines_of_others_pass_a_huge_write_that_waits() -> None:
    """Nor does it make the node busy for them."""
    harness = after_a_huge_write(1)
    harness.do(f"SET second {HUGE}", *["SET behind 1"] * 9_000)
    assert not harness.router.busy()
    harness.do(*["SET many 1"] * 50, connection=2)
    commit_all(harness)
    assert (harness.answers(), harness.answers(2)) == ([OK], [OK] * 50)


def test_nothing_passes_a_huge_write_of_its_own_connection() -> None:
    """Neither a pipeline nor a short write; and a huge one passes neither of them."""
    harness = after_a_huge_write(1)
    harness.do(f"APPEND order {HUGE}")
    harness.do(*["APPEND order a"] * 50)
    harness.do("APPEND order b")
    harness.do(f"APPEND order {HUGE}")
    harness.do("APPEND order c")
    commit_all(harness)
    harness.pass_time(TOOK_MS)
    commit_all(harness)
    assert harness.replica.machine.read(Get(b"order")) == f"{HUGE}{'a' * 50}b{HUGE}c".encode()


def test_a_huge_write_that_waits_is_dropped_or_refused_as_other_bulk() -> None:
    """It is dropped if its client disconnects, and refused if the node stops without a leader."""
    harness = after_a_huge_write(1)
    harness.do(f"SET second {HUGE}")
    harness.do(f"SET second {HUGE}", connection=2)
    harness.router.closed(1)
    harness.pass_time(1)
    assert harness.router.counts().queued == 1
    harness.follow(None, 2)
    harness.router.drain()
    harness.flush()
    assert harness.answers(2) == [Failure("CLUSTERDOWN", "this node is stopping; ask another node")]
    assert harness.router.counts().queued == 0


VALUES = {"huge": HUGE, "bulk": HUGE[:10_000], "short": "x"}
STEPS = st.sampled_from([*VALUES, "leaves", "commit", "time", "election"])


@pytest.mark.long
@given(st.lists(st.tuples(STEPS, st.integers(1, 3)), max_size=20))
@example([("bulk", 1), ("huge", 2), ("leaves", 2), ("commit", 1)])
def test_the_admission_queues_always_reopen(steps: list[tuple[str, int]]) -> None:
    """Every connected client is answered, and no write stays counted as in flight, even if its client left between
    the queues."""
    harness = RouterHarness(huge_bytes=len(HUGE), admission_window=10_000)
    harness.lead()
    numbers, asked = {client: client + 1 for client in (1, 2, 3)}, Counter[int]()
    for number in numbers.values():
        harness.router.open(number, "")
    for step, client in steps:
        if step == "leaves":
            harness.router.closed(numbers[client])
            numbers[client] += 3
            harness.router.open(numbers[client], "")
        elif step == "commit":
            harness.commit(client)
        elif step == "time":
            harness.pass_time(10**client)
        elif step == "election":
            harness.follow(None, harness.replica.term + 1)
            harness.lead(harness.replica.term + 1)
        else:
            harness.do(f"SET key {VALUES[step]}", connection=numbers[client])
            asked[numbers[client]] += 1
    for _ in range(len(steps)):
        commit_all(harness)
        harness.pass_time(500)
    harness.do(f"SET last {HUGE}")
    commit_all(harness)
    assert harness.answers() == [OK]
    assert [len(harness.answers(number)) for number in numbers.values()] == [
        asked[number] for number in numbers.values()
    ]
