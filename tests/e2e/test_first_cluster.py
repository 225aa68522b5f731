"""A new user's development cluster: start it, kill nodes, bring them back, stop it and restore its backup."""

import os
import signal
import subprocess
import sys

import pytest
from click.testing import CliRunner

import raftkv
from raftkv.admin.servers import client_settings
from raftkv.net.loopback import Ports
from raftkv.objects.machine.journal import Journal
from raftkv_cli.config.default_server import development_nodes
from raftkv_cli.config.options import settings_of
from raftkv_cli.devcluster.registry import read_state
from raftkv_cli.main import main
from raftkv_cli.polling import wait_until
from tests.ports import free_base

pytestmark = pytest.mark.long


def run(line):
    return CliRunner().invoke(main, line)


def error_of(call):
    try:
        call()
    except raftkv.RaftkvError as error:
        return str(error)
    return ""


def test_the_life_of_a_development_cluster(tmp_path, monkeypatch):
    """The working directory holds a module that would break the nodes if they imported it."""
    monkeypatch.chdir(tmp_path)
    (tmp_path / "click.py").write_text("raise SystemExit(9)")
    base = free_base()
    first, _, third = addresses = [f"127.0.0.1:{base + number}" for number in range(3)]
    for name in ("get", "rewind"):
        monkeypatch.setattr(settings_of(main.commands[name])["server"], "default", first)
    command = [sys.executable, "-P", "-m", "raftkv_cli", "cluster", "start", "--no-logs", "--base-port", str(base)]
    with (tmp_path / "output").open("wb") as output:
        process = subprocess.Popen(command, stdout=output, stderr=output)
    try:
        assert run(f"set k v --timeout 90 --server {first}").exit_code == 0
        wait_until("a backup", lambda: run(f"backup create saved --server {first}").exit_code == 0, 60)
        wait_until("all voters", lambda: run(f"member list --server {first}").stdout.count("yes") == 3, 60)
        assert development_nodes(client_settings(third)) == []  # it is not the n1 of any cluster
        nodes = read_state(tmp_path / "raftkv-data")
        assert run(f"set mistake v --server {first}").exit_code == 0
        position = run(f"history --key mistake --server {first}").stdout.splitlines()[-1].split()[0]
        hint = run(f"rewind --undo {position}").stdout.rpartition("  raftkv ")[2]
        os.kill(nodes[0].pid, signal.SIGKILL)
        wait_until("a read without n1", lambda: run("get k").stdout == "v", 60)
        assert (run(hint).exit_code, run("get mistake").exit_code) == (0, 4)
        os.kill(nodes[1].pid, signal.SIGKILL)
        with raftkv.connect(f"raftkv://{','.join(addresses)}", timeout=1) as client:
            wait_until("the cause", lambda: "majority" in error_of(lambda: client.get("k")), 60)
        restarted = run("cluster restart")
        assert (restarted.exit_code, restarted.stdout.splitlines()[:1]) == (0, ["started: n1, n2"]), restarted.output
        assert run(f"get k --timeout 60 --server {first}").stdout == "v"
        assert (run("cluster stop").exit_code, process.wait(60)) == (0, 0)
    finally:
        process.terminate()
        process.wait(60)
    assert (run("cluster stop").exit_code, run("cluster restart").exit_code) == (0, 1)
    printed = (tmp_path / "output").read_text()
    assert f"http://127.0.0.1:{base + 200}/" in printed
    assert "[info" not in printed
    assert "[info" in (tmp_path / "raftkv-data/n1.log").read_text()
    for directory in ("a", "b/n1"):
        assert run(f"backup restore saved --data-dir {directory} --name n1 --peer {nodes[0].peer}").exit_code == 0
        refused = run(f"cluster start --data-dir {directory[0]} --base-port {base}")
        assert (refused.exit_code, "raftkv node --name n1" in refused.stderr) == (2, True)


def test_an_embedded_node_names_the_members_that_it_lacks(tmp_path):
    """The error must not blame the program's own, healthy node."""
    peers = {f"n{number}": f"127.0.0.1:{port}" for number, port in enumerate(Ports.free(2).peer, 1)}
    node = raftkv.Node(tmp_path, name="n1", client=None, peer=peers["n1"], cluster=peers)
    node.start(serving=False)
    try:
        assert f"n2 at {peers['n2']}" in error_of(lambda: node.client.within(0.3).set("k", "v"))
        assert "n2 at" in Journal(node, "machine").outage()
    finally:
        node.close()
