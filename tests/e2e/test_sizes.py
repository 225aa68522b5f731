"""Large values and large commands work through a follower of three real nodes, and cause no election."""

import pytest
import redis

from raftkv import connect

LARGEST = 32 << 20


def client_of(cluster, name):
    """Return a redis-py client that neither decodes nor retries."""
    host, _, port = cluster.address(name).rpartition(":")
    return redis.Redis(host, int(port), socket_timeout=120, retry=None)


@pytest.mark.long
@pytest.mark.harmless
def test_ordinary_sizes_work(cluster):
    """A 5 MB result reaches a subscriber of another node, and a pipeline counts its own keys."""
    here, there = (client_of(cluster, name) for name in cluster.followers())
    value = b"x" * 5_000_000
    with here, there, there.pubsub() as subscriber:
        subscriber.subscribe("result")
        assert subscriber.get_message(timeout=30)["type"] == "subscribe"
        pipeline = here.pipeline().set("result", value).publish("result", value).publish("result", "done")
        assert pipeline.keys("result").execute()[-1] == [b"result"]
        assert [subscriber.get_message(timeout=30)["data"] for _ in range(2)] == [value, b"done"]
        assert here.hset("hash", mapping=dict.fromkeys(range(40_000), 1)) == 40_000


@pytest.mark.long
@pytest.mark.harmless
def test_a_client_reads_the_error_for_an_oversized_value(cluster):
    """It is still sending when the node refuses, and its connection survives."""
    with client_of(cluster, cluster.followers()[0]) as client:
        before = client.client_id()
        with pytest.raises(redis.ResponseError, match=f"the limit is {LARGEST} bytes"):
            client.set("k", bytes(LARGEST + 1))
        assert client.client_id() == before


@pytest.mark.exhaustive
def test_the_largest_requests_cause_no_election(cluster):
    """The longest value, the most arguments and 250,000 elements are applied in one term."""
    name, term = cluster.followers()[0], cluster.status().term
    value = bytes(range(256)) * (LARGEST >> 8)
    with client_of(cluster, name) as client, connect(f"raftkv://{cluster.address(name)}", timeout=120) as own:
        assert own.set("large", value)
        assert client.get("large") == value
        assert own.rpush("list", *[b"x"] * 1_048_570) == 1_048_570
        assert client.zadd("scores", {number: number for number in range(260_000)}) == 260_000
        assert client.zremrangebyscore("scores", 1, 250_000) == 250_000
    assert cluster.status().term == term
