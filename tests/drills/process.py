"""A child process of a drill. Nothing restarts it."""

import os
import signal
import subprocess
from contextlib import suppress

from tests.waiting import DEADLINE_SECONDS


class Process(subprocess.Popen):
    """Appends its output to the file `log`. As a context manager, it kills the process and its children.

    A server gets its own session, so that Linux does not let the many programs starve it.
    """

    def __init__(self, command, log, *, is_server=False, **options):
        self.log = log
        with log.open("ab") as file:
            streams = {"stdin": subprocess.PIPE, "stdout": file, "stderr": file}
            group = {"start_new_session": True} if is_server else {"process_group": 0}
            super().__init__(list(map(str, command)), text=True, **streams | group | options)

    def __exit__(self, *exception):
        if self.poll() is None:
            os.killpg(self.pid, signal.SIGKILL)
        with suppress(BrokenPipeError):
            super().__exit__(*exception)

    def output(self):
        return self.log.read_text(errors="replace")

    def check_running(self):
        assert self.poll() is None, f"{self.log.stem} exited with {self.returncode}:\n{self.output()[-3000:]}"

    def stop(self):
        self.terminate()
        assert self.wait(DEADLINE_SECONDS) == 0, self.output()[-3000:]

    def crash(self):
        self.kill()
        self.wait(DEADLINE_SECONDS)
