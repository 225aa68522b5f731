"""A queued task that workers do not know is imported, or is reported."""

import django
import pytest
from click.testing import CliRunner
from structlog.testing import capture_logs

import raftkv
from raftkv.tasks.backlog import BacklogWatcher, read_backlog
from raftkv.testing import Cluster
from raftkv_cli.main import main
from tests.tasks.worker_processes import DEADLINE_S, until


def enqueue(client, queue, name):
    return raftkv.Tasks(client, queue=queue).task(name=name)(lambda: None).enqueue()


def test_a_task_without_a_worker_is_named():
    """Once in a worker's log, and by the commands. One that another worker serves is not."""
    with Cluster(1) as cluster, raftkv.Lease(cluster.client) as lease:
        client = cluster.client
        handles = [enqueue(client, *call) for call in (("q", "lost"), ("q", "lost"), ("q", "known"), ("r", "known"))]
        client.execute("RAFTKV.TASK.SERVE", lease.id, 1, "q", "known")
        assert read_backlog(client, ["q"]) == [("q", "lost", 2, False), ("q", "known", 1, True)]
        watcher = BacklogWatcher(raftkv.Tasks(client), ["q"], False, pytest.fail)
        with capture_logs() as events:
            for _ in range(2):
                watcher.check(read_backlog(client))
        assert [(one["queue"], one["task"]) for one in events if "task" in one] == [("q", "lost"), ("r", "known")]
        for words, lines in ((["counts"], 2), (["list", "--queue", "q"], 1), (["show", handles[0].id], 1)):
            warnings = CliRunner().invoke(main, ["tasks", *words, "--server", cluster.url]).stderr
            assert ("lost" in warnings, warnings.count("warning")) == (True, lines)


@pytest.mark.long
def test_a_django_task_runs_from_any_module_in_any_queue(start, tmp_path, monkeypatch):
    """The worker starts without any task, and finds the second while it runs the first."""
    with Cluster(1) as cluster:
        backend = {"BACKEND": "raftkv.tasks.django.Backend", "QUEUES": [], "OPTIONS": {"url": cluster.url}}
        (tmp_path / "settings.py").write_text(f"TASKS = {{'default': {backend}}}")
        for module, call in (("slow", "blpop('go', timeout=600)"), ("quick", "rpush('go', 1)")):
            (tmp_path / f"{module}.py").write_text(
                f"import raftkv\nfrom {'django_tasks' if django.VERSION < (6,) else 'django.tasks'} import task\n"
                f"@task\ndef run():\n    return bool(raftkv.connect({cluster.url!r}).{call})"
            )
        monkeypatch.setenv("DJANGO_SETTINGS_MODULE", "settings")
        start("raftkv.tasks.django:tasks", directory=tmp_path, concurrency=2, lease=30)
        *others, slow = (enqueue(cluster.client, "default", name) for name in ("os.getpid", "no.such", "slow.run"))
        until("the first task", lambda: slow.info().state == "running")
        assert enqueue(cluster.client, "mail", "quick.run").result(DEADLINE_S)
        assert (slow.result(DEADLINE_S), slow.info().attempts) == (True, 1)
        assert [one.info().state for one in others] == ["queued"] * 2
