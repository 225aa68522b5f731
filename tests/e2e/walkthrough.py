"""Follows pages of the manual as a reader would: `python walkthrough.py PAGE...`, in an empty directory.

It uses the default ports and leaves processes running, so it must be the first process of its own network and PID namespaces.
"""

import os
import re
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
        subprocess.run([sys.executable, "-c", block], check=True, timeout=DEADLINE_S)

    def python3(self, block):
        """Start the counting program, which runs until it is stopped."""
        self.counter = subprocess.Popen([sys.executable, "-c", block], stdout=subprocess.PIPE, text=True)
        assert self.counter.stdout.readline()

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
        run(command.replace("PID", pid))
        at_the_kill = int(run("raftkv get visits --timeout 60"))
        assert any(int(line.split()[0]) > at_the_kill for line in self.counter.stdout)
        self.counter.terminate()
        self.counter.wait(DEADLINE_S)


if __name__ == "__main__":
    assert os.getpid() == 1, __doc__
    run("ip link set lo up")
    reader = Reader()
    for page in sys.argv[1:]:
        for language, block in re.findall(r"(?ms)^```(\w+)\n(.*?)^```$", Path(page).read_text(encoding="utf-8")):
            if language != "text":  # sample output
                getattr(reader, language)(block)
