"""The image's entry point with the settings of compose.yaml and of the StatefulSet, and the systemd unit.

No container engine is involved. Each node runs as the image's user in a network namespace of its own, which needs root.
"""

import re
import shlex
import shutil
import subprocess
import sys
import tempfile
from contextlib import ExitStack
from pathlib import Path

import pytest

from raftkv_cli.commands.node import node as node_command
from raftkv_cli.polling import wait_until
from tests.deploy.chart import ALERTS, CHART
from tests.deploy.machines import NEEDS_NAMESPACES, UNIT, Machines, compose_nodes, install, kubernetes_nodes


def test_the_files_use_options_that_a_node_has():
    """Renaming a setting must not break a deployment unnoticed."""
    options = {option for parameter in node_command.params for option in parameter.opts}
    commands = [shlex.split(re.search(r"(?m)^ExecStart=(.*)", UNIT)[1])]
    for _, _, command, environment, _, _ in compose_nodes() + kubernetes_nodes():
        commands.append(
            command + [f"--{name.removeprefix('RAFTKV_').lower().replace('_', '-')}" for name in environment]
        )
    used = {word.partition("=")[0] for command in commands for word in command if word.startswith("--")}
    assert {"--config", "--advertise-peer"} <= used <= options


def test_the_chart_has_its_own_copy_of_the_alerts():
    """A link would break when the folder is copied. If the two differ, run `python -m tests.deploy.chart`."""
    assert [path for path in CHART.rglob("*") if path.is_symlink()] == []
    assert (CHART / ALERTS.name).read_text() == ALERTS.read_text()


@pytest.mark.long
@pytest.mark.skipif(shutil.which("systemd-analyze") is None, reason="systemd is not installed")
def test_systemd_accepts_the_unit(tmp_path):
    """It has no remark on it, once the program exists."""
    unit = tmp_path / "raftkv.service"
    unit.write_text(UNIT.replace("/opt/raftkv/bin/raftkv", sys.executable))
    result = subprocess.run(["systemd-analyze", "verify", unit], capture_output=True, text=True, check=False)
    assert (result.returncode, [line for line in result.stderr.splitlines() if "raftkv" in line]) == (0, [])


@pytest.mark.exhaustive
@NEEDS_NAMESPACES
@pytest.mark.parametrize("describe", [compose_nodes, kubernetes_nodes])
def test_the_entry_point_forms_a_secure_cluster(describe):
    """The nodes find each other by name, pass their checks, and follow one that returns at a new address."""
    names, hosts, commands, environments, settings, checks = zip(*describe(), strict=True)
    with ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        install(directory, names, hosts, settings)
        machines = Machines(stack, directory, hosts)

        def start(number):
            return machines.start(number, commands[number], environments[number])

        def run(number, command):
            return machines.start(number, command, environments[number]).wait(60)

        def client(number, *words):
            return run(number, ["raftkv", *words, "--config", f"/{settings[number]}/raftkv.toml"])

        def wait_until_healthy(number):
            wait_until(f"{names[number]} to be healthy", lambda: run(number, checks[number]) == 0, 60)

        processes = [start(number) for number in range(3)]
        for number in range(3):
            wait_until_healthy(number)
        assert client(0, "set", "k", "v") == 0
        assert run(0, ["raftkv", "get", "k", "--tls-ca", f"/{settings[0]}/ca.crt"]) == 1  # without the password
        processes[1].terminate()
        assert processes[1].wait(60) == 0
        machines.set_address(1, "10.0.0.50")
        start(1)
        wait_until_healthy(1)
        processes[0].kill()
        wait_until("a quorum with the moved node", lambda: client(1, "set", "k", "w", "--xx") == 0, 60)
