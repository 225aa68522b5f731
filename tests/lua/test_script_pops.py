"""During a stall, a script that removes and returns something waits for its outcome. Any other times out."""

import pytest
from redis.lock import Lock

from raftkv.kv.commands.table import decode_logged, parse_request
from raftkv.kv.replies import OK
from raftkv.kv.scripts import dry_run
from raftkv.router.replicated import pops
from raftkv.router.replicated.lua_results import may_return_data
from raftkv.router.replicated.script_runs import has_popped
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


class WithCharge(WithConditionalTake):
    def run(self, sha, keys, arguments, seed, calls):
        balance = calls.call([b"GET", keys[0]])
        calls.call([b"DEL", keys[1]])
        return [balance, calls.call([b"DECRBY", keys[0], b"10"])]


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


def charge_in_a_stall():
    """Return the replies to a script that the text alone takes for a pop."""
    source = b"local r = {redis.call('GET', KEYS[1])} redis.call('DEL', KEYS[2]) r[2] = redis.call('DECRBY', KEYS[1], 10) return r"
    harness = leader()
    harness.router.run_scripts_in(WithCharge(), lambda work, done: done(work()))
    settle(harness, "MSET balance 100 cache page")
    return stall(harness, [b"EVAL", source, b"2", b"balance", b"cache"])


def test_a_script_that_returns_other_data_than_it_removes_times_out():
    assert charge_in_a_stall() == [LATE]


def test_the_text_decides_if_the_dry_run_was_too_large_to_keep(monkeypatch):
    monkeypatch.setattr(dry_run, "_MAX_TRACED_BYTES", 10)
    assert charge_in_a_stall() == []


@pytest.mark.parametrize(
    ("calls", "result", "is_pop"),
    [
        ({"LPOP q": b"7"}, 7, True),
        ({"lpop q": b"7", "HGET job:7 data": b"paint"}, [b"paint"], True),
        ({"ZPOPMIN q": [b'{"id": "a"}', 1.0]}, b"a", True),
        ({"SET n 0 get": b"42"}, b"42", True),
        ({"LRANGE q 0 0": [b"job"], "LTRIM q 1 -1": OK, "RPUSH busy job": 1}, [b"job"], True),
        ({"HGETALL job": {b"n": b"1"}, "DEL other job": 1}, [b"n", b"1"], True),
        ({"LPOP q": None}, None, True),
        ({"LPOP q": None, "INCR polls": 1}, b"empty", False),
        ({"RPOP hits": b"1700", "LPUSH hits 1800": 3}, [1, b"0.5"], False),
        ({"GET profile": b"ann", "DEL cache": 1}, b"ann", False),
        ({"ZRANGE q 0 0": [b"job"], "ZREM q other": 0}, [b"job"], False),
        ({"ZCARD hits": 3, "ZREMRANGEBYSCORE hits 0 9": 1}, [b"allowed", 3], False),
        ({"LRANGE feed 0 9": [b"old"], "LPUSH feed new": 2, "LTRIM feed 0 9": OK}, [b"old"], False),
        ({"DEL k": 1, "SET k new": OK, "GET k": b"new"}, b"new", False),
    ],
)
def test_a_dry_run_shows_whether_the_reply_carries_what_was_removed(calls, result, is_pop):
    trace = dry_run.Trace([(request.encode().split(), reply) for request, reply in calls.items()], result)
    assert has_popped(trace) is is_pop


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
        "local old = @('GET', KEYS[1]) @('DEL', KEYS[2]) @('SET', KEYS[1], old - 10) return old",
        "local user = KEYS[1] local cache = KEYS[2] local all = @('HGETALL', user) @('DEL', cache) return all",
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
        "local job = @('GET', KEYS[1]) @('DEL', KEYS[2], KEYS[1]) return job",
        "local k = KEYS[1] local job = @('GET', k) @('DEL', KEYS[1]) return job",
        "local k = KEYS[2] k = KEYS[1] local job = @('GET', KEYS[1]) @('DEL', k) return job",
        "local job, drop = @('GET', KEYS[1]), @ drop('DEL', KEYS[1]) @('DEL', KEYS[2]) return job",
        "return @('HGET', KEYS[2], @('LPOP', KEYS[1]))",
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
