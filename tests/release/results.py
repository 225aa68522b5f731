"""The record of each attempt at a job, and the report on them."""

import json
from collections.abc import Sequence
from dataclasses import asdict, dataclass

SLOWEST = 10


@dataclass(frozen=True)
class Result:
    """One attempt. The `seconds` of a background job are its CPU time, because it mostly waits for other jobs.

    A job can pass with `failed_tests`, if it repeats them itself. `digest` covers its inputs, among them the files that
    it was `recorded` to open.
    """

    commit: str
    digest: str
    failure: str
    seconds: int
    skipped: int = 0
    failed_tests: int = 0
    recorded: Sequence[str] = ()

    def __str__(self):
        verdict = f"FAILED ({self.failure})" if self.failure else "passed"
        return f"{verdict} in {self.seconds} s" + (f", {self.skipped} skipped" if self.skipped else "")


class Attempts:
    """The attempts at one job, each in its own numbered directory, so that none replaces an earlier one's files."""

    def __init__(self, directory):
        self._directory = directory

    def all(self):
        """Return the result of each finished attempt by its directory, oldest first."""
        paths = sorted(self._directory.glob("*/result.json"), key=lambda path: int(path.parent.name))
        return {path.parent: Result(**json.loads(path.read_bytes())) for path in paths}

    def begin(self):
        """Return the directory of a new attempt."""
        number = max((int(path.name) for path in self._directory.glob("[0-9]*")), default=0) + 1
        (directory := self._directory / str(number)).mkdir(parents=True)
        return directory

    @staticmethod
    def finish(directory, result):
        unfinished = directory / "result.tmp"
        unfinished.write_text(json.dumps(asdict(result)), encoding="utf-8")
        unfinished.replace(directory / "result.json")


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
