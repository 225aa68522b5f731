"""Runs the jobs that have not passed on this commit, two at a time, and records each result.

Invariant: a job counts as passed only if it ran to its end on the unchanged commit, exited with 0, and did not skip all
of its tests. No result is carried over to another commit.
"""

import json
import os
import re
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import asdict, dataclass

import click

TIMEOUT_S = 1800
_PYTEST_SUMMARY = re.compile(r"^=* ?(\d+ \w+.*) in [\d.]+s\b", re.MULTILINE)


@dataclass(frozen=True)
class Job:
    """A shell command. It may leave files in `$RESULTS`. If it is `alone`, no other job runs meanwhile."""

    name: str
    command: str
    alone: bool = False


@dataclass(frozen=True)
class Result:
    commit: str
    failure: str
    seconds: int
    skipped: int

    def __str__(self):
        verdict = f"FAILED ({self.failure})" if self.failure else "passed"
        return f"{verdict} in {self.seconds} s" + (f", {self.skipped} skipped" if self.skipped else "")


class ReleaseCheck:
    def __init__(self, root):
        self._root = root
        if changes := self._git("status", "--porcelain"):
            raise click.ClickException(f"results are kept by commit; commit or remove these changes first:\n{changes}")
        self._commit = self._git("rev-parse", "HEAD")
        self.directory = root / "build/release-check" / self._commit[:12]
        self.directory.mkdir(parents=True, exist_ok=True)
        self._interrupted = False

    def result_of(self, job):
        path = self.directory / f"{job.name}.result"
        return Result(**json.loads(path.read_bytes())) if path.exists() else None

    def run(self, jobs, has_time):
        """Start jobs while `has_time()`. Earlier failures come last, so that they cannot use up every run's time."""
        results = {job: self.result_of(job) for job in jobs}
        new = [job for job in jobs if not results[job]]
        failed = [job for job in jobs if results[job] and results[job].failure]
        for waiting in (new, failed):
            self._run_each([job for job in waiting if not job.alone], has_time, workers=2)
            self._run_each([job for job in waiting if job.alone], has_time, workers=1)

    def report(self, jobs, noun="jobs"):
        """Print how many jobs have passed, and the others by name. Return whether all have passed."""
        results = {job.name: self.result_of(job) for job in jobs}
        failed = [name for name, result in results.items() if result and result.failure]
        not_run = [name for name, result in results.items() if not result]
        click.echo(f"\nThe results and logs are in {self.directory.relative_to(self._root)}")
        click.echo(f"{len(jobs) - len(failed) - len(not_run)} of {len(jobs)} {noun} passed")
        for title, names in (("failed", failed), ("not run", not_run)):
            if names:
                click.echo(f"{title}: {' '.join(names)}")
        return not failed and not not_run

    def _run_each(self, jobs, has_time, workers):
        def attempt(job):
            if not self._interrupted and has_time() and self._is_unchanged():
                self._run_job(job)

        with ThreadPoolExecutor(workers) as pool:
            try:
                list(pool.map(attempt, jobs))
            except KeyboardInterrupt:
                self._interrupted = True

    def _run_job(self, job):
        click.echo(f"{job.name}: started")
        began = time.monotonic()
        log = self.directory / f"{job.name}.log"
        log.write_text(f"$ {job.command}\n", encoding="utf-8")
        code = self._execute(job.command, log)
        if self._interrupted:
            return
        counts = _test_counts(log.read_text(encoding="utf-8", errors="replace"))
        result = Result(
            self._commit, self._failure(code, counts), round(time.monotonic() - began), counts.get("skipped", 0)
        )
        unfinished = self.directory / f"{job.name}.tmp"
        unfinished.write_text(json.dumps(asdict(result)), encoding="utf-8")
        unfinished.replace(self.directory / f"{job.name}.result")
        click.echo(f"{job.name}: {result}")

    def _execute(self, command, log):
        # `timeout` passes a signal on to the job's whole process group.
        words = ["timeout", "--kill-after=30", str(TIMEOUT_S), "sh", "-ec", command]
        environment = os.environ | {"RESULTS": str(self.directory), "PY_COLORS": "0"}
        with log.open("ab") as output:
            process = subprocess.Popen(
                words, cwd=self._root, env=environment, stdin=subprocess.DEVNULL, stdout=output, stderr=output
            )
        while True:
            try:
                return process.wait(0.5)
            except subprocess.TimeoutExpired:
                if self._interrupted:
                    process.terminate()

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
            raise click.ClickException(f"the release check needs a git checkout: {done.stderr.strip()}")
        return done.stdout.rstrip()


def _test_counts(output):
    """Return the number of tests by outcome, if `output` has a summary of pytest."""
    summaries = " ".join(_PYTEST_SUMMARY.findall(output))
    return {outcome: int(count) for count, outcome in re.findall(r"(\d+) (\w+)", summaries)}
