"""Runs the backup's own threads as greenlets on virtual time. They switch whenever one waits, in a seeded order."""

import heapq
import threading
from collections import deque
from concurrent import futures
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from itertools import count
from types import SimpleNamespace

from greenlet import GreenletExit, getcurrent, greenlet

from raftkv.errors import RaftkvError
from tests.kv.driver import START_MS


@dataclass(eq=False)
class Process:
    """A killed process never runs again, and so cleans nothing up."""

    name: str
    is_alive: bool = True
    frozen_until_s: float = 0.0
    clock_ahead_ms: int = 0


class Scheduler:
    def __init__(self, rng):
        self.rng = rng
        self.now_s = 0.0
        self._timers = []
        self._tasks = []
        self._numbers = count()
        self._loop = getcurrent()
        self._has_ended = False

    @property
    def process(self):
        return getcurrent().process

    def wall_ms(self, process=None):
        return START_MS + int(self.now_s * 1000) + (process or self.process).clock_ahead_ms

    def spawn(self, function, process=None):
        task = greenlet(function, self._loop)
        task.process, task.waits = process or self.process, 0
        self._tasks.append(task)
        self.wake(task)
        return task

    def wake(self, task, after_s=0.0):
        """End the current wait of `task`. The random delay varies the order of the threads."""
        due_s = self.now_s + max(after_s, 0) + self.rng.random() / 1000
        heapq.heappush(self._timers, (due_s, next(self._numbers), task, task.waits))

    def sleep(self, seconds):
        if self._has_ended:
            raise GreenletExit
        if seconds is not None:
            self.wake(getcurrent(), seconds)
        self._loop.switch()

    def run(self, function):
        """Run all tasks until `function` returns. An exception in any of them is raised here."""
        main = self.spawn(function, Process("operator"))
        try:
            while not main.dead:
                self.now_s, _, task, waits = heapq.heappop(self._timers)
                if waits != task.waits or not task.process.is_alive:
                    continue
                if task.process.frozen_until_s > self.now_s:
                    self.wake(task, task.process.frozen_until_s - self.now_s)
                else:
                    task.waits += 1
                    task.switch()
        finally:
            self._has_ended = True
            for task in self._tasks:
                with suppress(RaftkvError):  # raised by its clean-up
                    task.throw()

    def substitutes(self):
        """Return what replaces each global name through which a module reaches threads, clocks and chance."""

        async def sleep(seconds):
            self.sleep(seconds)

        thread = partial(Thread, self)
        return {
            "time": SimpleNamespace(
                monotonic=lambda: self.now_s, sleep=self.sleep, time_ns=lambda: self.wall_ms() * 1_000_000
            ),
            "polling": SimpleNamespace(sleep=self.sleep),
            "monotonic_ms": lambda: int(self.now_s * 1000),
            "asyncio": SimpleNamespace(tasks=SimpleNamespace(sleep=sleep)),
            "threading": SimpleNamespace(Event=partial(Event, self), Thread=thread, Lock=threading.Lock),
            "NodeThread": thread,
            "Future": partial(Future, self),
            "wait": lambda pending, timeout_s: SimpleNamespace(done=pending[0].ended.wait(timeout_s)),
            "SimpleQueue": partial(Queue, self),
            "secrets": SimpleNamespace(
                token_bytes=self.rng.randbytes, token_hex=lambda size: self.rng.randbytes(size).hex()
            ),
        }


class Event:
    def __init__(self, scheduler):
        self._scheduler, self._is_set, self._waiters = scheduler, False, []

    def is_set(self):
        return self._is_set

    def set(self):
        self._is_set = True
        for task in self._waiters:
            self._scheduler.wake(task)

    def clear(self):
        self._is_set = False

    def wait(self, timeout=None):
        if not self._is_set:
            self._waiters.append(getcurrent())
            self._scheduler.sleep(timeout)
            self._waiters.remove(getcurrent())
        return self._is_set


class Thread:
    def __init__(self, scheduler, target, name, daemon):
        self._scheduler, self._target, self._ended, self._task = scheduler, target, Event(scheduler), None

    def start(self):
        self._task = self._scheduler.spawn(self._run)

    def _run(self):
        self._target()
        self._ended.set()

    def is_alive(self):
        return self._task is not None and not self._ended.is_set()

    def join(self, timeout=None):
        self._ended.wait(timeout)


class Future(futures.Future):
    def __init__(self, scheduler):
        super().__init__()
        self.ended = Event(scheduler)
        self.add_done_callback(lambda future: future.ended.set())

    def result(self, timeout=None):
        self.ended.wait(timeout)
        return super().result(0)


class Queue:
    def __init__(self, scheduler):
        self._items, self._filled = deque(), Event(scheduler)

    def put(self, item):
        self._items.append(item)
        self._filled.set()

    def get(self):
        while not self._items:
            self._filled.clear()
            self._filled.wait()
        return self._items.popleft()
