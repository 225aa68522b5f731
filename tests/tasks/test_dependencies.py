"""`after` and `per`, through `Tasks`, `run_tasks` and `raftkv tasks`."""

import asyncio

import pytest
from click.testing import CliRunner

import raftkv
from raftkv.tasks import operations
from raftkv.testing import Cluster
from raftkv_cli.main import main


@pytest.fixture
def cluster():
    with Cluster(1) as cluster:
        yield cluster


@pytest.fixture
def tasks(cluster):
    return raftkv.Tasks(cluster.client)


@pytest.fixture
def step(tasks):
    @tasks.task
    def step(name: str) -> str:
        if tasks.source.exists(f"broken:{name}"):
            raise ValueError(name)
        return name

    return step


def test_an_asyncio_task_fans_out_and_its_join_reads_the_results(cluster):
    async def program():
        tasks = raftkv.aio.Tasks(cluster.url)

        @tasks.task
        async def square(number: int) -> int:
            return number**2

        @tasks.task(priority=100)
        async def add(ids: list[str]) -> int:
            return sum([await tasks.get(each).result(timeout=0) for each in ids])

        @tasks.task
        async def split() -> None:
            parts = [await square.enqueue(number) for number in (2, 3)]
            await add.options(id="sum", after=iter(parts)).enqueue([part.id for part in parts])

        await split.enqueue()
        await cluster.run_tasks_async(tasks, crash=True)
        return await tasks.get("sum").result(timeout=0)

    assert asyncio.run(program()) == 13


@pytest.mark.long
def test_retry_all_revives_a_graph_and_purge_deletes_it(cluster, tasks, step, monkeypatch):
    """Both take several transactions for tasks with many parents."""
    monkeypatch.setattr(operations, "_PARENTS_PER_TRANSACTION", 2)
    cluster.client.set("broken:0", 1)
    chain = [step.options(delay=60).enqueue("0")]
    for number in range(1, 6):
        chain.append(step.options(after=chain[-2:]).enqueue(str(number)))
    with pytest.raises(TimeoutError):
        chain[-1].result(timeout=0)
    assert len(cluster.run_tasks(tasks, over=100, check=False)) == 1
    with pytest.raises(raftkv.TaskFailed, match=chain[-3].id):
        chain[-1].result(timeout=0)
    cluster.client.delete("broken:0")
    assert tasks.retry_all() == 6
    assert [each.id for each in cluster.run_tasks(tasks)] == [each.id for each in chain]
    assert (tasks.purge("done"), tasks.counts()) == (6, {})


@pytest.mark.long
def test_a_graph_commits_with_a_transaction_that_has_views(cluster, tasks, step):
    jobs = raftkv.ReplicatedDict(cluster.client, "jobs")
    with cluster.client.transaction() as t:
        view = jobs.using(t)
        view["runs"] = view.get("runs", 0) + 1
        parent = step.options(transaction=t).enqueue("parent")
        child = step.options(transaction=t, after=[parent], priority=1).enqueue("child")
    assert [each.id for each in cluster.run_tasks(tasks)] == [parent.id, child.id]


@pytest.mark.long
def test_a_test_run_stops_whenever_a_rate_limit_frees_a_slot(cluster, tasks):
    starts = []

    @tasks.task(limit=2, per=60)
    def call(job: raftkv.Job) -> None:
        starts.append(job.now)

    for _ in range(5):
        call.enqueue()
    cluster.run_tasks(tasks, over=3600)
    assert [round((each - starts[0]).total_seconds() / 60) for each in starts] == [0, 0, 1, 1, 2]


@pytest.mark.long
def test_the_command_line_reports_what_a_child_waits_for(cluster, step):
    def run(*words):
        return CliRunner().invoke(main, ["tasks", *words, "--server", cluster.url])

    parent = step.enqueue("parent")
    child = step.options(after=[parent]).enqueue("child")
    assert "1 of its parents" in run("show", child.id).stdout
    assert run("retry", child.id).exit_code == 4
    assert (child.cancel(), parent.cancel(), run("retry", child.id).exit_code) == (True, True, 4)
    assert [run("retry", each.id).stdout for each in (parent, child)] == ["queued\n", "scheduled\n"]


def test_invalid_options_are_refused_before_anything_is_sent():
    task = raftkv.Tasks("raftkv://127.0.0.1:1").task(lambda: None, name="f")
    for options in [
        *({"after": each} for each in ("id", 5, [5], [""], map(str, range(10_001)), ["raftkv.schedule:default:a"])),
        {"after": [], "delay": 1},
        {"even_if_failed": True},
        {"per": 1},
        {"limit": 1, "per": 0},
    ]:
        with pytest.raises(raftkv.InvalidSettings):
            task.options(**options)
    with pytest.raises(raftkv.InvalidRequest):
        task.options(after=["\ud800"])


def test_a_task_that_the_old_code_postpones_keeps_its_allowance(cluster, tasks):
    new = raftkv.Tasks(cluster.client)

    @tasks.task(name="export")
    def old_export() -> None: ...

    @new.task(limit=1, per=86_400)
    def export(user: str) -> None: ...

    export.enqueue("ada")
    assert cluster.run_tasks(tasks, check=False)[0].outcome == "postponed"
    assert [each.outcome for each in cluster.run_tasks(new, over=60)] == ["done"]


def test_a_transaction_with_views_needs_only_the_queues_of_the_parents(cluster, tasks, step):
    cluster.client.execute("ACL", "SETUSER", "shop", "on", ">pw", "~default", "~orders", "+@all")
    own, foreign = step.enqueue("own"), step.options(queue="secret").enqueue("foreign")
    with raftkv.connect(cluster.url, username="shop", password="pw") as client:
        orders = raftkv.ReplicatedDict(client, "orders")

        def order(t, parent):
            orders.using(t)["count"] = orders.using(t).get("count", 0) + 1
            first = step.options(transaction=t).enqueue("first")
            return step.options(transaction=t, after=[parent, first]).enqueue("child")

        assert client.transact(lambda t: order(t, own)).info().waiting_for == 2
        with pytest.raises(raftkv.ReplyError, match="NOPERM"):
            client.transact(lambda t: order(t, foreign))
        assert orders["count"] == 1
