"""Reads that visit many elements move to another thread, and replies keep their order."""

from __future__ import annotations

import pytest

from raftkv.kv.commands.hashes import GetAllFields
from raftkv.kv.keyspace import MAX_INLINE_ELEMENTS
from raftkv.kv.replies import Reply
from raftkv.kv.state_machine import VISIT_BYTES
from raftkv.kv.versions.rules import Rules
from raftkv.router.replicated import reads
from tests.router.harness import Stand

FIELDS = [b"%d" % number for number in range(MAX_INLINE_ELEMENTS + 1)]
WHOLE: Reply = dict.fromkeys(FIELDS, b"v")


def with_hash(**settings: int) -> Stand:
    """A stand whose machine holds a=1, a hash that takes long to read, and a small one."""
    stand = Stand(**settings)
    stand.lead()
    stand.do("SET a 1", [b"HSET", b"h", *(part for name in FIELDS for part in (name, b"v"))], "HSET small f v")
    stand.commit()
    stand.replies.clear()
    return stand


def finish_slow(stand: Stand) -> None:
    """What was handed to the other thread is executed there."""
    slow, stand.replica.slow = stand.replica.slow, []
    for command, done in slow:
        done(stand.replica.machine.view().read(command))


def test_a_long_read_leaves_the_loop_and_keeps_its_place() -> None:
    """At the leader: replies before it are not held up, those after it come after it, and another connection does not wait for it."""
    stand = with_hash()
    stand.router.open(2, "")
    stand.ask("GET a", "HGETALL h", "HGET h 5", "HGETALL small", "HLEN h")
    stand.do("GET a", connection=2)
    stand.confirm()
    stand.flush()
    assert stand.answers(2) == [b"1"]
    for _ in range(3):
        stand.flush()
    assert stand.answers() == [b"1"]
    assert [type(command) for command, _ in stand.replica.slow] == [GetAllFields]
    wakes = stand.wakes
    finish_slow(stand)
    assert stand.wakes > wakes
    for _ in range(3):
        stand.flush()
    assert stand.answers() == [b"1", WHOLE, b"v", {b"f": b"v"}, len(FIELDS)]


def test_short_replies_from_long_values_count_against_the_budget(monkeypatch: pytest.MonkeyPatch) -> None:
    """A value is read whole, however little of it is asked for: so the reads of a pipeline go on in another turn of the loop when they have
    read much, and all are answered in their order."""
    monkeypatch.setattr(reads, "READ_BYTES_PER_CLIENT", 3000)
    stand = with_hash()
    stand.do("SET long " + "x" * 1000)
    stand.commit()
    stand.replies.clear()
    lines = [f"GETRANGE long {number} {number}" for number in range(7)]
    stand.do(*lines, "STRLEN long")
    stand.confirm()
    assert stand.answers() == [b"x"] * 3
    for answered in (6, 8):
        assert stand.wakes
        stand.wakes = 0
        stand.flush()
        assert len(stand.answers()) == answered
    assert stand.answers()[-1] == 1000


@pytest.mark.parametrize(("packs", "visits"), [(False, 100), (True, 6)])
def test_reads_of_small_collections_count_against_the_budget(
    monkeypatch: pytest.MonkeyPatch, packs: bool, visits: int
) -> None:
    """Each visits few elements, and all of a long pipeline many: so it goes on in another turn of the loop."""
    monkeypatch.setattr(Rules, "packs_small_collections", packs)
    monkeypatch.setattr(reads, "READ_BYTES_PER_CLIENT", visits * VISIT_BYTES)
    stand = with_hash()
    stand.do(*["HGETALL small"] * 20)
    stand.confirm()
    counts = [len(stand.answers())]
    while counts[-1] < 20:
        stand.flush()
        counts.append(len(stand.answers()))
    assert counts == [6, 12, 18, 20]


@pytest.mark.parametrize("name", [b"EXISTS", b"MGET"])
def test_a_read_of_many_keys_leaves_the_loop(name: bytes) -> None:
    """A key counts as an element does."""
    stand = with_hash()
    stand.do([name, *[b"a"] * len(FIELDS)])
    stand.confirm()
    assert stand.answers() == []
    finish_slow(stand)
    stand.flush()
    assert stand.answers() == [len(FIELDS) if name == b"EXISTS" else [b"1"] * len(FIELDS)]


def test_a_write_behind_a_long_read_waits_for_it() -> None:
    """What a connection asked for last takes effect last: the long read does not see it."""
    stand = with_hash()
    stand.do("HGETALL h", "DEL h", "HLEN h")
    stand.confirm()
    stand.flush()
    stand.commit()
    assert stand.answers() == []
    finish_slow(stand)
    for _ in range(3):
        stand.flush()
        stand.commit()
        stand.confirm()
    assert stand.answers() == [WHOLE, 1, 0]


def test_a_read_that_is_being_executed_is_not_late() -> None:
    """A read may take longer than a request may wait, and what was asked for behind it has its own time afterwards."""
    stand = with_hash(timeout_ms=5_000)
    stand.do("GET a", "HGETALL h", "HGET h 5")
    stand.confirm()
    for _ in range(3):
        stand.pass_time(4_000)
    assert stand.answers() == [b"1"]
    finish_slow(stand)
    stand.pass_time(1_000)
    assert stand.answers() == [b"1", WHOLE, b"v"]


def test_a_local_long_read_leaves_the_loop_too() -> None:
    """On a connection that reads its node's own state."""
    stand = with_hash()
    stand.do("READONLY", "GET a", "HKEYS h", "HLEN small")
    for _ in range(3):
        stand.flush()
    finish_slow(stand)
    for _ in range(3):
        stand.flush()
    _, one, names, length = stand.answers()
    assert (one, length) == (b"1", 1)
    assert isinstance(names, list)
    assert {name for name in names if isinstance(name, bytes)} == set(FIELDS)


def test_a_long_read_at_a_node_that_follows_keeps_its_place() -> None:
    """Such a node executes it, too: the leader is asked for a read index, and the reply has no bound of its own."""
    stand = with_hash()
    stand.follow("n2", 2)
    stand.do("GET a", "HGETALL h", "HGET h 5")
    stand.tell_point()
    for _ in range(3):
        stand.flush()
    finish_slow(stand)
    stand.flush()
    assert stand.answers() == [b"1", WHOLE, b"v"]
    assert stand.take_sent() == []
