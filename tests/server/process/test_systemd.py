"""The notifications that a node sends to systemd, received on a socket of the test."""

import asyncio
import json
import os
import signal
import socket
import subprocess
import sys
import tempfile
from contextlib import suppress
from types import SimpleNamespace

import pytest

from raftkv.server.admin_port.http import Check
from raftkv.server.process.systemd import BOOTSTRAP_GRACE_SECONDS, Notifier
from raftkv_cli.devcluster.processes import HOST, Ports

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="systemd runs only on Linux")


@pytest.fixture
def manager():
    """The socket of the service manager. Its path is short, as a socket's must be."""
    with tempfile.TemporaryDirectory() as directory, socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as made:
        made.bind(f"{directory}/notify")
        yield made


def received(manager):
    lines = []
    with suppress(BlockingIOError):
        while True:
            lines += manager.recv(4096, socket.MSG_DONTWAIT).decode().split("\n")
    return lines


def node(problem="", *, is_forming=False):
    return SimpleNamespace(check_ready=lambda: Check(not problem, problem), awaits_initial_members=is_forming)


def test_a_restarted_node_is_ready_only_once_it_has_caught_up(manager):
    """Neither time nor a reload makes it ready, and a reason cannot add a notification."""
    notifier = Notifier(manager.getsockname())
    for now_s in (0, 1000):
        notifier.update(node("lagging\nREADY=1"), now_s)
    notifier.reloading()
    notifier.reloaded("")
    [status] = received(manager)
    assert status.startswith("STATUS=lagging")
    notifier.update(node(), 1001)
    notifier.update(node("no leader"), 1002)
    assert received(manager) == ["READY=1", "STATUS=serving", "STATUS=no leader"]


def test_an_initial_member_is_ready_while_it_waits_for_the_others(manager):
    """A node that only looks new until it reaches its peers is not."""
    notifier = Notifier(manager.getsockname())
    for now_s, is_forming in ((0, True), (1, False), (100, False), (101, True)):
        notifier.update(node("waiting", is_forming=is_forming), now_s)
    assert "READY=1" not in received(manager)
    notifier.update(node("waiting", is_forming=True), 101 + BOOTSTRAP_GRACE_SECONDS)
    assert received(manager) == ["READY=1", "STATUS=waiting"]


def test_a_node_of_a_suspended_group_is_ready(manager):
    """Otherwise `systemctl start` would not return before the operator has resumed the group."""
    suspended = node()
    suspended.check_ready = lambda: Check(False, "suspended", needs_resume=True)
    Notifier(manager.getsockname()).update(suspended, 0)
    assert received(manager) == ["READY=1", "STATUS=suspended"]


def test_a_failed_reload_ends_and_shows_in_the_status(manager):
    """The node keeps its old certificates, so it is still ready."""
    notifier = Notifier(manager.getsockname())
    notifier.update(node(), 0)
    notifier.reloading()
    notifier.reloaded("expired")
    notifier.update(node(), 1)
    assert received(manager)[-2:] == ["READY=1", "STATUS=serving; the last reload failed: expired"]


def test_ready_is_sent_again_until_it_arrives(monkeypatch):
    """The address may be abstract, and child processes do not inherit it."""
    if os.uname().sysname != "Linux":
        pytest.skip("only Linux has abstract addresses")
    name = f"raftkv-test-{os.getpid()}"
    monkeypatch.setenv("NOTIFY_SOCKET", f"@{name}")
    notifier = Notifier.from_environment()
    assert "NOTIFY_SOCKET" not in os.environ
    notifier.update(node(), 0)
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
        manager.bind(f"\0{name}")
        notifier.update(node(), 1)
        assert "READY=1" in received(manager)


@pytest.mark.long
def test_a_node_process_reports_its_start_reload_and_stop(manager, tmp_path):
    """It needs no admin port for that."""
    ports = Ports.free(1)
    client, peer = f"{HOST}:{ports.client[0]}", f"{HOST}:{ports.peer[0]}"
    options = ["--name", "n1", "--data-dir", tmp_path, "--client", client, "--peer", peer, "--cluster", f"n1={peer}"]
    manager.settimeout(60)

    def next_state():
        while (message := manager.recv(4096).decode()).startswith("STATUS="):
            pass
        return message.split("\n")[0]

    environment = os.environ | {"NOTIFY_SOCKET": manager.getsockname()}
    with subprocess.Popen([sys.executable, "-m", "raftkv", "node", *options], env=environment) as process:
        try:
            assert next_state() == "READY=1"
            process.send_signal(signal.SIGHUP)
            assert [next_state(), next_state()] == ["RELOADING=1", "READY=1"]
            process.terminate()
            assert next_state() == "STOPPING=1"
            assert process.wait(60) == 0
        finally:
            process.kill()


@pytest.mark.long
def test_a_node_without_a_quorum_pings_the_watchdog_and_its_clean_exit_is_no_failure(manager, tmp_path):
    """Without READY, systemd would restart a node that learns at its start that it was removed.

    The log goes to what the node takes for the journal, so each line has a priority.
    """
    ports = Ports.free(2)
    client, peer, absent = (f"{HOST}:{port}" for port in (ports.client[0], *ports.peer))
    options = [
        "--name",
        "n1",
        "--data-dir",
        tmp_path / "n1",
        "--client",
        client,
        "--peer",
        peer,
        "--log-format",
        "json",
    ]
    options += ["--cluster", f"n1={peer},n2={absent}", "--initial-cluster-state", "existing"]
    manager.settimeout(60)
    with (tmp_path / "journal").open("w") as journal:
        stream = os.fstat(journal.fileno())
        environment = os.environ | {
            "NOTIFY_SOCKET": manager.getsockname(),
            "WATCHDOG_USEC": "200000",
            "JOURNAL_STREAM": f"{stream.st_dev}:{stream.st_ino}",
        }
        process = subprocess.Popen([sys.executable, "-m", "raftkv", "node", *options], env=environment, stderr=journal)
    with process:
        try:
            lines = []
            while lines.count("WATCHDOG=1") < 3:
                lines += manager.recv(4096).decode().split("\n")
            assert "READY=1" not in lines
            process.send_signal(signal.SIGHUP)
            while "nothing_to_reload" not in (tmp_path / "journal").read_text():
                manager.recv(4096)
            process.terminate()
            while not manager.recv(4096).startswith(b"READY=1"):
                pass
            assert process.wait(60) == 0
        finally:
            process.kill()
    logged = {(line[:3], json.loads(line[3:])["level"]) for line in (tmp_path / "journal").read_text().splitlines()}
    assert logged == {("<4>", "warning"), ("<6>", "info")}


@pytest.mark.parametrize(("period_us", "watched"), [("", ""), ("soon", ""), ("1000", "1")])
def test_a_watchdog_that_is_not_for_this_process_is_ignored(manager, monkeypatch, period_us, watched):
    """The variables may be inherited."""
    monkeypatch.setenv("NOTIFY_SOCKET", manager.getsockname())
    monkeypatch.setenv("WATCHDOG_USEC", period_us)
    monkeypatch.setenv("WATCHDOG_PID", watched)
    asyncio.run(asyncio.wait_for(Notifier.from_environment().ping_watchdog(), 10))
    assert received(manager) == []
