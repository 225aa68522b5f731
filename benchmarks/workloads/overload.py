"""What becomes of writes when more of them come than a cluster can take, and go on coming whatever is answered."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Final

from msgspec.structs import replace

from raftkv_bench.histogram import percentiles_ms
from raftkv_bench.loads.generator import Plan, generate
from raftkv_bench.resp import encode, key
from raftkv_bench.results import Notebook
from raftkv_bench.systems.servers import Servers
from raftkv_bench.workloads.isolation import LARGE, VALUE

TITLE: Final = "Overload"
TIMES: Final = (0.5, 3, 6)
"""The rates, as multiples of what the cluster takes."""
CONNECTIONS: Final = 500
"""So many that a request seldom has to wait behind another on its connection."""
SHOWN: Final = {"p50": 50.0, "p99": 99.0}

REQUESTS: Final[Mapping[str, Callable[[int], bytes]]] = {
    "SET of 1 MiB": lambda number: encode(b"SET", key(number), LARGE),
    "MSET of 1,000 keys": lambda number: encode(
        b"MSET", *(part for one in range(1_000) for part in (key(1_000 * number + one), VALUE))
    ),
}


def beyond_capacity(servers: Servers, notebook: Notebook, *, seconds: float, settled_s: float) -> None:
    """Ten different ones of each of `REQUESTS`: how many eight clients get done, and then `TIMES` as many at a fixed rate. The first
    `settled_s` of an overload are left out, and are its worst: it may be a burst then, which is let wait."""
    port = servers.wait_for_leader().client_port
    for name, request in REQUESTS.items():
        notebook.say(name)
        closed = Plan(port, [request(number) for number in range(10)], 8, seconds)
        capacity = generate(closed).per_second
        notebook.figure(f"{name}: 8 clients", capacity, "/s")
        for times in TIMES:
            plan = replace(closed, connections=CONNECTIONS, rate=times * capacity, may_fail=True)
            _note(
                notebook, f"{name}, {times:g} times as many", replace(plan, warm_up_s=settled_s) if times > 1 else plan
            )


def _note(notebook: Notebook, name: str, plan: Plan) -> None:
    outcome = generate(plan)
    notebook.figure(f"{name}: done", outcome.in_time / plan.seconds, "/s", client_cores=outcome.client_cores)
    notebook.figure(f"{name}: failed", outcome.failed / plan.seconds, "errors/s")
    notebook.figure(f"{name}: sent late by, p99", outcome.late_ms, "ms")
    histograms = {"done": outcome.histogram} if outcome.answered else {}
    for told, histogram in (histograms | {f"told {code}": each for code, each in outcome.errors.items()}).items():
        for shown, value in zip(SHOWN, percentiles_ms([histogram], SHOWN.values()), strict=True):
            notebook.figure(f"{name}: {told} after, {shown}", value, "ms")
