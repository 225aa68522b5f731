"""A node in the process of the tests, which all tests of a module share."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from raftkv import Node
from raftkv_cli.devcluster.processes import HOST, Ports

MakeNode = Callable[..., Node]


def node_at(directory: Path | None, **settings: object) -> Node:
    """A node that is a cluster of its own, on free ports, that elects itself quickly. Without a directory it keeps nothing."""
    ports = Ports.free(2)
    peer = next(
        port for port in ports.peer if not str(settings.get("client")).endswith(f":{port}")
    )  # that of an ended node is free
    places = {"client": f"{HOST}:{ports.client[0]}", "peer": f"{HOST}:{peer}", "election_timeout_ms": 200}
    made = Node(directory, **{**places, **settings})  # type: ignore[arg-type]  # the settings of a test are what Node takes
    made._settings.pretence.new_peer_address = "peer" not in settings
    return made


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory, own_logging: None) -> Iterator[Node]:
    """One that runs."""
    with node_at(tmp_path_factory.mktemp("node")) as running:
        yield running


@pytest.fixture
def make_node(tmp_path: Path, own_logging: None) -> Iterator[MakeNode]:
    """Makes nodes on the directory of the test, which end with it."""
    made: list[Node] = []

    def make(directory: str = "data", **settings: object) -> Node:
        made.append(node_at(tmp_path / directory, **settings))
        return made[-1]

    yield make
    for one in made:
        one.close()
