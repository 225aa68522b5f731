"""The smallest split of real nodes, which keeps sharding in `make test`."""

import pytest

import raftkv
from tests.kv.long_names import fill, long_data


def test_keys_are_readable_after_a_split(make_sharded):
    """Each group then holds some of them."""
    cluster, keys = make_sharded(), [f"key{number}" for number in range(20)]
    for key in keys:
        cluster.call("n1", "SET", key, key)
    cluster.split()
    with raftkv.connect(cluster.url) as client:
        assert [client.get(key) for key in keys] == [key.encode() for key in keys]
    assert all(cluster.call(name, "RANDOMKEY") for name in cluster.names)


@pytest.mark.long
def test_long_names_are_readable_after_a_split(make_sharded):
    """The client and the nodes agree on the slot of a long key."""
    cluster = make_sharded()
    with raftkv.connect(cluster.url) as client:
        fill(client.execute)
        before = long_data(client.execute)
        cluster.split()
        is_same = long_data(client.execute) == before
        assert is_same
    assert all(cluster.call(name, "RANDOMKEY") for name in cluster.names)
