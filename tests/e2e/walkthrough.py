"""Follows pages of the manual as a reader would: `python walkthrough.py PAGE...`, in an empty directory.

It uses the default ports and leaves processes running, so it must be the first process of its own network and PID namespaces.
"""

import contextlib
import os
import re
import subprocess
import sys
import termios
import threading
import time
from pathlib import Path

DEADLINE_S = 400


class Terminal:
    """A shell command on a pseudo-terminal of its own, because commands print other things into a pipe."""

    def __init__(self, command):
        sys.stderr.write(f"$ {command}\n")
        self.command, self.received = command, b""
        screen, device = os.openpty()
        termios.tcsetwinsize(device, (24, 80))
        self.process = subprocess.Popen(["sh", "-c", command], stdin=device, stdout=device, stderr=device)
        os.close(device)
        self.reader = threading.Thread(target=self.read, args=[screen], daemon=True)
        self.reader.start()

    def read(self, screen):
        with open(screen, "rb", buffering=0) as file, contextlib.suppress(OSError):  # EIO once it is closed
            while data := file.read(4096):
                self.received += data
                sys.stderr.buffer.write(data)
                sys.stderr.flush()
        self.process.wait()  # reap it, as a shell would

    @property
    def text(self):
        """What the screen has shown so far, without colours."""
        return re.sub(r"\x1b\[[0-9;?]*[A-Za-z]|\r", "", self.received.decode(errors="replace"))

    def finish(self):
        self.reader.join(DEADLINE_S)
        assert self.process.returncode == 0, self.command
        return self.text


def run(command):
    return Terminal(command).finish()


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
        if self.cluster is not None:
            self.cluster.finish()
        self.cluster = Terminal(command)
        wait_for("raftkv health | grep -w healthy")
        assert "127.0.0.1:7001, 127.0.0.1:7002, 127.0.0.1:7003" in self.cluster.text

    def check_log_lines(self, page):
        """A reader who is told to wait for a log line, such as `role=leader`, must get to see it."""
        prose = re.sub(r"(?ms)^```.*?^```$", "", page)
        for line in re.findall(r"\blogs\s+`([^`]+)`", prose):
            assert line in self.cluster.text, f"the cluster's terminal never shows {line}"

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
        text = Path(page).read_text(encoding="utf-8")
        for language, block in re.findall(r"(?ms)^```(\w+)\n(.*?)^```$", text):
            if language != "text":  # sample output
                getattr(reader, language)(block)
        reader.check_log_lines(text)
