"""Where the machines are: all on loopback, or each in a network namespace with an address of its own.

Off loopback, nodes listen longer and dial less often, and a dial to a machine that is down gets no answer.
"""

import os
import subprocess
import sys
from itertools import count

from raftkv_cli.devcluster.processes import HOST

ISOLATED = ["unshare", "--map-root-user", "--net", "--mount"]
_INSIDE = "OPERATOR_IS_ISOLATED"
_HUB = (
    "mount -t tmpfs tmpfs /run",  # for the names of the namespaces, which then end with this process
    "ip link set lo up",
    "ip link add hub up type bridge",
    "ip address add 10.77.0.1/16 dev hub",
)
_numbers = count(1)


def isolate():
    """Run this program again in new namespaces, which have no route to other machines, and create a bridge there."""
    if not os.environ.get(_INSIDE):
        variables = {_INSIDE: "1", "PATH": f"{os.environ['PATH']}{os.pathsep}/usr/sbin"}
        os.execvpe(ISOLATED[0], [*ISOLATED, sys.executable, *sys.orig_argv[1:]], os.environ | variables)
    for line in _HUB:
        subprocess.run(line.split(), check=True)


class Loopback:
    """A machine that shares the loopback interface with all others."""

    address, namespace = HOST, None

    def __init__(self, shell):
        pass

    def set_connected(self, is_connected):
        """Do nothing: the interface is always up."""

    def close(self):
        pass


class Namespace:
    """A machine that is connected to the bridge of `isolate`."""

    def __init__(self, shell):
        number = next(_numbers)
        self.address, self.namespace = f"10.77.{1 + number // 250}.{1 + number % 250}", f"machine{number}"
        self._shell, self._is_connected = shell, True
        name = self.namespace
        self._ip(f"netns add {name}")
        self._ip(f"link add {name} up master hub type veth peer name eth0 netns {name}")
        for command in ("link set lo up", f"address add {self.address}/16 dev eth0", "link set eth0 up"):
            self._ip(f"-n {name} {command}")

    def set_connected(self, is_connected):
        """While the machine is disconnected, its packets vanish in both directions."""
        if is_connected != self._is_connected:
            self._is_connected = is_connected
            self._ip(f"link set {self.namespace} {'master hub' if is_connected else 'nomaster'}")

    def close(self):
        self._ip(f"netns delete {self.namespace}")

    def _ip(self, command):
        self._shell.record(f"ip {command}")
        subprocess.run(["ip", *command.split()], check=True)
