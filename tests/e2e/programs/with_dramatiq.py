"""Dramatiq, with its broker at one node, and its results and rate limits at another."""

import sys

import dramatiq
from dramatiq.brokers.redis import RedisBroker
from dramatiq.rate_limits import ConcurrentRateLimiter, WindowRateLimiter, backends
from dramatiq.results import ResultFailure, Results
from dramatiq.results.backends import RedisBackend

WAIT = {"block": True, "timeout": 45_000}

broker = RedisBroker(url=sys.argv[1], maintenance_chance=1_000_000)  # every call also runs the script's maintenance
broker.add_middleware(Results(backend=RedisBackend(url=sys.argv[2]), store_results=True))
dramatiq.set_broker(broker)
attempts = []


@dramatiq.actor
def add(one, other):
    return one + other


@dramatiq.actor(max_retries=1, min_backoff=10, max_backoff=20)
def broken():
    attempts.append(1)
    raise ValueError("expected")


worker = dramatiq.Worker(broker, worker_timeout=50, worker_threads=2)
worker.start()
try:
    failed, delayed = broken.send(), add.send_with_options(args=(1, 2), delay=100)
    assert (add.message(1, 2) | add.message(3) | add.message(4)).run().get_result(**WAIT) == 10
    assert list(dramatiq.group(add.message(n, n) for n in range(5)).run().get_results(**WAIT)) == [0, 2, 4, 6, 8]
    assert delayed.get_result(**WAIT) == 3
    try:
        failed.get_result(**WAIT)
    except ResultFailure:
        attempts.append("failed")
    assert attempts == [1, 1, "failed"]
    broker.join("default", timeout=45_000)
finally:
    worker.stop()
assert broker.client.zcard("dramatiq:default.XQ") == 1  # the dead letter
broker.flush_all()
assert not broker.client.exists("dramatiq:default.XQ")

limits = backends.RedisBackend(url=sys.argv[2])
for limiter in (ConcurrentRateLimiter(limits, "mutex", limit=1), WindowRateLimiter(limits, "rate", limit=1, window=60)):
    with limiter.acquire(), limiter.acquire(raise_on_failure=False) as acquired:
        assert not acquired
