"""The record of each attempt at a job, and the report on them."""

import json
from dataclasses import asdict, dataclass

SLOWEST = 10


@dataclass(frozen=True)
class Result:
    """One attempt. The `seconds` of a background job are its CPU time, because it mostly waits for other jobs.

    A job can pass with `failed_tests`, if it repeats them itself.
    """

    commit: str
    command: str
    failure: str
    seconds: int
    skipped: int = 0
    failed_tests: int = 0

    def __str__(self):
        verdict = f"FAILED ({self.failure})" if self.failure else "passed"
        return f"{verdict} in {self.seconds} s" + (f", {self.skipped} skipped" if self.skipped else "")


class Attempts:
    """The attempts at one job in one directory. A later attempt replaces neither the result nor the log of an earlier one."""

    def __init__(self, directory, job):
        self.directory, self._job = directory, job
        self._path = directory / f"{job.name}.attempts"

    def results(self):
        """Return the results of the job's present command, oldest first."""
        return [result for result in self._all() if result.command == self._job.command]

    def next_log(self):
        number = len(self._all()) + 1
        return self.directory / (f"{self._job.name}.log" if number == 1 else f"{self._job.name}.{number}.log")

    def add(self, result):
        unfinished = self._path.with_suffix(".tmp")
        unfinished.write_text(json.dumps([asdict(one) for one in (*self._all(), result)]), encoding="utf-8")
        unfinished.replace(self._path)

    def _all(self):
        return [Result(**fields) for fields in json.loads(self._path.read_bytes())] if self._path.exists() else []


def slowest(results):
    """Yield the lines on the slowest jobs. `results` has the attempts of each job by its name."""
    times = sorted(((tried[-1].seconds, name) for name, tried in results.items() if tried), reverse=True)
    if times:
        yield "The slowest jobs:"
        yield from (f"{seconds:6} s  {name}" for seconds, name in times[:SLOWEST])


def verdict(results, noun):
    """Yield the number of jobs that have passed, and the names of those that have not or did not at first."""
    passed = {name: tried for name, tried in results.items() if has_passed(tried)}
    yield f"{len(passed)} of {len(results)} {noun} passed"
    repeated = [name for name, tried in passed.items() if any(one.failure or one.failed_tests for one in tried)]
    failed = [name for name, tried in results.items() if tried and name not in passed]
    not_run = [name for name, tried in results.items() if not tried]
    for title, names in (("passed after a failure", repeated), ("failed", failed), ("not run", not_run)):
        if names:
            yield f"{title}: {' '.join(names)}"


def has_passed(tried):
    return bool(tried) and not tried[-1].failure
