"""The programs of the holders, watchers and workers, written as a user would.

Holders and watchers run as ``python -m raftkv_cli.chaos.applications.programs ROLE URL JOURNAL`` and append what they
see to their journal, one JSON object per line. Workers are `raftkv worker` on `task_application`. Each process ends
with its standard input, and so with the chaos run.
"""

import itertools
import multiprocessing
import os
import random
import sys
import threading
import time
from contextlib import suppress
from pathlib import Path
from typing import Final, Literal

import msgspec

import raftkv
from raftkv.client import Client
from raftkv.errors import LeaseExpired, LockLost, Refused, Uncertain

TTL_SECONDS: Final = 1.0
LOCK: Final = "chaos"
FENCED_LIST: Final = "chaos:fenced"
HOLDERS: Final = "holders/"
TASK_COUNTER: Final = "chaos:tasks"
TASK_SECONDS: Final = 0.1
FIRST_REVISION: Final = 1
"""The revision of an empty registry."""


class FencedWrite(msgspec.Struct, frozen=True):
    """A holder's attempt to append `entry` to `FENCED_LIST`. The entry starts with its token and a colon."""

    entry: str
    outcome: Literal["committed", "stale", "refused", "unknown"]


class Change(msgspec.Struct, frozen=True):
    """A change of the registry. `value` is None for a delete."""

    revision: int
    key: str
    value: str | None


def token_of(entry: str) -> int:
    """Return the token under which an entry of `FENCED_LIST` was written."""
    return int(entry.partition(":")[0])


def read_journal[Record](path: Path, record: type[Record]) -> list[Record]:
    """Return the complete records of a journal, which its process may still be writing."""
    lines = path.read_bytes().split(b"\n")[:-1] if path.exists() else []
    return [msgspec.json.decode(line, type=record) for line in lines]


def _append(path: Path, record: msgspec.Struct) -> None:
    with path.open("ab", buffering=0) as journal:
        journal.write(msgspec.json.encode(record) + b"\n")


def hold(url: str, journal: Path) -> None:
    """Take the lock again and again, and write under it. `Lock.lost` is ignored, so only the token protects writes."""
    client = Client(url)
    lock, registry, numbers = raftkv.Lock(client, LOCK, ttl=TTL_SECONDS), raftkv.Registry(client), itertools.count()
    while True:
        with suppress(Refused, Uncertain, LeaseExpired), raftkv.Lease(client, ttl=TTL_SECONDS) as lease, lock:
            registry.put(f"{HOLDERS}{lease.id}", str(lock.token), lease=lease)
            for _ in range(random.randint(3, 10)):
                _append(journal, _write(lock, f"{lock.token}:{os.getpid()}:{next(numbers)}"))
                time.sleep(0.05)
        time.sleep(0.01)


def _write(lock: raftkv.Lock, entry: str) -> FencedWrite:
    try:
        with lock.transaction() as transaction:
            transaction.rpush(FENCED_LIST, entry)
    except LockLost:
        return FencedWrite(entry, "stale")
    except Refused:
        return FencedWrite(entry, "refused")
    except Uncertain:
        return FencedWrite(entry, "unknown")
    return FencedWrite(entry, "committed")


def watch(url: str, journal: Path) -> None:
    """Record every change of the registry after the last one in the journal. In a run, each revision has one change."""
    seen = read_journal(journal, Change)
    since = seen[-1].revision if seen else FIRST_REVISION
    for event in raftkv.Registry(url).watch(since=since, reconnect_timeout=None):
        _append(journal, Change(event.revision, event.key, event.value.decode() if event.kind == "put" else None))


def task_application(source: str | Client[bytes]) -> raftkv.Tasks:
    """Return the application, whose task `count` raises `TASK_COUNTER` and returns the number of its attempt."""
    tasks = raftkv.Tasks(source)

    @tasks.task(retries=1_000)
    def count(job: raftkv.Job) -> int:
        time.sleep(TASK_SECONDS)
        job.writes.incr(TASK_COUNTER)
        return job.attempt

    return tasks


def exit_at_end_of_input() -> None:
    """Exit when standard input ends. A worker's children follow their supervisor instead."""

    def wait() -> None:
        while os.read(0, 1):
            pass
        os._exit(0)

    if multiprocessing.parent_process() is None:
        threading.Thread(target=wait, daemon=True).start()


if __name__ == "__main__":
    exit_at_end_of_input()
    {"holder": hold, "watcher": watch}[sys.argv[1]](sys.argv[2], Path(sys.argv[3]))
