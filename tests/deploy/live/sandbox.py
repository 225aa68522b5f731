"""Runs shell commands and servers in a scratch directory."""

import subprocess
import sys
import time
from pathlib import Path

from raftkv.support.polling import poll

ROOT = Path(__file__).parents[3]
STAND_INS = Path(__file__).with_name("stand_ins.sh")
HOST = "10.77.0.1"
"""The sandbox's address on the bridge `hub`."""


def until(what, probe, timeout_s=240):
    """Return the first truthy result of `probe`."""
    found = poll(probe, timeout_s, 1)
    assert found, f"timed out waiting for {what}"
    return found


class Sandbox:
    """A directory with a copy of deploy/. `stack` ends what is started in it."""

    def __init__(self, stack, directory):
        self.stack, self.directory = stack, directory

    def run(self, script):
        """Run a script, which must succeed, and show it and its output."""
        sys.stderr.write(f"\n{time.strftime('%T')} $ {script.strip()}\n")
        subprocess.run(self._bash(script), cwd=self.directory, stdin=subprocess.DEVNULL, check=True, timeout=600)

    def output(self, script):
        """Return what a script prints, even if it fails."""
        done = subprocess.run(self._bash(script), cwd=self.directory, capture_output=True, text=True, check=False)
        return done.stdout.strip()

    def serve(self, name, script):
        """Start a server, whose output goes to NAME.log."""
        with (self.directory / f"{name}.log").open("a") as log:
            process = subprocess.Popen(
                self._bash(script), cwd=self.directory, stdin=subprocess.DEVNULL, stdout=log, stderr=log
            )
        self.stack.enter_context(process)
        self.stack.callback(process.kill)
        return process

    def connect(self, name, address):
        """Create the network namespace `name`, with `address` on the bridge."""
        self.output(f"""
            ip netns add {name}; ip link add {name} master hub up type veth peer eth0 netns {name}
            ip -n {name} address add {address}{"/64 nodad" if ":" in address else "/24"} dev eth0
            ip -n {name} link set eth0 up; ip -n {name} link set lo up
        """)

    @staticmethod
    def _bash(script):
        return ["bash", "-c", f". {STAND_INS}\n{script}"]
