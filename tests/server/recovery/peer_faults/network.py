"""Carries the requests to the nodes. Each has up to three steps: its dial, its arrival and its reply.

| fault | what happens to the peer at the step |
|---|---|
| crash | it is killed, and stays down for longer than the command waits |
| restart | it is killed, and starts again just after the request has failed |
| quick-restart | it restarts before the request is sent |
| empty | it restarts without its directory |
| unreachable | nobody reaches it for longer than the command waits |
| timeout | it misses only this request |
"""

import asyncio
import math
from collections import defaultdict
from typing import NamedTuple

from raftkv.codec.frames import FrameDecoder, FrameSender, Stream
from raftkv.codec.handshake import KIND_OPERATOR
from raftkv.codec.operator_requests import MAX_OPERATOR_BYTES, decode_operator_message, encode_operator_message
from tests.server.recovery.peer_faults.loop import PROCESS

FAULTS = ("crash", "restart", "quick-restart", "empty", "unreachable", "timeout")
DIAL, ARRIVAL, REPLY = "dial", "arrival", "reply"
READS = "Describe", "ReadBackup"
DELAY_S, RESTART_S, OUTAGE_S = 0.001, 0.03, 4


class Step(NamedTuple):
    """A moment of `request`, which follows `previous` from the same sender to the same peer. The two are named by role."""

    sender: str
    peer: str
    moment: str
    previous: str
    request: str


class Network:
    """`faults` are by the number of the step, from 1. The peer at that step fails."""

    def __init__(self, cluster, faults):
        self.steps, self.sides = [], {}
        """`sides` has the hosts that reach only those on the same side."""
        self.calm_s = 0.0
        """When the last fault ends."""
        self._cluster, self._faults, self._sent = cluster, faults, defaultdict(str)
        self._isolated = defaultdict(float)
        self._loop = asyncio.get_running_loop()

    def connects(self, one, other):
        is_isolated = max(self._isolated[one], self._isolated[other]) > self._loop.time()
        return one is other or (self.sides.get(one) == self.sides.get(other) and not is_isolated)

    async def open_inquiry(self, handshake, tls, contact, host="", *, has_request=False):
        """Stands for the function of that name."""
        sender, peer = PROCESS.get().host, self._cluster.nodes.get(host or contact.host)
        if peer is None:
            raise OSError("no route to host")
        request = "ShowEpoch" if handshake.own.epoch else "Hello"
        connection = _Connection(self, sender, peer, self._sent[sender, peer], request, len(self.steps))
        self._sent[sender, peer] = f"{request} to {peer.role}"
        await connection.step(DIAL)
        await asyncio.sleep(DELAY_S)
        if peer.port is None:
            raise ConnectionRefusedError("connection refused")
        connection.port, hello = peer.port, peer.meet(handshake.own)
        self._cluster.rules.answered(sender, peer)
        return connection, hello

    def name_request(self, sender, peer, dial, request):
        """A dial turns out to be that of `request`, and not of a mere handshake."""
        self._sent[sender, peer], self.steps[dial] = (
            f"{request} to {peer.role}",
            self.steps[dial]._replace(request=request),
        )

    async def step(self, sender, peer, *what):
        """Return once the packet arrives, which may be never."""
        self.steps.append(step := Step(sender.role, peer.role, *what))
        if fault := self._faults.get(len(self.steps)):
            await self._strike(fault, peer, step.moment)
        if not self.connects(sender, peer):
            await asyncio.sleep(math.inf)

    async def _strike(self, fault, peer, moment):
        self._cluster.note(f"{fault} of {peer.host} at {self.steps[-1]}")
        seconds = OUTAGE_S if fault in ("crash", "unreachable") else RESTART_S
        self.calm_s = max(self.calm_s, self._loop.time() + seconds)
        if fault == "timeout":
            await asyncio.sleep(math.inf)
        elif fault == "unreachable":
            self._isolated[peer] = self._loop.time() + seconds
        elif peer.process:
            peer.wipe() if fault == "empty" else peer.kill()
            self._loop.call_later(seconds, peer.start)
            if fault in ("quick-restart", "empty") and moment == DIAL:
                await asyncio.sleep(2 * RESTART_S)


class _Connection:
    """Stands for an `Inquiry`, its transport and its reader. It ends when the peer closes `port`."""

    def __init__(self, network, sender, peer, previous, request, dial):
        self._network, self._sender, self._peer, self._previous, self._dial = network, sender, peer, previous, dial
        self.transport = self.reader = self
        self.port, self._written, self._request = None, b"", request

    def step(self, moment):
        return self._network.step(self._sender, self._peer, moment, self._previous, self._request)

    def write(self, data):
        self._written += data

    def close(self):
        pass

    async def read(self, most_bytes):
        (request,) = FrameDecoder(MAX_OPERATOR_BYTES).feed(self._written)
        self._request = type(decode_operator_message(request.data)).__name__
        self._network.name_request(self._sender, self._peer, self._dial, self._request)
        if self._request not in READS:  # to lose one of these is the same as to lose its reply
            await self.step(ARRIVAL)
        if self._peer.port is not self.port:
            return b""
        process = self._peer.process
        handler = process.spawn(self.port.operator.answer(request.data, has_secret=True))
        await asyncio.wait([handler])
        await self.step(REPLY)
        if self._peer.process is not process:
            return b""
        frames = FrameSender()
        frames.queue(KIND_OPERATOR, Stream.CONTROL, encode_operator_message(handler.result()))
        return frames.take(most_bytes)
