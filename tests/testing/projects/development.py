"""The ``conftest.py`` of a project whose development cluster runs at the default address, and must stay empty."""

import pytest

import raftkv

node = raftkv.Node(None, client="127.0.0.1:7001").start()


@pytest.fixture(autouse=True)
def _development_stays_empty():
    yield
    assert node.url.startswith("raftkv://127.0.0.1:7001")
    assert (node.client.dbsize(), raftkv.Tasks(node).list()) == (0, [])
