"""`python -m tests.budget`: runs the schedule in several lanes, each with its own pytest process, and reports."""

import os
import shlex
import subprocess
import sys
import tempfile
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from multiprocessing import Pipe
from pathlib import Path

import click

from tests.budget.changes import recent_changes
from tests.budget.priorities import Priorities, Program
from tests.budget.schedule import Schedule
from tests.evidence import keep, scratch_directory
from tests.tiers import ROTATION

PROGRAM_TIMEOUT_S = 600
_PYTEST = ["-m", "pytest", "tests", "-q", "-p", "tests.budget.worker", "-p", "no:cacheprovider"]
_OPTIONS = ["-m", "long and not exhaustive", "-o", "console_output_style=classic", "--durations=5"]
_NAMESPACES = ["unshare", "--map-root-user", "--net", "--pid", "--fork", "--mount-proc", "true"]


class Run:
    """One run of a schedule. Its logs and temporary files go into `scratch`."""

    def __init__(self, schedule, scratch, since, pytest_args):
        self._schedule, self._scratch, self._since, self._pytest_args = schedule, scratch, since, pytest_args
        self._lock, self._began = threading.Lock(), time.monotonic()
        self.failures = []

    def lane(self, number):
        """Take work until none may start. Return the output of pytest."""
        ours, theirs = Pipe()
        log = self._scratch / f"pytest-{number}.log"
        own = [f"--requests={theirs.fileno()}", f"--basetemp={self._scratch / str(number)}"]
        command = [sys.executable, *_PYTEST, *_OPTIONS, *own, *self._pytest_args]
        with theirs, log.open("wb") as output:
            worker = subprocess.Popen(
                command, stdin=subprocess.DEVNULL, stdout=output, stderr=output, pass_fds=[theirs.fileno()]
            )
        with worker, ours:
            self._serve(worker, ours)
        if worker.returncode not in (0, 5):  # 5 says that it ran no test
            self.failures.append(f"pytest in lane {number}, with exit code {worker.returncode}")
        return log.read_text(encoding="utf-8", errors="replace")

    def _serve(self, worker, connection):
        while taken := self._take():
            work, slice_s = taken
            began = time.monotonic()
            if isinstance(work.target, Program):
                done, left, verdict = [], 0, self._run_program(work.target)
            else:
                left_s = self._schedule.budget_s - (began - self._began)
                try:
                    done, left, failed = _ask(worker, connection, (work.target, work.done, slice_s, left_s))
                except EOFError, OSError:
                    self.failures.append(f"{work.target}, during which pytest ended")
                    return
                self.failures += dict.fromkeys(failed)
                verdict = f"{len(done)} ran, {left} left" + (f", {len(set(failed))} FAILED" if failed else "")
            with self._lock:
                self._schedule.give_back(work, done, left)
                click.echo(f"{time.monotonic() - began:5.1f} s  {work.target}: {verdict}")
        with suppress(OSError):  # its exit code tells if it has ended early
            connection.send(None)

    def _take(self):
        with self._lock:
            return self._schedule.take(time.monotonic() - self._began)

    def _run_program(self, program):
        if program.needs_namespaces and subprocess.run(_NAMESPACES, capture_output=True, check=False).returncode:
            return "SKIPPED, because it needs permission to create namespaces"
        directory = Path(tempfile.mkdtemp(dir=self._scratch, prefix=""))
        directory.chmod(0o755)
        environment = {name: value for name, value in os.environ.items() if name != "RAFTKV_VECTORS"}
        arguments = [word.replace("$SINCE", self._since) for word in shlex.split(program.arguments)]
        log = directory / "output.log"
        with log.open("wb") as output:
            code = subprocess.call(
                ["timeout", "--foreground", "--kill-after=30", str(PROGRAM_TIMEOUT_S), sys.executable, *arguments],
                env=environment | {"TMPDIR": str(directory)},
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
            )
        if not code:
            return "passed"
        self.failures.append(str(program))
        return f"FAILED with exit code {code}\n{log.read_text(encoding='utf-8', errors='replace')}"


def _ask(worker, connection, request):
    connection.send(request)
    while not connection.poll(1):
        if worker.poll() is not None:  # a process that a test has forked may keep the connection open
            raise EOFError
    return connection.recv()


@click.command()
@click.option("--seconds", type=click.FloatRange(0), required=True, help="Start no test after this time.")
@click.option("--since", default="HEAD", help="Commits after this one count as changes, besides uncommitted edits.")
@click.option("--lanes", type=click.IntRange(1), default=3, help="How many tests run at a time.")
@click.option("--list", "only_list", is_flag=True, help="Print the groups in their order, and run nothing.")
@click.argument("pytest_args", nargs=-1)
def main(seconds, since, lanes, only_list, pytest_args):
    """Run slow tests for a fixed time, those of the newest changes first."""
    root = Path.cwd()
    try:
        changes = recent_changes(root, since)
    except subprocess.CalledProcessError as error:
        raise click.ClickException(f"cannot compare with {since}: {error.stderr.strip()}") from error
    priorities = Priorities(root, ROTATION)
    schedule = Schedule(priorities.groups(changes), priorities.files, seconds)
    if only_list:
        click.echo("\n".join(f"{work.group + 1} {work.target}" for work in schedule.all))
        return
    click.echo(f"samples: TEST_ROTATION={ROTATION}")
    with scratch_directory() as scratch, ThreadPoolExecutor(lanes) as pool:
        run = Run(schedule, scratch, since, pytest_args)
        click.echo("\n".join(["", *pool.map(run.lane, range(1, lanes + 1))]))
        click.echo(f"{sum(len(work.done) for work in schedule.all)} slow tests ran in a budget of {seconds:g} s")
        click.echo("\n".join([*schedule.unreached(), *(f"FAILED: {failure}" for failure in run.failures)]))
        if run.failures:
            (parent := root / "build/failures").mkdir(parents=True, exist_ok=True)
            kept = Path(tempfile.mkdtemp(dir=parent, prefix=time.strftime("%Y%m%d-%H%M%S-")))
            keep(scratch, kept)
            raise click.ClickException(f"the logs and the failed tests' files are in {kept.relative_to(root)}")


if __name__ == "__main__":
    main()
