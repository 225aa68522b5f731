"""Closed-loop throughput of Lua scripts that make ten calls each, on hot keys."""

import hashlib
from collections.abc import Sequence
from typing import Final

from raftkv_bench.loads.generator import Plan, generate
from raftkv_bench.resp import encode
from raftkv_bench.results import Recorder
from raftkv_bench.systems.servers import Servers

TITLE: Final = "Lua scripts"
_DISTINCT_REQUESTS: Final = 1_000

_COUNTERS: Final = b"""
local total = 0
for _, key in ipairs(KEYS) do
    local count = (redis.call('GET', key) or 0) + 1
    redis.call('SET', key, count)
    total = total + count
end
return total
"""
"""Reads and rewrites five counters."""

_JOB_QUEUE: Final = b"""
local id = redis.call('INCR', KEYS[1])
local job = 'job:' .. id
if redis.call('EXISTS', job) == 1 or redis.call('GET', KEYS[3]) then return false end
redis.call('HSET', job, 'data', ARGV[1])
redis.call('LPUSH', KEYS[2], id)
local taken = 'job:' .. redis.call('RPOP', KEYS[2])
local data = redis.call('HGET', taken, 'data')
redis.call('SET', KEYS[4], data)
redis.call('DEL', taken)
return redis.call('INCR', KEYS[5])
"""
"""Queues a job, takes the oldest and finishes it. Most calls depend on an earlier reply."""

SCRIPTS: Final = {"counters": _COUNTERS, "job queue": _JOB_QUEUE}
_LIBRARY: Final = b"#!lua name=benchmark\nredis.register_function('ten_calls', function(KEYS, ARGV) %b end)"


def ten_calls(servers: Servers, recorder: Recorder, *, clients: Sequence[int], seconds: float) -> None:
    """Measure EVALSHA, and FCALL of the same code, at the leader with each number of `clients`."""
    port = servers.wait_for_leader().client_port
    for name, source in SCRIPTS.items():
        generate(Plan(port, [encode(b"SCRIPT", b"LOAD", source)], 1, 0.2))
        generate(Plan(port, [encode(b"FUNCTION", b"LOAD", b"REPLACE", _LIBRARY % source)], 1, 0.2))
        sha = hashlib.sha1(source, usedforsecurity=False).hexdigest().encode()
        keys = [b"%b:%d" % (sha[:8], number) for number in range(5)]
        for label, call in ((name, (b"EVALSHA", sha)), (f"{name} as a function", (b"FCALL", b"ten_calls"))):
            requests = [encode(*call, b"5", *keys, b"%0100d" % number) for number in range(_DISTINCT_REQUESTS)]
            for count in clients:
                recorder.set_status(f"{label}, {count} clients")
                outcome = generate(Plan(port, requests, count, seconds))
                recorder.figure(label, outcome.per_second, "/s", count, "clients", outcome.client_cores)
