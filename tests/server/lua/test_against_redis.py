"""Scripts and their libraries answer as on a real redis-server. Skipped if that is not installed."""

import json
import random

import msgspec
import pytest

from raftkv.codec.resp import encode_reply
from tests.scale import scaled
from tests.server.lua.inline import shared_process
from tests.server.lua.rig import Rig, words

SCRIPTS = r"""
return {1, -2.9, 'a', true, false, {}, {ok='s'}, {err='E e'}, nil, 5}
return {2^53, 2^63, -2^40, 0/0, 1/0}
return {map={a=1}}
return {set={a=true}}
return {double=1.5}
return {err='bare'}
return redis.error_reply('single')
return redis.error_reply('-CODE text')
return redis.status_reply('a\nb')
return redis.status_reply(1)
error('text')
error({err='MINE text'})
local x = nil + 1
return nowhere
somewhere = 1
return (
return redis.call()
return redis.call('nosuch')
return redis.call('get')
return redis.call('get', {})
return {redis.pcall('memory', 'usage'), redis.pcall('object', 'encoding'), redis.pcall('xgroup', 'destroy', 's')}
return {redis.pcall('memory', 'nosuch', 'k'), redis.pcall('xgroup', 'destory', 's', 'g'), redis.pcall('xinfo', 'x', 's')}
return redis.call('blpop', 'l', 0)
return redis.call('multi')
return redis.call('eval', 'return 1', 0)
return redis.call('script', 'flush')
return redis.call('xread', 'block', 0, 'streams', 's', '$')
return redis.call('blmpop', 0, 1, 'l', 'left')
redis.call('set', 'k', 'v') redis.call('incr', 'k')
return {redis.call('get', 'k'), redis.pcall('incr', 'k').err, select(2, pcall(redis.call, 'incr', 'k'))}
redis.call('set', 'n', 0.1) redis.call('append', 'n', 2^53) return redis.call('get', 'n')
redis.call('select', 3) redis.call('set', 'k', 'other') return {redis.call('get', 'k'), redis.pcall('select', 99)}
return {redis.call('get', 'k'), redis.call('ping'), redis.call('echo', ''), redis.call('publish', 'c', 'm')}
redis.call('zadd', 'z', 1.5, 'a') return {redis.call('zrange', 'z', 0, -1, 'withscores'), redis.call('zscore', 'z', 'a')}
redis.setresp(3) return {redis.call('zrange', 'z', 0, -1, 'withscores'), redis.call('zscore', 'z', 'a').double, true}
redis.call('hset', 'h', 'f', 'v') redis.call('sadd', 's', 'm') redis.setresp(3) return {redis.call('hgetall', 'h'), redis.call('smembers', 's'), type(redis.call('get', 'none'))}
return {redis.call('mget', 'none', 'k'), type(redis.call('lpop', 'none', 1)), redis.sha1hex('abc')}
redis.call('sadd', 'many', 'd', 'b', 'e', 'a', 'c') return redis.call('sort', 'many', 'by', '_', 'limit', 1, 3, 'get', '#')
redis.setresp(4)
return {type(rawget(_G, 'cmsgpack')), type(rawget(_G, 'none')), type(rawget(redis, 'call')), type(rawget(math, 'floor'))}
local names = {} for _, one in ipairs({redis, cjson, cmsgpack, struct, bit, math, string, table, coroutine}) do for name in pairs(one) do names[#names + 1] = name ~= '_COPYRIGHT' and name ~= '_DESCRIPTION' and name or nil end end table.sort(names) return names
local _, behind = pairs(string) behind.rep = nil
for _ in pairs(nil) do end
local own = cjson.new() own.encode_number_precision(2) return {own.encode(1.234), cjson.encode(1.234), own.encode(cjson.null)}
redis.set_repl(redis.REPL_NONE) return {redis.breakpoint(), redis.debug('x')}
redis.set_repl(4)
redis.set_repl()
math.randomseed(7) return {tostring(math.random()), math.random(100), math.random(-5, 5)}
return {bit.tobit(2^32 + 5), bit.bnot(0), bit.band(-1, 0xF0F0, 0xFF), bit.bor(1, 2^31), bit.bxor(5, -3), bit.tobit(2.5)}
return {bit.lshift(-3, 33), bit.rshift(-1, 4), bit.arshift(-256, 4), bit.rol(0x12345678, 12), bit.ror(-2, 0), bit.bswap(0x123456F8)}
return {bit.tohex(255), bit.tohex(-1, -4), bit.tohex(1, 12)}
return bit.band('x')
return struct.pack('>bBhHi3I4l<c3sxdf', -1, 200, -300, 60000, -70000, 2^31, -2^40, 'abcd', 'z', 0.1, 1e-40)
return {struct.pack('!4bi4bd', 1, 2, 3, 4), struct.size('!bld'), struct.pack('>ff', 1e39, 16777217)}
return {struct.unpack('>Bc0si2', '\2abxy\0\255\254')}
return {tostring(struct.unpack('d', struct.pack('d', 5e-324))), struct.unpack('<i8', ('\255'):rep(8)), struct.unpack('B', 'ab', 2)}
return struct.unpack('i', 'ab')
return cmsgpack.pack(nil, true, 1.5, 0.1, -33, 2^32, -2^31 - 1, 1/0, {}, {1, nil, 3}, {a={}}, ('x'):rep(300))
return {cmsgpack.unpack_one('\1\2'), cmsgpack.unpack_limit('\1\2\3', 2, 1)}
return {pcall(cmsgpack.unpack, '\146\1')}
return {pcall(cmsgpack.unpack, '\193')}
return cjson.encode({{}, {[2]=1}, cjson.null, 'a/"\0\127\200', 2^53, 1e-7, {[1.5]=true}})
return cjson.encode({[20]=1})
return cjson.encode({print=type})
return cjson.encode(0/0)
return {cjson.decode('"\\u00e9\\u20ac\\ud83d\\ude00\\n"'), tostring(cjson.decode('[null]')[1] == cjson.null), cjson.decode(' 0x10 ')}
return cjson.decode('{"a":1,}')
return cjson.decode('[1 2]')
return cjson.decode('{"a" 1}')
return cjson.decode('"\\ud83d"')
return cjson.decode('"abc')
return cjson.decode('nope')
return cjson.decode('')
return cjson.decode('1 1')
""".strip().splitlines()


def test_scripts_answer_as_in_redis(server):
    """Byte for byte in both protocols, including the texts and line numbers of errors."""
    differences = []
    for protocol in (2, 3):
        rig = Rig(shared_process())
        with server.connection() as connection:
            connection.ask([b"hello", b"%d" % protocol], [b"flushall"])
            for source in (*SCRIPTS, "local a = 1\nif a then\nreturn redis.call('incr', 'k')\nend\nreturn tostring(a)"):
                ours, theirs = encode_reply(rig.eval(source), protocol), connection.ask(words(["eval", source, 0]))
                if ours != theirs:
                    differences.append(f"{source}\n  {ours}\n  {theirs}")
    assert not differences, "\n".join(dict.fromkeys(differences))


def _value(rng, depth=0):
    kind = rng.randrange(6 if depth < 3 else 4)
    if kind < 2:
        return rng.choice([rng.randint(-(2 ** rng.randrange(53)), 2 ** rng.randrange(53)), rng.uniform(-9, 9) ** 9])
    if kind < 4:
        return rng.choice([True, False, "".join(rng.choices('a"\\/\n\x01é€😀', k=rng.choice([0, 3, 40])))])
    if kind == 4:
        return [_value(rng, depth + 1) for _ in range(rng.choice([1, 2, 17]) if depth else 2)]
    return {"key": _value(rng, depth + 1)}  # the order of several keys is unspecified


@pytest.mark.parametrize(
    ("encode", "source"),
    [
        (lambda value: json.dumps(value).encode(), "return cjson.encode(cjson.decode(ARGV[1]))"),
        (msgspec.msgpack.encode, "return cmsgpack.pack(cmsgpack.unpack(ARGV[1]))"),
    ],
    ids=["cjson", "cmsgpack"],
)
def test_random_and_truncated_documents_are_read_as_in_redis(server, encode, source):
    """Both give the same document back, or both refuse it."""
    rng, rig = random.Random(1), Rig(shared_process())
    source = f"local ok, result = pcall(function() {source} end) return ok and result"
    for _ in range(scaled(500)):
        data = encode(_value(rng))
        data = data[: rng.randrange(len(data))] if rng.random() < 0.3 else data
        assert rig.eval(source, data) == server.ask(words(["eval", source, 0, data])), data
