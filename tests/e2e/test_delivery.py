"""What arrives through a queue or a cache on Redis also arrives on raftkv, while unrelated keys expire."""

import itertools
import json
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
import redis

from tests.e2e.redis_data import running_redis
from tests.waiting import DEADLINE_SECONDS

pytestmark = [pytest.mark.harmless, pytest.mark.timeout(1800)]

PROGRAMS = [
    "rq", "celery", "huey", "dramatiq", "bullmq", "arq", "faststream_list", "faststream_stream", "faststream_channel",
    "channels", "channels_pubsub", "django", "django_redis", "flask_caching", "cacheops",
]  # fmt: skip
LOADS = {
    "100B": (100, 3, 1),
    "100KB": (100_000, 3, 1),
    "5MB": (5_000_000, 3, 1),
    "100B-many": (100, 1000, 1000),
    "100KB-many": (100_000, 1000, 200),
    "5MB-many": (5_000_000, 12, 4),
}
"""The size, the count and the batch. Most programs send a batch as one write, which may have 32 MiB."""
SAMPLE = [("huey", "100KB"), ("channels", "100KB"), ("faststream_channel", "100B-many")]


def expire_keys(url, stop):
    """Write about 1,000 short-lived keys a second. They may wait for seconds while a large batch is applied."""
    numbers = itertools.count()
    with redis.Redis.from_url(url, socket_timeout=DEADLINE_SECONDS) as client:
        while not stop.wait(0.2):
            with client.pipeline(transaction=False) as pipeline:
                for number in itertools.islice(numbers, 200):
                    pipeline.set(f"unrelated:{number}", 1, px=100)
                pipeline.execute()


def arrivals(program, address, load):
    """Return how often each payload arrived."""
    url, stop = f"redis://{address}/0", threading.Event()
    command = [sys.executable, "-m", "tests.e2e.programs.delivery", program, url, *map(str, load)]
    with ThreadPoolExecutor(1) as pool:
        expiring = pool.submit(expire_keys, url, stop)
        try:
            output = subprocess.check_output(command, cwd=Path(__file__).parents[2], timeout=900)
        finally:
            stop.set()
        expiring.result()
    return json.loads(output.splitlines()[-1])


@pytest.mark.parametrize(
    ("program", "load"),
    [
        pytest.param(*case, marks=pytest.mark.long if case in SAMPLE else pytest.mark.exhaustive)
        for case in itertools.product(PROGRAMS, LOADS)
    ],
)
def test_every_payload_arrives_once_as_on_redis(cluster, tmp_path, program, load):
    """The program uses a follower."""
    if program == "arq":
        pytest.importorskip("arq")  # it asks for an older redis-py than the other programs, but works with theirs
    with running_redis(tmp_path) as real:
        expected = arrivals(program, real.address, LOADS[load])
    assert arrivals(program, cluster.address(cluster.followers()[0]), LOADS[load]) == expected == [1] * LOADS[load][1]
