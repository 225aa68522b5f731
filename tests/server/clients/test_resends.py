"""The client port and the router together, in virtual time, under producers that time out and resend.

Sizes are a fifth of the defaults. A hang-up becomes visible only when the whole request has been read.
"""

import asyncio

import pytest

from raftkv.server.clients.client_listener import ClientServer
from raftkv.server.config.settings import Limits
from tests.node.router.harness import RouterHarness
from tests.server.clients.listeners import attach, request

JOB = request(b"SET", b"job", bytes(210_000), b"XX")
READ = 72_000
BUDGET = 52 << 20
STEP_MS = 200


class Attempt:
    def __init__(self, server, deadline_ms):
        self.client, self.wire = attach(server)
        self.deadline_ms = deadline_ms
        self.sent = 0
        self.timed_out = self.ended = False

    def send(self):
        while self.wire.reading and self.sent < len(JOB):
            self.client.data_received(JOB[self.sent : self.sent + READ])
            self.sent += READ
        if self.timed_out and self.sent >= len(JOB) and not self.ended:
            self.ended = True
            self.client.eof_received()


class Node(RouterHarness):
    """A leader that commits two jobs in each step."""

    def __init__(self):
        super().__init__(max_bytes=BUDGET, admission_window=400_000, huge_bytes=100_000)
        self.router.closed(1)
        self.server = ClientServer(Limits(max_bytes_in_flight=BUDGET), lambda: self.now_ms, lambda: None)
        self.server.sink = self.router
        self.lead()
        self.attempts = []

    def _reply(self, *arguments):
        self.server.reply(*arguments)

    async def run(self, seconds, producers, timeout_ms):
        """Return how many jobs were applied for waiting clients, and how many for clients that had left."""
        applied = [0, 0]
        for _ in range(seconds * 1_000 // STEP_MS):
            for attempt in tuple(self.attempts):
                if attempt.wire.writes:
                    refused = attempt.wire.writes[0].startswith(b"-")
                    assert attempt.timed_out or not refused
                    applied[attempt.timed_out] += not refused
                    attempt.wire.close()
                    attempt.client.connection_lost(None)
                    self.attempts.remove(attempt)
                attempt.timed_out |= self.now_ms >= attempt.deadline_ms or not producers
            missing = producers - sum(not attempt.timed_out for attempt in self.attempts)
            self.attempts += [Attempt(self.server, self.now_ms + timeout_ms) for _ in range(missing)]
            await self._step()
        return applied

    async def _step(self):
        self.pass_time(STEP_MS)
        self.commit()
        self.replica.log[: self.replica.applied_index] = [b""] * self.replica.applied_index
        if self.now_ms % 1_000 == 0:
            self.server._sweep()
            self.server._sweeper.cancel()  # it would repeat in real time
        for _ in range(30):
            for attempt in self.attempts:
                attempt.send()
            self.flush()
            await asyncio.sleep(0)


@pytest.mark.long
@pytest.mark.parametrize(
    ("producers", "timeout_s"),
    [
        (20, 1),
        (150, 5),
        *(pytest.param(*load, marks=pytest.mark.exhaustive) for load in [(100, 1), (500, 5), (600, 30)]),
    ],
)
def test_the_node_keeps_its_throughput_and_is_free_afterwards(producers, timeout_s):
    """Its capacity is 10 jobs per second."""

    async def main():
        node = Node()
        await node.run(10 + timeout_s, producers, timeout_s * 1_000)
        acknowledged, wasted = await node.run(15, producers, timeout_s * 1_000)
        await node.run(10, 0, 0)
        assert acknowledged >= 135
        assert wasted <= 15
        assert not node.attempts

    asyncio.run(main())
