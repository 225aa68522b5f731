"""Writes offered at a fixed rate beyond the cluster's capacity, by clients that do not back off."""

from collections.abc import Callable, Mapping
from concurrent.futures import ThreadPoolExecutor
from typing import Final

from msgspec.structs import replace

from raftkv_bench.histogram import percentiles_ms
from raftkv_bench.loads.generator import Plan, generate
from raftkv_bench.resp import encode, key
from raftkv_bench.results import Recorder
from raftkv_bench.systems.servers import Servers
from raftkv_bench.workloads.isolation import LARGE, VALUE

TITLE: Final = "Overload"
TIMES: Final = (0.5, 3, 6)
"""Offered rates, as multiples of the measured capacity."""
CONNECTIONS: Final = 500
"""Enough connections that a request rarely queues after another on the same one."""
ORDINARY_RATE: Final = 100
"""The small requests per second that other clients send meanwhile."""
ORDINARY_CONNECTIONS: Final = 20
PERCENTILES: Final = {"p50": 50.0, "p99": 99.0}

REQUESTS: Final[Mapping[str, Callable[[int], bytes]]] = {
    "SET of 1 MiB": lambda number: encode(b"SET", key(number), LARGE),
    "MSET of 1,000 keys": lambda number: encode(
        b"MSET", *(part for one in range(1_000) for part in (key(1_000 * number + one), VALUE))
    ),
}


def beyond_capacity(servers: Servers, recorder: Recorder, *, seconds: float, settled_s: float) -> None:
    """For each of `REQUESTS`, measure the capacity with 8 clients, then offer each of the multiples in `TIMES`.

    Each load cycles through 10 distinct requests. The first `settled_s` of an overload are excluded.
    """
    port = servers.wait_for_leader().client_port
    for name, request in REQUESTS.items():
        recorder.set_status(name)
        closed = Plan(port, [request(number) for number in range(10)], 8, seconds)
        capacity = generate(closed).per_second
        recorder.figure(f"{name}: 8 clients", capacity, "/s")
        for times in TIMES:
            plan = replace(closed, connections=CONNECTIONS, rate=times * capacity, may_fail=True)
            if times > 1:
                plan = replace(plan, warm_up_s=settled_s)
            _record(servers, recorder, f"{name}, {times:g} times capacity", plan)


def _record(servers: Servers, recorder: Recorder, name: str, plan: Plan) -> None:
    small = [encode(b"SET", b"small", VALUE), encode(b"GET", b"small")]
    beside = replace(plan, requests=small, connections=ORDINARY_CONNECTIONS, rate=ORDINARY_RATE)
    with ThreadPoolExecutor(2) as pool:
        outcome, ordinary = pool.map(generate, (plan, beside))
    if ordinary.answered:
        recorder.figure(f"{name}: ordinary clients, p99", percentiles_ms([ordinary.histogram], [99.0])[0], "ms")
    recorder.figure(f"{name}: ordinary clients, failed", ordinary.failed, "requests")
    recorder.figure(f"{name}: peak node memory", max(map(servers.peak_bytes, servers.nodes)) / 1e6, "MB")
    recorder.figure(f"{name}: completed", outcome.in_time / plan.seconds, "/s", client_cores=outcome.client_cores)
    recorder.figure(f"{name}: failed", outcome.failed / plan.seconds, "errors/s")
    recorder.figure(f"{name}: send lag, p99", outcome.late_ms, "ms")
    histograms = {"completed": outcome.histogram} if outcome.answered else {}
    for label, histogram in (histograms | {f"{code} errors": each for code, each in outcome.errors.items()}).items():
        for shown, value in zip(PERCENTILES, percentiles_ms([histogram], PERCENTILES.values()), strict=True):
            recorder.figure(f"{name}: {label}, {shown}", value, "ms")
