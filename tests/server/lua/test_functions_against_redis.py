"""FUNCTION and FCALL answer as on a real redis-server. Skipped if that is not installed."""

import pytest

from raftkv.codec.resp import encode_reply
from raftkv.kv.rdb.format import with_footer
from raftkv.kv.replies import CommandError
from tests.server.lua.inline import shared_process
from tests.server.lua.libraries import COUNTER, library
from tests.server.lua.rig import Rig, words

FIRST_LINES = (
    "", "#!", "#!lua", "#!js name=lib", "#!LUA NAME='lib'", '#!lua name="lib', "#!lua name=", "#!lua name=a-b",
    "#!lua name=a name=b", "#!lua name=lib flags=no-writes", "#!lua\tname=lib\r", "#!lua name=Lib",
)  # fmt: skip

LOADING = """
(
x = 1
redis.x = 1
local x = pairs
local x = nil + 1
redis.call('ping')
redis.log(redis.LOG_DEBUG, redis.REDIS_VERSION)
register()
register('f')
register({}, f)
register('f', 1)
register('a b', f)
register(12, f)
register('f', f) register('f', f)
register{callback=f}
register{function_name='f'}
register{function_name={}}
register{callback=1}
register{description=f}
register{flags=1}
register{flags={'fast'}}
register{1}
register{[f]=1}
register{FUNCTION_NAME='F', callback=f, description='d', flags={'no-cluster', 'NO-WRITES', 'no-writes'}}
""".strip().splitlines()

BODIES = """
return {keys, args}
return KEYS
x = 1
error('text')
error({err='MINE text'})
return redis.call('incr', keys[1])
redis.call('incr', keys[1]) return 1
return {pcall(function() redis.call('incr', keys[1]) end)}
return {xpcall(function() redis.call('incr', keys[1]) end, type)}
return (coroutine.resume(coroutine.create(function() redis.call('incr', keys[1]) end)))
redis.register_function('g', type)
early.register_function('g', type)
early.call('ping')
return redis.call('fcall', 'f', 0)
return redis.call('function', 'flush')
return cjson.encode({loadstring('return math.floor(1.5)')()})
""".strip().splitlines()

REQUESTS = (
    """
fcall none 0 | fcall f x | fcall f 2 k | fcall f -1 | fcall_ro f 0 | fcall f 0 | fcall f 0
function list libraryname L?B withcode | function list libraryname x* | function list libraryname | function list x
function list withcode withcode | function delete LIB | function delete lib | function list | function dump
function flush x | function FLUSH sync x | function flush async | function load x y | function load replace
function restore x | function restore x y | function restore x y z
""".strip()
    .replace("\n", "|")
    .split("|")
)


def requests():
    load = ("function", "load", "replace")
    yield from (("function", "flush"), ("set", "k", "text"))
    for line in FIRST_LINES:
        yield *load, f"{line}\nredis.register_function('f', function() end)"
    for code in LOADING:
        yield *load, f"#!lua name=lib\nlocal register, f = redis.register_function, function() end\n{code}"
        yield "function", "list"
    yield "fcall_ro", "f", 0
    for body in BODIES:
        yield *load, library(body, before="local early = redis")
        yield "fcall", "F", 1, "k", "a"
    yield from (("function", "load", COUNTER), (*load, COUNTER), ("function", "restore", with_footer([b"\0"])))
    yield from map(str.split, REQUESTS)


@pytest.mark.long
@pytest.mark.parametrize("protocol", [2, 3])
def test_functions_answer_as_in_redis(server, protocol):
    rig, differences = Rig(shared_process()), []
    with server.connection() as connection:
        connection.ask([b"hello", b"%d" % protocol])
        for request in requests():
            try:
                reply = rig.do(*request)
            except CommandError as error:
                reply = error.failure
            ours, theirs = encode_reply(reply, protocol), connection.ask(words(request))
            if ours != theirs:
                differences.append(f"{request}\n  {ours}\n  {theirs}")
    assert not differences, "\n".join(differences)


@pytest.mark.long
def test_each_side_restores_the_dump_of_the_other(server):
    rig = Rig(shared_process())
    for name in "ab":
        rig.do("FUNCTION", "LOAD", library(f"return '{name * 500}'", name, name))
    ours = rig.do("FUNCTION", "DUMP")
    server.ask([b"function", b"restore", ours, b"flush"])
    theirs = server.ask([b"function", b"dump"])
    assert len(theirs) < len(ours), "Redis compresses the sources"
    rig.do("FUNCTION", "DELETE", "a")
    server.ask([b"function", b"delete", b"a"])
    for policy in ("append", "replace", "flush"):
        for request in (("function", "restore", theirs, policy), ("fcall", "a", 0)):
            assert rig.do(*request) == server.ask(words(request))
    assert rig.do("FUNCTION", "DUMP") == ours
