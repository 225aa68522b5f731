"""Runs the jobs that have not passed, and records each result. Three run at a time, and two more in the background.

Invariant: a job counts as passed only if it ran to its end on an unchanged commit, exited with 0, and did not skip all
of its tests. The result holds only while the digest of the job's inputs is the same.
"""

import os
import re
import signal
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

import click

from tests.evidence import keep, scratch_directory
from tests.release.inputs import Inputs
from tests.release.results import Attempts, Result, has_passed, slowest, verdict

TIMEOUT_S = 1800
BACKGROUND_TIMEOUT_S = 4 * 3600
"""A background job may have to wait for all the others. `TIMEOUT_S` limits its CPU time instead."""
WORKERS = 3
"""Ordinary jobs at a time. They often wait for nodes, so two would leave two cores partly idle."""
RECORDER = Path(__file__).with_name("recorder")
_PYTEST_SUMMARY = re.compile(r"^=* ?(\d+ \w+.*) in [\d.]+s\b", re.MULTILINE)


@dataclass(frozen=True)
class Job:
    """A shell command. If it is `alone`, it runs last, and no other job runs meanwhile.

    It may leave files in `$RESULTS`. Those in `$SCRATCH` are kept only if it fails. A job that `needs` others runs once
    they have passed, and `$NEEDED` lists their `$RESULTS`.

    A `background` job must not depend on the real clock. It gets only the CPU time that the other jobs leave idle.
    Beside a `large` job, only those run. Large jobs mostly wait, so they come first, while there is most to fill the gaps.

    `inputs` are the files, folders and patterns that decide its result; without them, the whole commit does. If the job
    `is_recorded`, so does every file that its Python processes open. `outside` describes inputs outside the checkout.
    """

    name: str
    command: str
    alone: bool = False
    background: bool = False
    large: bool = False
    inputs: tuple[str, ...] = ()
    is_recorded: bool = False
    outside: str = ""
    needs: tuple[Job, ...] = ()


class ReleaseCheck:
    def __init__(self, root):
        self._root = root
        if changes := self._git("status", "--porcelain"):
            raise click.ClickException(
                f"results are kept for committed files; commit or remove these changes first:\n{changes}"
            )
        self._commit = self._git("rev-parse", "HEAD")
        entries = self._git("ls-tree", "-r", "-z", self._commit).strip("\0").split("\0")
        self._inputs = Inputs(root, dict(entry.split("\t", 1)[::-1] for entry in entries))
        self._directory = root / "build/release-check"
        self._interrupted = threading.Event()

    def result_of(self, job):
        """Return the result of the last attempt that still holds, or None."""
        return next(reversed(self._current(job).values()), None)

    def run(self, jobs, has_time):
        """Start jobs while `has_time()`. Earlier failures come last, so that they cannot use up every run's time."""
        results = {job.name: self.result_of(job) for job in jobs}
        new = [job for job in jobs if not results[job.name] and not job.needs]
        failed = [job for job in jobs if results[job.name] and results[job.name].failure and not job.needs]
        for waiting in (new, failed):
            background = [job for job in waiting if job.background]
            large = [job for job in waiting if job.large]
            alone = [job for job in waiting if job.alone]
            ordinary = [job for job in waiting if not (job.background or job.large or job.alone)]
            with self._running(background, has_time, workers=2):
                self._run_all(large, has_time, workers=1)
                self._run_all(ordinary, has_time, workers=WORKERS)
            self._run_all(alone, has_time, workers=1)
        for job in jobs:
            if job.needs and self._needed(job) and not has_passed([*self._current(job).values()]):
                self._run_all([job], has_time, workers=1)

    def report(self, jobs, noun="jobs"):
        """Print the slowest jobs, how many have passed, and the others by name. Return whether all have passed."""
        results = {job.name: [*self._current(job).values()] for job in jobs}
        click.echo(f"\nThe results and logs are in {self._directory.relative_to(self._root)}")
        for line in (*slowest(results), *verdict(results, noun)):
            click.echo(line)
        return all(map(has_passed, results.values()))

    def _current(self, job):
        """Return the results that hold for this commit and machine by their directories, oldest first."""
        needed = self._needed(job)
        return {
            directory: result
            for directory, result in Attempts(self._directory / job.name).all().items()
            if result.digest == self._inputs.digest(job, result.recorded, needed)
        }

    def _needed(self, job):
        """Return the directories of the jobs that `job` needs, or none unless all of them have passed."""
        attempts = [self._current(other) for other in job.needs]
        if not all(has_passed([*tried.values()]) for tried in attempts):
            return []
        return [str([*tried][-1].relative_to(self._root)) for tried in attempts]

    def _run_all(self, jobs, has_time, workers):
        with self._running(jobs, has_time, workers):
            pass

    @contextmanager
    def _running(self, jobs, has_time, workers):
        """Run `workers` jobs at a time during the block, and wait for the rest at its end."""

        def attempt(job):
            if not self._interrupted.is_set() and has_time() and self._is_unchanged():
                self._run_job(job)

        with ThreadPoolExecutor(workers) as pool:
            try:
                runs = pool.map(attempt, jobs)
                yield
                list(runs)
            except KeyboardInterrupt:
                self._interrupted.set()

    def _run_job(self, job):
        click.echo(f"{job.name}: started")
        began = time.monotonic()
        directory, needed = Attempts(self._directory / job.name).begin(), self._needed(job)
        log = directory / "output.log"
        log.write_text(f"$ {job.command}\n", encoding="utf-8")
        with scratch_directory() as scratch:
            (record := scratch / "opened.txt").touch()
            record.chmod(0o666)  # some tests go on as another user
            variables = {"RESULTS": directory, "SCRATCH": scratch, "NEEDED": " ".join(needed), "PY_COLORS": 0}
            variables |= {"RECORD_TO": record, "RECORD_BELOW": self._root.resolve()}
            if job.is_recorded:
                variables["PYTHONPATH"] = RECORDER
            code, cpu_seconds = self._execute(job, log, {name: str(value) for name, value in variables.items()})
            if self._interrupted.is_set():
                return
            recorded = self._inputs.recorded_in(record)
            counts = _test_counts(log.read_text(encoding="utf-8", errors="replace"))
            result = Result(
                self._commit,
                self._inputs.digest(job, recorded, needed),
                self._failure(code, counts) or ("it recorded no import" if job.is_recorded and not recorded else ""),
                seconds=round(cpu_seconds if job.background else time.monotonic() - began),
                skipped=counts.get("skipped", 0),
                failed_tests=sum(counts.get(outcome, 0) for outcome in ("failed", "error", "errors")),
                recorded=recorded,
            )
            if result.failure or result.failed_tests:
                record.unlink()
                keep(scratch, directory / "kept")
        Attempts.finish(directory, result)
        click.echo(f"{job.name}: {result}" + (f"; see {log.relative_to(self._root)}" if result.failure else ""))

    def _execute(self, job, log, variables):
        """Return the job's exit code and CPU time."""
        timeout_s, shell = TIMEOUT_S, ["sh", "-ec", job.command]
        if job.background:
            timeout_s, shell = (
                BACKGROUND_TIMEOUT_S,
                ["nice", "-n19", "sh", "-ec", f"ulimit -t {TIMEOUT_S}; {job.command}"],
            )
        # `timeout` passes a signal on to the job's whole process group.
        words = ["timeout", "--kill-after=30", str(timeout_s), *shell]
        environment = os.environ | variables
        with log.open("ab") as output:
            process = subprocess.Popen(
                words, cwd=self._root, env=environment, stdin=subprocess.DEVNULL, stdout=output, stderr=output
            )
        while not (ended := os.wait4(process.pid, os.WNOHANG))[0]:
            if self._interrupted.wait(0.1):
                os.kill(process.pid, signal.SIGTERM)
                ended = os.wait4(process.pid, 0)
                break
        _, status, usage = ended
        process.returncode = os.waitstatus_to_exitcode(status)
        return process.returncode, usage.ru_utime + usage.ru_stime

    def _failure(self, code, counts):
        if not self._is_unchanged():
            return "the checkout changed meanwhile"
        if code:
            return "timeout" if code == 124 else f"exit code {code}"
        return "every test was skipped" if counts.get("skipped") and not counts.get("passed") else ""

    def _is_unchanged(self):
        edited = self._git("status", "--porcelain", "--untracked-files=no")
        return not edited and self._git("rev-parse", "HEAD") == self._commit

    def _git(self, *arguments):
        command = ["git", "--no-optional-locks", *arguments]
        done = subprocess.run(command, cwd=self._root, capture_output=True, encoding="utf-8")
        if done.returncode:
            raise click.ClickException(f"the release check cannot read the git checkout: {done.stderr.strip()}")
        return done.stdout.rstrip()


def _test_counts(output):
    """Return the number of tests by outcome, if `output` has a summary of pytest."""
    summaries = " ".join(_PYTEST_SUMMARY.findall(output))
    return {outcome: int(count) for count, outcome in re.findall(r"(\d+) (\w+)", summaries)}
