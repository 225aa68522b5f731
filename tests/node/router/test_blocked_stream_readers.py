"""Blocked XREAD bypasses the log when the client accepts local reads."""

import pytest

from raftkv.errors import Unavailable
from raftkv.kv.replies import Failure, Named
from raftkv.node.router.replicated import read_execution
from tests.node.router.blocking_node import Node, added


@pytest.fixture
def node() -> Node:
    """A leader with five clients."""
    return Node()


@pytest.mark.parametrize("level", ["local", "session 0"])
def test_a_local_reader_adds_no_log_entry(node: Node, level: str) -> None:
    """All of its attempts are reads of that state, between two entries; it misses nothing either."""
    node.run("XADD s 5-0 f old")
    node.run(f"RAFTKV.READ {level}")
    for _ in range(2):
        entries = len(node.replica.log)
        node.run("XREAD BLOCK 0 STREAMS s $")
        node.other("XADD s 6-0 f v", "DEL s", "XADD s 7-0 f w")
        node.settle()
        assert node.answers()[-1] == added(b"s", (b"7-0", [b"f", b"w"]))
        assert len(node.replica.log) == entries + 1
        node.other("DEL s")
        node.settle()
    assert node.router.idle


@pytest.mark.long
@pytest.mark.parametrize("level", ["local", "linearizable"])
def test_a_woken_reader_gets_at_most_1000_entries(node: Node, level: str) -> None:
    """The next read continues after them. A read that does not block gets all entries."""
    node.run(f"RAFTKV.READ {level}", "XREAD BLOCK 0 STREAMS s $")
    node.other(*[f"XADD s {number}-0 f v" for number in range(1, 1003)])
    node.settle()
    for after, count in ((b"$", 1000), (b"0", 1002)):
        told = node.answers()[-1]
        assert isinstance(told, Named)
        [(_, entries)] = told.pairs
        assert isinstance(entries, list)
        assert len(entries) == count, after
        node.run("XREAD BLOCK 0 STREAMS s 0")


@pytest.mark.parametrize("level", ["local", "session 0"])
def test_a_reader_sees_its_own_writes(node: Node, level: str) -> None:
    """Also in one pipeline: what is on its way is no part of its node's state yet."""
    node.run("XADD s 5-0 f old", f"RAFTKV.READ {level}")
    assert node.run("DEL s", "XADD s 6-0 f v", "XREAD BLOCK 0 STREAMS s 0")[2:] == [added(b"s", (b"6-0", [b"f", b"v"]))]


def test_stream_readers_share_the_read_budget(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    """A reader that this loop iteration has no time for, because it asks for much or many wait, is answered through the log."""
    monkeypatch.setattr(read_execution, "READ_BYTES_PER_CLIENT", 200_000)
    node.run("XADD s 5-0 f old")
    for number in range(1, 6):
        node.run("READONLY", connection=number)
    entries = len(node.replica.log)
    node.do(*["XREAD BLOCK 0 STREAMS s 0"] * 20)
    assert len(node.answers()) == 2 + 4
    node.settle()
    assert node.answers()[2:] == [added(b"s", (b"5-0", [b"f", b"old"]))] * 20
    assert entries < len(node.replica.log) < entries + 10
    monkeypatch.setattr(read_execution, "READ_BYTES_PER_ITERATION", 100_000)
    for number in range(2, 6):
        node.run("XREAD BLOCK 0 STREAMS s $", connection=number)
    node.other("XADD s 6-0 f v")
    assert node.attempts() == 2
    node.settle()
    assert [node.answers(number)[1:] for number in range(2, 6)] == [[added(b"s", (b"6-0", [b"f", b"v"]))]] * 4


def test_a_reader_never_reads_a_state_that_is_being_rebuilt(node: Node) -> None:
    """Also when an entry wakes it before it is noticed that it cannot wait there."""
    node.run("READONLY", "XREAD BLOCK 0 STREAMS s 0")
    node.replica.ready_to_serve = False
    node.replica.refusal = Unavailable("the leader is rebuilding its state")
    node.other("XADD s 5-0 f v")
    node.pass_time(1)
    assert [type(answer) for answer in node.answers()[1:]] == [Failure]
