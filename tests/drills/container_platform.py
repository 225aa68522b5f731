"""A container platform for `examples/flag_service.py`. It runs only inside the namespaces of `namespaces.LAN`.

Every instance has the same command and environment, but a new host name, a new address and an empty directory. The name
`flags.internal` lists all running instances, whether they are ready or not.
"""

import itertools
import os
import secrets
import shutil
import sys
from contextlib import suppress

from tests.drills.process import Process
from tests.e2e.flag_service import EXAMPLE, call
from tests.waiting import DEADLINE_SECONDS, run_program, wait_until

JOIN = "flags.internal:7101"
CONTAINER = """
read name host
hostname "$name"
ip link set lo up
ip address add "$host/24" dev eth0
ip link set eth0 up
FLAGS_IP="$host" exec "$@" --host "$host"
"""
UVICORN = [sys.executable, "-m", "uvicorn", "flag_service:app", "--app-dir", EXAMPLE.parent]
OPTIONS = ["--no-access-log", "--timeout-graceful-shutdown", "1"]
HOSTS_BYTES = 1024
"""The hosts file keeps one size, so that a single write replaces it."""


class Instance:
    """A container, which waits for `boot`."""

    def __init__(self, directory, number, environment):
        self.name, self.host = f"flags-{number}", f"10.0.0.{number}"
        self.address, self.home = f"{self.host}:8000", directory / self.name
        self.home.mkdir()
        command = ["unshare", "--net", "--uts", "sh", "-ec", CONTAINER, "sh", *UVICORN, *OPTIONS]
        self.process = Process(command, directory / f"{self.name}.log", is_server=True, cwd=self.home, env=environment)
        namespace = f"/proc/{self.process.pid}/ns/net"
        wait_until("the namespace", lambda: os.readlink(namespace) != os.readlink("/proc/self/ns/net"))
        run_program(f"ip link add cable{number} type veth peer name eth0 netns {self.process.pid}".split())
        run_program(f"ip link set cable{number} master lan up".split())

    def boot(self):
        self.process.stdin.write(f"{self.name} {self.host}\n")
        self.process.stdin.flush()

    def answers(self):
        self.process.check_running()
        with suppress(OSError):
            return call(self.address, "/flags") is not None
        return False


class Platform:
    """Starts and stops instances. The load balancer sends requests to those in `ready`."""

    def __init__(self, directory, **variables):
        self.running, self.ready = [], []
        self.secret = directory / "secret"
        self.secret.touch(0o600)
        self.secret.write_text(secrets.token_hex())
        self._directory, self._numbers, self._hosts = directory, itertools.count(1), directory / "hosts"
        self.backups = directory / "backups"
        variables |= {"FLAGS_JOIN": JOIN, "FLAGS_SECRET_FILE": str(self.secret), "FLAGS_BACKUP_TO": str(self.backups)}
        self._environment = os.environ | variables
        self._hosts.touch()
        self._publish()
        run_program(["mount", "--bind", self._hosts, "/etc/hosts"])

    def _publish(self):
        lines = [f"{each.host} {name}\n" for each in self.running for name in (each.name, "flags.internal")]
        with self._hosts.open("r+") as file:
            file.write("".join(["127.0.0.1 localhost\n", *lines]).ljust(HOSTS_BYTES, "\n"))

    def start(self, count):
        new = [Instance(self._directory, next(self._numbers), self._environment) for _ in range(count)]
        self.running += new
        self._publish()
        for instance in new:
            instance.boot()
        return new

    def wait_until_ready(self, instances):
        for instance in instances:
            wait_until(f"{instance.name} to answer", instance.answers)
            self.ready = [*self.ready, instance]

    def stop(self, instances, signal):
        """Send `signal` to all of `instances` at once, and delete their disks when they have ended."""
        self.ready = [each for each in self.ready if each not in instances]
        for instance in instances:
            instance.process.check_running()
            instance.process.send_signal(signal)
        for instance in instances:
            instance.process.wait(DEADLINE_SECONDS)
            shutil.rmtree(instance.home)
            self.running.remove(instance)
        self._publish()
