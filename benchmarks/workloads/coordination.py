"""Locks, watches and leases, compared with etcd.

One process drives either system with the same code, through the clients of `loads.coordination_clients`.

Live leases: 10,000 leases with a TTL of 10 s are renewed three times per TTL, each by its own request, over 100
connections. Another client writes 50 times per second. raftkv commits each renewal to the log; etcd renews in the
leader's memory, which is cheaper, but restarts all TTLs after an election.
"""

import asyncio
import gc
import multiprocessing
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Sequence
from contextlib import asynccontextmanager
from functools import partial
from itertools import count, pairwise
from typing import Any, NamedTuple

from raftkv_bench.histogram import encoded, percentiles_ms
from raftkv_bench.loads.coordination_clients import Client, EtcdClient, RaftkvClient
from raftkv_bench.polling import WAIT_SECONDS, BenchmarkFailed
from raftkv_bench.results import Recorder
from raftkv_bench.systems.etcd import Etcd
from raftkv_bench.systems.servers import HOST, Servers, process_usage
from raftkv_bench.workloads.idle import usages

LOCKS = "Lock handoffs"
WATCHES = "Watch delivery"
LEASES = "Live leases"

WARM_UP_S = 0.3
WRITES_PER_S = 50
RENEWING_CLIENTS = 100
RENEWALS_PER_TTL = 3
_LOCK_TTL_S = 600


class Endpoints(NamedTuple):
    """A kind of client, and the ports over which its connections are spread."""

    kind: type[Client]
    ports: Sequence[int]

    @asynccontextmanager
    async def connect(self, clients: int) -> AsyncIterator[list[Any]]:
        """Open a connection for each client, and close them afterwards."""
        streams = [await asyncio.open_connection(HOST, self.ports[each % len(self.ports)]) for each in range(clients)]
        try:
            yield [self.kind(*pair) for pair in streams]
        finally:
            for _, writer in streams:
                writer.close()


def _endpoints(servers: Servers) -> tuple[Endpoints, Endpoints]:
    """Return the leader and the followers."""
    kind, leader = EtcdClient if isinstance(servers, Etcd) else RaftkvClient, servers.wait_for_leader()
    followers = [node.client_port for node in servers.nodes if node != leader]
    return Endpoints(kind, [leader.client_port]), Endpoints(kind, followers)


def _generate[Result](load: Callable[[], Coroutine[Any, Any, Result]]) -> tuple[Result, float]:
    """Run `load` in a child process, where the progress display cannot delay it. Also return the cores that it used."""
    with multiprocessing.get_context("spawn").Pool(1) as pool:
        try:
            return pool.apply_async(_execute, (load,)).get(WAIT_SECONDS)
        except multiprocessing.TimeoutError:
            raise BenchmarkFailed(f"the load did not finish within {WAIT_SECONDS:g} s") from None


def _execute[Result](load: Callable[[], Coroutine[Any, Any, Result]]) -> tuple[Result, float]:
    gc.disable()  # a collection pause would count as server latency
    began, cpu_began = time.perf_counter(), time.process_time()
    result = asyncio.run(load())
    return result, (time.process_time() - cpu_began) / (time.perf_counter() - began)


async def _until(due: float) -> None:
    await asyncio.sleep(due - time.perf_counter())


def _record_latencies(recorder: Recorder, name: str, latencies: Sequence[float], cores: float) -> None:
    histogram = encoded(latencies)
    for shown, value in zip(("p50", "p99"), percentiles_ms([histogram], (50, 99)), strict=True):
        recorder.figure(f"{name}: {shown}", value, "ms", client_cores=cores)


def lock_handoffs(servers: Servers, recorder: Recorder, *, clients: Sequence[int], seconds: float) -> None:
    """Measure how often one lock changes its holder, with each number of `clients` that release it at once."""
    leader, _ = _endpoints(servers)
    for contenders in clients:
        recorder.set_status(f"{contenders} clients")
        rate, cores = _generate(partial(_contend, leader, contenders, seconds))
        recorder.figure("handoffs", rate, "/s", contenders, "clients", cores)
    if leader.kind is RaftkvClient:
        rate, cores = _generate(partial(_contend_with_library, leader, clients[0], seconds))
        recorder.figure("handoffs with raftkv.aio.Lock", rate, "/s", clients[0], "clients", cores)


async def _handoffs_per_second(
    cycles: Sequence[Callable[[Callable[[], None]], Awaitable[None]]], seconds: float
) -> float:
    """Repeat the cycles concurrently. A cycle takes the lock, calls its argument and releases the lock."""
    began = time.perf_counter() + WARM_UP_S
    holders: list[int] = []

    async def repeat(number: int) -> None:
        def hold() -> None:
            if began <= time.perf_counter() < began + seconds:
                holders.append(number)

        while time.perf_counter() < began + seconds:
            await cycles[number](hold)

    await asyncio.gather(*map(repeat, range(len(cycles))))
    return sum(one != other for one, other in pairwise(holders)) / seconds


async def _contend(leader: Endpoints, contenders: int, seconds: float) -> float:
    async def cycle(client: Client, lease: int, hold: Callable[[], None]) -> None:
        token = await client.lock(b"contended", lease)
        hold()
        await client.unlock(b"contended", token)

    async with leader.connect(contenders) as clients:
        return await _handoffs_per_second(
            [partial(cycle, one, await one.grant(_LOCK_TTL_S)) for one in clients], seconds
        )


async def _contend_with_library(leader: Endpoints, contenders: int, seconds: float) -> float:
    from raftkv import aio, connect_async

    async def cycle(lock: aio.Lock, hold: Callable[[], None]) -> None:
        async with lock:
            hold()

    async with connect_async(f"raftkv://{HOST}:{leader.ports[0]}") as client:
        locks = [aio.Lock(client, "contended") for _ in range(contenders)]
        return await _handoffs_per_second([partial(cycle, lock) for lock in locks], seconds)


def watch_delivery(servers: Servers, recorder: Recorder, *, watchers: int, seconds: float) -> None:
    """Measure the time from a write's scheduled start until each watcher of its key has the event."""
    leader, followers = _endpoints(servers)
    for place, watched in (("the leader", leader), ("the followers", followers)):
        name = f"{watchers} watchers at {place}"
        recorder.set_status(name)
        _record_latencies(recorder, name, *_generate(partial(_deliver, leader, watched, watchers, seconds)))


async def _deliver(leader: Endpoints, watched: Endpoints, watchers: int, seconds: float) -> list[float]:
    warm_up, total = round(WARM_UP_S * WRITES_PER_S), round((WARM_UP_S + seconds) * WRITES_PER_S)
    latencies: list[float] = []

    async def write(client: Client) -> None:
        for number in range(total):
            await _until(began + number / WRITES_PER_S)
            await client.put(b"watched", b"%0100d" % number)

    async def follow(client: Client) -> None:
        number = 0
        while number < total:
            for value in await client.changes():
                if int(value) != number:
                    raise BenchmarkFailed(f"a watcher got write {int(value)} instead of {number}")
                if number >= warm_up:
                    latencies.append(time.perf_counter() - began - number / WRITES_PER_S)
                number += 1

    async with leader.connect(1) as [writer], watched.connect(watchers) as clients:
        await asyncio.gather(*(client.watch(b"watched") for client in clients))
        began = time.perf_counter()
        await asyncio.gather(write(writer), *map(follow, clients))
    return latencies


class _Kept(NamedTuple):
    """What was measured while leases were kept alive."""

    expired: int
    renewals_per_s: float
    server_cores: float
    latencies: list[float]


def live_leases(servers: Servers, recorder: Recorder, *, leases: int, ttl_s: int) -> None:
    """Keep `leases` alive, each by renewals of its own. Measure the servers' CPU use and another client's writes."""
    usages(servers)  # skips the trial where CPU use cannot be read
    leader, _ = _endpoints(servers)
    recorder.set_status("no leases")
    _record_latencies(recorder, "other writes without leases", *_generate(partial(_other_writes, leader, ttl_s / 4)))
    recorder.set_status(f"{leases:,} leases")
    kept, cores = _generate(partial(_keep, leader, [servers.pid(node) for node in servers.nodes], leases, ttl_s))
    _record_latencies(recorder, f"other writes with {leases:,} leases", kept.latencies, cores)
    recorder.figure("expired", kept.expired, "leases", leases, "leases")
    recorder.figure("renewals", kept.renewals_per_s, "/s", leases, "leases", cores)
    recorder.figure("CPU of all servers", kept.server_cores * 100, "% of a core", leases, "leases")


async def _other_writes(leader: Endpoints, seconds: float) -> list[float]:
    latencies = []
    async with leader.connect(1) as [client]:
        began = time.perf_counter()
        for number in range(round(seconds * WRITES_PER_S)):
            await _until(due := began + number / WRITES_PER_S)
            await client.put(b"other", b"x" * 100)
            latencies.append(time.perf_counter() - due)
    return latencies


async def _keep(leader: Endpoints, pids: Sequence[int], leases: int, ttl_s: int) -> _Kept:
    """Grant the leases during one renewal interval, measure for one TTL, and then renew each lease once more."""
    interval_s = ttl_s / RENEWALS_PER_TTL
    ids: dict[int, int] = {}
    expired: set[int] = set()
    renewals = 0

    async def keep(client: Client, numbers: range) -> None:
        nonlocal renewals
        for round_ in count():
            is_last = measurement.done()
            for number in numbers:
                if not is_last:
                    await _until(began + (round_ + number / leases) * interval_s)
                if not round_:
                    ids[number] = await client.grant(ttl_s)
                elif await client.renew(ids[number]):
                    renewals += 1
                else:
                    expired.add(number)
            if is_last:
                return

    def cpu_s() -> float:
        return sum(usage.cpu_s for usage in map(process_usage, pids) if usage is not None)

    async def measure() -> _Kept:
        while len(ids) < leases:  # noqa: ASYNC110
            await asyncio.sleep(0.05)
        start, cpu_before, renewals_before = time.perf_counter(), cpu_s(), renewals
        latencies = await _other_writes(leader, ttl_s)
        took = time.perf_counter() - start
        return _Kept(0, (renewals - renewals_before) / took, (cpu_s() - cpu_before) / took, latencies)

    async with leader.connect(min(RENEWING_CLIENTS, leases)) as clients:
        began = time.perf_counter()
        measurement = asyncio.create_task(measure())
        await asyncio.gather(
            measurement, *(keep(client, range(first, leases, len(clients))) for first, client in enumerate(clients))
        )
    return measurement.result()._replace(expired=len(expired))
