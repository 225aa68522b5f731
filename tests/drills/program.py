"""What the programs of a drill share, and the verdict on them."""

import os
import re
import subprocess
import threading
import traceback
from contextlib import ExitStack, contextmanager
from pathlib import Path

import redis
from kombu.exceptions import OperationalError

from tests.compat.release import ROOT
from tests.drills.process import Process
from tests.waiting import DEADLINE_SECONDS, wait_until

PROGRAMS = Path(__file__).with_name("programs")
PAUSE_SECONDS = 0.1

# Without `^`, the search is quadratic in a line's length, and holds the GIL while the programs' threads need it.
_ERROR_REPLY = re.compile(
    r"^.*(?:ResponseError|ReplyError|ClusterDownError|ExecAbortError|CLUSTERDOWN|UNCERTAIN).*", re.MULTILINE
)


def is_lost_connection(error):
    """Return whether a kill of the program's node causes this kind of error too."""
    if isinstance(error, OperationalError):
        return is_lost_connection(error.__cause__)
    return type(error) in (ConnectionError, redis.ConnectionError, redis.sentinel.MasterNotFoundError)


class Program:
    """Repeats `step` in a thread, and may have processes. A subclass connects in `open`."""

    def __init__(self, access, directory):
        self.name = type(self).__name__
        self.access, self.directory = access, directory
        self.stack = ExitStack()
        self.acknowledged = []
        """The numbers of the steps that succeeded."""
        self.is_stepping = False
        self._errors, self._processes = [], []
        self._stopping = threading.Event()
        self._thread = threading.Thread(target=self._run, daemon=True)

    def open(self):
        raise NotImplementedError

    def step(self, number):
        """Do one piece of work, and check what can be checked at once."""
        raise NotImplementedError

    def is_due(self):
        return True

    def expect_progress(self):
        """Return a function that says whether work has been completed that began after this call."""
        goal = len(self.acknowledged) + 2
        return lambda: len(self.acknowledged) >= goal

    def lost(self):
        """Return the acknowledged steps whose effect is missing, unless `step` checks that."""
        return set()

    def spawn(self, *command, stdout=None, **variables):
        environment = os.environ | {"PYTHONPATH": str(ROOT), "NODE_EXTRA_CA_CERTS": str(self.access.ca)} | variables
        streams = {"stdout": stdout} if stdout else {}
        process = Process(command, self.directory / f"{self.name}.log", env=environment, **streams)
        self._processes.append(self.stack.enter_context(process))
        return process

    def spawn_javascript(self, *arguments):
        """Run a program of `programs/steps.js`, and return a function that has it take a step."""
        process = self.spawn("node", PROGRAMS / "steps.js", *arguments, stdout=subprocess.PIPE)

        def step(number):
            process.stdin.write(f"{number}\n")
            process.stdin.flush()
            outcome = process.stdout.readline().strip()
            if outcome.startswith(("MaxRetriesPerRequestError", "AbortError")):
                raise ConnectionError(outcome)
            assert outcome == "ok", outcome

        return step

    def start(self):
        self.open()
        self._thread.start()
        self.stack.callback(self.stop)

    def stop(self):
        self._stopping.set()
        self._thread.join(DEADLINE_SECONDS)

    def _run(self):
        number = 0
        while not self._stopping.wait(PAUSE_SECONDS):
            if not self.is_due():
                continue
            number += 1
            self.is_stepping = True
            try:
                self.step(number)
                self.acknowledged.append(number)
            except Exception as error:
                if not is_lost_connection(error):
                    self._errors.append(repr(error))
                    traceback.print_exc()
            self.is_stepping = False

    def problems(self):
        found = set(self._errors)
        for process in self._processes:
            found.update(_ERROR_REPLY.findall(process.output()))
            if process.poll() is not None:
                found.add(f"exited with {process.returncode}; see {process.log}")
        return [f"{self.name}: {problem}" for problem in sorted(found)]


@contextmanager
def running(kinds, access, directory, started=None):
    """Run a program of each kind, and check them at the end. Yield a function that waits until all have made progress.

    The programs are added to the list `started`, if one is given.
    """
    directory.mkdir()
    programs = [kind(access, directory) for kind in kinds]
    if started is not None:
        started += programs

    def check():
        problems = [problem for program in programs for problem in program.problems()]
        assert not problems, "\n".join(problems)

    def wait_for_progress():
        probes = {program.name: program.expect_progress() for program in programs}
        for name, probe in probes.items():
            wait_until(f"{name} to make progress", lambda probe=probe: check() or probe())

    with ExitStack() as stack:
        for program in programs:
            stack.enter_context(program.stack)
            program.start()
        wait_for_progress()
        yield wait_for_progress
        wait_for_progress()
        for program in programs:
            program.stop()
        for program in programs:
            wait_until(f"{program.name} to have all acknowledged work", lambda program=program: not program.lost())
        check()
