"""Functions in the router: users, discarded dry runs, KILL, and clusters at older machine versions."""

import re

from raftkv.codec.peer_messages import FunctionKillRequest, ScriptKillRequest, ScriptKillResponse
from raftkv.errors import Busy
from raftkv.kv.replies import OK, Failure
from tests.server.lua.inline import shared_process
from tests.server.lua.libraries import COUNTER, library
from tests.server.lua.rig import words
from tests.server.lua.scripting_leader import leader, settle


def leader_with(source):
    harness = leader()
    assert settle(harness, words(["function", "load", source])) == [b"lib"]
    return harness


def hold_results(harness):
    """Run each dry run at once but keep it from ending, and return a function that ends the oldest."""
    held = []
    harness.router.run_scripts_in(shared_process(), lambda work, done: (work(), held.append(done)))
    return lambda: held.pop(0)(None)


def test_a_function_runs_as_its_caller():
    """Whether it is sent alone, in a pipeline, in a transaction or in a client session."""
    harness = leader_with(library("return redis.call('incr', args[1])"))
    settle(harness, "acl setuser app on nopass ~app:* +@all -function|load")
    session, call = "ab" * 16, "fcall f 0 secret"
    settle(harness, "auth app x", f"raftkv.session {session}", connection=2)
    replies = [
        *settle(harness, call, connection=2),
        *settle(harness, call, call, connection=2),
        *settle(harness, "multi", call, "exec", connection=2)[-1],
        *settle(harness, f"raftkv.once {session} 1 0 raftkv.exec 0 4 {call}", connection=2)[0],
    ]
    assert [type(reply) is Failure and "can't access" in reply.message for reply in replies] == [True] * 5
    replies = settle(harness, "fcall f 0 app:n", "fcall f 1 secret", "function load x", connection=2)
    assert [getattr(reply, "code", reply) for reply in replies] == [1, "NOPERM", "NOPERM"]


def test_a_function_runs_in_the_database_of_its_connection():
    harness = leader_with(COUNTER)
    replies = settle(harness, "select 4", "fcall f 1 n", "multi", "fcall f 1 n", "exec", "get n", "select 0", "get n")
    assert replies[-3:] == [b"2", OK, None]


def test_variables_do_not_reflect_a_dry_run_that_the_log_refused():
    harness = leader_with(COUNTER)
    finish = hold_results(harness)
    harness.do("fcall f 0")
    harness.replica.refusal = Busy("the log is full")
    finish()
    harness.replica.refusal = None
    harness.pass_time(100)
    finish()
    assert settle(harness) == [1]


def test_variables_are_reset_in_a_new_term():
    """Another leader may have run the function meanwhile."""
    harness = leader_with(COUNTER)
    assert settle(harness, "fcall f 0") + settle(harness, "fcall f 0") == [1, 2]
    harness.follow(term=2)
    harness.lead(term=3)
    assert settle(harness, "fcall f 0") == [1]


def test_a_busy_leader_serves_only_function_kill_and_stats(monkeypatch):
    harness = leader_with(COUNTER)
    hold_results(harness)
    monkeypatch.setattr(shared_process(), "kill", lambda reason: True)
    harness.do("config set lua-time-limit 10", "fcall f 1 k a")
    harness.pass_time(20)
    refused, stats, killed = harness.do("script kill", "function stats", "function kill", connection=2)
    assert (refused.code, "FUNCTION KILL" in refused.message, killed) == ("BUSY", True, OK)
    assert stats[b"running_script"] == {b"name": b"f", b"command": b"fcall f 1 k a".split(), b"duration_ms": 20}
    assert stats[b"engines"] == {b"LUA": {b"libraries_count": 1, b"functions_count": 1}}
    for request, killed in ((ScriptKillRequest(1), False), (FunctionKillRequest(2), True)):
        harness.receive("n2", request)
        assert ("n2", ScriptKillResponse(request.id, killed)) in harness.sent


def test_a_snapshot_disconnects_subscribers_once_there_was_a_library():
    """The skipped entries may have loaded it, published from it and deleted it."""
    for harness, is_closed in ((leader(), False), (leader_with(COUNTER), True)):
        settle(harness, "function flush", "subscribe news")
        harness.router.snapshot_installed(harness.now_ms)
        harness.flush()
        assert any(close for *_, close in harness.deliveries) == is_closed


def test_a_message_does_not_overtake_that_of_an_earlier_transaction():
    harness = leader_with(library("redis.call('publish', 'news', 'second')"))
    settle(harness, "subscribe news", connection=2)
    settle(harness, "multi", "set k v", "publish news first", "exec", "fcall f 0")
    assert re.findall("first|second", repr(harness.answers(2))) == ["first", "second"]


def test_a_long_load_causes_no_busy():
    harness = leader()
    hold_results(harness)
    harness.do("config set lua-time-limit 10", words(["function", "load", COUNTER]))
    harness.pass_time(20)
    assert harness.do("echo a", connection=2) == [b"a"]


def test_a_follower_passes_function_kill_to_the_leader():
    harness = leader()
    harness.follow(term=2)
    assert harness.do("function kill", connection=2) == []
    [(node, request)] = [sent for sent in harness.sent if type(sent[1]) is FunctionKillRequest]
    harness.receive(node, ScriptKillResponse(request.id, True))
    harness.flush()
    assert harness.answers(2) == [OK]
