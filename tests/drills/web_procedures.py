"""The procedures of the migration guide, as a program that `test_web_program` runs in its namespaces."""

import json
import os
import shutil
import signal
import subprocess
import sys
from contextlib import suppress
from pathlib import Path
from urllib.request import ProxyHandler, Request, build_opener

from raftkv.objects.syncobj.passwords import PASSWORD_FILE
from tests.drills.process import Process
from tests.waiting import DEADLINE_SECONDS, run_program, wait_until

LAUNCHER = [sys.executable, "-m", "raftkv.objects.syncobj"]
NUMBERS = (1, 2, 3)
RELOADS = 3
"""The machine on which uvicorn serves from a new interpreter."""


class Machine:
    """A network namespace on the bridge, with a directory that has the program and the password."""

    def __init__(self, directory, number):
        self.number, self.host, self.home = number, f"10.0.0.{number}", directory / f"machine{number}"
        self.log = directory / f"machine{number}.log"
        self.install()
        self._holder = subprocess.Popen(["unshare", "--net", "cat"], stdin=subprocess.PIPE)
        namespace = f"/proc/{self._holder.pid}/ns/net"
        wait_until("the namespace", lambda: os.readlink(namespace) != os.readlink("/proc/self/ns/net"))
        self.inside = ["nsenter", f"--net={namespace}"]
        run_program(f"ip link add cable{number} type veth peer name eth0 netns {self._holder.pid}".split())
        self.plug("up")
        for command in "link set lo up", f"address add {self.host}/24 dev eth0", "link set eth0 up":
            run_program([*self.inside, "ip", *command.split()])
        nodes = [f"10.0.0.{one}:4321" for one in sorted(NUMBERS, key=lambda one: one != number)]
        self.environment = os.environ | {"NODES": " ".join(nodes)}
        self.launcher = [sys.executable]

    def install(self):
        self.home.mkdir()
        shutil.copy(Path(__file__).parent / "programs/guestbook.py", self.home)
        (self.home / "password").write_text("a password for the drill\n")

    def plug(self, state):
        run_program(["ip", "link", "set", f"cable{self.number}", "master", "lan", state])

    def start(self, **variables):
        server = ["-m", "uvicorn", "--factory", "guestbook:create_app", "--host", self.host, "--lifespan", "off"]
        command = [*self.inside, *self.launcher, *server, *(["--reload"] if self.number == RELOADS else [])]
        self.process = Process(command, self.log, is_server=True, cwd=self.home, env=self.environment | variables)

    def stop(self):
        self.process.terminate()
        self.process.wait(DEADLINE_SECONDS)

    def request(self, method="GET", path=""):
        request = Request(f"http://{self.host}:8000/{path}", method=method)
        with build_opener(ProxyHandler({})).open(request, timeout=DEADLINE_SECONDS) as reply:
            return json.load(reply)

    def wait_for(self, **wanted):
        def shows_it():
            self.process.check_running()
            with suppress(OSError):
                return wanted.items() <= self.request().items()
            return False

        wait_until(f"{self.host} to show {wanted}", shows_it)


class Site:
    def __init__(self, directory):
        self.machines = [Machine(directory, number) for number in NUMBERS]
        self.names = []

    def check(self, machines):
        """Write through each of `machines`, and wait until each has all acknowledged names, once and in order."""
        for machine in machines:
            machine.wait_for(ready=True)
            self.names.append(f"guest{len(self.names)}")
            machine.request("POST", self.names[-1])
        for machine in machines:
            machine.wait_for(names=self.names)


def start_on_pysyncobj(site):
    for machine in site.machines:
        machine.start()
    site.check(site.machines)


def move_in(site):
    """One node first gets files on PySyncObj, so that there is something to import. The first start lacks a password."""
    first, *others = site.machines
    first.stop()
    first.start(FILES="old")
    first.wait_for(names=site.names)
    for machine in site.machines:
        machine.stop()
        machine.launcher = LAUNCHER
    first.start()
    assert first.process.wait(DEADLINE_SECONDS)
    assert PASSWORD_FILE in first.process.output()

    for machine in site.machines:
        machine.environment[PASSWORD_FILE] = "password"
    for machine in others:
        machine.start()
    files = [f"--{kind}=old.{kind}" for kind in ("journal", "dump") if (first.home / f"old.{kind}").exists()]
    command = [*LAUNCHER, "raftkv", "import", "pysyncobj", "--factory", "guestbook:Guestbook", *files]
    run_program([*first.inside, *command], cwd=first.home, env=first.environment)
    first.start()
    for machine in site.machines:
        machine.wait_for(revision="raftkv")
    site.check(site.machines)


def gain_a_journal(site):
    """Each node is stopped as soon as the one before it is ready. Then all stop together, which needs the files."""
    for machine in site.machines:
        machine.stop()
        machine.environment["FILES"] = "book"
        machine.start()
        machine.wait_for(ready=True)
    site.check(site.machines)
    for machine in site.machines:
        machine.stop()
    for machine in site.machines:
        machine.start()
    site.check(site.machines)


def lose_a_machine(site):
    """The leader's machine vanishes. Its replacement has an empty disk, and must count when the next one stops."""
    lost = wait_until("a leader", lambda: next((one for one in site.machines if one.request()["leads"]), None))
    lost.plug("down")
    os.killpg(lost.process.pid, signal.SIGKILL)
    lost.process.wait(DEADLINE_SECONDS)
    survivors = [one for one in site.machines if one is not lost]
    site.check(survivors)

    shutil.rmtree(lost.home)
    lost.install()
    lost.plug("up")
    lost.start()
    lost.wait_for(ready=True)
    survivors[0].stop()
    site.check([lost, survivors[1]])


def main(directory):
    site = Site(Path(directory))
    for procedure in start_on_pysyncobj, move_in, gain_a_journal, lose_a_machine:
        sys.stderr.write(f"{procedure.__name__}\n")
        procedure(site)


if __name__ == "__main__":
    main(*sys.argv[1:])
