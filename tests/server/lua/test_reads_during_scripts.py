"""While a script delays an expiry, a read waits only if it depends on what has expired."""

import pytest

from raftkv.codec.peer_messages import EarlyReadIndex, ReadIndexRequest
from raftkv.kv.replies import Failure
from tests.node.router.harness import WALL_MS, RouterHarness
from tests.server.lua.scripting_leader import ADD_ONE, hold_dry_runs, leader, settle

DATA = ("set plain 1", "set later 2 px 60000", "rpush list a", "hset fields kept 1 brief 2")


def during_a_script(*writes, **settings):
    """Return a leader whose script has run for 200 ms since `writes`, and the function that ends the script."""
    harness = leader(**settings)
    settle(harness, *DATA, *writes)
    finish = hold_dry_runs(harness)
    harness.do(ADD_ONE)
    harness.pass_time(200)
    return harness, finish


def read(harness, *requests):
    """Return all replies of connection 2 after it has sent `requests` and the slow reads have ended."""
    settle(harness, *requests, connection=2)
    while harness.replica.slow:
        command, done = harness.replica.slow.pop()
        done(harness.replica.machine.view().read(command))
        settle(harness, connection=2)
    return harness.answers(2)


@pytest.mark.parametrize(
    ("request_", "reply"),
    [
        ("get plain", b"1"),
        ("mget plain later missing", [b"1", b"2", None]),
        ("pttl later", 59_800),
        ("lrange list 0 -1", [b"a"]),
        ("hlen fields", 2),
    ],
)
def test_a_read_of_other_keys_does_not_wait(request_, reply):
    """Neither an expired key nor an expired lease concerns it."""
    harness, _ = during_a_script("set brief v px 100", "raftkv.lease.grant 100")
    assert read(harness, request_) == [reply]


@pytest.mark.parametrize(
    ("write", "request_", "reply"),
    [
        ("pexpire plain 100", "get plain", None),
        ("pexpire plain 100", "mget later plain", [b"2", None]),
        ("pexpire list 100", "lrange list 0 -1", []),
        ("hpexpire fields 100 fields 1 brief", "hkeys fields", [b"kept"]),
        ("pexpire plain 100", "dbsize", 4),
        ("pexpire plain 100", "keys pl*", []),
    ],
)
def test_a_read_of_what_has_expired_waits(write, request_, reply):
    """The reads before it are answered, and those after it keep their order."""
    harness, finish = during_a_script(write)
    assert read(harness, "get later", request_, "get later") == [b"2"]
    finish()
    assert read(harness) == [b"2", reply, b"2"]


@pytest.mark.parametrize(("ttl_ms", "waits"), [(100, True), (60_000, False)])
def test_a_registry_read_waits_only_for_a_lease_that_ends(ttl_ms, waits):
    """A lease that merely exists makes the leader want a batch every half second."""
    harness = leader()
    [lease] = settle(harness, f"raftkv.lease.grant {ttl_ms}")
    settle(harness, f"raftkv.registry.put key v lease {lease}")
    finish = hold_dry_runs(harness)
    harness.do(ADD_ONE)
    harness.pass_time(700)
    assert (read(harness, "raftkv.registry.range key") == []) == waits
    finish()
    [reply] = read(harness)
    assert ("key" not in repr(reply)) == waits


def test_a_waiting_read_times_out_with_a_definite_error():
    """It does not wait for as long as the script takes."""
    harness, _ = during_a_script("pexpire plain 100", timeout_ms=1_000)
    assert read(harness, "get plain") == []
    harness.pass_time(1_000)
    [reply] = harness.answers(2)
    assert isinstance(reply, Failure)
    assert reply.code == "CLUSTERDOWN"


def test_a_follower_gets_an_early_read_index_during_a_script():
    harness, _ = during_a_script("pexpire plain 100")
    harness.take_sent()
    harness.receive("n2", ReadIndexRequest(7))
    harness.confirm()
    assert [type(message) for _, message in harness.take_sent()] == [EarlyReadIndex]


def test_a_follower_holds_back_only_the_affected_read():
    """It is answered once the entry that deletes the key arrives."""
    source, _ = during_a_script("pexpire plain 100")
    harness = RouterHarness(session=9)
    harness.follow()
    for payload in source.replica.log:
        harness.apply(payload)
    harness.router.open(2, "")
    harness.ask("get later", connection=2)
    harness.do("get plain")
    [number] = harness.questions()
    harness.receive("n2", EarlyReadIndex(number, harness.replica.applied_index, WALL_MS + source.now_ms))
    assert (harness.answers(1), harness.answers(2)) == ([], [b"2"])
    harness.commit_groups(stamp_ms=WALL_MS + source.now_ms)
    assert harness.answers(1) == [None]
