"""A container platform with the defaults of ECS. It runs only inside the namespaces of `namespaces.LAN`.

Every instance of an image has the same command and environment, but a new host name, a new address and an empty directory.
The service's name lists all running instances, whether they are ready or not. The newest come first, because they are the
least likely to serve. Packets to the address of a former instance vanish, as on a cloud's network.
"""

import itertools
import os
import shutil
import sysconfig
import threading
from dataclasses import dataclass
from http.client import HTTPException
from signal import SIGKILL, SIGTERM

import pytest

from raftkv_cli.health_check import read_own_page
from tests.drills.process import Process
from tests.waiting import run_program, wait_until

CONTAINER = """
read INSTANCE IP
hostname "$INSTANCE"
ip link set lo up
ip address add "$IP/24" dev eth0
ip link set eth0 up
"""
HOSTS_BYTES = 1024
"""The hosts file keeps one size, so that a single write replaces it."""
CHECK_INTERVAL_S = 0.2
CHECK_RETRIES = 10
"""An instance is unhealthy once it has failed this many checks in a row. Failures before its first success do not count."""
STOP_TIMEOUT_S = 60
"""The time between SIGTERM and SIGKILL that both guides ask for."""


def platform_environment():
    """Return the variables of a drill that uses the platform, or skip its test."""
    path = os.pathsep.join([sysconfig.get_path("scripts"), os.environ["PATH"], "/usr/sbin"])
    if not all(shutil.which(name, path=path) for name in ("hostname", "ip", "mount", "openssl", "unshare")):
        pytest.skip("needs hostname, iproute2, openssl and util-linux")
    # Without bytecode, each instance of an earlier release would compile it again.
    return os.environ | {"PATH": path, "PYTHONDONTWRITEBYTECODE": ""}


@dataclass(frozen=True)
class Image:
    """`script` keeps its data in the directory `data`. It and `check_url` may use `$IP`, and it may use `$INSTANCE`."""

    script: str
    check_url: str
    variables: dict


class Instance:
    """A container, which waits for `boot`."""

    def __init__(self, directory, number, image):
        self.name, self.host, self.image = f"i-{number}", f"10.0.0.{number}", image
        self.home, self.checks, self.is_unhealthy = directory / self.name, 0, False
        self.has_passed, self._is_deleted, self._cable = False, threading.Event(), f"cable{number}"
        self.member = self.name  # its node's name, unless it starts on a volume
        self.home.mkdir()
        command = ["unshare", "--net", "--uts", "sh", "-ec", CONTAINER + image.script]
        environment = os.environ | {"TMPDIR": str(self.home)} | image.variables
        self.process = Process(command, directory / f"{self.name}.log", is_server=True, cwd=self.home, env=environment)
        self.network = f"/proc/{self.process.pid}/ns/net"
        wait_until("the namespace", lambda: os.readlink(self.network) != os.readlink("/proc/self/ns/net"))
        run_program(f"ip link add {self._cable} type veth peer name eth0 netns {self.process.pid}".split())
        run_program(f"ip link set {self._cable} master lan up".split())

    def boot(self):
        threading.Thread(target=self._check_health, args=[os.open(self.network, os.O_RDONLY)], daemon=True).start()
        self.process.stdin.write(f"{self.name} {self.host}\n")
        self.process.stdin.flush()

    def _check_health(self, network):
        os.setns(network, os.CLONE_NEWNET)  # moves only this thread
        os.close(network)
        failures = 0
        while not self._is_deleted.wait(CHECK_INTERVAL_S):
            try:
                read_own_page(self.image.check_url.replace("$IP", self.host))
                self.has_passed, failures = True, 0
            except OSError, HTTPException:
                failures += self.has_passed
            self.is_unhealthy |= failures >= CHECK_RETRIES
            self.checks += 1

    def crash(self):
        """Lose the machine. It does not even close its connections."""
        run_program(["ip", "link", "set", self._cable, "nomaster"])
        self.process.crash()

    def delete(self):
        run_program(f"ip neighbour replace {self.host} lladdr 02:00:00:00:00:99 dev lan nud permanent".split())
        self._is_deleted.set()


class Platform:
    """Runs the service with the host name `name`. A load balancer sends requests to the instances in `ready`."""

    def __init__(self, directory, name):
        self.running, self.ready, self.replaced = [], [], []
        self._directory, self._name, self._numbers, self._hosts = (
            directory,
            name,
            itertools.count(1),
            directory / "hosts",
        )
        self._hosts.touch()
        self._publish()
        run_program(["mount", "--bind", self._hosts, "/etc/hosts"])

    def _publish(self):
        lines = [f"{each.host} {name}\n" for each in reversed(self.running) for name in (each.name, self._name)]
        with self._hosts.open("r+") as file:
            file.write("".join(["127.0.0.1 localhost\n", *lines]).ljust(HOSTS_BYTES, "\n"))

    def start(self, image, count, volumes_of=()):
        """Start instances with empty disks, or with the volumes of these stopped instances."""
        new = [Instance(self._directory, next(self._numbers), image) for _ in range(count)]
        for former, instance in zip(volumes_of, new, strict=False):
            (former.home / "data").rename(instance.home / "data")
            instance.member = former.member
        self.running += new
        self._publish()
        for instance in new:
            instance.boot()
        return new

    def wait_until_ready(self, instances):
        def has_passed(instance):
            instance.process.check_running()
            return instance.has_passed

        for instance in instances:
            wait_until(f"{instance.name} to pass its health check", lambda instance=instance: has_passed(instance))
        self.ready = [each for each in self.running if each in instances or each in self.ready]

    def stop(self, instances, signal=SIGTERM, *, keeps_volumes=False):
        """Send `signal` to all of `instances` at once. When they have ended, delete their volumes, unless they keep them."""
        instances = list(instances)
        self.ready = [each for each in self.ready if each not in instances]
        for instance in instances:
            assert signal == SIGKILL or not instance.is_unhealthy, f"{instance.name} has failed its health check"
            instance.process.send_signal(signal)
        for instance in instances:
            # uvicorn raises the signal again after its shutdown.
            assert instance.process.wait(STOP_TIMEOUT_S) in (0, -signal), instance.process.output()[-3000:]
            self.running.remove(instance)
            self._publish()
            instance.delete()
            if not keeps_volumes:
                shutil.rmtree(instance.home)

    def replace_unhealthy(self):
        """Let every instance be checked often enough to fail. Replace those that do, and note them in `replaced`."""
        for instance, goal in [(each, each.checks + CHECK_RETRIES + 1) for each in self.running]:
            wait_until(f"the checks of {instance.name}", lambda instance=instance, goal=goal: instance.checks >= goal)
        unhealthy = [each for each in self.running if each.is_unhealthy]
        self.replaced += unhealthy
        self.stop(unhealthy, SIGKILL)
        for instance in unhealthy:
            self.start(instance.image, 1)

    def replace_one_at_a_time(self, image, signal=SIGTERM):
        for old in list(self.running):
            self.wait_until_ready(self.start(image, 1))
            self.stop([old], signal)

    def replace_all_at_once(self, image):
        old = list(self.running)
        self.wait_until_ready(self.start(image, len(old)))
        self.stop(old)
