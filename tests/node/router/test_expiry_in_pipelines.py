"""A read that shares a round with earlier writes does not see what expired while they ran."""

import pytest

from raftkv.codec.peer_messages import ReadIndexRequest, ReadIndexResponse
from raftkv.kv.clocks.wall_clocks import ClockReport
from raftkv.kv.replies import OK
from raftkv.kv.state_machine import KvMachine
from tests.node.router.harness import WALL_MS, RouterHarness
from tests.node.router.memory_store import MemoryRows
from tests.server.lua.inline import TimedLua, run_scripts_inline

SCRIPT = [b"EVAL", b"return redis.call('incr', 'n')", b"0"]


def run_on_leader(*requests, script_ms=100):
    """Return the harness once all `requests` are answered, and how many read indexes they needed."""
    harness, indexes = RouterHarness(), 0
    run_scripts_inline(harness.router, TimedLua(harness, script_ms))
    harness.lead()
    harness.commit_groups()
    harness.do(*requests)
    for _ in range(10):
        harness.commit()
        indexes += len(harness.replica.contexts)
        harness.confirm()
    assert len(harness.answers()) == len(requests)
    return harness, indexes


def run_on_follower(*requests, knows_clock=True):
    """Apply the writes among `requests` 100 ms after their timestamp."""
    harness = RouterHarness()
    harness.follow()
    harness.clock.observe_own(WALL_MS, 0)
    if knows_clock:
        harness.clock.observe("n2", WALL_MS, 0, ClockReport(0, WALL_MS, 1, WALL_MS, True))
    harness.do(*requests)
    harness.now_ms += 100
    harness.commit_groups(*harness.forwarded(), stamp_ms=WALL_MS + harness.now_ms - 100)
    harness.flush()
    return harness


@pytest.mark.parametrize("level", ["linearizable", "lease", "bounded 10"])
def test_a_covered_read_does_not_see_a_key_that_expired_during_a_script(level):
    harness, _ = run_on_leader(f"RAFTKV.READ {level}", "SET k v PX 30", SCRIPT, "GET n", "GET k", "GET n", "PTTL k")
    assert harness.answers()[3:] == [b"1", None, b"1", -2]
    assert harness.replica.machine.local.lookups == 4


@pytest.mark.parametrize("knows_clock", [True, False])
def test_a_follower_requests_a_read_index_for_a_key_that_may_have_expired(knows_clock):
    harness = run_on_follower("SET k v PX 30", "GET k", knows_clock=knows_clock)
    assert harness.answers() == [OK]
    harness.commit_groups()
    harness.tell_point()
    assert harness.answers() == [OK, None]


def test_the_expiry_of_other_keys_costs_no_round():
    writes = "SET other v PX 30", "SET k v PX 500"
    harness, indexes = run_on_leader(*writes, SCRIPT, "GETRANGE k 0 1", "DEL n", "GET k", "PTTL k")
    assert (harness.answers()[3:], indexes) == ([b"v", 1, b"v", 400], 0)
    assert run_on_follower(*writes, "GET k", "PTTL k").answers()[2:] == [b"v", 400]


@pytest.mark.parametrize(
    ("expire", "read", "reply"),
    [
        ("PEXPIRE h 30", "HVALS h", []),
        ("HPEXPIRE h 30 FIELDS 1 f", "HVALS h", [b"2"]),
        ("HPEXPIRE h 500 FIELDS 1 f", "HPTTL h FIELDS 1 f", [400]),
    ],
)
def test_a_logged_read_counts_the_time_of_the_scripts_before_it(expire, read, reply):
    harness, _ = run_on_leader("HSET h f 1 g 2", expire, SCRIPT, read, "INCR n")
    assert harness.answers()[3:] == [reply, 2]
    replaying = KvMachine(MemoryRows())
    replaying.local.notification_flags = "AE"  # so that it ignores the effects
    for index, payload in enumerate(harness.replica.log, 1):
        replaying.apply(index, 1, payload)
    assert replaying.digest == harness.replica.machine.digest


def test_a_quick_script_defers_no_read():
    harness, indexes = run_on_leader(
        "HSET h f 1", "HPEXPIRE h 500 FIELDS 1 f", SCRIPT, "HPTTL h FIELDS 1 f", "DEL n", script_ms=2
    )
    assert (harness.answers()[3], indexes) == ([500], 0)


def test_a_write_after_a_slow_script_and_a_read_gets_its_whole_ttl():
    harness, _ = run_on_leader(SCRIPT, "HVALS h", "SET lock me NX PX 150", "PTTL lock", script_ms=200)
    assert harness.answers() == [1, [], OK, 150]


def test_a_read_waits_for_an_expiry_that_the_leader_did_not_know_of():
    """A follower can apply an entry before the leader does."""
    harness = run_on_follower("SET k v PX 30", "GET k")
    [request] = [message for _, message in harness.sent if isinstance(message, ReadIndexRequest)]
    harness.receive("n2", ReadIndexResponse(request.id, harness.replica.applied_index, WALL_MS + harness.now_ms))
    harness.flush()
    assert harness.answers() == [OK]
    harness.commit_groups()
    harness.flush()
    assert harness.answers() == [OK, None]
