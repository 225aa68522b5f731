"""A connection's applied write stands in for the read index of the requests that had arrived when it was issued."""

import pytest

from raftkv.codec.peer_messages import ReadIndexRequest
from raftkv.kv.apply.growth import GrowthLimit
from raftkv.kv.replies import OK
from tests.node.router.harness import RouterHarness


def leader():
    harness = RouterHarness()
    harness.lead()
    return harness


@pytest.mark.parametrize("level", ["linearizable", "lease", "bounded 10"])
def test_reads_and_watch_after_a_write_need_no_read_index(level):
    harness = leader()
    harness.do(f"RAFTKV.READ {level}", "SADD s a", "SCARD s", "ECHO x", "WATCH s", "SELECT 1", "SCARD s")
    harness.commit()
    assert harness.answers() == [OK, 1, 1, b"x", OK, OK, 0]
    assert harness.replica.contexts == []


def test_a_read_that_arrives_after_the_write_was_issued_is_not_covered():
    """Another node may have acknowledged a later write before the read was sent."""
    harness = leader()
    harness.do("SET a 1", "GET a")
    harness.do("GET a")
    harness.commit()
    assert harness.answers() == [OK, b"1"]
    harness.confirm()
    assert harness.answers() == [OK, b"1", b"1"]


def test_a_refused_write_covers_nothing():
    harness = leader()
    harness.replica.growth_limit = GrowthLimit(0, "the quota is used up")
    harness.do("SET a 1", "GET a")
    assert len(harness.answers()) == 1
    assert harness.answers()[0].code == "CLUSTERDOWN"
    harness.confirm()
    assert harness.answers()[1:] == [None]


@pytest.mark.parametrize(
    "between",
    [["BLPOP l 0.1"], ["WAIT 2 100"], ["SUBSCRIBE c"], ["PUBLISH c m"], ["MULTI", "DEL b", "PUBLISH c m", "EXEC"]],
    ids=" ".join,
)
def test_the_cover_ends_at_a_command_that_waits_or_bypasses_the_log(between):
    harness = leader()
    harness.do("HELLO 3", "SET a 1", *between, "GET a")
    harness.commit()
    harness.pass_time(200)
    assert len(harness.answers()) == 2 + len(between)
    harness.confirm()
    assert harness.answers()[-1] == b"1"


def test_messages_after_a_write_need_no_read_index():
    harness = RouterHarness()
    harness.follow()
    harness.replica.elsewhere = {"n2": 0}
    harness.router.open(2, "")
    harness.do("SUBSCRIBE c", connection=2)
    harness.do("SET a 1", "PUBLISH c 1", "PUBLISH c 2")
    harness.do("PUBLISH c 3")
    harness.commit_groups(*harness.forwarded())
    assert harness.answers() == [OK, 1, 1]
    assert sum(isinstance(message, ReadIndexRequest) for _, message in harness.sent) == 1
