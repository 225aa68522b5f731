"""Scripts with many calls or much data: what they need not wait for, and what their time limit excludes."""

import itertools
import random
import re
from importlib.metadata import distribution
from types import SimpleNamespace

import pytest
from lupa import lua51
from msgspec.structs import replace

from raftkv.codec.resp import encode_reply
from raftkv.kv.limits import cost_limits
from raftkv.kv.replies import Failure
from raftkv.server.lua import process
from raftkv.server.lua.pipes import Pipes
from raftkv.server.lua.process import LuaProcess
from raftkv.server.lua.string_hash import copies_in
from tests.scale import scaled
from tests.server.lua.inline import shared_process
from tests.server.lua.rig import Rig, command, words

IS_PATCHED_WHEEL = re.search(r"-cp\d+-manylinux\w*_x86_64", distribution("lupa").read_text("WHEEL") or "")

STATEMENTS = [
    "redis.call('rpush', 'l', 1) redis.call('incr', 'l') redis.call('rpush', 'l', 2) return 1",
    "local call = redis.call\ncall('rpush', 'l', 1)\n\ncall(\n'incr',\n'l')\nreturn call('del', 'l')",
    "redis.call('rpush', 'l', 1)\r\nredis.call('incr', 'l')\r\nerror('later')",
    "redis.call('rpush', 'l', 1)\rredis.call('incr', 'l')",
    "redis.call('nosuch') repeat until redis.pcall('rpush', 'l', 1) == 1",
    "while true do redis.call('rpush', 'l', 1) redis.call('incr', 'l') end",
    "redis.pcall('nosuch') redis.pcall('get', {}) redis.call('rpush', 'l', 1)\nredis.call('get', {})",
    "local ok = pcall(function() redis.call('nosuch') end) redis.call('rpush', 'l', tostring(ok))",
    "local t = {1; redis.call('rpush', 'l', 1), redis.call('llen', 'l')} return t",
    "local n =\nredis.call('rpush', 'l', 1)\nif redis.call('llen', 'l') then return n .. redis.call('llen', 'l') end",
    "redis.call('ping').ok:len() redis.call('lrange', 'l', 0, 1)[1] = 1",
    "--[==[ ]] redis.call( ]==] -- ' (\nredis.call('rpush', 'l', [[ redis.call(1) ]], \"\\\" redis.call(\\\\\", '', '\\\n')\nredis.call('x')",
    "local call = redis.call do local function call(a, b) redis.call('rpush', 'l', b, a) end call(1, 2) end",
    "local call = redis.call\ncall('rpush', 'l', 1)\ncall = 5\ncall(1)",
    "local function f() redis.call('rpush', 'l', 1)\nredis.call('incr', 'l') end\nredis.call('rpush', 'l', f())",
    "redis.call('rpush', 'l', unpack({1, 2})); redis.call('rpush', 'l', " + "1, " * 245 + "1)",
]


@pytest.mark.long
def test_calls_that_are_not_awaited_behave_as_in_redis(server):
    """The same result, error, line and effect, also where a call only looks like a statement."""
    for source in STATEMENTS:
        rig = Rig(shared_process())
        with server.connection() as connection:
            connection.ask([b"flushall"])
            for request in (["eval", source, 0], ["lrange", "l", 0, -1]):
                assert encode_reply(rig.do(*request), 2) == connection.ask(words(request)), source


PIECES = (
    *["redis.call('rpush', 'l', n)", "call('rpush', 'l', #'(')", "redis.pcall('incr', 'l')", "n = n + 1"] * 3,
    *["redis.call('incr', 'l')", "n =", "return", "n +", "-", "--", "--[[", "]]", "s = [=[", "]=]", "s = '", "'"],
    *["\n", "\n", "\r\n", ";", ",", "do", "if", "then", "end", "s = {", "}", "(", ")", ".ok", "s = '\\''"],
)


@pytest.mark.long
def test_random_scripts_do_the_same_if_every_call_is_awaited(server):
    """Redis awaits every call. The pieces often make comments, strings and expressions of what looks like a call."""
    rng, rig = random.Random(1), Rig(shared_process())
    with server.connection() as connection:
        connection.ask([b"flushall"])
        for _ in range(scaled(2000)):
            source = "local n, s = 0 local call = redis.call; "
            source += " ".join(rng.choices(PIECES, k=rng.randrange(1, 7)))
            if source.count("[[") > 1:  # only Redis's Lua allows nesting them
                continue
            for request in (["eval", source, 0], ["lpop", "l", 10]):
                assert encode_reply(rig.do(*request), 2) == connection.ask(words(request)), source


@pytest.mark.parametrize("call", ["redis.call", "redis.pcall", "alias"])
def test_a_script_does_not_wait_for_replies_that_it_ignores(monkeypatch, call):
    """A thousand calls take a few round trips."""
    rig, sent, send = Rig(shared_process()), [], LuaProcess._send
    monkeypatch.setattr(LuaProcess, "_send", lambda self, data: (sent.append(data), send(self, data)))
    source = f"local alias = redis.call for i = 1, 1000 do {call}('incr', 'n') end return redis.call('get', 'n')"
    assert rig.eval(source) == b"1000"
    assert len(sent) < 10


@pytest.mark.long
def test_the_time_limit_excludes_calls_up_to_a_multiple_of_it(monkeypatch):
    """Each call takes a fifth of the limit on this clock."""
    clock, lua = SimpleNamespace(now=0.0), LuaProcess("n1", 1000, 8 << 20)
    monkeypatch.setattr(process, "monotonic", lambda: clock.now)

    def call(request):
        clock.now += 0.2

    def run(count):
        lua.begin_command()
        lua.compile(b"0" * 40, lambda: b"for i = 1, ARGV[1] do local _ = redis.call('ping') end return 1")
        return lua.run(b"0" * 40, [], [b"%d" % count], 0, SimpleNamespace(call=call))

    assert run(45) == 1
    with pytest.raises(process.ScriptAborted, match="script_timeout_ms"):
        run(55)
    lua.release()


@pytest.mark.long
def test_the_time_limit_excludes_pauses_of_the_node_up_to_a_multiple_of_it(monkeypatch):
    """On this clock, each wait for the child takes twice the limit."""
    clock, lua, read = SimpleNamespace(now=0.0), LuaProcess("n1", 3000, 8 << 20), LuaProcess._read

    def paused_read(self):
        clock.now += 6
        return read(self)

    def run(count):
        lua.begin_command()
        return lua.run(b"0" * 40, [], [b"%d" % count], 0, SimpleNamespace(call=lambda _: None))

    monkeypatch.setattr(process, "monotonic", lambda: clock.now)
    lua.begin_command()
    lua.compile(b"0" * 40, lambda: b"for i = 1, ARGV[1] do local _ = redis.call('ping') end return 1")
    monkeypatch.setattr(LuaProcess, "_read", paused_read)
    assert run(3) == 1
    with pytest.raises(process.ScriptAborted, match="script_timeout_ms"):
        run(6)
    lua.release()


@pytest.mark.parametrize("work", ["cjson.decode('1')", "cmsgpack.pack(1)", "bit.bnot(1)", "struct.size('b')"])
def test_the_time_limit_excludes_the_libraries(monkeypatch, work):
    """Redis has them in C."""
    excluded = []
    monkeypatch.setattr(LuaProcess, "_exclude", lambda self, seconds, now: excluded.append(seconds))
    assert Rig(shared_process()).eval(f"for i = 1, 5000 do {work} end") is None
    assert sum(excluded) > 0


@pytest.mark.parametrize(
    ("source", "count"),
    [
        ("cjson.encode(('x'):rep(2^20))", 0),
        ("cjson.decode('\"' .. ('x'):rep(2^20) .. '\"')", 0),
        ("cjson.decode('\"' .. ('\\\\n'):rep(2^15) .. '\"')", 0),
        ("struct.size(('b'):rep(10000))", 0),
        ("for i = 1, 10 do redis.pcall('nosuch', unpack(ARGV)) end", 7000),
        ("return ARGV", 10000),
    ],
)
def test_the_time_limit_excludes_conversions_by_their_size(monkeypatch, source, count):
    """One long string, call or result is as much work as many short ones."""
    excluded = []
    monkeypatch.setattr(LuaProcess, "_exclude", lambda self, seconds, now: excluded.append(seconds))
    assert not isinstance(Rig(shared_process()).eval(source, *range(count)), Failure)
    assert excluded.count(process._LIBRARY_SECONDS) >= 3


@pytest.mark.long
def test_the_time_limit_excludes_the_transfer_of_long_arguments(monkeypatch):
    """On this clock, the wait for the child to read them takes twice the limit."""
    clock, lua, wait = SimpleNamespace(now=0.0), LuaProcess("n1", 1000, 64 << 20), Pipes.wait_for_room

    def slow_wait(pipes, timeout_ms):
        clock.now = 2.0
        return wait(pipes, timeout_ms)

    monkeypatch.setattr(process, "monotonic", lambda: clock.now)
    monkeypatch.setattr(Pipes, "wait_for_room", slow_wait)
    lua.begin_command()
    lua.compile(b"0" * 40, lambda: b"return #ARGV[1]")
    assert lua.run(b"0" * 40, [], [bytes(4 << 20)], 0, SimpleNamespace()) == 4 << 20
    assert clock.now == 2.0
    lua.release()


@pytest.mark.long
@pytest.mark.parametrize("source", [b"return #ARGV", b"while true do local _ = redis.call('lrange') end"])
def test_a_slow_transfer_ends_near_the_time_limit(monkeypatch, source):
    """On this clock the child reads as slowly as if hashes collided, in one long message or in many."""
    clock, lua, wait = SimpleNamespace(now=0.0), LuaProcess("n1", 3000, 64 << 20), Pipes.wait_for_room
    records = [bytes(500)] * 4000

    def slow_wait(pipes, timeout_ms):
        clock.now += 0.25
        return wait(pipes, timeout_ms)

    monkeypatch.setattr(process, "monotonic", lambda: clock.now)
    monkeypatch.setattr(Pipes, "wait_for_room", slow_wait)
    lua.begin_command()
    lua.compile(b"0" * 40, lambda: source)
    with pytest.raises(process.ScriptAborted, match="script_timeout_ms"):
        lua.run(b"0" * 40, [], records * 10 if b"ARGV" in source else [], 0, SimpleNamespace(call=lambda _: records))
    assert 3 < clock.now < 5
    lua.release()


@pytest.mark.long
def test_version_3_allows_more_calls(monkeypatch):
    """A call costs less of the budget, and at version 2 what it always did."""
    monkeypatch.setattr(cost_limits, "MAX_WORK", 3000)
    for version, calls in itertools.product((2, 3), (300, 301, 1000, 1001)):
        rig = Rig(shared_process())
        batch = rig.batch(command("EVAL", "for i = 1, ARGV[1] do redis.call('get', 'k') end", 0, calls))
        batch = replace(batch, machine_version=version)
        [reply] = rig.apply(batch, rig.records(batch))
        assert isinstance(reply, Failure) == (calls > {2: 300, 3: 1000}[version])


def test_version_3_limits_the_calls_and_the_result_apart(monkeypatch):
    """A script that moves due jobs also returns them."""
    monkeypatch.setattr("raftkv.kv.scripts.dry_run.MAX_RECORD_BYTES", 1000)
    source = "redis.call('set', 'k', ('x'):rep(ARGV[1])) return ('x'):rep(ARGV[2])"
    for version, sizes, fits in (
        (2, (900, 900), False),
        (3, (900, 900), True),
        (3, (1000, 1), False),
        (3, (1, 1000), False),
    ):
        rig = Rig(shared_process())
        batch = replace(rig.batch(command("EVAL", source, 0, *sizes)), machine_version=version)
        assert isinstance(rig.apply(batch, rig.records(batch))[0], bytes) == fits


@pytest.mark.skipif(not IS_PATCHED_WHEEL, reason="other builds sample strings")
def test_long_strings_are_hashed_whole_as_in_redis(server):
    """The order of a table shows the hashes of its keys. These keys differ only between Lua's samples."""
    assert copies_in(lua51.__file__), "check this build's disassembly, and add it to lua/string_hash.py"
    source = """
        local records, order = {}, {}
        for n = 100, 199 do records[n .. ('x'):rep(500)] = n end
        for _, n in pairs(records) do order[#order + 1] = n end
        return {order, records[ARGV[1]]}
    """
    request = ["eval", source, 0, "150" + "x" * 500]
    assert Rig(shared_process()).do(*request) == server.ask(words(request))
