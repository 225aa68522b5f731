"""Simulates the processes of a `Cluster`. Each runs `raftkv node` with its real command line, and logs to its file."""

import signal
import subprocess
from itertools import count
from pathlib import Path

from msgspec.structs import replace

from raftkv.errors import RaftkvError
from raftkv.server.process import main as process_main
from raftkv.server.server import Server
from raftkv.support.events import event_logger
from raftkv_cli.devcluster.processes import NodeProcess
from raftkv_cli.main import main
from tests.e2e import cluster
from tests.server_sim import log
from tests.server_sim.world import tcp
from tests.server_sim.world.disks import copy_directory
from tests.server_sim.world.event_loop import EventLoop
from tests.server_sim.world.scheduler import Fiber, Process, Waiters, current_process

_numbers = count(1)


class _Child(Process):
    """The part of `subprocess.Popen` that `NodeProcess` uses."""

    def __init__(self, nodes, name):
        super().__init__(name, current_process().machine)
        self.pid, self._nodes, self._output = next(_numbers), nodes, nodes.log_path(name)
        self._code, self._waiters, self._stop = None, Waiters(), None
        self._output.parent.mkdir(parents=True, exist_ok=True)
        command = nodes.spec(name).command(nodes.specs)
        self._arguments = command[command.index("node") :]
        Fiber(self, self._main)

    def _main(self):
        try:
            main(self._arguments, "raftkv")
        except SystemExit as end:
            self._end(end.code or 0)

    def serve(self, settings):
        server, loop = Server(settings), EventLoop()
        self._stop = lambda: loop.call_soon_threadsafe(server.stop_at_signal)
        try:
            return loop.run_until_complete(server.serve())
        except (RaftkvError, OSError) as error:
            event_logger().error("node_cannot_run", kind=type(error).__name__, reason=str(error))
            return 1

    def on_event(self, name, fields):
        with self._output.open("a") as output:
            output.write(f"{log.lines[-1]}\n")

    def _end(self, code):
        self._code, self.is_alive = code, False
        tcp.end_process(self, closes=True)
        if code:
            self._leave_open_files()
        self._waiters.wake()

    def _leave_open_files(self):
        """Give the node a copy of its directory. RocksDB stays open in the old one, as closing would flush it."""
        specs, spec = self._nodes.specs, self._nodes.spec(self.name)
        if (directory := Path(spec.data_dir)).exists():
            copy_directory(directory, copy := directory.with_suffix(f".{self.pid}"), is_snapshot=True)
            specs[specs.index(spec)] = replace(spec, data_dir=str(copy))

    def poll(self):
        return self._code

    def wait(self, timeout_s):
        if not self._waiters.wait_for(lambda: not self.is_alive, timeout_s):
            raise subprocess.TimeoutExpired(self._arguments, timeout_s)
        return self._code

    def send_signal(self, number):
        if not self.is_alive or number == signal.SIGCONT:
            return
        if number == signal.SIGKILL:
            self._end(-number)
        elif number == signal.SIGTERM and self._stop:
            self._stop()
        else:
            raise ValueError(f"{number!r} is not simulated here")

    def kill(self):
        self.send_signal(signal.SIGKILL)


class _SimulatedNode(NodeProcess):
    def __init__(self, nodes, name):
        self.spec = nodes.spec(name)
        self.spec.allow_creation(nodes.specs)
        self._process = _Child(nodes, name)


def _start_node(nodes, name):
    log.capture_events()
    nodes.running[name] = _SimulatedNode(nodes, name)
    return nodes.running[name]


def install():
    cluster.start_node = _start_node
    process_main.run = lambda settings: current_process().serve(settings)
