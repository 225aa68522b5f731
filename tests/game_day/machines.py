"""The machines of the game day, and the `raftkv` processes on them."""

import json
import os
import re
import select
import shutil
import signal
import socket
import tomllib
from pathlib import Path

from raftkv.support.polling import poll
from tests.e2e.forked_nodes import Child, ForkServer
from tests.waiting import DEADLINE_SECONDS, run_program

POLL_SECONDS = 0.1


class Finding(Exception):
    """A step has failed, or the cluster is not in production shape."""


def until(what, probe, interval_s=POLL_SECONDS):
    """Return the first truthy result of `probe`. Most probes cost a TLS handshake, so they are not frequent."""
    if found := poll(probe, DEADLINE_SECONDS, interval_s):
        return found
    raise Finding(f"timed out waiting for {what}")


def settings_in(path):
    return tomllib.loads(path.read_text())


class Installation(ForkServer):
    """This code, or the release that is unpacked in `tree`. A fork saves most of the CPU time of a start."""

    def __init__(self, tree=None):
        variables = {"PYTHONPATH": str(tree)} if tree else {}
        super().__init__(Path(__file__).with_name("program.py"), env=os.environ | variables)

    def start(self, words, output, directory, variables=(), input_file=None):
        """Start `raftkv WORDS`, which appends to the file `output`."""
        output.touch()
        context = {"directory": str(directory), "variables": dict(variables), "input": input_file and str(input_file)}
        return Child(self, [json.dumps(context), *map(str, words)], output)


class Machine:
    """A server. `etc` stands for its /etc/raftkv, `data` for its /var/lib/raftkv, and the link `opt` for /opt/raftkv."""

    def __init__(self, day, number):
        self._day, self._process, self._is_ready = day, None, False
        self.name, self.home = f"n{number}", day.root / "machines" / f"n{number}"
        self.etc, self.data, self.opt = (self.home / place / "raftkv" for place in ("etc", "var/lib", "opt"))
        self.toml, self.log = self.etc / "raftkv.toml", self.home / "log"
        self.variables = {"RAFTKV_DATA_DIR": str(self.data), "RAFTKV_ADMIN": f"127.0.0.1:{7200 + number}"}
        """The machines share one file system and one loopback interface."""
        for directory in (self.etc.parent, self.data, self.opt.parent):
            directory.mkdir(parents=True)
        self.log.touch()
        self.opt.symlink_to(f"raftkv-{day.release}")
        self._notify_socket = day.stack.enter_context(socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM))
        self._notify_socket.bind(f"\0{self.name}")
        day.stack.callback(self.crash)
        self.take_address(day.new_host())

    def take_address(self, host):
        self.host, self.client, self.peer = host, f"{host}:7001", f"{host}:7101"
        (self._day.root / "hosts" / host).symlink_to(self.home)

    @property
    def installation(self):
        return self._day.installations[self.opt.readlink().name.removeprefix("raftkv-")]

    @property
    def is_running(self):
        return self._process is not None and self._process.poll() is None

    @property
    def has_data(self):
        return any(not path.name.startswith(".") for path in self.data.iterdir())

    def edit_settings(self, deleted, added=""):
        """Delete what matches a pattern and add a first line, in `prod/` and on the machine."""
        for file in self._day.prod / self.name / "raftkv.toml", self.toml:
            file.write_text(added + re.sub(deleted, "", file.read_text()))

    def start(self):
        self._day.note(f"{self.name} starts")
        self._receive_notifications(0)
        self._is_ready = False
        variables = self.variables | {"NOTIFY_SOCKET": f"@{self.name}"}
        self._process = self.installation.start(["node", "--config", self.toml], self.log, self.home, variables)

    def wait_until_ready(self):
        """Wait as `systemctl start` does."""
        self.wait_until_ready_or_stopped()
        if not self.is_running:
            raise Finding(f"{self.name} has exited:\n{self.last_lines()}")

    def wait_until_ready_or_stopped(self):
        def is_settled():
            self._receive_notifications(POLL_SECONDS)
            return self._is_ready or not self.is_running

        until(f"{self.name} to be ready", is_settled, interval_s=0)

    def _receive_notifications(self, timeout_s):
        while select.select([self._notify_socket], [], [], 0 if self._is_ready else timeout_s)[0]:
            self._is_ready |= b"READY=1" in self._notify_socket.recv(4096)
            timeout_s = 0

    def stop(self):
        if self.is_running and (code := self._signal(signal.SIGTERM)):
            raise Finding(f"{self.name} stops with exit code {code}:\n{self.last_lines()}")

    def crash(self):
        if self.is_running:
            self._signal(signal.SIGKILL)

    def _signal(self, number):
        self._day.note(f"{self.name} gets {number.name}")
        self._process.send_signal(number)
        return self._process.wait(DEADLINE_SECONDS)

    def take_snapshot(self, target):
        """Copy the data directory of the running node, as a snapshot of its disk would."""
        self._process.send_signal(signal.SIGSTOP)
        tasks = Path(f"/proc/{self._process.pid}/task")
        until(
            f"{self.name} to pause",
            lambda: all(") T " in stat.read_text() for stat in tasks.glob("*/stat")),
            interval_s=0.005,
        )
        run_program(["cp", "-a", self.data, target])
        self._process.send_signal(signal.SIGCONT)

    def lose_disk(self):
        self.crash()
        shutil.rmtree(self.data)
        self.data.mkdir()

    def lose_machine(self):
        self.lose_disk()
        shutil.rmtree(self.etc)

    def damage_data(self):
        self.crash()
        for file in self.data.glob("[!.]*"):
            if file.is_file():
                file.write_text("damaged")

    def count(self, event):
        """Return how often the node has logged `event`."""
        return self.log.read_text().count(event)

    def last_lines(self):
        return "\n".join(self.log.read_text().splitlines()[-5:])
