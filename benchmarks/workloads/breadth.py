"""The CPU time of many different operations, so that a slow one shows even if the headline figures are good."""

import time
from collections.abc import Callable, MutableMapping
from functools import partial
from pathlib import Path
from typing import Final

import raftkv
from raftkv.net.loopback import HOST, Ports
from raftkv_bench.polling import NotMeasured
from raftkv_bench.resp import Connection, key
from raftkv_bench.results import Recorder
from raftkv_bench.systems.servers import Servers
from raftkv_bench.workloads.cpu_cost import CPU_UNIT

COMMANDS_TITLE: Final = "Breadth: the leader's CPU time for commands on large data"
DICT_TITLE: Final = "Breadth: the CPU time of an embedded dict"

COMMANDS: Final = (
    "DBSIZE",
    "KEYS *123*",
    "SCAN 0 COUNT 1000",
    "HGETALL hash",
    "HRANDFIELD hash 10",
    "LRANGE list 0 -1",
    "LPOS list absent",
    "LREM list 0 absent",
    "SMEMBERS set",
    "SINTER set half",
    "ZREVRANGE scores 0 99 WITHSCORES",
    "ZCOUNT scores 100 5000",
    "XRANGE stream - +",
)

_Dict = MutableMapping[str, int]
DICT_OPERATIONS: Final[dict[str, Callable[[_Dict], object]]] = {
    "get": lambda items: items["0"],
    "len": len,
    "all keys": list,
    "setdefault of a present key": lambda items: items.setdefault("0", 0),
    "set": lambda items: items.__setitem__("1", time.monotonic_ns()),
}

_PAGE: Final = 500


def commands(servers: Servers, recorder: Recorder, *, size: int, seconds: float) -> None:
    """Measure each of `COMMANDS` with `size` keys, and as many elements in each collection."""
    leader = servers.wait_for_leader()
    if not servers.cpu_with_children_s():
        raise NotMeasured("only Linux reports the exact CPU time of a server")
    servers.fill(size)
    with Connection(leader.client_port) as server:
        for start in range(0, size, _PAGE):
            server.pipeline(_additions(range(start, min(start + _PAGE, size))))
        for command in COMMANDS:
            call = partial(server.call, *command.encode().split())
            used_us = _mean_cpu_us(call, lambda: servers.cpu_with_children_s()[leader.name], seconds)
            recorder.figure(command, used_us, CPU_UNIT, size, "elements")


def _additions(numbers: range) -> list[tuple[bytes, ...]]:
    names = [key(number) for number in numbers]
    return [
        (b"HSET", b"hash", *(part for name in names for part in (name, name))),
        (b"RPUSH", b"list", *names),
        (b"SADD", b"set", *names),
        (b"SADD", b"half", *names[::2]),
        (b"ZADD", b"scores", *(part for number in numbers for part in (b"%d" % number, key(number)))),
        *((b"XADD", b"stream", b"*", b"field", name) for name in names),
    ]


def raftkv_dict(directory: Path, recorder: Recorder, *, size: int, seconds: float) -> None:
    """Measure each of `DICT_OPERATIONS` on a sole node, with `size` items."""
    with raftkv.Node(directory, client=None, peer=f"{HOST}:{Ports.free(1).peer[0]}") as node:
        items = raftkv.ReplicatedDict(node, "bench", int)
        items.update(_items(size))
        _measure_dict(items, recorder, seconds)


def diskcache_dict(directory: Path, recorder: Recorder, *, size: int, seconds: float) -> None:
    """Like `raftkv_dict`, on an `Index` that syncs each write."""
    from diskcache import Cache, Index

    with Cache(str(directory), sqlite_synchronous=2, eviction_policy="none") as cache:
        items = Index.fromcache(cache)
        with items.transact():
            items.update(_items(size))
        _measure_dict(items, recorder, seconds)


def _items(size: int) -> dict[str, int]:
    return {str(number): number for number in range(size)}


def _measure_dict(items: _Dict, recorder: Recorder, seconds: float) -> None:
    for name, operation in DICT_OPERATIONS.items():
        used_us = _mean_cpu_us(partial(operation, items), time.process_time, seconds)
        recorder.figure(name, used_us, CPU_UNIT, len(items), "items")


def _mean_cpu_us(operation: Callable[[], object], cpu_s: Callable[[], float], seconds: float) -> float:
    """Warm up with one call of `operation`, then repeat it for `seconds`, and at least once."""
    operation()
    before, end = cpu_s(), time.perf_counter() + seconds
    calls = 0
    while not calls or time.perf_counter() < end:
        calls += 1
        operation()
    return (cpu_s() - before) / calls * 1e6
