"""Follows pages of the manual as a reader would: `python walkthrough.py PAGE...`, in an empty directory.

It uses the default ports and leaves processes running, so it must be the first process of its own network and PID namespaces.
"""

import os
import re
import signal
import subprocess
import sys
import threading
import time
from pathlib import Path

DEADLINE_S = 400


def run(command):
    sys.stderr.write(f"$ {command}\n")
    done = subprocess.run(["sh", "-c", command], stdout=subprocess.PIPE, text=True, check=False)
    sys.stderr.write(done.stdout)
    done.check_returncode()
    return done.stdout


def wait_for(command):
    """Repeat the command until it succeeds. Its start-up time is pause enough."""
    deadline = time.monotonic() + DEADLINE_S
    while subprocess.run(["sh", "-c", command], capture_output=True, check=False).returncode:
        assert time.monotonic() < deadline, f"never succeeded: {command}"


class Reader:
    """Runs code blocks by their language. The cluster and the counting program have terminals of their own."""

    def __init__(self):
        self.cluster = self.counter = None
        self.output = ""

    def python(self, block):
        program = subprocess.Popen([sys.executable, "-c", block])
        if "for expected in" not in block:
            assert program.wait(DEADLINE_S) == 0
            return
        wait_for("raftkv get visits")
        program.send_signal(signal.SIGSTOP)  # so that it cannot finish while the reader looks for the leader
        self.counter = program

    def console(self, block):
        for command, shown in re.findall(r"(?m)^\$ (.*)\n((?:(?!\$ ).*\n)*)", block):
            assert run(command).strip() == shown.strip()

    def sh(self, block):
        for command in block.splitlines():
            if "cluster start" in command:
                self.start_cluster(command)
            elif "PID" in command.partition("#")[0]:
                self.kill_leader(command)
            else:
                self.output = run(command)

    def start_cluster(self, command):
        assert self.cluster is None or self.cluster.wait(DEADLINE_S) == 0
        self.cluster = subprocess.Popen(["sh", "-c", command])
        threading.Thread(target=self.cluster.wait, daemon=True).start()  # reap it, as a shell would
        wait_for("raftkv health | grep -w healthy")

    def kill_leader(self, command):
        pid = re.search(r"(?m)^\W*n\d\W+leader\s+(\d+)", self.output)[1]
        self.counter.send_signal(signal.SIGCONT)
        run(command.replace("PID", pid))
        assert self.counter.wait(DEADLINE_S) == 0


if __name__ == "__main__":
    assert os.getpid() == 1, __doc__
    run("ip link set lo up")
    reader = Reader()
    for page in sys.argv[1:]:
        for language, block in re.findall(r"(?ms)^```(\w+)\n(.*?)^```$", Path(page).read_text(encoding="utf-8")):
            if language != "text":  # sample output
                getattr(reader, language)(block)
