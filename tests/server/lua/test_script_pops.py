"""During a stall, a script that may write waits for its outcome, and is not accepted twice."""

import pytest

from raftkv.kv.stored_scripts.script_cache import sha1_of
from raftkv.node.router.replicated import abandoned_scripts
from raftkv.node.router.replicated.abandoned_scripts import RESENT
from raftkv.node.router.replicated.session import LATE
from raftkv.sim.env.interpreter import ADD, TAKE, TAKE_SHA
from tests.server.lua.scripting_leader import ADD_ONE, leader, settle


def stall(harness, *requests):
    """Send `requests`, commit nothing for a minute, and return their replies so far."""
    harness.replies.clear()
    harness.do(*requests)
    for _ in range(2):
        harness.pass_time(30_000)
    return harness.answers()


@pytest.mark.parametrize(
    "requests",
    [
        [[b"EVAL", TAKE, b"1", b"l"]],
        [[b"EVALSHA", TAKE_SHA, b"1", b"l"]],
        ["MULTI", [b"EVALSHA", TAKE_SHA, b"1", b"l"], "EXEC"],
    ],
)
def test_a_script_that_takes_a_job_delivers_it_after_a_stall(requests):
    harness = leader()
    settle(harness, [b"SCRIPT", b"LOAD", TAKE], "RPUSH l job")
    assert LATE not in stall(harness, *requests)
    harness.commit()
    assert harness.answers()[-1] in (b"job", [b"job"])


def test_a_script_waits_on_a_follower_too():
    harness = leader()
    harness.follow("n2", 2)
    assert stall(harness, ADD_ONE) == []


def test_a_read_only_script_times_out():
    assert stall(leader(), [b"EVAL_RO", ADD, b"1", b"n", b"1"]) == [LATE]


def abandon(harness, requests, how="ended", after_ms=0):
    """Send `requests` on connection 1, commit nothing, and hang up."""
    harness.do(*requests)
    harness.pass_time(after_ms)
    getattr(harness.router, how)(1)


@pytest.mark.parametrize("how", ["closed", "ended"])
@pytest.mark.parametrize("requests", [[ADD_ONE], ["MULTI", ADD_ONE, "EXEC"], ["SELECT 1", ADD_ONE]])
def test_a_resent_script_counts_once(requests, how):
    """The client's timeout ends just before the node's, as it does if both have their defaults."""
    harness = leader()
    abandon(harness, requests, how, after_ms=harness.settings.timeout_ms - 10)
    harness.do(*requests, connection=2)
    harness.pass_time(100)
    assert harness.answers(2)[-1:] == [RESENT]
    assert settle(harness, "GET n", ADD_ONE, connection=2) == [b"1", 2]
    harness.pass_time(100)
    assert harness.router.idle


def test_a_script_is_recognized_by_its_hash_too():
    harness = leader()
    abandon(harness, [ADD_ONE], after_ms=60_000)
    harness.do([b"EVALSHA", sha1_of(ADD), *ADD_ONE[2:]], connection=2)
    harness.pass_time(100)
    assert harness.answers(2) == [RESENT]


def test_an_equal_script_runs_after_a_short_stall():
    harness = leader()
    abandon(harness, [ADD_ONE])
    harness.do(ADD_ONE, connection=2)
    harness.pass_time(harness.settings.timeout_ms - 10)
    settle(harness)
    assert harness.answers(2) == [2]


def test_an_equal_script_is_accepted_while_the_first_client_waits():
    harness = leader()
    stall(harness, ADD_ONE)
    harness.do(ADD_ONE, connection=2)
    harness.pass_time(100)
    assert settle(harness, connection=2) == [2]


def test_another_script_is_accepted_beside_an_abandoned_one():
    harness = leader()
    abandon(harness, [ADD_ONE], after_ms=60_000)
    harness.do([*ADD_ONE[:-1], b"5"], connection=2)
    harness.pass_time(100)
    assert settle(harness, connection=2) == [6]


def test_only_the_newest_abandoned_scripts_are_remembered(monkeypatch):
    monkeypatch.setattr(abandoned_scripts, "MAX_ABANDONED", 1)
    harness = leader()
    abandon(harness, [ADD_ONE, [*ADD_ONE[:-1], b"5"]], after_ms=60_000)
    harness.do(ADD_ONE, connection=2)
    harness.pass_time(100)
    assert settle(harness, connection=2) == [7]
