"""`Cluster.advance` and `Cluster.now`, and the parts of `Cluster` that programs already use."""

import asyncio
import time
from datetime import UTC, datetime, timedelta

import pytest
import redis

import raftkv
from raftkv.testing import Cluster
from tests.waiting import DEADLINE_SECONDS

pytestmark = pytest.mark.usefixtures("own_logging")


def test_keys_items_and_delays_follow_one_clock(cluster, tasks):
    client, items = cluster.client, raftkv.ReplicatedDict(cluster.nodes[0], "items")
    remind = tasks.task(name="remind")(lambda: None)
    due = cluster.now() + timedelta(minutes=10)
    client.set("duration", 1, ex=600)
    client.execute("SET", "moment", 1, "PXAT", int(due.timestamp() * 1000))
    items.set("item", 1, ttl=600)
    handles = [remind.options(delay=600).enqueue(), remind.options(at=due).enqueue()]

    def state():
        return client.exists("duration", "moment"), len(items), {each.info().state for each in handles}

    cluster.advance(480)
    assert state() == (2, 1, {"scheduled"})
    cluster.advance(timedelta(minutes=2))
    assert state() == (0, 0, {"queued"})
    assert cluster.now() >= due


def test_clients_and_jobs_follow_a_skip(cluster, tasks):
    @tasks.task
    def plain(job: raftkv.Job) -> datetime:
        return job.now

    @tasks.task
    async def awaited(job: raftkv.Job) -> datetime:
        return job.now

    async def ask():
        async with raftkv.connect_async(cluster.url, decode_responses=True) as client:
            return await client.now()

    cluster.advance(timedelta(days=8))
    handles = [plain.enqueue(), awaited.enqueue()]
    cluster.run_tasks(tasks)
    times = [cluster.client.now(), cluster.nodes[0].client.now(), asyncio.run(ask()), *(h.result() for h in handles)]
    start = datetime.now(UTC) - timedelta(hours=1)
    assert {((each - start).days, each.tzinfo) for each in times} == {(8, UTC)}
    assert (raftkv.Job().now - start).days == 0


@pytest.mark.parametrize("database", [0, 3])
def test_a_watch_reports_what_expired_in_any_skip(cluster, database):
    with raftkv.connect(cluster.url, db=database) as client:
        items = raftkv.ReplicatedDict(client, "items")
        spans = [2400, 2400, 3600, timedelta(days=3000).total_seconds()]
        items.set("item", 1, ttl=sum(spans) - 60)
        with items.watch() as changes:
            for span in spans:
                cluster.advance(span)
            change = changes.get(DEADLINE_SECONDS)
    assert (change.key, change.deleted) == ("item", True)


def test_a_time_from_the_programs_clock_that_was_skipped_is_reported(cluster, tasks, caplog):
    remind = tasks.task(name="remind")(lambda: None)
    remind.options(at=datetime.now(UTC) + timedelta(days=1)).enqueue()
    cluster.advance(timedelta(days=1))
    remind.options(at=cluster.now() + timedelta(minutes=1)).enqueue()
    assert "task_time_skipped" not in caplog.text
    remind.options(at=datetime.now(UTC) + timedelta(days=1)).enqueue()
    assert "task_time_skipped" in caplog.text


@pytest.mark.long
def test_a_skip_reaches_every_node_and_outlasts_their_restart():
    with Cluster(3) as cluster:
        views = [raftkv.ReplicatedDict(node, "items") for node in cluster.nodes]
        views[0].set("hour", 1, ttl=3600)
        views[0].set("year", 1, ttl=timedelta(days=365))
        for _ in range(6):
            cluster.advance(600)
        assert [list(view) for view in views] == [["year"]] * 3
        cluster.kill(cluster.leader)
        cluster.advance(timedelta(days=1))
        cluster.kill(*cluster.nodes)
        cluster.restart(*cluster.nodes)
        assert cluster.now().timestamp() - time.time() == pytest.approx(90_000, abs=60)
        assert views[1].ttl("year", consistent=True) == pytest.approx(365 * 86_400 - 90_000, abs=120)


@pytest.mark.long
def test_a_held_lock_outlasts_many_skips(cluster):
    with raftkv.Lock(cluster.client, "report", ttl=5) as lock:
        for _ in range(20):
            cluster.advance(3600)
        assert not lock.lost.is_set()
        assert not raftkv.Lock(cluster.client, "report").acquire(timeout=0)


@pytest.mark.long
def test_a_skip_that_would_end_a_short_lease_is_refused(cluster):
    cluster.client.set("key", 1, ex=600)
    with raftkv.Lease(cluster.client, ttl=1.1), pytest.raises(raftkv.InvalidRequest):
        cluster.advance(3600)
    assert cluster.client.exists("key")


@pytest.mark.parametrize("seconds", [-1, float("nan"), float("inf"), "1", True, None, timedelta(days=4000)])
def test_an_invalid_span_is_refused(seconds):
    with pytest.raises(raftkv.InvalidSettings):
        Cluster(1).advance(seconds)


@pytest.mark.parametrize("use", [Cluster.now, lambda it: it.advance(1), lambda it: it.redirect("raftkv://db.invalid")])
def test_a_cluster_that_is_not_running_says_so(use):
    with pytest.raises(raftkv.InvalidRequest):
        use(Cluster(1))


@pytest.mark.long
@pytest.mark.parametrize("options", [{"size": 3}, {"size": 1, "password": "p@ss/wörd", "tls": True}])
def test_redis_py_takes_the_redis_url(options):
    with Cluster(**options) as cluster, redis.Redis.from_url(cluster.redis_url) as other:
        other.set("key", "value", ex=60)
        assert cluster.client.get("key") == b"value"
        cluster.advance(60)
        assert other.get("key") is None


@pytest.mark.long
def test_a_subclass_keeps_its_own_attributes():
    names = ["_workers", "_worker", "_clock", "_redirection", "_running", "_connect", "now", "redis_url", "redirect"]

    class Own(Cluster):
        def __init__(self):
            super().__init__(1)
            for name in names:
                setattr(self, name, name)

    with Own() as cluster:
        cluster.advance(1)
        cluster.skew_clock(1, *cluster.nodes)
        assert cluster.run_tasks(raftkv.Tasks(cluster.client), over=1) == []
        assert [getattr(cluster, name) for name in names] == names
