"""Runs a drill in namespaces of its own, which have no route to other machines."""

import subprocess
import sys
from pathlib import Path

import pytest

from tests.drills.process import Process

ISOLATED = ["unshare", "--map-root-user", "--net", "--pid", "--fork", "--kill-child", "--mount-proc"]
"""The end of the PID namespace also ends every process that the drill has left, such as PostgreSQL."""

LAN = """
ip link set lo up
ip link add lan address 02:00:00:00:00:fe type bridge  # or it borrows the address of a port, and loses it with that port
ip address add 10.0.0.254/24 dev lan
ip link set lan up
"$@"
exit  # until then, this shell reaps the orphans
"""
"""A setup with a bridge, to which a drill connects further network namespaces."""


def run_isolated(setup, module, directory, environment, *arguments):
    """Run `module` as the arguments of the shell script `setup`, and fail with its output unless it succeeds."""
    isolated = [*ISOLATED, "sh", "-ec", setup, "sh"]
    if subprocess.run([*isolated, "true"], env=environment, check=False).returncode:
        pytest.skip("needs permission to create namespaces")
    command = [*isolated, sys.executable, "-m", module, directory, *arguments]
    with Process(command, directory / "drill.log", env=environment, cwd=Path(__file__).parents[2]) as drill:
        assert drill.wait() == 0, drill.output()
