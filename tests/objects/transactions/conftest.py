"""Fixtures for transactions on an embedded node."""

import pytest

import raftkv
from tests.waiting import DEADLINE_SECONDS


@pytest.fixture
def client(node):
    """A client of the module's node, which is empty."""
    with raftkv.connect(node.url, timeout=DEADLINE_SECONDS) as client:
        client.execute("FLUSHALL")
        yield client
