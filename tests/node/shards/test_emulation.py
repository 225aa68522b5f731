"""A cluster with `emulate_redis` can be split."""

import pytest
import redis
from redis.cache import CacheConfig


@pytest.mark.long
def test_a_split_brings_cluster_support_back_and_empties_caches(make_sharded):
    cluster = make_sharded(1, ("--emulate-redis", "7.4"), enable=False)
    url = f"redis://{cluster.address('n1')}"
    with redis.Redis.from_url(url, protocol=3, cache_config=CacheConfig()) as caching:
        with pytest.raises(redis.ResponseError, match="cluster support disabled"):
            caching.execute_command("CLUSTER", "SLOTS")
        cluster.enable()
        caching.set("a", 1)
        assert caching.get("a") == b"1"
        cluster.split()
        with pytest.raises(redis.exceptions.MovedError):
            caching.get("a")
    with redis.RedisCluster.from_url(url) as client:
        assert client.incr("a") == 2
