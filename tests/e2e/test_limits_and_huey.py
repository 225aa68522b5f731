"""Unmodified Huey and `limits`, the rate limiter behind Flask-Limiter and SlowAPI."""

from __future__ import annotations

import pytest
from huey import RedisHuey
from huey.exceptions import RateLimitExceeded
from limits import RateLimitItemPerHour
from limits.storage import RedisStorage
from limits.strategies import FixedWindowRateLimiter, MovingWindowRateLimiter, SlidingWindowCounterRateLimiter

from tests.e2e.cluster import Cluster

pytestmark = pytest.mark.harmless


@pytest.mark.parametrize("strategy", [FixedWindowRateLimiter, MovingWindowRateLimiter, SlidingWindowCounterRateLimiter])
def test_a_limit_is_one_for_all_nodes(cluster: Cluster, strategy: type[FixedWindowRateLimiter]) -> None:
    """What is counted at one node is known at the others, with every strategy."""
    limiters = [strategy(RedisStorage(f"redis://{cluster.address(node)}")) for node in cluster.names]
    limit = RateLimitItemPerHour(5)
    assert [limiters[number % 3].hit(limit, "somebody") for number in range(7)] == [True] * 5 + [False] * 2
    assert [limiter.get_window_stats(limit, "somebody").remaining for limiter in limiters] == [0] * 3
    assert limiters[0].hit(limit, "somebody else")
    assert limiters[0].storage.reset() >= 2
    assert limiters[1].hit(limit, "somebody")


def test_a_rate_limit_of_huey(cluster: Cluster) -> None:
    """A call at one node uses up the limit at another."""
    ours, theirs = (RedisHuey("tasks", url=f"redis://{cluster.address(node)}") for node in ("n1", "n2"))
    ours.rate_limit("mail", 1, 10**9).acquire()
    with pytest.raises(RateLimitExceeded):
        theirs.rate_limit("mail", 1, 10**9).acquire()


def test_tasks_of_huey(cluster: Cluster) -> None:
    """A task is done by another node's worker, at once or when it is due, and answers."""
    ours, theirs = (RedisHuey("tasks", url=f"redis://{cluster.address(node)}") for node in ("n1", "n2"))

    def square(number: int) -> int:
        return number * number

    call = ours.task(name="square")(square)
    theirs.task(name="square")(square)
    results = [call(3), call.schedule((4,), delay=-1)]
    for _ in results:
        theirs.execute(theirs.dequeue())
    for due in theirs.read_schedule():
        theirs.execute(due)
    assert [result.get(blocking=True, timeout=5) for result in results] == [9, 16]
