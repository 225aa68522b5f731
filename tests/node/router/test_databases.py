"""A connection's database: what selects it, and what depends on it."""

import pytest

from raftkv.kv.replies import NO_ARRAY, OK
from raftkv.node.router.overload.control import placeholder_for
from tests.node.router.blocking_node import Node
from tests.node.router.harness import RouterHarness
from tests.node.router.redis_comparison import compare


def steps(text):
    """Parse requests, each after the number of its client and separated by semicolons."""
    return [(int(step.strip()[0]), step.strip()[2:]) for step in text.split(";")]


CASES = {
    "apart": "1 SELECT 1; 1 SET k one; 2 SET k zero; 1 GET k; 2 GET k; 1 FLUSHDB; 2 GET k; 1 GET k; 1 SELECT 16",
    "reset": "1 SET k zero; 1 SELECT 15; 1 GET k; 1 RESET; 1 GET k",
    "multi": "1 MULTI; 1 SET k a; 1 SELECT 2; 1 GET k; 1 SET k b; 1 SELECT x; 1 EXEC; 1 GET k; 2 GET k",
    "discarded": "1 SET k a; 1 MULTI; 1 SELECT 2; 1 DISCARD; 1 GET k; 1 MULTI; 1 SELECT 2; 1 EXEC; 1 GET k",
    "aborted": "1 SELECT 1; 1 WATCH k; 1 SELECT 0; 2 SELECT 1; 2 SET k a; 1 MULTI; 1 SELECT 1; 1 EXEC; 1 GET k",
    "not aborted": "1 SELECT 1; 1 WATCH k; 2 SET k a; 2 FLUSHDB; 1 MULTI; 1 SET k b; 1 EXEC",
    "blocked": "1 SELECT 1; 1 BLPOP q 0; 2 BLPOP q 0; 3 RPUSH q a b; 3 MOVE q 1",
    "blocked, swapped": "1 SELECT 1; 1 BZPOPMIN z 0; 3 ZADD z 1 a; 3 SWAPDB 0 1",
    "readers": "1 SELECT 1; 1 XREAD BLOCK 0 STREAMS s $; 2 XADD s 1-1 f v; 2 SELECT 1; 2 XADD s 1-1 g w",
    "groups": "1 SELECT 1; 1 XGROUP CREATE s g $ MKSTREAM; 2 XGROUP CREATE s g $ MKSTREAM; "
    "2 XREADGROUP GROUP g c BLOCK 0 STREAMS s >; 1 XREADGROUP GROUP g c BLOCK 0 STREAMS s >; "
    "3 SELECT 1; 3 XADD s 1-1 f v; 3 SELECT 0; 3 FLUSHDB",
    "sort": "1 SET w_a 9; 1 SELECT 1; 1 RPUSH l a b; 1 SET w_b 1; 1 SORT l BY w_* GET w_*",
    "same": "1 SELECT 1; 1 MOVE k 1; 1 MOVE k 0; 1 COPY k k DB 1; 1 COPY k k DB 0; 1 COPY k k DB 16; 1 SWAPDB 0 16",
}


@pytest.mark.parametrize("name", CASES)
def test_databases_are_those_of_redis(clients, name):
    """Three clients get the same bytes as from Redis."""
    compare(clients, steps("3 DEL first-entry; " + CASES[name]))


@pytest.mark.parametrize("aborted", [False, True])
def test_a_pipeline_waits_for_a_transaction_that_selects(aborted):
    """The write after EXEC goes to the database that the outcome of EXEC decides."""
    node = Node()
    node.run("DEL first-entry", "WATCH w")
    node.confirm()
    if aborted:
        node.run("SET w 1", connection=2)
    assert node.run("MULTI", "SELECT 1", "INCR n", "EXEC", "INCR n")[-2:] == (
        [NO_ARRAY, 1] if aborted else [[OK, 1], 2]
    )


def test_a_pipeline_changes_its_database_between_writes():
    """Reads between the writes are logged with them, and stay in their database too."""
    assert Node().run("INCR n", "SELECT 1", "INCR n", "GET n", "INCR n", "SELECT 0", "INCR n") == [
        1,
        OK,
        1,
        b"1",
        2,
        OK,
        2,
    ]


def test_select_is_never_shed():
    """Otherwise the client's next writes would go to the wrong database."""
    assert placeholder_for([b"SELECT", b"15"]) == [b"select", b"15"]


def test_the_node_reports_databases():
    """In CLIENT INFO, MONITOR and INFO keyspace."""
    node = Node()
    node.run("MONITOR", connection=2)
    node.run("SET a 1", "SELECT 3", "SET a 1 EX 5")
    node.run("SET b 1")
    assert [line.text.split()[1] for line in node.answers(2)[1:]] == ["[0", "[3", "[3", "[3"]
    node.run("CLIENT INFO", "INFO keyspace")
    node.flush()
    client, keyspace = map(str, node.answers()[-2:])
    assert " db=3 " in client
    assert r"db0:keys=1,expires=0,avg_ttl=0\r\ndb3:keys=2,expires=1,avg_ttl=5000" in keyspace


@pytest.mark.parametrize("request_", ["SET k v", "GET k", "WATCH k", "FLUSHDB"])
def test_other_databases_need_version_2(request_):
    """Nothing is logged, least of all in database 0."""
    harness = RouterHarness(version=1)
    harness.replica.versions.obstacles = lambda version: "upgrade n2"
    harness.lead()
    assert harness.do("SELECT 1") == [OK]
    [refusal] = harness.do(request_)
    assert "needs machine version 2" in refusal.message
    assert harness.replica.log == []


def test_a_waiter_does_not_wait_behind_another_database():
    """The client that blocked first finds nothing, and the second is served all the same."""
    node = Node()
    node.run("DEL first-entry", connection=3)
    node.run("SELECT 1", "BLPOP q 0")
    node.run("BLPOP q 0", connection=2)
    node.run("RPUSH q x", connection=3)
    assert (node.answers(1), node.answers(2)) == ([OK], [[b"q", b"x"]])
