"""During a stall, a script that removes something waits for its outcome. Any other times out."""

import pytest

from raftkv.kv.commands.table import decode_logged, parse_request
from raftkv.router.replicated import pops
from raftkv.router.replicated.script_pops import text_may_pop
from raftkv.router.replicated.session import LATE, NOTHING
from raftkv.sim.env.interpreter import ADD, TAKE, TAKE_SHA, ScriptedInterpreter
from tests.lua.scripting_leader import leader, settle
from tests.router.writes.test_pops import POPS

TAKE_IF_ANY = b"if redis.call('LLEN', KEYS[1]) > 0 then return redis.call('LPOP', KEYS[1]) end"


class WithConditionalTake(ScriptedInterpreter):
    def compile(self, sha, source):
        return None

    def run(self, sha, keys, arguments, seed, calls):
        return calls.call([b"LPOP", keys[0]]) if calls.call([b"LLEN", keys[0]]) else None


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


def test_a_script_that_timed_out_by_its_calls_is_not_run_again():
    """The next leader may have a job for it, which nobody would receive."""
    harness = leader()
    harness.router.run_scripts_in(WithConditionalTake(), lambda work, done: done(work()))
    assert stall(harness, [b"EVAL", TAKE_IF_ANY, b"1", b"l"]) == [LATE]
    harness.take_sent()
    harness.follow("n2", 2)
    assert [decode_logged(each.commands) for each in harness.forwarded()] == [[NOTHING]]


@pytest.mark.parametrize(
    ("source", "may_pop"),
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
def test_the_text_of_a_script_says_whether_it_may_pop(source, may_pop):
    assert text_may_pop(source.encode()) is may_pop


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
