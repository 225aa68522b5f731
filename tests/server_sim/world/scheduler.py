"""Runs the threads of all simulated processes as greenlets, called *fibers*, on virtual time.

A fiber runs until it blocks, and computing takes no time. One queue of events, with seeded delays, decides what runs next.
"""

import asyncio
import heapq
import math
from itertools import count
from random import Random

import greenlet

SECOND_NS = 10**9


class Process:
    """What a kill ends. The fibers of a process that is not alive never run again."""

    def __init__(self, name, machine):
        self.name, self.machine, self.is_alive = name, machine, True
        self.paused_until_s = -math.inf
        """Until then its fibers do not run, as after SIGSTOP."""
        self.answered = set()
        """The peers that have told its node their term and log position. One direction of a link suffices for that."""


class Fiber(greenlet.greenlet):
    """A thread of `process`, which starts to run `work` soon."""

    def __init__(self, process, work, thread=None):
        super().__init__(work, SCHEDULER.root)
        self.process, self.thread, self.waits = process, thread, 0
        SCHEDULER.fibers.append(self)  # a collected fiber would run its `finally` blocks, and so close files gracefully
        SCHEDULER.wake(self)


class Scheduler:
    def __init__(self):
        self.root = greenlet.getcurrent()
        self.rng = Random(0)
        """The source of all delays."""
        self.now_ns, self.now_s = 0, 0.0
        self.events_run = 0
        self.fibers = []
        self.after_step = None
        """Is called with the process whenever one of its fibers has run. It must not block."""
        self._events, self._order = [], count()

    def later(self, seconds, action, *arguments):
        """Call `action` after `seconds`. It must not block."""
        due_ns = self.now_ns + math.ceil(seconds * SECOND_NS)
        heapq.heappush(self._events, (due_ns, next(self._order), action, arguments))

    def wake(self, fiber, seconds=0.0):
        """End the fiber's current wait. The random delay varies the order of threads, and lets time pass in a spin."""
        due_ns = self.now_ns + math.ceil((seconds + 5e-6 + 95e-6 * self.rng.random()) * SECOND_NS)
        heapq.heappush(self._events, (due_ns, next(self._order), None, (fiber, fiber.waits)))

    def block(self, seconds=None, *, may_have_task=True):
        """Suspend the calling fiber until it is woken, or for `seconds`."""
        if seconds is not None:
            self.wake(greenlet.getcurrent(), max(seconds, 0))
        # asyncio keeps the running loop, and from Python 3.14 on the running task, for each real thread.
        loop = asyncio._get_running_loop()
        task = may_have_task and loop and asyncio.current_task(loop)
        if task:
            asyncio._leave_task(loop, task)
        asyncio._set_running_loop(None)
        self.root.switch()
        asyncio._set_running_loop(loop)
        if task:
            asyncio._enter_task(loop, task)

    def run(self, process, work):
        """Run all fibers until `work` has returned. An exception in any fiber ends the run, and is raised here."""
        main, events = Fiber(process, work), self._events
        while not main.dead:
            self.now_ns, _, action, arguments = heapq.heappop(events)
            self.now_s = self.now_ns / SECOND_NS
            self.events_run += 1
            if action:
                action(*arguments)
            elif (fiber := arguments[0]).waits == arguments[1] and fiber.process.is_alive:
                if self.now_s < fiber.process.paused_until_s:
                    self.wake(fiber, fiber.process.paused_until_s - self.now_s)
                    continue
                fiber.waits += 1
                fiber.switch()
                if self.after_step:
                    self.after_step(fiber.process)


class Waiters:
    """The fibers that wait for a change of something."""

    def __init__(self):
        self._fibers = []

    def wait_for(self, probe, timeout_s=None):
        """Return the first truthy result of `probe`, or its last result after `timeout_s`."""
        end_ns = None if timeout_s is None else SCHEDULER.now_ns + timeout_s * SECOND_NS
        while not (found := probe()) and (end_ns is None or SCHEDULER.now_ns < end_ns):
            self._fibers.append(fiber := greenlet.getcurrent())
            SCHEDULER.block(None if end_ns is None else (end_ns - SCHEDULER.now_ns) / SECOND_NS)
            self._fibers.remove(fiber)
        return found

    def wake(self):
        for fiber in self._fibers:
            SCHEDULER.wake(fiber)


def current_process():
    return greenlet.getcurrent().process


SCHEDULER = Scheduler()
"""There is one for each real process, because it stands behind the standard library."""
