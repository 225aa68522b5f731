"""Random request sequences get the same bytes from a real redis-server and from a real three-node cluster.

Three clients, one per node, send valid and invalid requests in RESP2 or RESP3, singly and pipelined, inside and outside
MULTI and WATCH. `differences` lists the intended differences, and `grammar` generates the requests.

``RAFTKV_SEQUENCES=5 pytest tests/conformance`` runs five times as many sequences.
"""

import os
import random
import shutil
from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import dataclass, field

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from raftkv.kv.commands.table import SPECS
from tests.conformance.differences import (
    CORRECTED,
    COUNTS_AS_CHANGE,
    NOT_SENT,
    RULES,
    agree,
    corrections,
    name_of,
)
from tests.conformance.grammar import Grammar, Words, arguments_of
from tests.conformance.initial_keys import FURNITURE
from tests.conformance.wire import Wire, WireConnection, connect_tcp, connect_unix
from tests.e2e.cluster import Cluster
from tests.kv.redis_server import RedisServer

pytestmark = pytest.mark.skipif(
    shutil.which("redis-server") is None, reason="redis-server is not installed, and nobody judges"
)

SEQUENCES = 15 * int(os.environ.get("RAFTKV_SEQUENCES", "1"))
CLIENTS = 3
STEPS = 40


Step = tuple[int, list[Words]]
"""A client and what it asks in one piece."""


@dataclass
class Sides:
    """The judge and the judged. `nodes` are addresses, the leader's first."""

    server: RedisServer
    nodes: list[str]
    grammar: Grammar


@pytest.fixture(scope="module")
def sides(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Sides]:
    """One server and one cluster for all sequences."""
    with ExitStack() as stack:
        server = RedisServer(tmp_path_factory.mktemp("redis"))
        stack.callback(server.close)
        cluster = stack.enter_context(Cluster(tmp_path_factory.mktemp("cluster")))
        leader = cluster.wait_for_leader()
        names = [leader, *(name for name in cluster.names if name != leader)]
        grammar = Grammar(list(SPECS.values()), arguments_of(server.ask([b"command", b"docs"])))
        yield Sides(server, [cluster.address(name) for name in names], grammar)


@dataclass
class Client:
    """One client of both sides, and what it has queued: None outside of MULTI."""

    theirs: WireConnection
    ours: WireConnection
    queued: list[Words] | None = None
    watching: bool = False

    def ask(self, requests: list[Words]) -> list[tuple[Words, Wire, Wire]]:
        """Requests with the replies of the server and of the cluster."""
        return list(zip(requests, self.theirs.ask(*requests), self.ours.ask(*requests), strict=True))

    def check(self, request: Words, expected: Wire, got: Wire) -> bool:
        """Whether two replies to a request agree."""
        name = name_of(request)
        queued = self.queued
        done = [each.kind == b"*" and len(each.items) == len(queued or ()) for each in (expected, got)]
        if name == "exec" and queued is not None and all(done):
            self._leave()
            return all(agree(*each) for each in zip(queued, expected.items, got.items, strict=True))
        if expected.raw == got.raw:
            self._follow(name, request, got)
        return agree(request, expected, got)

    def _follow(self, name: str, request: Words, got: Wire) -> None:
        if got.raw == b"+QUEUED\r\n" and self.queued is not None:
            self.queued.append(request)
        elif name == "multi" and not got.is_error:
            self.queued = []
        elif name == "watch" and not got.is_error:
            self.watching = True
        elif name == "unwatch" and not got.is_error:
            self.watching = False
        elif name in ("exec", "discard") and len(request) == 1:
            self._leave()

    def _leave(self) -> None:
        self.queued = None
        self.watching = False


@dataclass
class Play:
    """One sequence as it goes."""

    sides: Sides
    clients: list[Client]
    done: list[Step] = field(default_factory=list)

    def step(self, number: int, requests: list[Words]) -> None:
        """A client asks in one piece, but for what must be alone."""
        together: list[Words] = []
        inside = self.clients[number].queued is not None
        watching = any(client.watching for client in self.clients)
        for request in requests:
            name = name_of(request)
            inside |= name == "multi"
            watching |= name == "watch"
            if name in COUNTS_AS_CHANGE and watching:
                continue
            if name not in CORRECTED:
                together.append(request)
            elif not inside:
                self._ask(number, together)
                self._ask(number, [request])
                together = []
        self._ask(number, together)

    def _ask(self, number: int, requests: list[Words]) -> None:
        if not requests:
            return
        self.done.append((number, requests))
        client = self.clients[number]
        for request, expected, got in client.ask(requests):
            assert client.check(request, expected, got), (request, expected.raw, got.raw, self.done)
            if name_of(request) in CORRECTED:
                for correction in corrections(request, expected, got):
                    self.sides.server.wire(correction)


def play(sides: Sides, protocols: list[int], steps: list[Step]) -> None:
    """Play a sequence from an empty state, with new connections."""
    with ExitStack() as stack:
        clients = [
            Client(stack.enter_context(connect_unix(str(sides.server.path))), stack.enter_context(connect_tcp(node)))
            for node in sides.nodes
        ]
        for client, protocol in zip(clients, protocols, strict=True):
            if protocol == 3:
                client.ask([[b"hello", b"3"]])
        going = Play(sides, clients)
        going.step(0, [[b"flushall"], *FURNITURE])
        for number, requests in steps:
            going.step(number, requests)


def steps_of(grammar: Grammar, seeds: list[int]) -> Iterator[Step]:
    """Each step is made of a number of its own, and none of a zero: so what fails is made smaller by leaving steps out."""
    for position, seed in enumerate(seeds):
        if seed:
            rng = random.Random(seed * STEPS + position)
            yield rng.randrange(CLIENTS), grammar.piece(rng)


@given(
    protocols=st.lists(st.sampled_from([2, 3]), min_size=CLIENTS, max_size=CLIENTS),
    seeds=st.lists(st.integers(0, 2**32), min_size=STEPS, max_size=STEPS),
)
@settings(max_examples=SEQUENCES, deadline=None, suppress_health_check=list(HealthCheck), print_blob=True)
@pytest.mark.long
def test_replies_are_those_of_redis(sides: Sides, protocols: list[int], seeds: list[int]) -> None:
    play(sides, protocols, list(steps_of(sides.grammar, seeds)))


@pytest.mark.long
def test_every_command_is_sent_or_named(sides: Sides) -> None:
    """The tables name commands that there are, and every other command of raftkv is one that sequences are made of."""
    sent = {spec.name for spec in sides.grammar.specs}
    assert sent | set(NOT_SENT) == set(SPECS)
    assert {*RULES, *CORRECTED, *COUNTS_AS_CHANGE} <= sent
