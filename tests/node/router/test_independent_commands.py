"""PING, ECHO and SELECT do not wait for the reads and writes in flight. Only their replies do."""

from raftkv.kv.replies import OK, Simple
from raftkv.node.router.overload.limits import COMMAND_COST
from tests.node.router.harness import RouterHarness


def leader(**settings):
    harness = RouterHarness(**settings)
    harness.lead()
    harness.commit_groups()
    return harness


def test_writes_in_several_databases_share_an_entry():
    harness = leader()
    assert harness.do("INCR a", "PING", "SELECT 1", "INCR a", "ECHO x", "SELECT 0", "INCR a") == []
    harness.commit(1)
    assert harness.answers() == [1, Simple("PONG"), OK, 1, b"x", OK, 2]


def test_reads_in_several_databases_share_a_read_index():
    harness = leader()
    harness.do("SET a 1")
    harness.commit()
    assert harness.do("GET a", "SELECT 1", "GET a") == []
    harness.confirm()
    assert harness.answers() == [OK, b"1", OK, None]


def test_select_waits_for_the_local_commands_of_a_transaction():
    harness = leader()
    harness.do("MULTI", "INCR a", "CLIENT INFO", "EXEC", "SELECT 1")
    harness.commit()
    assert " db=0 " in str(harness.answers()[3][1])


def test_small_runs_take_no_more_than_an_admission_window():
    harness = leader(admission_window=10 * COMMAND_COST)
    harness.do(*["INCR a", "PING"] * 30)
    harness.commit()
    assert harness.answers()[::2] == list(range(1, 11))


def test_publish_stays_a_barrier():
    """A client that sees the later write must have been sent the message."""
    harness = leader()
    harness.router.open(2, "")
    harness.do("SUBSCRIBE c", connection=2)
    harness.do("SET progress 100", "PUBLISH c last", "RPUSH done 1")
    assert len(harness.answers(2)) == 1
    harness.commit(1)
    assert len(harness.answers(2)) == 2
    assert harness.answers() == [OK, 1]
