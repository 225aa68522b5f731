"""The same tasks end in the same way under `run_tasks`, under `run_tasks_async` and under ``raftkv worker``."""

import asyncio
import contextvars
import runpy
import subprocess
import sys
from pathlib import Path

import pytest

from raftkv.testing import Cluster
from tests.waiting import wait_until

pytestmark = [pytest.mark.long, pytest.mark.usefixtures("own_logging")]
HERE = Path(__file__).parent


def under_a_worker(cluster, tasks):
    command = [sys.executable, "-P", "-m", "raftkv", "worker", "compared_tasks:tasks", "--concurrency", "1"]
    with subprocess.Popen(command, cwd=HERE) as worker:
        try:
            finished = {"done", "failed", "cancelled"}
            wait_until("all tasks have finished", lambda: {each.state for each in tasks.list()} <= finished, 180)
        finally:
            worker.kill()


def under_run_tasks(cluster, tasks):
    cluster.run_tasks(tasks, over=60, check=False)


def under_run_tasks_async(cluster, tasks):
    asyncio.run(cluster.run_tasks_async(tasks, over=60, check=False))


def observe(run, monkeypatch):
    """Enqueue every task, `run` them, and return what the cluster then holds."""
    with Cluster(1) as cluster:
        monkeypatch.setenv("COMPARED_URL", cluster.url)
        program = runpy.run_path(str(HERE / "compared_tasks.py"))
        tasks = program["tasks"]
        program["tenant"].set("the test")
        for name, task in tasks.registered.items():
            task.options(id=name).enqueue()
        program["converts_its_argument"].options(id="arguments").enqueue(program["Point"](1), (1, 2))
        run(cluster, tasks)
        infos = [tasks.get(each.id).info() for each in tasks.list()]
        keys = [key for key in cluster.client.scan_iter() if key != b"totals"]
        return {
            "totals": dict(program["totals"]),
            **{key: cluster.client.get(key) for key in keys},
            **{
                each.id: (each.state, each.result, each.attempts, each.failures, (each.error or "").partition("\n")[0])
                for each in infos
            },
        }


def test_the_outcomes_results_errors_and_writes_are_the_same(monkeypatch):
    runs = (under_a_worker, under_run_tasks, under_run_tasks_async)
    real, blocking, awaited = (contextvars.Context().run(observe, run, monkeypatch) for run in runs)
    assert real["reads_its_context"][:2] == ("done", ["nobody", "worker"])
    assert real["outlasts_its_timeout"][:4] == ("failed", None, 2, 2)
    assert blocking == real
    assert awaited == real
