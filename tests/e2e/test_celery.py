"""An unmodified Celery worker with raftkv as broker and result backend survives a leader failure."""

import sys
from collections import Counter
from contextlib import AbstractContextManager
from pathlib import Path

import pytest
from celery import Celery, chord, group

from tests.e2e.celery_worker import task, worker_at
from tests.e2e.cluster import DEADLINE_SECONDS, Cluster
from tests.e2e.rq_jobs import noted

pytestmark = pytest.mark.skipif(sys.platform == "win32", reason="Celery's worker does not run there")


def worker(cluster: Cluster, program: str, node: str, directory: Path) -> AbstractContextManager[Celery]:
    """Run a worker at `node`, and provide an application that calls its tasks at the node `program`."""
    return worker_at(f"redis://{cluster.address(program)}/0", f"redis://{cluster.address(node)}/0", directory)


@pytest.mark.long
def test_tasks_groups_and_chords(cluster: Cluster, tmp_path: Path) -> None:
    """Tasks answer, also those of a group, those tried again and those put off; and what follows a group gets its results."""
    path = str(tmp_path / "noted")
    with worker(cluster, "n1", "n2", tmp_path) as program:
        tasks = [task(program, "square", path, number) for number in range(5)]
        assert task(program, "square", path, 7).apply_async(countdown=0.5).get(timeout=DEADLINE_SECONDS) == 49
        assert group(tasks, app=program)().get(timeout=DEADLINE_SECONDS) == [0, 1, 4, 9, 16]
        assert chord(tasks, app=program)(task(program, "total")).get(timeout=DEADLINE_SECONDS) == 30
        assert task(program, "second_time").delay().get(timeout=DEADLINE_SECONDS) == 1
        assert len(program.control.ping(timeout=5.0, limit=1)) == 1


@pytest.mark.long
def test_no_task_is_lost_when_the_leader_is_killed(cluster: Cluster, tmp_path: Path) -> None:
    """The worker and the program that calls are at the other nodes: neither notices more than a pause, and each task runs once."""
    leader = cluster.wait_for_leader()
    one, other = cluster.followers()
    path = str(tmp_path / "noted")
    with worker(cluster, one, other, tmp_path) as program:
        results = [task(program, "square", path, number).delay() for number in range(30)]
        cluster.wait("some tasks to be done", lambda: len(noted(path)) >= 5)
        cluster.kill(leader)
        results += [task(program, "square", path, number).delay() for number in range(30, 60)]
        assert [result.get(timeout=DEADLINE_SECONDS) for result in results] == [number * number for number in range(60)]
    assert Counter(noted(path)) == dict.fromkeys(range(60), 1)
