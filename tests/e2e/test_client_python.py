"""A Python without RocksDB and Lua is a full client of nodes that run on another Python.

CLIENT_PYTHON names a Python 3.15 in which raftkv[fs,tls] is installed.
"""

import os
import subprocess
from pathlib import Path

import pytest

from raftkv.net.loopback import Ports
from tests.waiting import run_program

PYTHON = os.environ.get("CLIENT_PYTHON")
PROGRAMS = Path(__file__).with_name("programs")
REFUSAL = "is not available for it. Use Python 3.14"
IMPORT_EVERYTHING = """
import importlib, pkgutil, raftkv, raftkv_cli
for package in (raftkv, raftkv_cli):
    for module in pkgutil.walk_packages(package.__path__, package.__name__ + "."):
        try:
            importlib.import_module(module.name)
        except ModuleNotFoundError as error:  # an extra may be missing
            assert error.name not in ("rocksdict", "lupa"), module.name
"""

pytestmark = [pytest.mark.long, pytest.mark.skipif(not PYTHON, reason="CLIENT_PYTHON is not set")]


@pytest.fixture
def python(tmp_path):
    """Run the other Python outside the checkout, so that it imports what was installed."""

    def run(*arguments, code=0):
        done = run_program([PYTHON, *arguments], cwd=tmp_path, check=False)
        assert done.returncode == code, done.stdout + done.stderr
        return done.stderr if code else done.stdout

    return run


def test_no_module_needs_rocksdb_or_lua_to_be_imported(python):
    python("-c", IMPORT_EVERYTHING)


def test_clients_objects_locks_files_and_workers_work(python, make_cluster, monkeypatch):
    monkeypatch.setenv("APP_URL", f"raftkv://{make_cluster(1).address('n1')}")
    with subprocess.Popen([PYTHON, "-m", "raftkv", "worker", "client_only:tasks"], cwd=PROGRAMS) as worker:
        try:
            python(PROGRAMS / "client_only.py")
        finally:
            worker.terminate()
    assert worker.returncode == 0


def test_a_frozendict_is_treated_as_a_dict(python):
    python(PROGRAMS / "frozendicts.py")


def test_the_client_commands_work(python, make_cluster, monkeypatch, tmp_path):
    monkeypatch.setenv("RAFTKV_SERVER", make_cluster(1).address("n1"))

    def raftkv(line, code=0):
        return python("-m", "raftkv", *line.split(), code=code)

    raftkv("set greeting hello")
    (tmp_path / "keys.jsonl").write_text(raftkv("export"))
    raftkv("del greeting")
    raftkv("import keys.jsonl")
    assert raftkv("get greeting") == "hello"
    assert "DEL" in raftkv("history")
    assert "n1" in raftkv("status")
    assert raftkv("lock job -- echo held") == "held\n"
    raftkv("backup create saved")
    raftkv("backup verify saved")
    assert REFUSAL in raftkv("backup restore saved --data-dir restored --name n1 --peer 127.0.0.1:7101", code=2)
    assert not (tmp_path / "restored").exists()


@pytest.mark.parametrize(
    "line",
    [
        "node --name n1 --data-dir data --client 127.0.0.1:{client} --peer 127.0.0.1:{peer} --cluster n1=127.0.0.1:{peer}",
        "cluster start --data-dir data --nodes 1 --base-port {client}",
        "demo",
        "chaos",
        "bench quick",
    ],
)
def test_a_command_that_starts_nodes_names_the_pythons_that_can(python, tmp_path, line):
    ports = Ports.free(1)
    line = line.format(client=ports.client[0], peer=ports.peer[0])
    assert REFUSAL in python("-m", "raftkv", *line.split(), code=2)
    assert not list(tmp_path.iterdir())


@pytest.mark.parametrize("arguments", ["'data'", "'data', shared=True"])
def test_an_embedded_node_names_the_pythons_that_can(python, tmp_path, arguments):
    assert REFUSAL in python("-c", f"import raftkv; raftkv.Node({arguments}).start()", code=1)
    assert not list(tmp_path.iterdir())
