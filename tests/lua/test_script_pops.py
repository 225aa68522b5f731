"""During a stall, a script that removes and returns something waits for its outcome. Any other times out."""

import pytest
from redis.lock import Lock

from raftkv.kv.commands.table import decode_logged, parse_request
from raftkv.router.replicated import pops
from raftkv.router.replicated.lua_results import may_return_data
from raftkv.router.replicated.script_text import may_remove
from raftkv.router.replicated.session import LATE, NOTHING
from raftkv.sim.env.interpreter import ADD, TAKE, TAKE_SHA, ScriptedInterpreter
from tests.lua.scripting_leader import leader, settle
from tests.router.writes.pops import POPS

TAKE_IF_ANY = b"if redis.call('LLEN', KEYS[1]) > 0 then return redis.call('LPOP', KEYS[1]) end"


class WithConditionalTake(ScriptedInterpreter):
    def compile(self, sha, source):
        return None

    def run(self, sha, keys, arguments, seed, calls):
        return calls.call([b"LPOP", keys[0]]) if calls.call([b"LLEN", keys[0]]) else None


class WithRelease(WithConditionalTake):
    def run(self, sha, keys, arguments, seed, calls):
        return calls.call([b"DEL", keys[0]]) if calls.call([b"GET", keys[0]]) == arguments[0] else 0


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


@pytest.mark.parametrize(("source", "replies"), [(TAKE, []), (ADD, [LATE])])
def test_a_follower_decides_by_the_stored_text(source, replies):
    harness = leader()
    [sha] = settle(harness, [b"SCRIPT", b"LOAD", source])
    harness.follow("n2", 2)
    assert stall(harness, [b"EVALSHA", sha, b"1", b"k", b"1"]) == replies


def test_a_script_that_counts_times_out():
    assert stall(leader(), [b"EVAL", ADD, b"1", b"n", b"1"]) == [LATE]


def test_a_lock_release_times_out_on_the_leader_and_on_a_follower():
    for follows in False, True:
        harness = leader()
        harness.router.run_scripts_in(WithRelease(), lambda work, done: done(work()))
        settle(harness, "SET lock token")
        if follows:
            harness.follow("n2", 2)
        assert stall(harness, [b"EVAL", Lock.LUA_RELEASE_SCRIPT.encode(), b"1", b"lock", b"token"]) == [LATE]


def test_a_script_that_timed_out_by_its_calls_is_not_run_again():
    """The next leader may have a job for it, which nobody would receive."""
    harness = leader()
    harness.router.run_scripts_in(WithConditionalTake(), lambda work, done: done(work()))
    assert stall(harness, [b"EVAL", TAKE_IF_ANY, b"1", b"l"]) == [LATE]
    harness.take_sent()
    harness.follow("n2", 2)
    assert [decode_logged(each.commands) for each in harness.forwarded()] == [[NOTHING]]


@pytest.mark.parametrize(
    ("source", "removes"),
    [
        ('local rcall = redis.call return rcall("rpoplpush", KEYS[1], KEYS[2])', True),
        ("local due = redis.call('ZRANGEBYSCORE', k, 0, now) redis.call('ZREM', k, unpack(due)) return due", True),
        ("local function drop() redis.call('DEL', k) end local job = redis.call('GET', k) drop() return job", True),
        ("return redis.call('SET', KEYS[1], '', 'GET')", True),
        ("return redis.call(ARGV[1], KEYS[1])", True),
        ("return redis.pcall( side .. 'POP', KEYS[1])", True),
        ("return redis.call('L' .. side, KEYS[1])", True),
        ("local n = redis.call( 'INCR', k) if n == 1 then redis.call('EXPIRE', k, 60) end return n", False),
        ("redis.call('SET', k, 1) return redis.call('GET', k)", False),
        (
            "redis.call('ZREMRANGEBYSCORE', k, 0, old) redis.call('ZADD', k, now, id) return redis.call('ZCARD', k)",
            False,
        ),
        ("return redis.call('INCR', 'population') -- does not pop", False),
    ],
)
def test_the_text_of_a_script_says_whether_it_may_remove(source, removes):
    assert may_remove(source.encode()) is removes


@pytest.mark.parametrize(
    "source",
    [
        Lock.LUA_RELEASE_SCRIPT,
        "if @('get', KEYS[1]) == ARGV[1] then return @('del', KEYS[1]) else return 0 end",
        "if @('hexists', k, me) == 0 then return nil end local n = @('hincrby', k, me, -1) @('del', k) return n",
        "local n = @('INCR', k) if @('GET', flag) then @('DEL', flag) end return n",
        "local n = @('GET', KEYS[1]) if n == ARGV[1] then @('DEL', KEYS[1]) return n end return @('INCR', KEYS[1])",
        "local n = @('ZCARD', k) @('ZREMRANGEBYSCORE', k, 0, old) @('ZADD', k, now, id) return {n < 5, n}",
        "local e = @('lindex', k, 9) if e then return false end @('lpush', k, now) @('ltrim', k, 0, 9) return true",
        "local first = @('ZRANGE', k, 0, 0, 'WITHSCORES') @('ZREM', k, first[1]) return first[2] + window - now",
        "while @('LINDEX', k, -1) < old do @('RPOP', k) end return @('LPUSH', k, now)",
        (
            "local key = KEYS[1] local b = @('HMGET', key, 'n', 'at') local n = tonumber(b[1]) n = math.min(9, n + 1) "
            "if n == 9 then @('DEL', key) else @('HSET', key, 'n', n) end return {1, n}"
        ),
        "local function drop() return @('DEL', k) end if @('GET', k) then return drop() end -- return job",
        "if @('GET', k) ~= me then return redis.error_reply('not held') end @('DEL', k) return",
    ],
)
def test_rate_limiters_and_lock_releases_return_no_data(source):
    assert not may_return_data(source.replace("@", "redis.call").encode())


@pytest.mark.parametrize(
    "source",
    [
        "return @('LPOP', k)",
        "return @('SET', k, '', 'GET')",
        "return @(ARGV[1], k)",
        "return @('DEL' .. suffix, k)",
        "local call = @ return call('LPOP', k)",
        "local job = @('GET', KEYS[1]) @('DEL', KEYS[1]) @('INCR', KEYS[2]) return job",
        "local job = @('HGET', KEYS[1], 'a') @('HDEL', KEYS[1], 'a') @('HINCRBY', KEYS[1], 'n', 1) return job",
        "local id = @('LPOP', k) local key = 'job:' .. id @('HSET', key, 'a', 1) return @('HGET', key, 'data')",
        "local jobs = {} table.insert(jobs, @('LPOP', k)) return jobs",
        "local function new() return {} end local jobs = new() table.insert(jobs, @('LPOP', k)) return jobs",
        "local jobs = {} local same = jobs same[1] = @('LPOP', k) return jobs",
        "local job = false for _, each in ipairs(@('LRANGE', k, 0, 0)) do job = each end return job",
        "local job, t = 0, {} job, t[1] = @('LPOP', k), 1 return job",
        "local job = 0 local function same(job) return job end return same(@('LPOP', k))",
        "local ok, job = pcall(@, 'LPOP', k) return job",
        "local job = @('LPOP', k) return job ~= false and {ok = cjson.decode(job).id} or 0",
        "local job = @('LPOP', k) return #job - 1 .. job:upper()",
        "return tonumber(@('LPOP', k))",
        "local sum = 0 for i = 1, #KEYS do sum = sum + @('GETDEL', KEYS[i]) end return sum",
        "local dashes = '--' local job = @('LPOP', k) --[[ a ]] return job",
        "redis.register_function('take', function(keys) return @('LPOP', keys[1]) end)",
        "return 0" + " " * 20_000,
    ],
    ids=lambda source: source[:100],
)
def test_data_is_followed_to_the_reply(source):
    assert may_return_data(source.replace("@", "redis.call").encode())


def test_the_names_cover_every_pop_and_removal():
    assert {pop.split()[0].lower().encode() for pop in POPS} - {b"multi;", b"set"} == pops.POP_NAMES
    removals = "DEL k,UNLINK k,HDEL k f,LREM k 0 e,LTRIM k 0 1,SREM k m,XDEL k 1,XTRIM k MAXLEN 0,ZREM k m"
    requests = [each.encode().split() for each in removals.split(",")]
    requests += [
        [b"ZREMRANGEBY" + by, b"k", *ends]
        for by, *ends in ([b"LEX", b"-", b"+"], [b"RANK", b"0", b"1"], [b"SCORE", b"0", b"1"])
    ]
    assert {request[0].lower() for request in requests} == pops.REMOVAL_NAMES
    assert {type(parse_request(request)) for request in requests} == {*pops._REMOVALS}
