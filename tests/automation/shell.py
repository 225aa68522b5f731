"""Runs the operator's commands, and records them as a shell script."""

import os
import shlex
import subprocess
import sys
import time
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

from raftkv_cli.devcluster.processes import STOP_WITH_PARENT
from tests.e2e.forked_nodes import Child, ForkServer
from tests.waiting import DEADLINE_SECONDS

PROGRAMS = Path(__file__).with_name("programs.py")
_MODULES = {"raftkv": "raftkv_cli", "syncobj_admin": "pysyncobj.syncobj_admin"}


@dataclass
class Installation:
    """A Python with raftkv, from which processes are forked. Modules in `path` take precedence."""

    python: str = sys.executable
    path: Path | None = None

    def __enter__(self):
        self.server = ForkServer(PROGRAMS, python=self.python, env=os.environ | self._variables())
        return self

    def __exit__(self, *error):
        self.server.stop()

    def _variables(self):
        return {"PYTHONPATH": str(self.path)} if self.path else {}

    def line(self, name, *arguments):
        """Return the command line that runs the program `name` without a fork."""
        if name in _MODULES and self == Installation():
            return shlex.join([name, *arguments])
        program = ["-m", _MODULES[name]] if name in _MODULES else [str(PROGRAMS), name]
        return shlex.join([*map("=".join, self._variables().items()), self.python, "-P", *program, *arguments])


class Outcome(NamedTuple):
    """The exit code of a command, which is None if it hung, and its output as one line."""

    code: int | None
    text: str


class Shell:
    """Runs commands from `installation`, with their files in `directory`."""

    def __init__(self, directory, installation):
        self.directory, self.installation = directory, installation
        self.lines = []
        self._last_s = time.monotonic()

    def comment(self, text):
        self.lines.append(f"# {text}")

    def record(self, line):
        """Add a command to the script, after the pause that came before it."""
        if (pause_s := time.monotonic() - self._last_s) > 0.3:
            self.lines.append(f"sleep {pause_s:.1f}")
        self._last_s = time.monotonic()
        self.lines.append(line)

    def start(self, job, installation, words, log, namespace=None):
        """Start a program in the background. The script has its process id in the variable `job`."""
        inside = f"ip netns exec {namespace} env " if namespace else ""
        self.record(f"{inside}{installation.line(*words)} 2>> {log} & {job}=$!")
        log.touch()
        words = words + [STOP_WITH_PARENT] * (words[0] == "raftkv")
        return Child(installation.server, ["inside", namespace, *words] if namespace else words, log)

    def copy_tree(self, source, target):
        self.record(f"cp -a {source} {target}")
        subprocess.run(["cp", "-a", source, target], check=True)

    def query(self, *words):
        """Run a command that changes nothing, and leave it out of the script."""
        output = self.directory / "output"
        output.write_text("")
        child = Child(self.installation.server, list(words), output)
        try:
            code = child.wait(2 * DEADLINE_SECONDS)
        except subprocess.TimeoutExpired:
            code = None
        finally:
            child.kill()
        return Outcome(code, " ".join(output.read_text().split()))

    def run(self, *words):
        self.record(self.installation.line(*words) + " < /dev/null")
        outcome = self.query(*words)
        self.comment(f"  exit code {outcome.code}: {outcome.text[:300]}")
        return outcome
