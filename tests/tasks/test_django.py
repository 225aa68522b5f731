"""The backend for `django.tasks`, and the example application in production."""

import json
import shutil
import sqlite3
import subprocess
import sys
from contextlib import closing

import pytest

import raftkv
from raftkv.testing import Cluster
from tests.tasks.worker_processes import DEADLINE_S, ROOT, until

pytestmark = [pytest.mark.long, pytest.mark.skipif(sys.platform != "linux", reason="uses signals")]

WEB = """
import django, json, sys
django.setup()
from django.test import Client
for line in sys.stdin:
    print(Client(SERVER_NAME="localhost").post("/accounts/ada/deposits", json.loads(line)).json()["id"], flush=True)
"""


def test_the_backend_keeps_djangos_contract(start, tmp_path, monkeypatch):
    """Results, errors, queues, priorities, deferral, coroutines, signals, headers, guards, and connections that are renewed."""
    with Cluster(1) as cluster:
        monkeypatch.setenv("SAMPLE_URL", cluster.url)
        monkeypatch.setenv("SAMPLE_DB", str(tmp_path / "db"))
        start("django_program")
        command = [sys.executable, "-c", "import django_program; django_program.main()"]
        subprocess.run(command, cwd=ROOT / "tests/tasks", timeout=2 * DEADLINE_S, check=True)


def test_the_example_survives_a_rolling_deployment_and_a_leader_kill(start, tmp_path, monkeypatch):
    """The new release adds an argument. Every deposit commits once and in turn, and no audit runs twice."""
    new, old = ROOT / "examples/django_bank", shutil.copytree(ROOT / "examples/django_bank", tmp_path / "old")
    source = (old / "bank/tasks.py").read_text()
    (old / "bank/tasks.py").write_text(source.replace(', note: str = ""', "").replace("note=note", 'note=""'))
    with Cluster(3) as cluster:
        for name, value in {
            "RAFTKV_URL": f"{cluster.url}?timeout={DEADLINE_S}",
            "BANK_DB": tmp_path / "db",
            "DJANGO_SETTINGS_MODULE": "settings",
        }.items():
            monkeypatch.setenv(name, str(value))
        subprocess.run([sys.executable, "-m", "django", "migrate", "--run-syncdb"], cwd=new, check=True)
        client = cluster.client.within(DEADLINE_S)
        tasks, ids = raftkv.Tasks(client), []
        with subprocess.Popen(
            [sys.executable, "-c", WEB], cwd=new, stdin=subprocess.PIPE, stdout=subprocess.PIPE
        ) as web:

            def deposit(count, **more):
                for _ in range(count):
                    web.stdin.write(json.dumps({"cents": 1, **more}).encode() + b"\n")
                    web.stdin.flush()
                    ids.append(web.stdout.readline().decode().strip())

            drained, killed = (start("worker", "--drain-timeout", "30", directory=old) for _ in range(2))
            deposit(10)
            deposit(5, note="new")
            until("an old worker to decline", lambda: "'note'" in (tasks.get(ids[-1]).info().error or ""))
            start("worker", directory=new, concurrency=2)
            deposit(10)
            drained.terminate()
            deposit(10, note="new")
            cluster.kill(cluster.leader)
            deposit(10)
            killed.kill()
            deposit(5, note="new")
        assert sorted(tasks.get(each).result(DEADLINE_S) for each in ids) == [*range(1, 51)]
        assert (client.hget("balances", "ada"), drained.wait(DEADLINE_S)) == (b"50", 0)
        until("an audit", lambda: any(each.endswith(b" 50") for each in client.lrange("audits", 0, -1)))
        audits = [each.split()[0] for each in client.lrange("audits", 0, -1)]
        assert (len(set(audits)), tasks.list(state="failed")) == (len(audits), [])
    with closing(sqlite3.connect(tmp_path / "db")) as database:
        assert dict(database.execute("SELECT note, count(*) FROM bank_receipt GROUP BY note")) == {"": 30, "new": 20}
