"""A cluster as the manual deploys it: from `raftkv init`, with TLS and a password, and HAProxy in front of it."""

import json
import re
import shutil
import ssl
import sys
import tomllib
from contextlib import closing
from dataclasses import dataclass, replace
from http.client import HTTPSConnection
from pathlib import Path
from urllib.parse import quote

import pytest

import raftkv
from raftkv.net.loopback import HOST, Ports
from tests.compat.nodes import free_address
from tests.compat.release import ROOT
from tests.drills.process import Process
from tests.ports import free_base
from tests.waiting import DEADLINE_SECONDS, run_program, wait_until

NODE = ("-m", "raftkv", "node", "--stop-at-end-of-input", "--config")
INITIAL_MEMBERS = ("n1", "n2", "n3")
NAMES = (*INITIAL_MEMBERS, "n4", "n5")
WORKER, WORKER_PASSWORD = "jobs", "the-workers-password"
WORKER_RULES = "~* &* +@read +@write +@pubsub +@transaction +@scripting +select +ping +time +info +client|setname"
"""What the job queues need for their data. It does not include CLIENT SETINFO."""


@dataclass(frozen=True)
class Access:
    """What a program is given. One that takes a single address uses `port`; the others use `node_ports`."""

    port: int
    node_ports: list[int]
    password: str
    ca: Path
    user: str = ""

    def for_workers(self):
        return replace(self, user=WORKER, password=WORKER_PASSWORD)

    def redis_url(self, database=0):
        return f"rediss://{self.user}:{quote(self.password, safe='')}@{HOST}:{self.port}/{database}"

    def python_url(self, database=0):
        return f"{self.redis_url(database)}?ssl_cert_reqs=required&ssl_ca_certs={self.ca}"

    @property
    def raftkv_url(self):
        nodes = ",".join(f"{HOST}:{port}" for port in self.node_ports)
        return f"raftkvs://{self.user or 'default'}:{quote(self.password, safe='')}@{nodes}?tls_ca={self.ca}"


class Deployment:
    """The files and processes of a cluster. `stack` ends the processes."""

    def __init__(self, directory, stack):
        self.directory, self.prod, self._stack = directory, directory / "prod", stack
        self.ports = dict(zip(NAMES, Ports.from_base(free_base(), len(NAMES)).client, strict=True))
        self.nodes = {}
        self.program = NODE
        """The arguments of Python that run a node, without the path of its settings."""
        self.settings = {"request_timeout_ms": "300s", "emulate_redis": "7.4"}
        """Added to a node's settings at each start. The guide asks for these for job queues and caches."""
        self._initial_settings = {}
        self.run("init", self.prod, *(f"--node={name}={HOST}:{self.ports[name]}" for name in INITIAL_MEMBERS))

    def run(self, *arguments, check=True):
        """Run the `raftkv` command, and return its output."""
        return run_program([sys.executable, "-m", "raftkv", *arguments], check=check, input="").stdout

    def operate(self, *arguments, check=True):
        """Run a `raftkv` command that connects to the cluster."""
        servers = ",".join(f"{HOST}:{self.ports[name]}" for name in self.running())
        return self.run(*arguments, "--config", self.prod / "client.toml", "--server", servers, check=check)

    def status(self):
        return json.loads(self.operate("status", "--json"))

    def running(self):
        return [name for name, node in self.nodes.items() if node.poll() is None]

    def followers_then_leader(self):
        leader = wait_until("a leader", lambda: self.status()["leader"])
        return sorted(self.running(), key=lambda name: name == leader)

    def create_cluster(self, release=None):
        for name in INITIAL_MEMBERS:
            self.start(name, release)
        self.run("bootstrap", "--config", self.prod / "operator.toml")
        for name in INITIAL_MEMBERS:
            self.wait_until_ready(name)
        self.settings["initial_cluster_state"] = "existing"
        with raftkv.connect(self.access(self.ports["n1"]).raftkv_url, timeout=DEADLINE_SECONDS) as client:
            client.execute("ACL", "SETUSER", WORKER, "on", f">{WORKER_PASSWORD}", *WORKER_RULES.split())

    def start(self, name, release=None, **settings):
        """Start a node, from the source of `release` if one is given."""
        path = self.prod / name / "raftkv.toml"
        initial = self._initial_settings.setdefault(name, path.read_text())
        inherited = tomllib.loads(initial)  # `raftkv init` gives a joining node the settings of the others
        settings = self.settings | settings
        added = [f"{key} = {json.dumps(value)}\n" for key, value in settings.items() if key not in inherited]
        path.write_text("".join(added) + initial)
        source = release.options() if release else {}
        node = Process([sys.executable, *self.program, path], self.directory / f"{name}.log", is_server=True, **source)
        self.nodes[name] = self._stack.enter_context(node)

    def stop(self, name):
        """Stop a node as the upgrade guide says."""
        self.nodes[name].stop()

    def wait_until_ready(self, name):
        context = ssl.create_default_context(cafile=self.prod / "ca.crt")

        def is_ready():
            self.nodes[name].check_running()
            admin = HTTPSConnection(HOST, self.ports[name] + 200, timeout=DEADLINE_SECONDS, context=context)
            try:
                with closing(admin):
                    admin.request("GET", "/readyz")
                    return admin.getresponse().status == 200
            except OSError:
                return False

        wait_until(f"{name} to be ready", is_ready)

    def access(self, port):
        """Return the current credentials, for programs that connect to `port`."""
        password = (self.prod / "password").read_text().strip()
        return Access(port, [self.ports[name] for name in INITIAL_MEMBERS], password, self.prod / "ca.crt")

    def start_balancer(self, names=INITIAL_MEMBERS):
        """Run the published HAProxy configuration with the addresses of the nodes `names`, and return its port."""
        if not shutil.which("haproxy"):
            pytest.skip("haproxy is not installed")
        address = free_address()
        port = int(address.rpartition(":")[2])
        text = (ROOT / "deploy/haproxy/haproxy.cfg").read_text()
        text = re.sub(r"(?m)^ +server .*\n", "", re.sub(r"bind \S+", f"bind {address}", text))
        text = re.sub(r"ca-file \S+", f"ca-file {self.prod / 'ca.crt'}", text)
        for name in names:
            text += f"    server {name} {HOST}:{self.ports[name]} check port {self.ports[name] + 200}\n"
        path = self.directory / f"haproxy-{port}.cfg"
        path.write_text(text)
        self._stack.enter_context(Process(["haproxy", "-db", "-f", path], path.with_suffix(".log"), is_server=True))
        return port
