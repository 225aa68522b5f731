"""Fair locks and their fencing tokens, through the router."""

import pytest

from raftkv.kv.replies import OK
from tests.kv.coordination.steps import write
from tests.node.router.harness import RouterHarness


@pytest.fixture
def node():
    return locked_node()


def locked_node():
    """A leader on which token 1 holds the lock `job`, and tokens 2 and 3 wait on connections 2 and 3."""
    node = RouterHarness()
    node.lead()
    write(node, "SET k v")  # the first entry raises the machine version
    for number in (1, 2, 3):
        if number > 1:
            node.router.open(number, "")
        replies = write(node, "RAFTKV.LEASE.GRANT 5000", f"RAFTKV.LOCK.ACQUIRE job {number}", connection=number)
        assert replies == [number, [number, int(number == 1)]]
        if number > 1:
            assert node.do(f"RAFTKV.LOCK.WAIT job {number} 0", connection=number) == []
    node.replies.clear()
    return node


@pytest.mark.parametrize("line", ["RAFTKV.LOCK.RELEASE job 1", "RAFTKV.LEASE.REVOKE 1"])
def test_a_release_wakes_only_the_next_waiter(node, line):
    """The handoff takes one log entry."""
    entries = len(node.replica.log)
    assert write(node, line) == [1]
    assert (node.answers(2), node.answers(3)) == ([1], [])
    assert len(node.replica.log) == entries + 1


def test_a_waiter_whose_lease_ends_is_told_and_skipped(node):
    """The next one in the queue gets the lock."""
    write(node, "RAFTKV.LEASE.REVOKE 2")
    assert node.answers(2)[0].code == "LOCKLOST"
    write(node, "RAFTKV.LOCK.RELEASE job 1")
    assert node.answers(3) == [1]


def test_a_stale_token_writes_nothing():
    """The guard rolls back the commands before it, too."""
    node = locked_node()
    fenced = ("MULTI", "INCR n", "RAFTKV.LOCK.CHECK job 1", "EXEC")
    assert write(node, *fenced)[-1] == [1, OK]
    write(node, "RAFTKV.LOCK.RELEASE job 1")
    assert write(node, *fenced)[-1].code == "LOCKLOST"
    assert write(node, "INCR n") == [2]


def test_a_malformed_guard_aborts_its_transaction(node):
    """Other argument errors leave the rest of a transaction in force, which here would be unfenced."""
    assert write(node, "MULTI", "RAFTKV.LOCK.CHECK job x", "INCR n", "EXEC")[-1].code == "EXECABORT"


def test_a_semaphore_has_several_slots(node):
    """NOWAIT does not join the queue, and another number of slots is refused."""
    replies = write(node, *["RAFTKV.LOCK.ACQUIRE pool 1 SLOTS 2 NOWAIT"] * 3, "RAFTKV.LOCK.ACQUIRE pool 1 SLOTS 3")
    assert replies[:2] == [[4, 1], [5, 1]]
    assert not isinstance(replies[2], list)
    assert replies[3].code == "ERR"


def test_a_lagging_node_keeps_a_waiter_that_it_does_not_know_yet(node):
    """Its request may be committed but not applied here."""
    node.router.open(4, "")
    assert node.do("RAFTKV.LOCK.WAIT other 4 0", connection=4) == []
    write(node, "RAFTKV.LOCK.ACQUIRE other 1")
    assert node.answers(4) == [1]
