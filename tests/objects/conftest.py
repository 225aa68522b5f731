"""Fixtures for embedded nodes in the test process."""

from collections.abc import Callable, Iterator
from concurrent.futures import Future
from pathlib import Path

import pytest

import raftkv
from raftkv import Node
from raftkv_cli.devcluster.processes import HOST, Ports
from raftkv_cli.polling import wait_until
from tests.growth import growing

MakeNode = Callable[..., Node]
DEADLINE_SECONDS = 30


def eventually(condition):
    wait_until("a condition of the test", condition, DEADLINE_SECONDS)


def in_node(node, call):
    """Return the result of `call` in the node's event loop, where the collector might run it as a finalizer."""
    outcome = Future()

    def run():
        try:
            outcome.set_result(call())
        except Exception as error:
            outcome.set_exception(error)

    node._run._loop.call_soon_threadsafe(run)
    return outcome.result(DEADLINE_SECONDS)


def node_at(directory: Path | None, *, grows: bool = False, **settings: object) -> Node:
    """Return a one-node cluster on free ports with a short election timeout. Without a directory it is ephemeral.

    If it `grows`, it lets other nodes join.
    """
    ports = Ports.free(2)
    peer = next(
        port for port in ports.peer if not str(settings.get("client")).endswith(f":{port}")
    )  # A stopped node's client port counts as free, so avoid it explicitly.
    places = {"client": f"{HOST}:{ports.client[0]}", "peer": f"{HOST}:{peer}", "election_timeout_ms": 200}
    places |= growing(directory) if grows else {}
    made = Node(directory, **{**places, **settings})  # type: ignore[arg-type]
    made._settings.injected.new_peer_address = "peer" not in settings
    return made


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory, own_logging: None) -> Iterator[Node]:
    """A running node that all tests of a module share."""
    with node_at(tmp_path_factory.mktemp("node")) as running:
        yield running


@pytest.fixture
def make_node(tmp_path: Path, own_logging: None) -> Iterator[MakeNode]:
    """A factory for nodes in the test's directory. They are closed after the test."""
    made: list[Node] = []

    def make(directory: str = "data", **settings: object) -> Node:
        made.append(node_at(tmp_path / directory, **settings))
        return made[-1]

    yield make
    for one in made:
        one.close()


@pytest.fixture
def sharer(make_node):
    """A factory of unstarted handles for one shared node."""
    peer = f"{HOST}:{Ports.free(1).peer[0]}"
    return lambda directory="data", **settings: make_node(directory, shared=True, client=None, peer=peer, **settings)


def accepts_writes(node):
    try:
        return node.client.within(1).set("colour", "blue")
    except raftkv.Unavailable, raftkv.Uncertain:
        return False
