"""The smallest split of real nodes, which keeps sharding in `make test`."""

import raftkv


def test_keys_are_readable_after_a_split(make_sharded):
    """Each group then holds some of them."""
    cluster, keys = make_sharded(), [f"key{number}" for number in range(20)]
    for key in keys:
        cluster.call("n1", "SET", key, key)
    cluster.split()
    with raftkv.connect(cluster.url) as client:
        assert [client.get(key) for key in keys] == [key.encode() for key in keys]
    assert all(cluster.call(name, "RANDOMKEY") for name in cluster.names)
