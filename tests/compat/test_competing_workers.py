"""Workers of release 0.8.0 and of today's code commit views once, while their node changes its release and version."""

import os
import subprocess
import sys
from contextlib import ExitStack

import pytest

import raftkv
from tests.compat.competing_tasks import declare
from tests.compat.nodes import DEADLINE_S, NodeProcess, wait_until

pytestmark = pytest.mark.long


def start_worker(stack, url, source):
    command = [sys.executable, "-m", "raftkv", "worker", "tests.compat.competing_worker:tasks", "--concurrency", "1"]
    options = source | {"env": source["env"] | {"RAFTKV_SERVER": url}}
    worker = stack.enter_context(subprocess.Popen(command, stdin=subprocess.DEVNULL, **options))
    stack.callback(worker.terminate)


def test_both_workers_stay_through_a_hold_a_rollback_and_an_upgrade(releases, tmp_path):
    release, jobs = releases("0.8.0"), []

    def enqueue():
        jobs.extend([record.enqueue(len(jobs) + number) for number in range(8)])
        return jobs[-8:]

    def both_have_committed():
        return {job.result(timeout=DEADLINE_S) for job in enqueue()} == {release.name, raftkv.__version__}

    with ExitStack() as stack:
        node = stack.enter_context(NodeProcess(tmp_path))
        url = f"raftkv://{node.client}"
        client = stack.enter_context(raftkv.connect(url, timeout=DEADLINE_S))
        _, record = declare(client)
        for source, version in (release, 7), (None, 7), (release, 7), (None, 8):
            if jobs:
                enqueue()
                node.stop()
            node.start("--cluster", f"n1={node.peer}", "--max-machine-version", version, release=source)
            wait_until("the version", lambda version=version: node.status()["machine_version"] == version)
            if not jobs:
                start_worker(stack, url, release.options())
                start_worker(stack, url, {"env": dict(os.environ)})
            wait_until("both workers", both_have_committed)
        for job in jobs:
            job.result(timeout=DEADLINE_S)
        records = raftkv.ReplicatedDict(client, "records").copy()
        assert sorted(records.values()) == [*range(len(jobs))]
        assert raftkv.ReplicatedCounter(client, "number").get() == len(jobs)
