"""Numbered payloads. Of every three jobs, one fails at its first attempt and one is delayed."""

import asyncio
import base64
import random
import time
from collections import Counter
from dataclasses import dataclass
from functools import partial

from tests.waiting import wait_until

DELAY_SECONDS = 1
_POLL_SECONDS = 0.05
_STALL_SECONDS = 60

arrived = Counter()
_failed = set()


def payload(number, size):
    """Return text that compression cannot shorten much."""
    return base64.b64encode(random.Random(number).randbytes(size * 3 // 4)).decode()


def delay_of(number):
    return DELAY_SECONDS if number % 3 == 2 else 0


def receive(number, text):
    """Count a payload if it is intact."""
    arrived[number] += bool(text) and text == payload(number, len(text))


def work(number, text):
    """Do a job. Its result is as large as its payload."""
    if number % 3 == 1 and number not in _failed:
        _failed.add(number)
        raise ValueError("the first attempt fails")
    receive(number, text)
    return text


@dataclass
class Load:
    """`count` payloads of `size` bytes, which are sent `batch` at a time."""

    size: int
    count: int
    batch: int

    def batches(self):
        """Yield lists of (number, payload)."""
        for start in range(0, self.count, self.batch):
            yield [(n, payload(n, self.size)) for n in range(start, min(start + self.batch, self.count))]

    def up_to(self, batch):
        """Return the part of this load that ends with `batch`."""
        return Load(self.size, batch[-1][0] + 1, self.batch)

    def polls(self):
        """Yield until all payloads have arrived, or none has for a long time."""
        seen = deadline = -1
        while len(arrived) < self.count:
            if len(arrived) > seen:
                seen, deadline = len(arrived), time.monotonic() + _STALL_SECONDS
            if time.monotonic() > deadline:
                return
            yield

    def wait(self, poll=lambda: None):
        """Call `poll` until all payloads have arrived. Fail if none has for a long time."""

        def has_more_than(seen):
            poll()
            return len(arrived) > seen

        while len(arrived) < self.count:
            wait_until(f"more than {len(arrived)} payloads", partial(has_more_than, len(arrived)))

    async def wait_async(self):
        for _ in self.polls():
            await asyncio.sleep(_POLL_SECONDS)
