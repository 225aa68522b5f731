"""Runs mutants and their detectors in worker processes."""

from __future__ import annotations

import subprocess
import time
from collections.abc import Callable, Iterator
from multiprocessing import get_context
from pathlib import Path

import msgspec
import structlog

from tests.mutants.catalogue import MUTANTS, named
from tests.mutants.mutant import Mutant, Simulations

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


def run_mutant(name: str) -> Result:
    """Plant one mutant and run its detector."""
    mutant = named(name)
    begin = time.monotonic()
    found = mutant.search()
    return Result(
        rules=mutant.rules,
        fault=name,
        title=mutant.title,
        caught=mutant.caught_by(found),
        detector=mutant.detector.name,
        rule="" if found is None else found.rule,
        examples=0 if found is None else found.examples,
        seconds=time.monotonic() - begin,
    )


def run_detector(name: str) -> Result:
    """Run the detector of a mutant on the unmodified product."""
    detector = named(name).detector
    begin = time.monotonic()
    found = detector.find_in_product()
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


def commit_count() -> int:
    """Return the number of commits that lead to HEAD, or 0 outside a git checkout."""
    try:
        done = subprocess.run(
            ["git", "rev-list", "--count", "HEAD"], cwd=Path(__file__).parent, capture_output=True, check=True
        )
    except (OSError, subprocess.CalledProcessError):
        return 0
    return int(done.stdout)


def chosen(rule: str | None, sample: int | None, rotation: int = 0) -> list[Mutant]:
    """Return the mutants of `rule`, or all mutants.

    Mutants that need simulated clusters take most of the time, so only `sample` of those are kept, evenly spaced over
    the list. Each step of `rotation` moves the sample by one place: consecutive rotations cover the whole list.
    """
    mutants = [mutant for mutant in MUTANTS if rule is None or rule in mutant.rules]
    slow = [mutant for mutant in mutants if isinstance(mutant.detector, Simulations)]
    if sample is None or sample >= len(slow):
        return mutants
    kept = {slow[(place * len(slow) // sample + rotation) % len(slow)].name for place in range(sample)}
    left_out = {mutant.name for mutant in slow} - kept
    return [mutant for mutant in mutants if mutant.name not in left_out]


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
