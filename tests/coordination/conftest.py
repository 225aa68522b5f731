"""Fixtures: one node for the tests of a module, and a name that no other test uses."""

import itertools
from concurrent.futures import ThreadPoolExecutor

import pytest

import raftkv
from raftkv.coordination.backend import ThreadBackend
from raftkv_cli.polling import wait_until
from tests.objects.conftest import node_at

DEADLINE_S = 30
_numbers = itertools.count()


@pytest.fixture(scope="module")
def node(own_logging):
    """An ephemeral one-node cluster."""
    with node_at(None) as running:
        yield running


@pytest.fixture
def client(node):
    """A client of its own for the test."""
    with raftkv.connect(node.url) as connected:
        yield connected


@pytest.fixture
def name():
    """A lock name or key prefix."""
    return f"test{next(_numbers)}/"


@pytest.fixture
def threads():
    """Threads for calls that block."""
    pool = ThreadPoolExecutor(16)
    yield pool
    pool.shutdown(wait=False)


def until(what, probe):
    """Wait until `probe` returns something true."""
    return wait_until(what, probe, DEADLINE_S)


def queue_of(client, name):
    """Return the numbers of holders and of waiters of a lock."""
    _, waiters, holders = client.execute("RAFTKV.LOCK.HOLDERS", name)
    return len(holders), waiters


def revoke_holder(client, name):
    """End the lease of a lock's first holder, as its expiry would."""
    client.execute("RAFTKV.LEASE.REVOKE", client.execute("RAFTKV.LOCK.HOLDERS", name)[2][0][1])


@pytest.fixture
def intercept(monkeypatch):
    """Return a function that passes the blocking backends' commands of one name through `hook(send)`."""

    def install(command_name, hook):
        original = ThreadBackend._request

        def request(self, command, limit_s):
            def send():
                return original(self, command, limit_s)

            return hook(send) if command.name == command_name else send()

        monkeypatch.setattr(ThreadBackend, "_request", request)

    return install
