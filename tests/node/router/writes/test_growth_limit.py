"""While the leader is short of space, the router withholds growth and lets deletes pass."""

import pytest

from raftkv.errors import Unavailable
from raftkv.kv.apply.growth import GrowthLimit
from raftkv.kv.commands.table import decode_logged, parse_request
from raftkv.kv.replies import OK, Failure, Reply
from tests.node.router.harness import RouterHarness

FULL = Failure("CLUSTERDOWN", "the disk is full")


def finish(harness: RouterHarness, *lines: str | list[bytes]) -> list[Reply]:
    """Submit requests to a leader, commit what they cause, and return their replies."""
    before = len(harness.answers())
    harness.do(*lines)
    for _ in range(4):
        harness.commit()
    return harness.answers()[before:]


def full_leader() -> RouterHarness:
    """Return a leader that holds the keys a, b and c, and then runs out of space."""
    harness = RouterHarness()
    harness.lead()
    assert finish(harness, "MSET a 1 b 2 c 3") == [OK]
    harness.replica.growth_limit = GrowthLimit(0, FULL.message)
    return harness


def test_deletes_pass_between_the_refused_writes_of_a_pipeline() -> None:
    """Each command gets its own reply, in order."""
    harness = full_leader()
    assert finish(harness, "SET x 1", "DEL a", "SET y 1", "SET z 1", "GETDEL b") == [FULL, 1, FULL, FULL, b"2"]
    harness.replica.growth_limit = None
    assert finish(harness, "SETNX x 1") == [1]


def test_a_transaction_passes_only_if_all_its_commands_do() -> None:
    """A refused one has no effect."""
    harness = full_leader()
    assert finish(harness, "MULTI", "DEL a", "SET x 1", "EXEC")[-1] == FULL
    assert finish(harness, "MULTI", "GET a", "DEL a", "EXEC")[-1] == [b"1", 1]


@pytest.mark.long
def test_a_script_is_judged_by_its_calls() -> None:
    """One that tries to add data is undone, even if it catches errors."""
    harness = full_leader()
    [reply] = finish(harness, [b"EVAL", b"redis.call('del', 'a') redis.pcall('set', 'x', 1)", b"0"])
    assert isinstance(reply, Failure)
    assert FULL.message in reply.message
    assert finish(harness, [b"EVAL", b"return redis.call('del', 'a', 'b', 'x')", b"0"]) == [2]


def test_a_write_that_exceeds_the_room_is_refused_alone() -> None:
    """It would use up the reserve before the next check of the disk."""
    harness = full_leader()
    harness.replica.growth_limit = GrowthLimit(1 << 20)
    large, small = finish(harness, [b"SET", b"large", bytes(2 << 20)], "SET small 1")
    assert isinstance(large, Failure)
    assert large.code == "CLUSTERDOWN"
    assert small == OK


def test_a_follower_forwards_only_what_its_leader_accepts() -> None:
    """A leader that reports no room at all gets nothing."""
    harness = RouterHarness()
    harness.follow()
    harness.router.peer_refuses_writes("n2", FULL.message, 0)
    assert harness.do("SET x 1", "DEL a") == [FULL]
    [group] = harness.forwarded()
    assert decode_logged(group.commands) == [parse_request([b"DEL", b"a"])]
    harness.router.peer_refuses_writes("n2", FULL.message, None)
    harness.router.open(2, "")
    assert harness.do("DEL b", connection=2) == [FULL]


def test_a_key_that_cannot_be_deleted_is_not_served_after_its_expiry() -> None:
    """When nothing is writable, its readers wait and those of other keys do not."""
    harness = RouterHarness()
    harness.lead()
    assert finish(harness, "SET kept 1", "SET brief 1 PX 100") == [OK, OK]
    harness.replica.refusal = Unavailable(FULL.message)
    harness.pass_time(200)
    harness.do("GET kept", "GET brief")
    harness.confirm()
    assert harness.answers()[2:] == [b"1"]
    harness.replica.refusal = None
    harness.pass_time(100)
    harness.commit()
    assert harness.answers()[2:] == [b"1", None]
