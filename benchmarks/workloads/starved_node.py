"""What a CPU-bound thread in the leader's program costs three embedded nodes, each in a process of its own."""

import logging
import subprocess
import sys
import threading
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from time import perf_counter
from typing import Final

import raftkv
from raftkv.net.loopback import HOST, Ports
from raftkv_bench.polling import wait_for
from raftkv_bench.results import Recorder
from raftkv_bench.workloads.embedded import Native
from raftkv_bench.workloads.shared_dict import ask, per_second

TITLE: Final = "Starved leader"


@contextmanager
def busy_thread() -> Iterator[None]:
    """Run Python code in another thread during the block."""
    done = threading.Event()

    def spin() -> None:
        while not done.is_set():
            pass

    threading.Thread(target=spin, daemon=True).start()
    try:
        yield
    finally:
        done.set()


def measure(directory: Path, recorder: Recorder, *, seconds: float) -> None:
    """Measure the sequential writes of another member before, during and after the leader's starvation."""
    ports = Ports.free(3)
    command = [sys.executable, "-m", __name__, str(directory), *map(str, (seconds, *ports.peer, *ports.client))]
    with ExitStack() as stack:
        members = []
        for number in "012":
            member = subprocess.Popen([*command, number], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
            members.append(stack.enter_context(member))
            stack.callback(member.kill)
        wait_for("a leader", lambda: sum(int(ask(member, "leads")) for member in members) == 1)
        other, _, leader = sorted(members, key=lambda member: ask(member, "leads"))
        with raftkv.connect(f"raftkv://{HOST}:{ports.client[members.index(leader)]}") as client, busy_thread():
            rate = per_second([lambda: client.hset("bench", "key", '"x"')], seconds)
        recorder.figure("writes of a separate client beside a CPU-bound thread", rate, "/s")
        recorder.figure("writes of another member", float(ask(other, "rate")), "/s")
        ask(leader, "starve")
        began = perf_counter()
        recorder.figure("writes of another member, leader starved", float(ask(other, "rate")), "/s")
        wait_for("a leadership transfer", lambda: bool(ask(other, "write")) and not int(ask(leader, "leads")))
        recorder.figure("time until the leadership transfer", perf_counter() - began, "s")
        recorder.figure("writes of another member, after the transfer", float(ask(other, "rate")), "/s")


def _member(directory: str, seconds: str, *numbers: str) -> None:
    """Run a node, and answer the requests on standard input."""
    *ports, number = map(int, numbers)
    logging.getLogger("raftkv").setLevel(logging.ERROR)  # the warnings are expected
    node = Native(number, ports, Path(directory, str(number)))
    with ExitStack() as stack:
        for request in map(str.strip, sys.stdin):
            if request == "starve":
                stack.enter_context(busy_thread())
            if request in ("rate", "write"):
                print(per_second([lambda: node.write("key", "x")], float(seconds) * (request == "rate")), flush=True)
            else:
                print(int(node.leads()), flush=True)


if __name__ == "__main__":
    _member(*sys.argv[1:])
