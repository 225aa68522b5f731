"""Runs the holders, watchers and workers during a chaos run: feeds them, kills and pauses them, and judges the result.

Their faults have a random stream and a thread of their own, so they overlap with the faults of the nodes.
"""

import itertools
import random
import signal
import sys
import threading
from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final, Self, cast

import raftkv
from raftkv.client import Client
from raftkv.errors import Refused, Uncertain
from raftkv.tasks.task import Task
from raftkv_cli.chaos.applications import checker, programs
from raftkv_cli.chaos.applications.processes import ROLES, Processes, names
from raftkv_cli.chaos.applications.programs import Change, FencedWrite, read_journal, token_of
from raftkv_cli.polling import wait_until

PAUSE_SECONDS: Final = (0.8 * programs.TTL_SECONDS, 2.5 * programs.TTL_SECONDS)
DOWN_SECONDS: Final = (0.1, 1.0)
BETWEEN_SECONDS: Final = (0.1, 0.6)
FEED_SECONDS: Final = 0.7 * programs.TASK_SECONDS
"""The time between two tasks, which keeps the workers busy for most of the time."""


class Applications:
    """The applications of one run. As a context manager, it starts all processes and kills them on exit.

    Attributes:
        faults: The number of injected faults, by kind.
        counts: How much was checked; empty until `finish` has returned.
    """

    def __init__(self, addresses: list[str], directory: Path, seed: int) -> None:
        self.faults: Counter[str] = Counter()
        self.counts: dict[str, int] = {}
        self._url = f"raftkv://{','.join(addresses)}"
        self._processes = Processes(self._url, directory)
        self._rng = random.Random(f"applications of {seed}")
        self._findings: list[str] = []
        self._puts: list[Change] = []
        self._tasks = 0
        """The number of task ids that were used. All but the last are known to be enqueued."""
        self._healed = threading.Event()
        self._threads = [
            threading.Thread(target=self._guarded, args=(work,), daemon=True) for work in (self._feed, self._disturb)
        ]

    @property
    def findings(self) -> list[str]:
        """The reasons why the run has failed."""
        return self._findings + self._processes.deaths

    def __enter__(self) -> Self:
        try:
            for role in ROLES:
                for name in names(role):
                    self._processes.start(name)
        except BaseException:
            self._processes.close()
            raise
        for thread in self._threads:
            thread.start()
        return self

    def __exit__(self, *exception: object) -> None:
        try:
            self.heal()
        finally:
            self._processes.close()

    def heal(self) -> None:
        """Stop feeding, and end the faults of the processes."""
        self._healed.set()
        self._threads[-1].join()

    def _guarded(self, work: Callable[[], None]) -> None:
        try:
            work()
        except Exception as error:
            self._findings.append(f"the applications failed: {type(error).__name__}: {error}")

    # Load and faults.

    def _enqueue(self, tasks: raftkv.Tasks, number: int) -> None:
        """The id makes it safe to repeat."""
        cast("Task[[], int]", tasks.registered["count"]).options(id=f"task{number}").enqueue()

    def _feed(self) -> None:
        """Enqueue tasks and put registry keys."""
        with Client(self._url) as client:
            tasks, registry = programs.task_application(client), raftkv.Registry(client)
            self._tasks = 1
            for number in itertools.count():
                if self._healed.wait(FEED_SECONDS):
                    return
                with suppress(Refused, Uncertain):
                    self._enqueue(tasks, self._tasks)
                    self._tasks += 1
                    key, value = f"settings/{number % 10}", str(number)
                    self._puts.append(Change(registry.put(key, value), key, value))

    def _disturb(self) -> None:
        """Kill or pause one process at a time, in shuffled rounds that contain each kind of fault once."""
        if sys.platform == "win32":
            return
        rng, processes = self._rng, self._processes
        kinds = list(itertools.product(("kill", "pause"), ROLES))
        while True:
            for fault, role in rng.sample(kinds, len(kinds)):
                if self._healed.wait(rng.uniform(*BETWEEN_SECONDS)):
                    return
                name = rng.choice(names(role))
                name = max(names(role), key=self._last_token) if role == "holder" else name
                self.faults[f"{fault} {role}"] += 1
                if fault == "kill":
                    processes.kill(name)
                    self._healed.wait(rng.uniform(*DOWN_SECONDS))
                    processes.start(name)
                else:
                    processes.signal(name, signal.SIGSTOP)
                    self._healed.wait(rng.uniform(*PAUSE_SECONDS))
                    processes.signal(name, signal.SIGCONT)

    def _writes(self, holder: str) -> list[FencedWrite]:
        return read_journal(self._processes.journal(holder), FencedWrite)

    def _last_token(self, holder: str) -> int:
        """The holder with the highest one probably holds the lock."""
        return max((token_of(write.entry) for write in self._writes(holder)), default=0)

    def _changes(self, watcher: str) -> list[Change]:
        return read_journal(self._processes.journal(watcher), Change)

    def _has_seen(self, watcher: str, revision: int) -> bool:
        return any(change.revision >= revision for change in self._changes(watcher))

    # The end.

    def finish(self, timeout_s: float) -> None:
        """After `heal`, in a healthy cluster: wait until the lock changes hands, the leases of killed holders have
        ended, all tasks are done and the watchers have caught up. Then check the results.

        Raises:
            WaitTimeout, RaftkvError: One of these did not happen within `timeout_s`.
        """
        self._threads[0].join()
        with Client(self._url, timeout=timeout_s) as client:
            tasks, registry = programs.task_application(client), raftkv.Registry(client)
            self._enqueue(tasks, self._tasks)
            token = max(map(self._last_token, names("holder")))
            wait_until(
                "a new grant of the lock", lambda: max(map(self._last_token, names("holder"))) > token, timeout_s
            )
            for name in names("holder"):
                self._processes.kill(name)
            wait_until("the leases of the holders to end", lambda: not registry.range(programs.HOLDERS), timeout_s)
            wait_until("all tasks to finish", lambda: _all_finished(tasks.counts()), timeout_s)
            entries = registry.range()
            for name in names("watcher"):
                what = f"{name} to receive revision {entries.revision}"
                wait_until(what, partial(self._has_seen, name, entries.revision), timeout_s)
            evidence = checker.Evidence(
                writes=[write for name in names("holder") for write in self._writes(name)],
                fenced=[entry.decode() for entry in client.lrange(programs.FENCED_LIST, 0, -1)],
                puts=self._puts,
                watched={name: self._changes(name) for name in names("watcher")},
                revision=entries.revision,
                registry={entry.key: entry.value.decode() for entry in entries},
                attempts=[tasks.get(f"task{number}").result(timeout_s) for number in range(1, self._tasks + 1)],
                counter=int(client.get(programs.TASK_COUNTER) or 0),
            )
        self.counts = evidence.counts()
        self._findings += checker.findings(evidence)


def _all_finished(counts: dict[str, dict[str, int]]) -> bool:
    return not any(queue[state] for queue in counts.values() for state in ("scheduled", "queued", "running"))
