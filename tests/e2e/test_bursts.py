"""A burst that Redis serves without an error gets none from a cluster with slow disks."""

import os
import threading
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import pytest
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from tests.e2e.cluster import Cluster
from tests.e2e.redis_data import running_redis

pytestmark = [pytest.mark.long, pytest.mark.timeout(900)]

SLOW_FSYNC = "import os, time\nsync = os.fdatasync\nos.fdatasync = lambda fd: (time.sleep(0.1), sync(fd))[1]\n"
FIELDS = 5_000
LITTLE_MEMORY = ("--max-bytes-in-flight", str(16 << 20))


class SlowCluster(Cluster):
    def start(self, name):
        """Start a new interpreter, which loads `sitecustomize`."""
        return self.nodes.start(name)


def produce(count, size, client, number, *, transaction=False):
    job = os.urandom(size)
    with client.pipeline(transaction=transaction) as pipeline:
        for _ in range(count):
            pipeline.rpush(f"jobs:{number}", job)
        return pipeline.execute()


def read(client, number):
    return len(client.hgetall("large"))


def burst(address, clients, act):
    """Return the result of each client. An error is raised."""
    barrier = threading.Barrier(clients)

    def run(number):
        barrier.wait()
        return act(client, number)

    options = {"socket_timeout": 600, "retry": Retry(NoBackoff(), 0), "max_connections": clients}
    with redis.Redis.from_url(f"redis://{address}", **options) as client, ThreadPoolExecutor(clients) as pool:
        client.hset("large", mapping=dict.fromkeys(range(FIELDS), "value"))
        return list(pool.map(run, range(clients)))


@pytest.mark.sample(1)
@pytest.mark.parametrize(
    ("clients", "act", "options"),
    [
        pytest.param(50, partial(produce, 1_000, 1_000), (), id="small jobs"),
        pytest.param(20, partial(produce, 100, 100_000), (), id="large jobs"),
        pytest.param(200, read, (), id="readers"),
        pytest.param(80, partial(produce, 1, 1_000_000), LITTLE_MEMORY, id="half-read requests"),
        pytest.param(20, partial(produce, 10, 400_000, transaction=True), LITTLE_MEMORY, id="transactions"),
    ],
)
def test_a_burst_gets_the_replies_of_redis(tmp_path, monkeypatch, clients, act, options):
    """The clients use a follower."""
    with running_redis(tmp_path) as real:
        expected = burst(real.address, clients, act)
    (tmp_path / "sitecustomize.py").write_text(SLOW_FSYNC)
    monkeypatch.setenv("PYTHONPATH", str(tmp_path), prepend=os.pathsep)
    with SlowCluster(tmp_path / "nodes", extra=options) as cluster:
        assert burst(cluster.address(cluster.followers()[0]), clients, act) == expected
