"""Runs mutants and their detectors: all of them in worker processes, or as many as fit in a time limit."""

import signal
import time
import traceback
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from multiprocessing import get_context
from pathlib import Path

import msgspec
import structlog

from tests.mutants.catalogue import MUTANTS, named
from tests.mutants.mutant import Checks, Finding, Mutant
from tests.mutants.selection import needs_baseline, select

Run = Callable[[str], "Result"]


class Result(msgspec.Struct, frozen=True, kw_only=True):
    """The result of one mutant or, if `rules` is empty, of one detector on the unmodified product.

    `rules` are the rules that the mutant breaks; `rule` is the check of the detector that failed.
    """

    rules: tuple[str, ...]
    fault: str
    title: str
    caught: bool
    detector: str
    rule: str
    examples: int
    seconds: float


def _outcome(search: Callable[[], Finding | None]) -> tuple[Finding | None, bool]:
    """Return the finding, and whether the search crashed. One crash must not hide the other results."""
    try:
        return search(), False
    except Exception as error:
        traceback.print_exc()
        return Finding(f"crashed with {error!r}", 0, str(error)), True


def run_mutant(name: str) -> Result:
    """Plant one mutant and run its detector."""
    mutant = named(name)
    begin = time.monotonic()
    found, crashed = _outcome(mutant.search)
    return Result(
        rules=mutant.rules,
        fault=name,
        title=mutant.title,
        caught=not crashed and mutant.caught_by(found),
        detector=mutant.detector.name,
        rule="" if found is None else found.rule,
        examples=0 if found is None else found.examples,
        seconds=time.monotonic() - begin,
    )


def run_detector(name: str) -> Result:
    """Run the detector of a mutant on the unmodified product."""
    detector = named(name).detector
    begin = time.monotonic()
    found, _ = _outcome(detector.find_in_product)
    return Result(
        rules=(),
        fault="none",
        title=f"the detector of {name}",
        caught=found is not None,
        detector=detector.name,
        rule="" if found is None else found.rule,
        examples=0 if found is None else found.examples,
        seconds=time.monotonic() - begin,
    )


def chosen(rule: str | None, sample: int | None, rotation: int = 0, changed: set[Path] | None = None) -> list[Mutant]:
    """Return what `select` keeps of the mutants of `rule`, or of all mutants."""
    return select([mutant for mutant in MUTANTS if rule is None or rule in mutant.rules], sample, rotation, changed)


def detectors_of(mutants: list[Mutant]) -> list[str]:
    """Return the name of one mutant for each distinct detector."""
    by_key: dict[str, str] = {}
    for mutant in mutants:
        by_key.setdefault(repr(mutant.detector.key), mutant.name)
    return list(by_key.values())


def _quietly(run: Run, name: str) -> Result:
    structlog.configure(processors=[_drop])
    return run(name)


def _drop(logger: object, method: str, event: object) -> str:
    raise structlog.DropEvent


def results_of(jobs: int, work: list[tuple[Run, str]]) -> Iterator[Result]:
    """Run `work` in `jobs` processes, and yield the results in order."""
    if jobs == 1:
        for run, name in work:
            yield _quietly(run, name)
        return
    with get_context("spawn").Pool(jobs) as pool:
        pending = [pool.apply_async(_quietly, item) for item in work]
        for one in pending:
            yield one.get()


class OutOfTime(KeyboardInterrupt):
    """Ends a search as Ctrl-C would, so that it stops its nodes and deletes its files."""


@contextmanager
def _interrupted_after(seconds: float) -> Iterator[None]:
    def interrupt(number: int, frame: object) -> None:
        raise OutOfTime

    previous = signal.signal(signal.SIGALRM, interrupt)
    signal.setitimer(signal.ITIMER_REAL, seconds, 10)  # It repeats, because a finalizer would swallow the exception.
    try:
        yield
    finally:
        signal.setitimer(signal.ITIMER_REAL, 0)
        signal.signal(signal.SIGALRM, previous)


def results_within(seconds: float, mutants: list[Mutant], changed: set[Path] | None) -> Iterator[Result]:
    """Run `mutants` in this process until `seconds` have passed. The search that is interrupted has no result.

    One random search can take minutes, so the mutants with fixed checks come first, and get half of the time.
    """
    begin = time.monotonic()
    fixed = [mutant for mutant in mutants if isinstance(mutant.detector, Checks)]
    searched = [mutant for mutant in mutants if not isinstance(mutant.detector, Checks)]
    for kind, last_start in ((fixed, begin + seconds / 2), (searched, begin + seconds)):
        for run, name in _with_baselines(kind, changed):
            now = time.monotonic()
            if now >= last_start:
                break
            try:
                with _interrupted_after(begin + seconds - now):
                    result = _quietly(run, name)
            except OutOfTime:
                return
            if time.monotonic() >= begin + seconds:  # The interruption may have become a failure of the check.
                return
            yield result


def _with_baselines(mutants: list[Mutant], changed: set[Path] | None) -> Iterator[tuple[Run, str]]:
    baselines = set(detectors_of([mutant for mutant in mutants if needs_baseline(mutant, changed)]))
    for mutant in mutants:
        yield run_mutant, mutant.name
        if mutant.name in baselines:
            yield run_detector, mutant.name
