"""The same figures as `own_cluster`, through the Python client. It spreads reads, and needs only a few connections."""

import asyncio
import random
import secrets
from pathlib import Path

import raftkv
from raftkv.client import AsyncClient
from raftkv.errors import RaftkvError
from raftkv_bench.loads.builtin import drive
from raftkv_bench.loads.closed_loop import VALUE_BYTES, Load
from raftkv_bench.polling import BenchmarkFailed
from raftkv_bench.results import Recorder
from raftkv_bench.workloads.throughput import record_measured

KEYS = 1_000


def measure(directory: Path, recorder: Recorder, *, server: str, seconds: float) -> None:
    """Measure SET and GET at `server`, then delete the keys, also after an error or an interrupt."""
    prefix = f"raftkv-bench:{secrets.token_hex(8)}:"
    keys = [f"{prefix}{number}" for number in range(KEYS)]
    try:
        with raftkv.connect(server) as client:
            client.execute("DEL", keys[0])  # write nothing if this user may not delete it
            try:
                asyncio.run(_run(server, keys, recorder, seconds))
            finally:
                try:
                    pipeline = client.pipeline()
                    for key in keys:  # one by one, because they may be in different groups
                        pipeline.add("DEL", key)
                    pipeline.execute()
                except RaftkvError as error:
                    raise BenchmarkFailed(f"the keys {prefix}* may remain: {error}") from error
    except RaftkvError as error:
        raise BenchmarkFailed(str(error)) from error


async def _run(server: str, keys: list[str], recorder: Recorder, seconds: float) -> None:
    value = random.randbytes(VALUE_BYTES)
    async with AsyncClient(server) as client:

        async def write() -> None:
            # XX: a write that is still in flight after an interrupt must not recreate a deleted key.
            await client.execute("SET", random.choice(keys), value, "XX")

        async def read() -> None:
            await client.execute("GET", random.choice(keys))

        pipeline = client.pipeline()
        for key in keys:
            pipeline.add("SET", key, value)
        await pipeline.execute()
        for count in (1, 64):
            for load, send in ((Load("SET", count, seconds), write), (Load("GET", count, seconds), read)):
                recorder.set_status(load.label)
                record_measured(recorder, load.operation, await drive([send] * count, load), count, "clients")
