"""A pytest plugin that runs the collected tests against each fault, in forks of the process that collected them.

A survey first runs every test on the unmodified product, and records its time and the lines that it runs. A fault then gets
only the tests that reach it: the nearest and quickest first, until one fails or the time is used.
"""

import difflib
import multiprocessing
import os
import signal
import sys
import time
from contextlib import suppress
from dataclasses import dataclass
from itertools import zip_longest

import pytest
from _pytest.runner import runtestprotocol

from tests.random_mutants.planting import code_objects, plant

TIMEOUTS = (signal.SIGPROF, signal.SIGALRM)


@dataclass(frozen=True)
class Surveyed:
    """A test that passes on the unmodified product: its place in the collection, its CPU time, and the lines it runs."""

    place: int
    seconds: float
    lines: set


def _in_fork(work, *arguments):
    """Return the last value that `work` yields in a forked process, and whether it ran out of time."""

    def run():
        os.setpgid(0, 0)
        for number in TIMEOUTS:
            signal.signal(number, signal.SIG_DFL)
        for value in work(*arguments):
            sender.send(value)

    receiver, sender = multiprocessing.Pipe(duplex=False)
    process = multiprocessing.get_context("fork").Process(target=run)
    process.start()
    sender.close()
    last = None
    try:
        with receiver, suppress(EOFError):
            while True:
                last = receiver.recv()
        process.join(5)
    finally:
        with suppress(ProcessLookupError):  # A test that was cut short may have left processes.
            os.killpg(process.pid, signal.SIGKILL)
        process.join()
    return last, -process.exitcode in TIMEOUTS


def _passes(item, following):
    return not any(report.failed for report in runtestprotocol(item, log=False, nextitem=following))


def _say(*lines):
    sys.stdout.write("\n    ".join(lines) + "\n")
    sys.stdout.flush()


class Trials:
    """Prints each fault's verdict, and keeps the faults that no test caught in `survivors`.

    Args:
        functions: The result of `load_functions`.
        seconds: The CPU time of the tests that one fault gets, as the survey measured it.
    """

    def __init__(self, faults, functions, seconds):
        self._faults, self._functions, self._seconds = faults, functions, seconds
        self.survivors = []

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtestloop(self, session):
        if session.testsfailed:
            raise session.Interrupted("the tests cannot be collected")
        tests, _ = _in_fork(self._survey, session.items)
        if not isinstance(tests, list):
            pytest.exit(f"{tests} fails without a fault")
        for fault in self._faults:
            self._try(fault, self._tests_for(fault, tests, session), session.items)
        return True

    def _survey(self, items):
        lines, paths, monitoring = set(), {}, sys.monitoring

        def record(code, line):
            lines.add((paths[code.co_filename], line))
            return monitoring.DISABLE

        monitoring.use_tool_id(monitoring.COVERAGE_ID, __name__)
        monitoring.register_callback(monitoring.COVERAGE_ID, monitoring.events.LINE, record)
        for path, functions in self._functions.items():
            for code in (code for function in functions for code in code_objects(function.__code__)):
                paths[code.co_filename] = str(path)
                monitoring.set_local_events(monitoring.COVERAGE_ID, code, monitoring.events.LINE)
        tests = []
        for place, (item, following) in enumerate(zip_longest(items, items[1:])):
            yield item.nodeid
            lines.clear()
            monitoring.restart_events()
            begin = time.process_time()
            if not _passes(item, following):
                return
            tests.append(Surveyed(place, time.process_time() - begin, set(lines)))
        yield tests

    def _tests_for(self, fault, tests, session):
        """Return the tests that reach `fault` and fit in its time."""

        def order(test):
            nodeid = session.items[test.place].nodeid
            return not nodeid.startswith(session.config.args[0]), test.seconds

        lines = {(str(fault.path), line) for line in fault.lines}
        chosen, left = [], self._seconds
        for test in sorted((test for test in tests if not lines.isdisjoint(test.lines)), key=order):
            if test.seconds <= left:
                chosen.append(test)
                left -= test.seconds
        return chosen

    def _run(self, fault, source, tests, items):
        """Yield the name of each test before it runs, and an empty name if all pass."""
        plant(self._functions[fault.path], fault.function, source)
        for test, following in zip_longest(tests, tests[1:]):
            yield items[test.place].nodeid
            signal.setitimer(signal.ITIMER_PROF, 2 + 5 * test.seconds)
            signal.setitimer(signal.ITIMER_REAL, 20 + 10 * test.seconds)
            if not _passes(items[test.place], following and items[following.place]):
                return
        yield ""

    def _try(self, fault, tests, items):
        source = fault.source()
        catcher, timed_out = _in_fork(self._run, fault, source, tests, items)
        if catcher is None:
            pytest.exit(f"the fault {fault.name} cannot be planted")
        where = f"{fault.name} {fault.path}:{fault.lines[-1]} {fault.function}"
        if catcher:
            _say(f"{where}: {'times out in' if timed_out else 'caught by'} {catcher}")
            return
        self.survivors.append(fault)
        changes = list(difflib.unified_diff(fault.module.code.splitlines(), source.splitlines(), n=0))[3:]
        _say(f"{where}: SURVIVES {len(tests)} tests", *changes)
