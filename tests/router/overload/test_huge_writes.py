"""A huge write delays all other requests, so the next one pauses for them."""

from __future__ import annotations

from collections import Counter

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from raftkv.kv.batch import SessionBatch
from raftkv.kv.commands.strings import Get, Set
from raftkv.kv.commands.table import encode_commands
from raftkv.kv.replies import OK, Failure
from tests.router.harness import Stand
from tests.router.overload.committing import commit_all

HUGE = "x" * 20_000
TOOK_MS = 50


def after_a_huge_write(others: int, *, took_ms: int = TOOK_MS, writers: int = 1) -> Stand:
    """A leader that has just answered a huge write of client 1, while so many `others` read, and all other `writers` came with theirs."""
    stand = Stand(huge_bytes=len(HUGE), admission_window=10_000)
    stand.lead()
    for number in range(2, 30):
        stand.router.open(number, "")
    stand.do(f"SET first {HUGE}")
    for number in range(2, writers + 1):
        stand.do(f"SET first {HUGE}", connection=number)
    for number in range(others):
        stand.do("GET short", connection=10 + number)
    stand.now_ms += took_ms
    stand.commit(1)
    assert stand.answers() == [OK]
    return stand


def waits_ms(stand: Stand) -> int:
    """How long it takes until the next huge write is proposed."""
    began, entries = stand.now_ms, stand.replica.applied_index
    stand.do(f"SET second {HUGE}")
    while len(stand.replica.log) == entries and stand.now_ms < began + 1_000:
        stand.now_ms += 1
        stand.flush()
    return stand.now_ms - began


@pytest.mark.parametrize(("others", "times"), [(0, 0), (1, 1), (3, 3), (4, 4), (15, 4)])
def test_each_who_waited_has_as_much_time_as_the_huge_write_took(others: int, times: int) -> None:
    """Up to four of them; and the node is woken when that is over. Who is alone loses nothing."""
    stand = after_a_huge_write(others)
    assert waits_ms(stand) == times * TOOK_MS
    assert [due_ms for due_ms, _ in stand.timers] == [stand.now_ms + 1] * bool(times)
    wakes = stand.wakes
    for _, act in stand.timers:
        act()
    assert stand.wakes == wakes + bool(times)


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
    stand = Stand(huge_bytes=len(HUGE))
    stand.lead()
    stand.router.open(2, "")
    stand.do(f"SET first {HUGE}")
    for requests in asked:
        stand.do(*requests, connection=2)
    stand.now_ms += TOOK_MS
    commit_all(stand)
    assert waits_ms(stand) == TOOK_MS


def test_those_who_write_huge_values_do_not_pause_for_each_other() -> None:
    """The cluster would only be idle."""
    assert waits_ms(after_a_huge_write(0, writers=4)) == 0


def test_several_who_write_huge_values_have_a_share_each() -> None:
    """Or they would wait for more than their time."""
    assert waits_ms(after_a_huge_write(4, writers=4)) == TOOK_MS


def test_a_write_that_took_very_long_shuts_out_nobody() -> None:
    """The next one has most of its time left."""
    assert waits_ms(after_a_huge_write(4, took_ms=3_000)) == 500


def test_writers_own_requests_do_not_count() -> None:
    """Neither before the huge write nor behind it."""
    stand = Stand(huge_bytes=len(HUGE))
    stand.lead()
    stand.do("SET short 1")
    stand.commit()
    stand.do(f"SET first {HUGE}")
    stand.do("SET short 2")
    stand.now_ms += TOOK_MS
    commit_all(stand)
    assert waits_ms(stand) == 0


def test_writes_of_other_nodes_count() -> None:
    """Their clients wait for the same log."""
    stand = Stand(huge_bytes=len(HUGE))
    stand.follow("n2")
    stand.do(f"SET first {HUGE}")
    stand.now_ms += TOOK_MS
    stand.commit_groups(SessionBatch(0, b"o" * 16, 1, 0, 1, encode_commands([Set(b"short", b"1")])), *stand.forwarded())
    stand.do(f"SET second {HUGE}")
    assert stand.forwarded() == []
    stand.pass_time(TOOK_MS)
    assert len(stand.forwarded()) == 1


def test_the_time_of_an_election_is_not_charged() -> None:
    """The huge write was not what the others waited for."""
    stand = Stand(huge_bytes=len(HUGE))
    stand.router.open(2, "")
    stand.lead()
    stand.do(f"SET first {HUGE}")
    stand.do("GET short", connection=2)
    stand.follow(None, 2)
    stand.pass_time(1_000)
    stand.lead(3)
    commit_all(stand)
    assert waits_ms(stand) == 0


@pytest.mark.parametrize("leaves", [False, True])
def test_a_huge_write_that_never_left_the_node_earns_no_pause(leaves: bool) -> None:
    """It was refused, or its client has gone."""
    stand = Stand(huge_bytes=len(HUGE))
    stand.router.open(2, "")
    stand.follow("n2")
    stand.reachable.clear()
    stand.do(f"SET first {HUGE}")
    stand.do("PING", connection=2)
    if leaves:
        stand.router.closed(1)
    stand.pass_time(3_000 if leaves else 60_000)
    stand.reachable.add("n2")
    stand.do("SET short 1", connection=2)
    stand.commit_groups(*stand.forwarded())
    assert (stand.answers(2)[-1], stand.timers) == (OK, [])


def test_a_client_that_had_its_share_is_not_counted_again() -> None:
    """The second huge write is alone."""
    stand = after_a_huge_write(1)
    assert waits_ms(stand) == TOOK_MS
    stand.now_ms += TOOK_MS
    stand.commit()
    assert waits_ms(stand) == 0


def test_pipelines_of_others_pass_a_huge_write_that_waits() -> None:
    """Nor does it make the node busy for them."""
    stand = after_a_huge_write(1)
    stand.do(f"SET second {HUGE}", *["SET behind 1"] * 9_000)
    assert not stand.router.busy()
    stand.do(*["SET many 1"] * 50, connection=2)
    commit_all(stand)
    assert (stand.answers(), stand.answers(2)) == ([OK], [OK] * 50)


def test_nothing_passes_a_huge_write_of_its_own_connection() -> None:
    """Neither a pipeline nor a short write; and a huge one passes neither of them."""
    stand = after_a_huge_write(1)
    stand.do(f"APPEND order {HUGE}")
    stand.do(*["APPEND order a"] * 50)
    stand.do("APPEND order b")
    stand.do(f"APPEND order {HUGE}")
    stand.do("APPEND order c")
    commit_all(stand)
    stand.pass_time(TOOK_MS)
    commit_all(stand)
    assert stand.replica.machine.read(Get(b"order")) == f"{HUGE}{'a' * 50}b{HUGE}c".encode()


def test_a_huge_write_that_waits_is_dropped_or_refused_as_other_bulk() -> None:
    """That of a client who left, and that of a node which stops without a leader."""
    stand = after_a_huge_write(1)
    stand.do(f"SET second {HUGE}")
    stand.do(f"SET second {HUGE}", connection=2)
    stand.router.closed(1)
    stand.pass_time(1)
    assert stand.router.counts().queued == 1
    stand.follow(None, 2)
    stand.router.drain()
    stand.flush()
    assert stand.answers(2) == [Failure("CLUSTERDOWN", "this node is stopping; ask another node")]
    assert stand.router.counts().queued == 0


VALUES = {"huge": HUGE, "bulk": HUGE[:10_000], "short": "x"}
STEPS = st.sampled_from([*VALUES, "leaves", "commit", "time", "election"])


@given(st.lists(st.tuples(STEPS, st.integers(1, 3)), max_size=20))
@example([("bulk", 1), ("huge", 2), ("leaves", 2), ("commit", 1)])
def test_the_admission_queues_always_reopen(steps: list[tuple[str, int]]) -> None:
    """All who stay are answered, and nothing is taken for under way for ever: not a write of one who left between the two gates."""
    stand = Stand(huge_bytes=len(HUGE), admission_window=10_000)
    stand.lead()
    numbers, asked = {client: client + 1 for client in (1, 2, 3)}, Counter[int]()
    for number in numbers.values():
        stand.router.open(number, "")
    for step, client in steps:
        if step == "leaves":
            stand.router.closed(numbers[client])
            numbers[client] += 3
            stand.router.open(numbers[client], "")
        elif step == "commit":
            stand.commit(client)
        elif step == "time":
            stand.pass_time(10**client)
        elif step == "election":
            stand.follow(None, stand.replica.term + 1)
            stand.lead(stand.replica.term + 1)
        else:
            stand.do(f"SET key {VALUES[step]}", connection=numbers[client])
            asked[numbers[client]] += 1
    for _ in range(len(steps)):
        commit_all(stand)
        stand.pass_time(500)
    stand.do(f"SET last {HUGE}")
    commit_all(stand)
    assert stand.answers() == [OK]
    assert [len(stand.answers(number)) for number in numbers.values()] == [asked[number] for number in numbers.values()]
