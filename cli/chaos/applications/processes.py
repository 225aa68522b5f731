"""The processes of the holders, watchers and workers. One that exits without being killed here is a finding."""

import os
import subprocess
import sys
from pathlib import Path
from typing import Final

from raftkv_cli.chaos.applications import programs
from raftkv_cli.config.options import PREFIX

ROLES: Final = ("holder", "watcher", "worker")
PER_ROLE: Final = 2

_APPLICATION: Final = "chaos_tasks"


def names(role: str) -> list[str]:
    """Return the names of the processes with `role`."""
    return [f"{role}{number}" for number in range(1, PER_ROLE + 1)]


class Processes:
    """Runs the processes against the cluster at `url`, with their output and journals in `directory`."""

    def __init__(self, url: str, directory: Path) -> None:
        self.deaths: list[str] = []
        self._url = url
        self._directory = directory.absolute()
        self._running: dict[str, subprocess.Popen[bytes]] = {}
        directory.mkdir()
        (directory / f"{_APPLICATION}.py").write_text(
            f"import {programs.__name__} as programs\n\n"
            f"programs.exit_at_end_of_input()\ntasks = programs.task_application({url!r})\n"
        )

    def journal(self, name: str) -> Path:
        """Return the journal of a holder or a watcher."""
        return self._directory / f"{name}.jsonl"

    def start(self, name: str) -> None:
        """Start the process `name`, unless it is running."""
        if name in self._running:
            return
        role = name.rstrip("0123456789")
        if role == "worker":
            arguments = ["raftkv_cli", "worker", _APPLICATION, "--concurrency=1", f"--lease={programs.TTL_SECONDS}"]
        else:
            arguments = [programs.__name__, role, self._url, str(self.journal(name))]
        environment = {key: value for key, value in os.environ.items() if not key.startswith(PREFIX)}
        environment["PYTHONPATH"] = os.pathsep.join(filter(None, (str(self._directory), os.getenv("PYTHONPATH"))))
        with (self._directory / f"{name}.log").open("ab") as output:
            self._running[name] = subprocess.Popen(
                [sys.executable, "-m", *arguments],
                env=environment,
                stdin=subprocess.PIPE,
                stdout=output,
                stderr=subprocess.STDOUT,
                start_new_session=True,  # the terminal's Ctrl-C is for the chaos run alone
            )

    def signal(self, name: str, number: int) -> None:
        """Send a signal to a running process."""
        self._running[name].send_signal(number)

    def kill(self, name: str) -> None:
        """Kill a process, if it was started, and wait until it is gone."""
        process = self._running.pop(name, None)
        if process is None:
            return
        with process:
            if (code := process.poll()) is not None:
                self.deaths.append(
                    f"{name} exited unexpectedly with exit code {code}: see {self._directory}/{name}.log"
                )
            process.kill()

    def close(self) -> None:
        """Kill all processes."""
        for name in list(self._running):
            self.kill(name)
