"""Fixtures of the router's tests."""

from collections.abc import Iterator

import pytest

from tests.kv.redis_server import RedisServer
from tests.node.router.redis_comparison import Clients


@pytest.fixture
def clients(server: RedisServer) -> Iterator[Clients]:
    """Three clients of an empty Redis server."""
    server.ask([b"flushall"])
    made = Clients(server)
    yield made
    made.close()
