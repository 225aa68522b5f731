"""Applications in different databases of one cluster."""

import pytest

import raftkv
from raftkv.testing import Cluster


def application(client):
    tasks = raftkv.Tasks(client)

    @tasks.task
    def bill(job: raftkv.Job, customer: str) -> str:
        job.writes.set("billed", customer)
        return customer

    return tasks, bill


@pytest.mark.long
def test_run_tasks_runs_the_delayed_task_of_its_database_and_no_other():
    with Cluster(1) as cluster, raftkv.connect(cluster.url, db=1) as other:
        (_, production), (tasks, staging) = application(cluster.client), application(other)
        real = production.options(id="a").enqueue("real")
        trial = staging.options(id="a", delay=60).enqueue("trial")
        assert [attempt.outcome for attempt in cluster.run_tasks(tasks, over=100)] == ["done"]
        assert (trial.result(timeout=10), real.info().state) == ("trial", "queued")
        assert (other.get("billed"), cluster.client.get("billed")) == (b"trial", None)
