"""The guide's recipes for `Tasks.worker` in a WSGI application, under real gunicorn and Flask's debug server."""

import http.client
import os
import signal
import subprocess
import sys
from contextlib import closing, contextmanager, suppress

import pytest

from raftkv_cli.devcluster.processes import HOST, Ports
from tests.tasks.recipes import recipe
from tests.waiting import DEADLINE_SECONDS, wait_until

pytestmark = [pytest.mark.long, pytest.mark.skipif(sys.platform != "linux", reason="uses signals")]

APPLICATION = """
import concurrent.futures, os, pathlib, time
import flask, raftkv

node = raftkv.Node("data", client=None, peer=os.environ["PEER"], shared=True).start()
tasks, app = raftkv.Tasks(node), flask.Flask(__name__)
app.config["SERVER_NAME"] = "127.0.0.1:" + os.environ["PORT"]
VERSION = "old"

@tasks.task
def version() -> str:
    return VERSION

@tasks.task
def slow(job: raftkv.Job) -> None:
    pathlib.Path("started").touch()
    while "worker_draining" not in pathlib.Path("log").read_text():
        time.sleep(0.05)
    with concurrent.futures.ThreadPoolExecutor() as pool:  # refused once the interpreter has begun to exit
        pool.submit(pathlib.Path(f"finished {job.attempt}").touch)

@app.get("/")
def versions():
    return " ".join({VERSION, *(each.result(30) for each in [version.enqueue() for _ in range(10)])})

@app.get("/slow")
def start_slow():
    return slow.enqueue().id

import logging
logging.basicConfig(level=logging.INFO)
logging.getLogger("raftkv.worker").setLevel(logging.INFO)
"""


@contextmanager
def serving(directory, command):
    """Run a server of the application with both recipes. Provide its process, and a function that gets a path."""
    ports = Ports.free(1)
    (directory / "web.py").write_text(APPLICATION + recipe("is_running_from_reloader"))
    (directory / "gunicorn.conf.py").write_text(recipe("post_worker_init"))

    def get(path="/"):
        connection = http.client.HTTPConnection(HOST, ports.client[0], timeout=DEADLINE_SECONDS)
        with suppress(ConnectionError), closing(connection):
            connection.request("GET", path)
            return connection.getresponse().read().decode()

    words = [sys.executable, "-B", *command.format(host=HOST, port=ports.client[0]).split()]
    environment = os.environ | {"PEER": f"{HOST}:{ports.peer[0]}", "HOME": str(directory), "PORT": str(ports.client[0])}
    with (directory / "log").open("w") as log:
        server = subprocess.Popen(words, cwd=directory, env=environment, stdout=log, stderr=log, start_new_session=True)
    try:
        assert wait_until("the server answers", get) == "old"
        get("/slow")
        wait_until("the slow task runs", (directory / "started").exists)
        yield server, get
    finally:
        with suppress(ProcessLookupError):
            os.killpg(server.pid, signal.SIGKILL)
        server.wait()
        sys.stderr.write((directory / "log").read_text())  # shown if the test fails
    assert (directory / "finished 1").exists()
    assert "worker_failed" not in (directory / "log").read_text()


@pytest.mark.parametrize("options", ["", pytest.param("--preload", marks=pytest.mark.exhaustive)])
def test_gunicorns_workers_run_tasks_and_finish_them_at_sigterm(tmp_path, options):
    with serving(tmp_path, f"-m gunicorn -w 2 -b {{host}}:{{port}} {options} web:app") as (server, _):
        wait_until("both workers are ready", lambda: (tmp_path / "log").read_text().count("worker_ready") == 2)
        server.terminate()
        assert server.wait(DEADLINE_SECONDS) == 0
    assert "task_given_back" not in (tmp_path / "log").read_text()


def test_flasks_debug_server_runs_only_the_edited_code(tmp_path):
    with serving(tmp_path, "web.py") as (_, get):
        source = (tmp_path / "web.py").read_text()
        (tmp_path / "edited").write_text(source.replace('"old"', '"new"'))
        (tmp_path / "edited").replace(tmp_path / "web.py")
        wait_until("the server reloads", lambda: os.utime(tmp_path / "web.py") or (tmp_path / "finished 1").exists())
        assert wait_until("the new code answers", lambda: "new" in (found := get() or "") and found) == "new"
