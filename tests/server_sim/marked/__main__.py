"""Collects the files that its arguments name after a directory, and runs each test whose id arrives on standard input.

It answers with a line of JSON: the report of the failure, or an empty string. All tests get the same seed.
"""

import gc
import json
import os
import resource
import shutil
import sys
import traceback
from pathlib import Path

import pytest

from tests.server_sim.runs import CPU_LIMIT_S
from tests.server_sim.world import installation, leaks
from tests.server_sim.world.event_loop import EventLoop
from tests.server_sim.world.network import NETWORK
from tests.server_sim.world.scheduler import SCHEDULER, Process

SEED = 1


class Plugin:
    def __init__(self, directory, requests, replies):
        self._directory, self._requests, self._replies, self._failures = directory, requests, replies, []

    def pytest_configure(self, config):
        config.pluginmanager.register(object(), "simulated")

    def pytest_runtestloop(self, session):
        items = {item.nodeid: item for item in session.items}
        gc.freeze()
        for line in self._requests:
            self._directory.mkdir()
            status = os.waitpid(self._fork(items[line.rstrip("\n")]), 0)[1]
            report = self._directory / "report"
            failure = report.read_text() if report.exists() else f"the test's process has ended with status {status}"
            shutil.rmtree(self._directory)
            self._replies.write(f"{json.dumps(failure)}\n")
            self._replies.flush()
        return True

    def pytest_runtest_logreport(self, report):
        if not report.passed:
            self._failures += [report.longreprtext, *(f"--- {title}\n{text}" for title, text in report.sections)]

    def _fork(self, item):
        if child := os.fork():
            return child
        try:
            self._run(item)
        except BaseException:
            self._failures.append(traceback.format_exc())
        finally:
            try:
                (self._directory / "report").write_text("\n".join([*leaks.found, *self._failures]))
            finally:
                os._exit(0)

    def _run(self, item):
        gc.disable()  # the moment of a collection depends on what the process has done before
        resource.setrlimit(resource.RLIMIT_CPU, (CPU_LIMIT_S, CPU_LIMIT_S))
        installation.begin_run(SEED, self._directory)
        leaks.forbid_real_resources()
        process = Process("test", NETWORK.add_machine("127.0.0.1"))
        SCHEDULER.run(process, lambda: item.ihook.pytest_runtest_protocol(item=item, nextitem=None))


def main(root, *paths):
    directory = Path(root, "run")
    plugin = Plugin(directory, open(os.dup(0)), open(os.dup(1), "w"))  # noqa: SIM115 # until the process ends
    os.dup2(2, 1)
    installation.install()

    from raftkv.server.runtime import event_loop
    from tests.server_sim.marked import processes

    event_loop.new_event_loop = EventLoop
    processes.install()
    options = [
        "--disable-plugin-autoload",
        "--tb=short",
        "-p",
        "no:cacheprovider",
        "-o",
        "addopts=--import-mode=importlib",
    ]
    return pytest.main([*options, f"--basetemp={directory / 'tmp'}", *paths], plugins=[plugin])


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
