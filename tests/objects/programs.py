"""Runs a program that embeds a node."""

import subprocess
import sys
from pathlib import Path

from raftkv_cli.devcluster.processes import HOST, Ports

DEADLINE_SECONDS = 10
_PROGRAM_SECONDS = 60  # includes the start of an interpreter on a busy machine


def run_program(text: str, directory: Path) -> tuple[int, str, str]:
    """Run `text` with a data directory and two addresses as arguments; its exit code, its output and its errors."""
    ports = Ports.free(1)
    command = [sys.executable, "-c", text, str(directory), f"{HOST}:{ports.client[0]}", f"{HOST}:{ports.peer[0]}"]
    ended = subprocess.run(command, capture_output=True, text=True, timeout=_PROGRAM_SECONDS, check=False)
    return ended.returncode, ended.stdout, ended.stderr
