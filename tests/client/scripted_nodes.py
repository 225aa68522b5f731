"""The protocol of a client, connected to nodes that reply from a script."""

import math
import random
from collections.abc import Callable

from raftkv.client.command import AnyCommand, read, write
from raftkv.client.protocol import Broken, Effect, Exchange, Open, Outcome, Slot
from raftkv.client.replies import Answer, as_integer, as_string_or_none
from raftkv.client.transaction import Attempt
from raftkv.client.url import Address
from raftkv.codec.resp import RequestLimits, RequestParser
from tests.client.network import Flow, Line, World

INCR: AnyCommand = write(as_integer, "INCR", "n")
GET: AnyCommand = read(as_string_or_none, "GET", "n")

Script = Callable[[list[bytes]], Answer]
"""What a node answers; an OSError breaks the connection."""


class ClientHarness:
    """A client whose nodes answer as a script says, and a record of what it did."""

    def __init__(self, script: Script | None = None) -> None:
        self.world = World(random.Random(1))
        self.core = self.world.core()
        self.slot = self.core.slot()
        self.line = Line(self.world)
        self.script = script
        self.opened: list[Address] = []
        self.asked: list[list[bytes]] = []
        self.refusing: set[Address] = set()

    def do(self, *commands: AnyCommand, timeout_s: float = 5.0, slot: Slot | None = None) -> list[object]:
        """One call; its outcomes."""
        outcomes: list[object] = self.drive(self.core.perform(slot or self.slot, commands, timeout_s))
        return outcomes

    def drive(self, flow: Flow) -> list[object]:
        """Carry out a flow."""
        outcome: Outcome = None
        while True:
            try:
                effect = flow.send(outcome)
            except StopIteration as stop:
                result: list[object] = stop.value
                return result
            outcome = self.step(effect)

    def step(self, effect: Effect) -> Outcome:
        """Carry out a step."""
        if isinstance(effect, Open):
            self.opened.append(effect.address)
            if effect.address in self.refusing:
                return Broken("refused")
        if isinstance(effect, Exchange):
            requests = RequestParser(RequestLimits()).feed(effect.data)
            self.asked += requests
            if self.script is not None and requests[0][0] not in (b"HELLO", b"ROLE"):
                try:
                    return [self.script(request) for request in requests]
                except OSError as error:
                    return Broken(str(error))
        return self.line.do(effect)

    def names(self) -> list[str]:
        """The names of what was asked, those inside of sessions with their numbers."""
        return [
            f"{request[4].decode()} #{request[2].decode()}" if request[0] == b"RAFTKV.ONCE" else request[0].decode()
            for request in self.asked
        ]


def attempt(harness: ClientHarness, *keys: bytes, timeout_s: float = 5.0, end_s: float = math.inf) -> Attempt:
    """A transaction that has begun."""
    begun = Attempt(harness.core, harness.slot, keys, timeout_s, end_s=end_s)
    assert harness.drive(begun.begin()) == []
    return begun
