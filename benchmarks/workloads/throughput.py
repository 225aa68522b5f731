"""How much a system answers: so many clients, each of which asks again when it has its answer."""

from __future__ import annotations

from collections.abc import Sequence

from raftkv_bench.loads.closed_loop import KEYS, Load, Measured
from raftkv_bench.loads.etcd_tools import CHECK_PERF_CLIENTS, CHECK_PERF_KEY_BYTES, CHECK_PERF_VALUE_BYTES, check_perf
from raftkv_bench.polling import NotMeasured
from raftkv_bench.resp import key
from raftkv_bench.results import Notebook
from raftkv_bench.systems.etcd import Etcd
from raftkv_bench.systems.servers import Servers

USUAL_CLIENTS = 50
DATA_BYTES = 64 << 20
"""Large values are written over each other, so that the data stays as small as this."""


def by_clients(servers: Servers, notebook: Notebook, *, clients: Sequence[int], seconds: float) -> None:
    """SET and GET of 100 bytes by each number of `clients`."""
    for count in clients:
        for operation in ("SET", "GET"):
            _note(servers, notebook, operation, Load(operation, count, seconds), at=count, at_unit="clients")


def pipelined(servers: Servers, notebook: Notebook, *, clients: int, pipeline: int, seconds: float) -> None:
    """SET and GET, `pipeline` of them at a time."""
    for operation in ("SET", "GET"):
        name = f"{operation}, {clients} clients x {pipeline}"
        _note(servers, notebook, name, Load(operation, clients, seconds, pipeline))


def as_redis_is_measured(servers: Servers, notebook: Notebook, *, pipeline: int, seconds: float) -> None:
    """SET by as many clients as redis-benchmark has unless it is told, one at a time and `pipeline` at a time."""
    for load in (Load("SET", USUAL_CLIENTS, seconds), Load("SET", USUAL_CLIENTS, seconds, pipeline)):
        _note(servers, notebook, load.label, load)


def by_size(servers: Servers, notebook: Notebook, *, sizes: Sequence[int], clients: int, seconds: float) -> None:
    """SET and GET of values of each of `sizes`, in bytes."""
    for size in sizes:
        for operation in ("SET", "GET"):
            load = Load(operation, clients, seconds, value_bytes=size, keys=min(KEYS, DATA_BYTES // size))
            _note(servers, notebook, f"{operation}, {clients} clients", load, at=size, at_unit="bytes")


def like_check_perf(servers: Servers, notebook: Notebook, *, seconds: float) -> None:
    """The load of `etcdctl check perf --load xl`, new long keys with values of one byte repeated: by that tool at etcd, which takes a
    minute, and by their own at others. These write about as many keys when they take less time by as much as they are quicker."""
    name = f"SET of {CHECK_PERF_VALUE_BYTES} bytes, {CHECK_PERF_CLIENTS:,} clients"
    if isinstance(servers, Etcd):
        per_second, cores = check_perf(servers.endpoint(servers.wait_for_leader()))
        notebook.figure(name, per_second, "/s", client_cores=cores)
    else:
        prefix_bytes = CHECK_PERF_KEY_BYTES - len(key(0))
        load = Load(
            "SET",
            CHECK_PERF_CLIENTS,
            seconds,
            value_bytes=CHECK_PERF_VALUE_BYTES,
            keys=10**9,
            prefix_bytes=prefix_bytes,
        )
        measured = servers.closed_loop(load)
        notebook.figure(name, measured.per_second, "/s", client_cores=measured.client_cores)


def _note(
    servers: Servers, notebook: Notebook, name: str, load: Load, at: int | None = None, at_unit: str = ""
) -> None:
    """Note what comes of `load`, or that there is no tool for it."""
    notebook.say(name if at is None else f"{name}, {at:,} {at_unit}")
    try:
        measured: Measured = servers.closed_loop(load)
    except NotMeasured as reason:
        notebook.skip(str(reason))
        return
    notebook.figure(name, measured.per_second, "/s", at, at_unit, measured.client_cores)
    notebook.figure(f"{name}: p50", measured.p50_ms, "ms", at, at_unit)
    notebook.figure(f"{name}: p99", measured.p99_ms, "ms", at, at_unit)
