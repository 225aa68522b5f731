"""Fuzzes the scan that decides by a script's text whether it may pop."""

from raftkv.router.replicated.lua_results import may_return_data
from raftkv.router.replicated.script_text import may_remove
from tests.fuzz.checks import expect
from tests.fuzz.target import Target

_TAKE = b"do local job = redis.call('LPOP', KEYS[1]) if job then return job end end\n"


def run(data: bytes) -> None:
    """Check that no text raises, or hides a pop that precedes it."""
    may_remove(data)
    may_return_data(data)
    expect(may_remove(_TAKE + data) and may_return_data(_TAKE + data), "later text hides a pop")


def seeds() -> list[bytes]:
    """Return each kind of token and of assignment, and deep nesting."""
    return [
        b"if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call(\"del\", KEYS[1]) end -- done\nreturn 0",
        b"local a, t = 1, {x = [==[s]==]; 2.5} a, t[1].y = #t - 1, 'it\\'s' .. a --[[ c ]] return {a, not t:f()}",
        b"local function f(x, ...) for i, job in ipairs(x) do return job end end job = 0 return f{1}",
        b"return " + b"(" * 1000,
    ]


TARGET = Target("script_texts", run, seeds)
