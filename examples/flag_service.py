"""A FastAPI service with feature flags, a registry, events and a nightly job.

    uvicorn flag_service:app --app-dir examples --timeout-graceful-shutdown 5
    curl -X PUT 'localhost:8000/flags/dark-mode?on=true'
    curl -N localhost:8000/events

That runs one instance. For three, set the variables that `make_node` reads, and run
`raftkv bootstrap` once, as docs/guides/web-service.md shows.
The service has no login, so keep it on a private network.
"""

import asyncio
import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from typing import Annotated

from fastapi import FastAPI, Query, Request
from fastapi.responses import JSONResponse
from fastapi.sse import EventSourceResponse

import raftkv
from raftkv.objects import Change

MAX_PENDING_EVENTS = 100
CENSUS_CRON = os.environ.get("FLAGS_CENSUS_CRON", "0 3 * * *")


@dataclass
class Backend:
    """A program that has registered itself."""

    address: str
    tags: list[str]


@dataclass
class Census:
    """How many backends had each tag during one run of the nightly job."""

    run: str
    tags: dict[str, int]


def make_node() -> raftkv.Node:
    """Describe this instance's node. Only its address differs from the rest."""
    if "FLAGS_JOIN" not in os.environ:
        return raftkv.Node("data")
    return raftkv.Node(
        "data",
        peer="*:7101",
        advertise_peer=f"{os.environ['FLAGS_IP']}:7101",
        join=os.environ["FLAGS_JOIN"],
        voters=3,
        secret_file=os.environ["FLAGS_SECRET_FILE"],
        backup_to=os.environ["FLAGS_BACKUP_TO"],
        backup_log_ms="1s",
        timeout=3600,  # time for a bootstrap or a restore
    )


node = make_node()
flags = raftkv.aio.ReplicatedDict(node, "flags", bool)
backends = raftkv.aio.ReplicatedDict(node, "backends", Backend)
by_tag = backends.index(lambda backend: backend.tags, many=True)
censuses = raftkv.aio.ReplicatedList(node, "censuses", Census)
tasks = raftkv.aio.Tasks(node)
browsers: set[asyncio.Queue[Change[bool]]] = set()


@tasks.task(retries=5)
async def take_census(job: raftkv.Job) -> None:
    """Count the backends. The new entry is committed together with the task."""
    census = Census(job.id, dict(await by_tag.counts()))
    await censuses.using(job.writes).append(census)


tasks.cron(CENSUS_CRON, take_census)


def broadcast(change: Change[bool]) -> None:
    """Queue a change for each browser, and disconnect those that have fallen behind."""
    for queue in list(browsers):
        try:
            queue.put_nowait(change)
        except asyncio.QueueFull:
            browsers.remove(queue)
            queue.shutdown(immediate=True)


@asynccontextmanager
async def lifespan(app: FastAPI) -> AsyncIterator[None]:
    """Run the node, a worker and one listener for as long as the application serves."""
    async with node, tasks.worker():
        with await flags.on_change(broadcast):
            yield


app = FastAPI(lifespan=lifespan)


@app.exception_handler(raftkv.Refused)
@app.exception_handler(raftkv.Uncertain)
async def ask_to_retry(request: Request, error: Exception) -> JSONResponse:
    """Answer 503. Each write below stores a whole value, so a caller can repeat it."""
    return JSONResponse({"detail": str(error)}, 503, {"Retry-After": "1"})


@app.get("/healthz")
async def check_health() -> JSONResponse:
    """Pass even without a majority, when this instance may have the only copy."""
    return JSONResponse({"running": node.running}, 200 if node.running else 503)


@app.get("/flags")
async def get_flags() -> dict[str, bool]:
    """Return all flags, from this instance's own copy."""
    return await flags.copy()


@app.put("/flags/{name}", status_code=204)
async def set_flag(name: str, on: bool) -> None:
    """Turn a flag on or off."""
    await flags.set(name, on)


@app.get("/events", response_class=EventSourceResponse)
async def stream_flags() -> AsyncIterator[dict[str, bool | None]]:
    """Send all flags, and then each change. A deleted flag is null."""
    queue = asyncio.Queue[Change[bool]](MAX_PENDING_EVENTS)
    browsers.add(queue)  # before the read, so that no change is missed
    try:
        yield {**await flags.copy()}
        with suppress(asyncio.QueueShutDown):
            while True:
                change = await queue.get()
                yield {change.key: change.value}
    finally:
        browsers.discard(queue)


@app.put("/backends/{name}", status_code=204)
async def register(name: str, backend: Backend, ttl: Annotated[int, Query(ge=1, le=3600)] = 30) -> None:
    """Register a backend for `ttl` seconds. It repeats this request as a heartbeat."""
    await backends.set(name, backend, ttl=ttl)


@app.get("/backends")
async def find_backends(tag: str) -> dict[str, Backend]:
    """Return the registered backends that have `tag`."""
    return await by_tag.find(tag)


@app.get("/censuses")
async def get_censuses() -> list[Census]:
    """Return the results of the nightly job."""
    return await censuses.copy()
