"""Closed-loop throughput of Lua scripts that make ten calls each, on the hot keys of one job queue."""

from __future__ import annotations

import hashlib
from collections.abc import Sequence
from typing import Final

from raftkv_bench.loads.generator import Plan, generate
from raftkv_bench.resp import encode
from raftkv_bench.results import Recorder
from raftkv_bench.systems.servers import Servers

TITLE: Final = "Lua scripts"
LABEL: Final = "ten-call scripts"
_DISTINCT_REQUESTS: Final = 1_000

SCRIPT: Final = b"""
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

_KEYS: Final = (b"ids", b"waiting", b"paused", b"latest", b"finished")


def ten_calls(servers: Servers, recorder: Recorder, *, clients: Sequence[int], seconds: float) -> None:
    """Measure EVALSHA at the leader with each number of `clients`."""
    port = servers.wait_for_leader().client_port
    sha = hashlib.sha1(SCRIPT, usedforsecurity=False).hexdigest().encode()
    generate(Plan(port, [encode(b"SCRIPT", b"LOAD", SCRIPT)], 1, 0.2))
    requests = [encode(b"EVALSHA", sha, b"%d" % len(_KEYS), *_KEYS, b"%0100d" % n) for n in range(_DISTINCT_REQUESTS)]
    for count in clients:
        recorder.set_status(f"{count} clients")
        outcome = generate(Plan(port, requests, count, seconds))
        recorder.figure(LABEL, outcome.per_second, "/s", count, "clients", outcome.client_cores)
