"""Every time to live may be a `timedelta`, and a timeout or URL of the wrong type is named."""

from datetime import timedelta

import pytest

import raftkv
from tests.objects.conftest import node_at

TTL = timedelta(seconds=100, milliseconds=900)


@pytest.fixture(scope="module")
def client(own_logging):
    """The client of an ephemeral node."""
    with node_at(None) as node:
        yield node.client


def test_keys_and_fields_expire_after_a_timedelta(client):
    """Its unit does not depend on that of the argument."""
    client.set("ex", 1, ex=TTL)
    client.set("px", 1, px=TTL)
    client.mset({"expire": 1, "pexpire": 1})
    client.expire("expire", TTL)
    client.pexpire("pexpire", TTL)
    client.hset("hash", mapping={"a": 1, "b": 1})
    client.hexpire("hash", TTL, "a")
    client.hpexpire("hash", TTL, "b")
    keys = [client.execute("PTTL", key) for key in ("ex", "px", "expire", "pexpire")]
    assert all(50_000 < left_ms <= 100_900 for left_ms in [*keys, *client.hpttl("hash", "a", "b")])
    assert client.set("short", 1, ex=timedelta(microseconds=1))


def test_leases_last_for_a_timedelta(client):
    """So do those of locks and barriers."""
    with raftkv.Lease(client, ttl=TTL) as lease, raftkv.Lock(client, "lock", ttl=TTL):
        assert lease.ttl == 100.9
    assert raftkv.Barrier(client, "barrier", 1, ttl=TTL).wait(30)


def test_a_wrong_type_is_named(client):
    """The error is still a `TypeError`."""
    for call in (client.within, lambda timeout: client.blpop("list", timeout)):
        with pytest.raises(TypeError, match="timeout has type str"):
            call("5")
    with pytest.raises(TypeError, match="url has type int"):
        raftkv.connect(7001)
