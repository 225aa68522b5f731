"""Reads that visit many elements move to another thread, and replies keep their order."""

import pytest

from raftkv.kv.commands.hashes import GetAllFields
from raftkv.kv.replies import Reply
from raftkv.kv.state.keyspace import MAX_INLINE_ELEMENTS
from raftkv.kv.state_machine import VISIT_BYTES
from raftkv.kv.versions.rules import Rules
from raftkv.node.router.replicated import read_execution
from tests.node.router.harness import RouterHarness

FIELDS = [b"%d" % number for number in range(MAX_INLINE_ELEMENTS + 1)]
WHOLE: Reply = dict.fromkeys(FIELDS, b"v")


def with_hash(**settings: int) -> RouterHarness:
    """A harness whose machine holds a=1, a hash that takes long to read, and a small one."""
    harness = RouterHarness(**settings)
    harness.lead()
    harness.do("SET a 1", [b"HSET", b"h", *(part for name in FIELDS for part in (name, b"v"))], "HSET small f v")
    harness.commit()
    harness.replies.clear()
    return harness


def finish_slow(harness: RouterHarness) -> None:
    """What was handed to the other thread is executed there."""
    slow, harness.replica.slow = harness.replica.slow, []
    for command, done in slow:
        done(harness.replica.machine.view().read(command))


def test_a_long_read_leaves_the_loop_and_keeps_its_place() -> None:
    """At the leader: replies before it are not held up, those after it come after it, and another connection does not wait for it."""
    harness = with_hash()
    harness.router.open(2, "")
    harness.ask("GET a", "HGETALL h", "HGET h 5", "HGETALL small", "HLEN h")
    harness.do("GET a", connection=2)
    harness.confirm()
    harness.flush()
    assert harness.answers(2) == [b"1"]
    for _ in range(3):
        harness.flush()
    assert harness.answers() == [b"1"]
    assert [type(command) for command, _ in harness.replica.slow] == [GetAllFields]
    wakes = harness.wakes
    finish_slow(harness)
    assert harness.wakes > wakes
    for _ in range(3):
        harness.flush()
    assert harness.answers() == [b"1", WHOLE, b"v", {b"f": b"v"}, len(FIELDS)]


def test_short_replies_from_long_values_count_against_the_budget(monkeypatch: pytest.MonkeyPatch) -> None:
    """A value is read whole, however little of it is asked for: so the reads of a pipeline go on in another turn of the loop when they have
    read much, and all are answered in their order."""
    monkeypatch.setattr(read_execution, "READ_BYTES_PER_CLIENT", 3000)
    harness = with_hash()
    harness.do("SET long " + "x" * 1000)
    harness.commit()
    harness.replies.clear()
    lines = [f"GETRANGE long {number} {number}" for number in range(7)]
    harness.do(*lines, "STRLEN long")
    harness.confirm()
    assert harness.answers() == [b"x"] * 3
    for answered in (6, 8):
        assert harness.wakes
        harness.wakes = 0
        harness.flush()
        assert len(harness.answers()) == answered
    assert harness.answers()[-1] == 1000


@pytest.mark.parametrize(("packs", "visits"), [(False, 100), (True, 6)])
def test_reads_of_small_collections_count_against_the_budget(
    monkeypatch: pytest.MonkeyPatch, packs: bool, visits: int
) -> None:
    """Each visits few elements, and all of a long pipeline many: so it goes on in another turn of the loop."""
    monkeypatch.setattr(Rules, "packs_small_collections", packs)
    monkeypatch.setattr(read_execution, "READ_BYTES_PER_CLIENT", visits * VISIT_BYTES)
    harness = with_hash()
    harness.do(*["HGETALL small"] * 20)
    harness.confirm()
    counts = [len(harness.answers())]
    while counts[-1] < 20:
        harness.flush()
        counts.append(len(harness.answers()))
    assert counts == [6, 12, 18, 20]


@pytest.mark.parametrize("name", [b"EXISTS", b"MGET"])
def test_a_read_of_many_keys_leaves_the_loop(name: bytes) -> None:
    """A key counts as an element does."""
    harness = with_hash()
    harness.do([name, *[b"a"] * len(FIELDS)])
    harness.confirm()
    assert harness.answers() == []
    finish_slow(harness)
    harness.flush()
    assert harness.answers() == [len(FIELDS) if name == b"EXISTS" else [b"1"] * len(FIELDS)]


def test_a_write_behind_a_long_read_waits_for_it() -> None:
    """What a connection asked for last takes effect last: the long read does not see it."""
    harness = with_hash()
    harness.do("HGETALL h", "DEL h", "HLEN h")
    harness.confirm()
    harness.flush()
    harness.commit()
    assert harness.answers() == []
    finish_slow(harness)
    for _ in range(3):
        harness.flush()
        harness.commit()
        harness.confirm()
    assert harness.answers() == [WHOLE, 1, 0]


def test_a_read_that_is_being_executed_is_not_late() -> None:
    """A read may take longer than a request may wait, and what was asked for behind it has its own time afterwards."""
    harness = with_hash(timeout_ms=5_000)
    harness.do("GET a", "HGETALL h", "HGET h 5")
    harness.confirm()
    for _ in range(3):
        harness.pass_time(4_000)
    assert harness.answers() == [b"1"]
    finish_slow(harness)
    harness.pass_time(1_000)
    assert harness.answers() == [b"1", WHOLE, b"v"]


def test_a_local_long_read_leaves_the_loop_too() -> None:
    """On a connection that reads its node's own state."""
    harness = with_hash()
    harness.do("READONLY", "GET a", "HKEYS h", "HLEN small")
    for _ in range(3):
        harness.flush()
    finish_slow(harness)
    for _ in range(3):
        harness.flush()
    _, one, names, length = harness.answers()
    assert (one, length) == (b"1", 1)
    assert isinstance(names, list)
    assert {name for name in names if isinstance(name, bytes)} == set(FIELDS)


def test_a_long_read_at_a_node_that_follows_keeps_its_place() -> None:
    """Such a node executes it, too: the leader is asked for a read index, and the reply has no bound of its own."""
    harness = with_hash()
    harness.follow("n2", 2)
    harness.do("GET a", "HGETALL h", "HGET h 5")
    harness.tell_point()
    for _ in range(3):
        harness.flush()
    finish_slow(harness)
    harness.flush()
    assert harness.answers() == [b"1", WHOLE, b"v"]
    assert harness.take_sent() == []


def test_long_reads_beyond_the_limit_wait(monkeypatch: pytest.MonkeyPatch) -> None:
    """They start in order and do not time out. That of a disconnected client never starts."""
    monkeypatch.setattr(read_execution, "BACKGROUND_READS", 1)
    harness = with_hash()
    for number in (2, 3, 4):
        harness.router.open(number, "")
        harness.do("HGETALL h", connection=number)
        harness.confirm()
    harness.router.closed(3)
    for number in (2, 4):
        harness.pass_time(10_000)
        assert len(harness.replica.slow) == 1
        finish_slow(harness)
        harness.flush()
        assert harness.answers(number) == [WHOLE]
    assert harness.replica.slow == []
