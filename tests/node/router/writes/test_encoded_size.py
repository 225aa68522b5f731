"""Writes whose encoding is much larger than their request: none enters the log, and none is sent again."""

import pytest

from raftkv.codec.frames import MAX_PAYLOAD_BYTES
from raftkv.kv.limits.size_limits import MAX_LOG_ENTRY_BYTES
from raftkv.kv.replies import OK, Failure
from raftkv.kv.scripts.interpreter import MAX_ALLOWANCE_MS, SCRIPT_ALLOWANCE_MS
from raftkv.node.router.interfaces import RouterSettings
from raftkv.node.router.replicated.encoded_size import max_encoded_bytes
from raftkv.node.router.scripts.feature import BUSY, BUSY_AFTER_MS
from raftkv.server.lua import process
from raftkv.storage.wal.wal import WalSettings
from tests.kv.newer_commands import NewSet, add_newer_commands
from tests.node.router.harness import RouterHarness
from tests.server.lua.inline import shared_process
from tests.server.lua.rig import Rig, words
from tests.server.lua.scripting_leader import hold_dry_runs, leader, script, settle

LIMITS = {"max_entry_bytes": 10_000, "max_arguments": 100, "max_log_entry_bytes": 20_000}
SESSION = "ab" * 16
DOUBLING = words([3, "SET", "k", "v", *[2, "RAFTKV.REGISTRY.DELETE", "x" * 1_000] * 9])
"""The members of a transaction. Each deletion is encoded as a range, with its key twice."""
CALLS = "for i = 1, ARGV[1] do redis.call('INCR', 'n') redis.call('RAFTKV.REGISTRY.DELETE', string.rep('x', 1000)) end"


def is_refusal(reply):
    return isinstance(reply, Failure) and reply.code == "ERR" and "encoded for the log" in reply.message


def test_the_limits_of_the_layers_agree():
    """The largest session batch leaves room for records, and the largest entry can be stored and sent."""
    assert max_encoded_bytes(RouterSettings()) + (32 << 20) < MAX_LOG_ENTRY_BYTES
    assert WalSettings().max_entry_bytes >= MAX_LOG_ENTRY_BYTES
    assert MAX_LOG_ENTRY_BYTES + (64 << 10) < MAX_PAYLOAD_BYTES


def test_a_follower_refuses_what_its_leader_would():
    """The writes around it are forwarded with consecutive numbers."""
    harness = RouterHarness(**LIMITS)
    harness.follow()
    harness.commit_groups()
    harness.do("INCR n", [b"RAFTKV.EXEC", b"0", *DOUBLING], "INCR n")
    harness.commit_groups(*harness.forwarded())
    first, refusal, second = harness.answers()
    assert (first, second) == (1, 2)
    assert is_refusal(refusal)
    assert harness.router.idle


def test_a_refusal_in_a_client_session_uses_its_number():
    """A retry gets the same reply, and the session goes on."""
    harness = leader(**LIMITS)
    large = [*words(["RAFTKV.ONCE", SESSION, 1, 0, "RAFTKV.EXEC", 0]), *DOUBLING]
    replies = settle(harness, f"RAFTKV.SESSION {SESSION}", large, large, f"RAFTKV.ONCE {SESSION} 2 0 INCR n", "GET k")
    assert is_refusal(replies[1])
    assert replies == [OK, replies[1], replies[1], 1, None]


@pytest.mark.parametrize("once", [[], ["RAFTKV.ONCE", SESSION, 1, 0]], ids=["plain", "in a session"])
def test_a_task_whose_writes_are_too_large_fails_its_attempt(once):
    """It does not stay running until its timeout."""
    harness = leader(**LIMITS)
    *_, lease = settle(
        harness, f"RAFTKV.SESSION {SESSION}", "RAFTKV.TASK.ENQUEUE t q name x", "RAFTKV.LEASE.GRANT 60000"
    )
    [[claimed]] = settle(harness, f"RAFTKV.TASK.CLAIM {lease} 1 1 q name")
    complete = [*words([*once, "RAFTKV.TASK.COMPLETE", "t", claimed[1], "result"]), *DOUBLING]
    [state, error], value = settle(harness, complete, "GET k")
    assert (state, value) == (b"failed", None)
    assert b"encoded for the log" in error


def test_the_records_of_a_script_get_what_its_request_leaves():
    """The same calls fit beside a short request. The aborted script has no effect."""
    harness = leader(**LIMITS)
    assert is_refusal(*settle(harness, script(CALLS, 7, "x" * 9_000)))
    assert settle(harness, script(CALLS, 7), "GET n") == [None, b"7"]
    assert max(map(len, harness.replica.log)) <= LIMITS["max_log_entry_bytes"]


def test_records_without_calls_count_too():
    """Each has a hash and a result."""
    harness = leader(max_log_entry_bytes=20_000)
    [sha] = settle(harness, [b"SCRIPT", b"LOAD", b"return 1"])
    assert is_refusal(settle(harness, "MULTI", *[[b"EVALSHA", sha, b"0"]] * 250, "EXEC")[-1])
    assert max(map(len, harness.replica.log)) <= 20_000


def test_a_script_cannot_call_a_command_of_a_later_version(monkeypatch):
    """Its record would stop the nodes that do not know the command."""
    monkeypatch.setattr(NewSet, "since_version", 3)
    add_newer_commands(monkeypatch)
    reply = Rig(shared_process(), version=2).eval("return redis.pcall('NEWSET', 'k')")
    assert reply.code == "ERR"
    assert "machine version 3" in reply.message


def test_a_script_cannot_call_a_later_command_in_another_database():
    """The check looks inside the wrapper of the database."""
    reply = Rig(shared_process(), version=2).eval(
        "redis.call('SELECT', 1) return redis.pcall('GEOADD', 'g', 1, 1, 'm')"
    )
    assert (reply.code, "machine version 3" in reply.message) == ("ERR", True)


def run_scripts(monkeypatch, count, each_ms):
    """Return the reply to a transaction of `count` scripts that take `each_ms`, with a time limit of 50 ms."""
    lua, now = shared_process(), [0.0]
    rig = Rig(lua)
    rig.eval("return 1")
    run = lua.run

    def slow_run(*arguments):
        now[0] += each_ms / 1000
        return run(*arguments)

    monkeypatch.setattr(process, "monotonic", lambda: now[0])
    monkeypatch.setattr(lua, "_timeout_ms", 50)
    monkeypatch.setattr(lua, "run", slow_run)
    return rig.do("RAFTKV.EXEC", 0, *[3, "EVAL", "return 1", 0] * count)


def test_short_scripts_of_a_transaction_do_not_run_out_of_time(monkeypatch):
    """Together they take several times the limit."""
    assert run_scripts(monkeypatch, 200, 0.9 * SCRIPT_ALLOWANCE_MS) == [1] * 200


@pytest.mark.long
@pytest.mark.parametrize(
    ("each_ms", "most_ms"), [(10 * SCRIPT_ALLOWANCE_MS, MAX_ALLOWANCE_MS), (0.9 * SCRIPT_ALLOWANCE_MS, 20)]
)
def test_the_scripts_of_a_transaction_still_have_a_limit(monkeypatch, each_ms, most_ms):
    """Slow ones use up the common time, and the allowances have a total."""
    monkeypatch.setattr(process, "MAX_ALLOWANCE_MS", most_ms)
    assert "script_timeout_ms" in run_scripts(monkeypatch, 200, each_ms).message


def test_short_scripts_of_a_transaction_do_not_make_the_leader_busy():
    """Reads would be refused meanwhile."""
    harness, held = leader(timeout_ms=60_000), []
    harness.router.run_scripts_in(shared_process(), lambda work, done: held.append(work))
    harness.do(words(["RAFTKV.EXEC", 0, *[3, "EVAL", "return 1", 0] * 200]))
    held.pop()()
    for _ in range(10):
        harness.pass_time(BUSY_AFTER_MS // 10)
    harness.pass_time(199 * SCRIPT_ALLOWANCE_MS)
    assert settle(harness, "GET k", connection=2) == [None]
    harness.pass_time(2 * SCRIPT_ALLOWANCE_MS)
    assert settle(harness, "GET k", connection=2) == [BUSY]


def test_the_deadline_of_a_transaction_allows_for_its_scripts():
    """Otherwise its client would get UNCERTAIN while the leader runs them."""
    harness = leader(timeout_ms=100)
    hold_dry_runs(harness)
    harness.do(words(["RAFTKV.EXEC", 0, *[3, "EVAL_RO", "return 1", 0] * 200]), connection=2)
    harness.pass_time(100 + 199 * SCRIPT_ALLOWANCE_MS)
    assert harness.answers(2) == []
    harness.pass_time(2 * SCRIPT_ALLOWANCE_MS)
    assert harness.answers(2)[0].code == "UNCERTAIN"
