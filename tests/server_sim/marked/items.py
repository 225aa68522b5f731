"""Stands in for the simulated tests in the suite's process, and has a second process run them."""

import json
import os
import signal
import subprocess
import sys
import tempfile
from contextlib import suppress

import pytest

IN_MEMORY = "/dev/shm" if os.path.isdir("/dev/shm") else None


class _World:
    """The process that runs the simulated tests of the files `paths`. It starts with the first of them."""

    def __init__(self, root, paths):
        self._root, self._paths, self._process = root, paths, None

    def run(self, node_id):
        """Return the report of the test's failure, or an empty string."""
        if self._process is None:
            self._start()
        try:
            with suppress(BrokenPipeError):
                self._process.stdin.write(f"{node_id}\n".encode())
            if reply := self._process.stdout.readline():
                return json.loads(reply)
            self._output.seek(0)
            raise ChildProcessError(f"the simulation has ended:\n{self._output.read()}")
        except BaseException:  # after a timeout, the late reply would answer the next test
            self.stop()
            raise

    def _start(self):
        self._output = tempfile.TemporaryFile("w+")  # noqa: SIM115 # `stop` closes it
        self._directory = tempfile.TemporaryDirectory(prefix="raftkv-sim-", dir=IN_MEMORY)
        environment = {name: value for name, value in os.environ.items() if not name.startswith("PYTEST_")}
        self._process = subprocess.Popen(
            [sys.executable, "-m", __package__, self._directory.name, *self._paths],
            cwd=self._root,
            env=environment | {"PYTHONHASHSEED": "0"},
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=self._output,
            bufsize=0,
            start_new_session=True,
        )

    def stop(self):
        process, self._process = self._process, None
        if process:
            with self._directory, self._output, process, suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)


class _StandIn(pytest.Item):
    world: _World
    test: pytest.Item

    def runtest(self):
        if failure := self.world.run(self.nodeid):
            pytest.fail(failure, pytrace=False)

    def reportinfo(self):
        return self.test.reportinfo()


def replace_simulated(config, items):
    """Replace each of `items` that is marked `simulated`, unless this process has the simulated world."""
    if config.pluginmanager.has_plugin("simulated"):
        return
    marked = {place: item for place, item in enumerate(items) if item.get_closest_marker("simulated")}
    world = _World(config.rootpath, sorted({item.path for item in marked.values()}))
    config.add_cleanup(world.stop)
    for place, item in marked.items():
        stand_in = items[place] = _StandIn.from_parent(item.parent, name=item.name)
        stand_in.world, stand_in.test, stand_in.own_markers = world, item, item.own_markers
