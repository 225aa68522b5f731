"""A worker of 3.0.0 leaves a call with headers to a newer worker, and a program of 3.0.0 can follow that call."""

import os
import runpy
import subprocess
import sys

import pytest

from raftkv.testing import Cluster
from tests.waiting import DEADLINE_SECONDS, run_program, wait_until

APPLICATION = """
import os, raftkv

tasks = raftkv.Tasks(os.environ["RAFTKV_SERVER"])

@tasks.task
def without_parameters(job: raftkv.Job):
    return getattr(job, "headers", "old")

@tasks.task
def with_any_keyword(job: raftkv.Job, **keywords):
    return getattr(job, "headers", "old")
"""


@pytest.mark.long
def test_a_call_with_headers_waits_for_a_worker_that_knows_them(releases, tmp_path, monkeypatch):
    (tmp_path / "app.py").write_text(APPLICATION)
    release = releases("3.0.0")
    with Cluster(1) as cluster:
        monkeypatch.setenv("RAFTKV_SERVER", cluster.url)
        old = {"cwd": tmp_path, "env": os.environ | {"PYTHONPATH": str(release.tree)}}
        app = runpy.run_path(str(tmp_path / "app.py"))
        tasks = app["tasks"]
        plain = app["without_parameters"].enqueue()
        tasks.on_enqueue(lambda headers: headers.update(tenant="shop"))
        calls = [each.enqueue() for each in tasks.registered.values()]
        command = [sys.executable, "-m", "raftkv", "worker", "app:tasks", "--concurrency", "1"]
        with subprocess.Popen(command, **old) as worker:
            try:
                assert plain.result(DEADLINE_SECONDS) == "old"
                wait_until("it has declined", lambda: all("@headers" in (each.info().error or "") for each in calls))
            finally:
                worker.terminate()
        assert [(each.info().attempts, each.info().failures) for each in calls] == [(0, 0)] * 2
        with tasks.worker():
            assert [each.result(DEADLINE_SECONDS) for each in calls] == [{"tenant": "shop"}] * 2
            program = (
                f"import app; print(app.tasks.get({calls[0].id!r}).result(), app.without_parameters.enqueue().result())"
            )
            assert run_program([sys.executable, "-c", program], **old).stdout == "{'tenant': 'shop'} {}\n"
