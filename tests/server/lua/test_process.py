"""The Lua process: its sandbox, its limits and its life."""

import os
import signal
import subprocess
import sys
import threading

import pytest

from raftkv.client.retry import REFUSALS
from raftkv.kv.replies import OK, Failure
from raftkv.kv.scripts.interpreter import ScriptAborted
from raftkv.node.router.frontend.commands.emulation import REDIS_VERSION
from raftkv.server.lua.process import LuaProcess
from raftkv.support.polling import poll
from tests.processes import is_dead
from tests.server.lua.inline import shared_process
from tests.server.lua.rig import Rig


@pytest.fixture
def limited():
    process = LuaProcess("n1", 60_000, 8 << 20)
    yield process
    process.close()
    process.release()


def test_scripts_see_only_the_allowed_globals():
    """Nor can code that they load, or a library's metatable, reach others."""
    rig = Rig(shared_process())
    for name in [
        "io",
        "debug",
        "python",
        "package",
        "require",
        "module",
        "dofile",
        "loadfile",
        "print",
        "getfenv",
        "setfenv",
        "newproxy",
    ]:
        for source in (f"return {name}", f"return loadstring('return {name}')()"):
            assert "nonexistent global variable" in rig.eval(source).message
    assert rig.eval("return loadstring(string.dump(function() end))") is None
    assert "compiling" in rig.eval(b"\x1bLua").message
    assert rig.eval("return getmetatable(string).__index") is None


def test_a_script_leaves_nothing_for_the_next():
    """Whether its attempt fails or works on a copy."""
    rig = Rig(shared_process())
    for attempt in (
        "rawset(_G, 'left', 1)",
        "rawset(string, 'left', 1)",
        "getmetatable('').__index.left = 1",
        "table.insert(redis, 'left') table.insert(_G, 'left')",
        "cjson.encode_number_precision(1) redis.setresp(3)",
    ):
        rig.eval(attempt)
    probe = "return {rawget(_G, 'left') or 0, ('').left or 0, #redis + #_G, cjson.encode(123), true}"
    assert rig.eval(probe) == [0, 0, 0, b"123", 1]
    assert type(rig.eval("return true")) is int


def test_unpack_checks_its_range():
    """A range that overflows a C int is an ordinary error, and the other ranges work as in Lua."""
    rig = Rig(shared_process())
    for bounds in ("0, 2^31 - 1", "-2^31", "-2^31, 2^31 - 1", "'0', '2147483647'", "1, 2^32", "0/0", "1, 7998"):
        assert "user_script:1: too many results" in rig.eval(f"return {{unpack({{}}, {bounds})}}").message
    assert rig.eval("return {unpack({1, 2, 3}, 2)}") == rig.eval("return {unpack({1, 2, 3, 4}, '2', 3.5)}") == [2, 3]
    assert rig.eval("local t = {} for i = 1, 7999 do t[i] = i end return select('#', unpack(t))") == 7999
    assert rig.eval("return select('#', unpack({1}, 2))") == 0
    assert "#3 to 'unpack'" in rig.eval("unpack({}, 1, {})").message


def test_a_script_that_ends_the_process_has_no_effect(limited):
    """The error names the cause, and the next script gets a new process."""
    rig, code = Rig(limited), "pcall(function() local s = 'x' while true do s = s .. s end end)"
    assert (
        "script_memory_bytes" in rig.eval(f"redis.call('set', 'k', 1) redis.call('publish', 'c', 'm') {code}").message
    )
    assert (rig.eval("return redis.call('exists', 'k')"), rig.messages) == (0, [])


@pytest.mark.long
@pytest.mark.parametrize("result", ["t", "cjson.encode(t)", "cmsgpack.pack(t)"])
def test_tables_may_repeat_a_million_values_but_not_a_billion(result):
    rig = Rig(shared_process())
    source = "local t = {} for _ = 1, ARGV[1] do t = {t, t, t, t} end return " + result
    assert not isinstance(rig.do("EVAL", source, "0", "6"), Failure)
    assert "more than once" in rig.do("EVAL", source, "0", "15").message


def test_an_interrupted_call_cannot_leave_its_reply_for_the_next_script(limited):
    """Stack overflows at every depth interrupt one call between its request and its reply."""
    rig = Rig(limited)
    rig.do("XADD", "s", "1-1", "f", "v")
    source = """
        local left = 20
        local function dive()
            if not pcall(redis.call, 'xrange', 's', '-', '+') then left = left - 1 end
            if left > 0 then pcall(function() return 1 + select('#', dive()) end) end
        end
        local function descend(n) if n == 0 then dive() else descend(n - 1) end return 0 end
        for depth = 19960, 19964 do left = 20 pcall(descend, depth) end
        return 'survived'
    """
    assert "crashed" in rig.eval(source).message
    assert rig.eval("return redis.call('echo', 'next')") == b"next"


@pytest.mark.long
def test_the_time_limit_stops_what_no_hook_would():
    """A pattern match is a single instruction."""
    process = LuaProcess("n1", 50, 8 << 20)
    reply = Rig(process).eval("return string.find(string.rep('a', 1000), string.rep('a*', 20) .. 'b')")
    assert "script_timeout_ms" in reply.message
    process.release()


def test_kill_aborts_the_running_script(limited):
    """It reports whether there was one, and does not affect the next."""
    rig, replies = Rig(limited), []
    assert not limited.kill("stopped")
    assert rig.eval("return redis.call('set', 'k', 1)") == OK
    thread = threading.Thread(target=lambda: replies.append(rig.eval("redis.call('del', 'k') while true do end")))
    thread.start()
    while thread.is_alive() and not limited.kill("stopped"):
        thread.join(0.01)
    thread.join(30)
    assert replies == [Failure("ERR", "stopped; the script had no effect")]
    assert rig.do("GET", "k") == b"1"


def test_kill_reports_a_script_that_is_still_being_compiled(limited):
    """SCRIPT KILL must not abort a script and reply that there was none."""
    killed = []
    limited.begin_command()
    with pytest.raises(ScriptAborted, match="stopped"):
        limited.compile(b"0" * 40, lambda: killed.append(limited.kill("stopped")) or b"return 1")
    assert killed == [True]


def test_a_script_cannot_return_the_errors_of_a_node():
    """A node or a client would send the script again, although it has been applied."""
    rig = Rig(shared_process())
    for text in ("DEFERRED not applied", *(f"{code} x" for code in REFUSALS)):
        assert rig.eval("return redis.error_reply(ARGV[1])", text) == Failure("ERR", text)


def test_a_script_that_exceeds_the_entry_has_no_effect(monkeypatch):
    """The limit counts calls and the result."""
    monkeypatch.setattr("raftkv.kv.scripts.dry_run.MAX_RECORD_BYTES", 1000)
    rig = Rig(shared_process())
    assert "bytes" in rig.eval("redis.call('set', 'k', 1) return string.rep('x', 1000)").message
    assert rig.do("EXISTS", "k") == 0


_BUSY_NODE = """
from raftkv.server.lua.process import LuaProcess
class Calls:
    def call(self, request):
        print(process._child.pid, flush=True)
process = LuaProcess("n1", 60_000, 8 << 20)
process.begin_command()
process.compile(b"sha", lambda: b"local _ = redis.call('ping') while true do end")
process.run(b"sha", [], [], 0, Calls())
"""


@pytest.mark.long
def test_the_process_dies_with_its_node():
    """Even if the node is killed while a script is in an endless loop."""
    with subprocess.Popen([sys.executable, "-c", _BUSY_NODE], stdout=subprocess.PIPE) as node:
        child = int(node.stdout.readline())
        node.send_signal(signal.SIGKILL)
    ended = poll(lambda: is_dead(child), 30, 0.01)
    if not ended:
        os.kill(child, signal.SIGKILL)
    assert ended


def test_a_script_sees_the_redis_version_of_info():
    """Libraries choose their commands by it."""
    number = int.from_bytes(bytes(map(int, REDIS_VERSION.split("."))))
    reply = Rig(shared_process()).eval("return {redis.REDIS_VERSION, redis.REDIS_VERSION_NUM}")
    assert reply == [REDIS_VERSION.encode(), number]
