"""The nodes that the deployment files describe, and network namespaces to run them in, which need root."""

import json
import os
import re
import shlex
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

DEPLOY = Path(__file__).parents[2] / "deploy"
DOCKERFILE = (DEPLOY / "Dockerfile").read_text()
UNIT = (DEPLOY / "systemd/raftkv.service").read_text()
ENTRYPOINT, CMD = (json.loads(re.search(rf"(?m)^{name} (.*)", DOCKERFILE)[1]) for name in ("ENTRYPOINT", "CMD"))
USER = re.search(r"(?m)^USER (\d+)", DOCKERFILE)[1]
PATH = f"{os.environ['PATH']}{os.pathsep}{Path(sys.executable).parent}"
PROBE = (
    "import ssl, sys, urllib.request as web; "
    "web.build_opener(web.ProxyHandler({}), web.HTTPSHandler(context=ssl._create_unverified_context())).open(sys.argv[1])"
)


def documents(name):
    return list(pytest.importorskip("yaml").safe_load_all((DEPLOY / name).read_text()))


def compose_nodes():
    """Return each node's name, host name, command, environment, settings directory and health check."""
    nodes = []
    for name, service in documents("compose.yaml")[0]["services"].items():
        check = [sys.executable if word == "python" else word for word in service["healthcheck"]["test"][1:]]
        variables = {key: re.sub(r"\$\{\w+:-(\w+)\}", r"\1", value) for key, value in service["environment"].items()}
        nodes.append((name, name, ENTRYPOINT + CMD, variables, "etc/raftkv", check))
    return nodes


def kubernetes_nodes():
    """Like `compose_nodes`, for the pods in the namespace `default`."""
    spec = documents("kubernetes/raftkv.yaml")[-1]["spec"]
    [container] = spec["template"]["spec"]["containers"]
    probe = container["readinessProbe"]["httpGet"]
    [port] = [each["containerPort"] for each in container["ports"] if each["name"] == probe["port"]]
    check = [sys.executable, "-c", PROBE, f"{probe['scheme']}://127.0.0.1:{port}{probe['path']}"]
    nodes = []
    for name in (f"raftkv-{number}" for number in range(spec["replicas"])):
        args = [arg.replace("$(POD_NAME)", name).replace("$(POD_NAMESPACE)", "default") for arg in container["args"]]
        host = f"{name}.{spec['serviceName']}.default.svc"
        nodes.append((name, host, ENTRYPOINT + args, {}, f"etc/raftkv/{name}", check))
    return nodes


NEEDS_NAMESPACES = pytest.mark.skipif(
    sys.platform != "linux" or os.geteuid() != 0 or not shutil.which("ip"), reason="needs root and iproute2"
)


def systemd_nodes():
    """Like `compose_nodes`, for the unit on three machines."""
    command = shlex.split(re.search(r"(?m)^ExecStart=/opt/raftkv/bin/(.*)", UNIT)[1])
    check = ["raftkv", "health", "--config", "/etc/raftkv/raftkv.toml", "--server"]
    hosts = {f"n{number}": f"10.0.0.{number}" for number in (1, 2, 3)}
    return [(name, host, command, {}, "etc/raftkv", [*check, f"{host}:7001"]) for name, host in hosts.items()]


def install(directory, names, hosts, settings):
    """Give each machine its directory from `raftkv init`, and an empty volume."""
    directory.chmod(0o755)
    nodes = [f"--node={name}={host}" for name, host in zip(names, hosts, strict=True)]
    subprocess.run([sys.executable, "-m", "raftkv", "init", directory / "prod", *nodes], check=True)
    for number, name in enumerate(names):
        root = directory / str(number)
        shutil.copytree(directory / "prod" / name, root / settings[number])
        (root / "var/lib/raftkv").mkdir(parents=True)
        subprocess.run(["chown", "-R", f"{USER}:{USER}", root], check=True)


class Machines:
    """Three network namespaces on a bridge in a fourth. Each has a directory that stands for its file system."""

    def __init__(self, stack, directory, hosts):
        self._stack, self._directory, self._hosts = stack, directory, hosts
        self._names = [f"raftkv-test-{os.getpid()}-{number}" for number in range(4)]
        for name in self._names:
            subprocess.run(["ip", "netns", "add", name], check=True)
            stack.callback(subprocess.run, ["ip", "netns", "delete", name], check=False)
        self._ip(3, "link add hub up type bridge")
        self._addresses = {}
        for number in range(3):
            self._ip(3, f"link add port{number} up master hub type veth peer name eth0 netns {self._names[number]}")
            self._ip(number, "link set lo up", "link set eth0 up")
            self.set_address(number, f"10.0.0.{number + 1}")

    def _ip(self, number, *commands):
        for command in commands:
            subprocess.run(["ip", "-n", self._names[number], *command.split()], check=True)

    def set_address(self, number, address):
        self._ip(number, "address flush dev eth0", f"address add {address}/24 dev eth0")
        self._addresses[self._hosts[number]] = address
        lines = [f"{address} {host}\n" for host, address in self._addresses.items()]
        (self._directory / "hosts").write_text("127.0.0.1 localhost\n" + "".join(lines))

    def start(self, number, command, environment=()):
        root = self._directory / str(number)
        script = 'mount --bind "$0" /etc/hosts && exec "$@"'
        inside = ["ip", "netns", "exec", self._names[number], "sh", "-c", script, self._directory / "hosts"]
        as_user = ["setpriv", f"--reuid={USER}", f"--regid={USER}", "--clear-groups", "--no-new-privs"]
        command = [re.sub(r"/(etc|var/lib)/raftkv|/(backups|tmp)/monday", rf"{root}\g<0>", word) for word in command]
        process = subprocess.Popen(
            inside + as_user + command, env={"PATH": PATH, **dict(environment)}, cwd=root / "var/lib/raftkv"
        )
        self._stack.enter_context(process)
        self._stack.callback(process.kill)
        return process
