"""What a replica does with reads that fail."""

import random

import pytest
from structlog.testing import capture_logs

from raftkv.kv.commands.strings import Get
from raftkv.kv.replies import Failure, Reply
from raftkv.kv.state.keyspace import Keyspace
from raftkv.sim.env.disk import SimDisk
from tests.node.replica.single_node import Node


def test_a_read_that_breaks_is_logged(monkeypatch: pytest.MonkeyPatch) -> None:
    """It is a bug, so the operator is told, also of one in another thread; the node goes on."""

    def read(command: Get, keys: Keyspace) -> Reply:
        raise ZeroDivisionError("a bug")

    monkeypatch.setattr(Get, "read", read)
    with capture_logs() as logs:
        node = Node(SimDisk(random.Random(1)))
        told: list[Reply] = [node.replica.machine.read(Get(b"key"))]
        node.replica.read_in_background(Get(b"key"), told.append)
        node.settle()
        node.replica.tick(1)
    assert [type(reply) for reply in told] == [Failure, Failure]
    assert [log["reason"] for log in logs if log["event"] == "command_failed"] == ["ZeroDivisionError('a bug')"] * 2
