"""Tail latency of an aged cluster, relative to a new one that holds the same data.

A *day* rewrites, expires or deletes every kind of data, and leaves as much as it found. Both clusters compact their logs
and take history checkpoints far more often than by default, so that minutes accumulate what otherwise takes months.

The scenario replaces all of a small data set 1,825 times, with a log compaction
every 50 entries and a history checkpoint about every second. Then it alternates with five new clusters that have the
same settings and data, at 1,000 requests per second.
"""

import random
import socket
from collections.abc import Iterator
from pathlib import Path
from statistics import median
from typing import Any, Final

from raftkv_bench.histogram import percentiles_ms
from raftkv_bench.loads.generator import Plan, generate
from raftkv_bench.resp import Connection, ask, encode
from raftkv_bench.results import Recorder
from raftkv_bench.systems.raftkv import Raftkv
from raftkv_bench.systems.servers import HOST

TITLE: Final = "Aged node"
RATIO: Final = "p99.9, aged relative to new"
RATE: Final = 1_000

_MONTH_S: Final = 30 * 86_400
_CHURN: Final = (
    ("SET cache:{n} {value}", "EXPIRE cache:{n} {month}"),
    ("SET seen:{new} {value} PX 20",),
    ("SETEX gone:{new} {month} 1", "SET gone:{new} 2", "DEL gone:{new}"),
    ("HSET cart:{new} item {value}", "PEXPIRE cart:{new} 20"),
    ("HSET fields {new} {value}", "HPEXPIRE fields 20 FIELDS 1 {new}"),
    ("HSET watched {new} {value}", "HDEL watched {old}"),
    ("SADD members {new}", "SREM members {old}"),
    ("ZADD ranks {day} {new} {day} second:{new}", "ZREM ranks {old} second:{old}"),
    ("RPUSH queue {value}", "LTRIM queue -{keys} -1"),
    ("XADD events MAXLEN {keys} * f {value}",),
    ("RAFTKV.REGISTRY.PUT /service/{n} {value}",),
)
"""Each is sent for every key of a day. `new` is a name that was never used, and `old` that of the day before."""


class FastAgeing(Raftkv):
    """A cluster that compacts its log every 50 entries, and takes a history checkpoint about every second."""

    options = ("--compact-entries", "50", "--history-ms", "6000")


def measure(directory: Path, recorder: Recorder, *, days: int, keys: int, seconds: float, pairs: int) -> None:
    """Age a cluster by `days`, and compare it with a new one in each of `pairs` of alternating runs."""
    with FastAgeing(directory / "aged") as aged:
        for day in range(days):
            recorder.set_status(f"ageing: day {day + 1} of {days}")
            run_day(aged.wait_for_leader().client_port, day, keys)
        ratios = []
        for pair in range(pairs):
            recorder.set_status(f"pair {pair + 1} of {pairs}")
            with FastAgeing(directory / f"new{pair}") as new:
                run_day(new.wait_for_leader().client_port, 0, keys)
                found = {one: _tail_ms(one, keys, seconds) for one in ((aged, new) if pair % 2 else (new, aged))}
            recorder.figure("p99.9, new", found[new], "ms")
            recorder.figure("p99.9, aged", found[aged], "ms")
            ratios.append(found[aged] / found[new])
        recorder.figure(RATIO, 100 * median(ratios), "%")


def _tail_ms(servers: Raftkv, keys: int, seconds: float) -> float:
    forms = (
        "SET cache:{} 1 EX 3600",
        "GET cache:{}",
        "SET seen:{} 1 PX 20",
        "HSET watched {} 1",
        "ZCOUNT ranks {} inf",
    )
    requests = [encode(*form.format(number).encode().split()) for number in range(keys) for form in forms]
    outcome = generate(Plan(servers.wait_for_leader().client_port, requests, 64, seconds, RATE))
    return percentiles_ms([outcome.histogram], [99.9])[0]


def run_day(port: int, day: int, keys: int) -> None:
    """Send the requests of `day`, with `keys` keys or elements of each kind.

    Raises:
        BenchmarkFailed: A request failed.
    """
    with Connection(port) as connection:
        for requests in _pipelines(day, keys):
            _send(connection, *requests)
        connection.call(b"SET", b"large", random.Random(day).randbytes(20_000))
        connection.call(b"EVAL", b"return redis.call('set', KEYS[1], %d)" % day, b"1", b"scripted")
        _coordinate(connection, day)
    fail_and_abandon(port, day)


def fail_and_abandon(port: int, number: int) -> None:
    """Run a script that fails, and disconnect from a blocked read."""
    with socket.create_connection((HOST, port), timeout=60) as blocked:
        blocked.sendall(encode(b"XREAD", b"BLOCK", b"86400000", b"STREAMS", b"quiet:%d" % number, b"$"))
        ask(port, b"EVAL", b"error('failure %d')" % number, b"0")


def _send(connection: Connection, *requests: str) -> list[Any]:
    return connection.pipeline([request.encode().split() for request in requests])


def _pipelines(day: int, keys: int) -> Iterator[list[str]]:
    values = random.Random(day)
    names = [
        {"n": n, "new": f"{day:05}:{n}", "old": f"{day - 1:05}:{n}", "value": values.randbytes(50).hex()}
        for n in range(keys)
    ]
    yield ["RAFTKV.HTRACK watched"]
    for forms in _CHURN:
        yield [form.format(day=day, keys=keys, month=_MONTH_S, **each) for each in names for form in forms]
    yield ["SELECT 1", "FLUSHDB", *(f"SETEX {each['new']} {_MONTH_S} 1" for each in names), "SELECT 0"]
    yield [*(f"RPUSH next {n} {n}" for n in range(keys)), "RENAME next current"]
    yield ["XGROUP CREATE events g 0", f"XREADGROUP GROUP g c{day} STREAMS events >", "XGROUP DESTROY events g"]
    yield [f"RAFTKV.SESSION {day:032x}", f"RAFTKV.ONCE {day:032x} 1 0 INCR days", "RAFTKV.LEASE.GRANT 100"]


def _coordinate(connection: Connection, day: int) -> None:
    """Take a lock, register a key and run a task under a lease, and end the lease."""
    [lease] = _send(connection, "RAFTKV.LEASE.GRANT 60000")
    *_, [(_, fence, *_)] = _send(
        connection,
        f"RAFTKV.LOCK.ACQUIRE lock:{day} {lease}",
        f"RAFTKV.REGISTRY.PUT /worker/{day} up LEASE {lease}",
        f"RAFTKV.TASK.ENQUEUE task:{day} queue:{day} job arguments KEEP 1000",
        f"RAFTKV.TASK.CLAIM {lease} 1 1 queue:{day} job",
    )
    _send(connection, f"RAFTKV.TASK.COMPLETE task:{day} {fence} done", f"RAFTKV.LEASE.REVOKE {lease}")
