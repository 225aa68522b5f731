"""Unmodified Huey and `limits`, the rate limiter behind Flask-Limiter and SlowAPI."""

import re
import runpy
from pathlib import Path

import pytest
import redis
from huey import RedisHuey
from huey.exceptions import RateLimitExceeded
from limits import RateLimitItemPerHour
from limits.storage import RedisStorage
from limits.strategies import FixedWindowRateLimiter, MovingWindowRateLimiter, SlidingWindowCounterRateLimiter

from tests.e2e.cluster import Cluster

pytestmark = pytest.mark.harmless

GUIDE = Path(__file__).resolve().parents[2] / "docs/guides/job-queues.md"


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


@pytest.mark.long
def test_the_guides_storage_clears_a_backlog_that_is_too_large_for_huey(cluster: Cluster, tmp_path: Path) -> None:
    """Huey's own script fails without effect. The paged one then takes each due task once, and leaves the others."""
    [code] = re.findall(r"^```py\n(from huey .*?)^```$", GUIDE.read_text(encoding="utf-8"), re.MULTILINE | re.DOTALL)
    program = tmp_path / "tasks.py"
    program.write_text(code.replace("127.0.0.1:7001", cluster.address("n1")), encoding="utf-8")
    paged = runpy.run_path(str(program))["huey"]
    task = paged.task(name="print")(print)
    for number in range(36):
        paged.add_schedule(task.s(number, "x" * 1_000_000, delay=number - 100))
    paged.add_schedule(task.s("not due", delay=3600))

    with pytest.raises(redis.ResponseError, match="more than 34603008 bytes"):
        RedisHuey("tasks", url=f"redis://{cluster.address('n1')}").read_schedule()
    assert [due.args[0] for _ in range(3) for due in paged.read_schedule()] == list(range(36))
    assert paged.scheduled_count() == 1
