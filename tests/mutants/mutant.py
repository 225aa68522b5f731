"""Mutants, and the detectors that must catch them.

A `Mutant` breaks a rule with a patch that lasts for one search. Its detector tries a limited number of examples, and
reports which of its own checks failed. Only the checks that the mutant expects count: a mutant that merely crashes
something else is not caught.

Every detector can also run on the unmodified product, where it must find nothing.
"""

import inspect
import math
import re
from collections.abc import Callable, Generator
from contextlib import closing
from dataclasses import dataclass, field
from random import Random
from typing import Protocol

import pytest

from raftkv.errors import RaftkvError
from raftkv.sim.cluster import PassedSeed, Run
from raftkv.sim.faults.plan import stream
from raftkv.sim.faults.scheduler import FaultScheduler
from raftkv.sim.shards.cluster import SplitCluster
from raftkv.sim.swarm import Swarm, draw_swarm
from raftkv.sim.trace import Violation
from tests.fuzz import engine
from tests.fuzz.targets import TARGETS
from tests.node.router.cluster import Cluster, random_schedule
from tests.sim.one_seed import run_seed

MAX_EXAMPLES = 500
"""A mutant that is not found within this many examples counts as not caught."""

BASELINE_EXAMPLES = 5
"""The examples that each detector runs on the unmodified product. `make simulate` runs many more."""

FUZZ_INPUTS = 100

Plant = Callable[[pytest.MonkeyPatch], None]


def nothing(patch: pytest.MonkeyPatch) -> None:
    """Patch nothing."""


@dataclass(frozen=True)
class Finding:
    """What a detector found: the check that failed, the number of the example, and a message."""

    rule: str
    examples: int
    what: str


class Detector(Protocol):
    """A search for the effects of a mutant."""

    @property
    def name(self) -> str:
        """A short description for the report."""

    @property
    def key(self) -> object:
        """Detectors with equal keys do the same work on the unmodified product."""

    def find(self, max_examples: int) -> Finding | None:
        """Search `max_examples` examples with the patches that are active now. Prefer an expected finding."""

    def expects(self, rule: str) -> bool:
        """Return whether a failure of the check `rule` is an expected way to catch the mutant."""

    def find_in_product(self) -> Finding | None:
        """Search the unmodified product in `BASELINE_EXAMPLES` examples."""


def _first(findings: Generator[Finding], expects: Callable[[str], bool] = lambda rule: True) -> Finding | None:
    """Return the first expected finding, or else the first finding.

    A bug often breaks several checks. Which of them a seed reaches first changes with unrelated code, so an
    unexpected finding does not end the search.
    """
    first = None
    with closing(findings):
        for found in findings:
            if expects(found.rule):
                return found
            first = first or found
    return first


@dataclass(frozen=True)
class Simulations:
    """A detector that simulates clusters, with seeds from 1 on.

    Args:
        rules: The expected values of `Violation.rule`.
        swarm: The scenario. By default each seed draws its own.
        setup: Further patches that a correct product survives, such as failing clients.
        check_outcome: Returns a message if the outcome of a seed is wrong. The finding's rule is then "outcome".
        only: Skips the seeds for whose own swarm it is false, to save time.
    """

    rules: tuple[str, ...]
    swarm: Swarm | None = None
    setup: Plant = nothing
    check_outcome: Callable[[PassedSeed], str | None] | None = None
    name: str = "simulator"
    only: Callable[[Swarm], object] | None = None

    @property
    def key(self) -> object:
        return self.name, self.swarm, self.setup, self.check_outcome, self.only

    def find(self, max_examples: int) -> Finding | None:
        return _first(self._findings(max_examples), self.expects)

    def _findings(self, max_examples: int) -> Generator[Finding]:
        with pytest.MonkeyPatch.context() as patch:
            self.setup(patch)
            if (
                self.check_outcome is not None
                # Heal all nodes at once: leaving the leader out of the core would cause an election and distort the
                # outcome.
            ):
                patch.setattr(FaultScheduler, "_core", lambda faults, rng: faults.nodes)
            for seed in range(1, max_examples + 1):
                if self.only is not None and not self.only(draw_swarm(seed, stream(seed, "swarm"))):
                    continue
                try:
                    outcome = run_seed(seed, Run(swarm=self.swarm))
                except Violation as violation:
                    yield Finding(violation.rule, seed, str(violation).splitlines()[0])
                    continue
                wrong = self.check_outcome(outcome) if self.check_outcome is not None else None
                if wrong is not None:
                    yield Finding("outcome", seed, wrong)

    def find_in_product(self) -> Finding | None:
        return _first(self._findings(BASELINE_EXAMPLES))

    def expects(self, rule: str) -> bool:
        return rule in self.rules


@dataclass(frozen=True)
class Splits(Simulations):
    """A detector that simulates splits, and expects a wrong history or reply."""

    rules: tuple[str, ...] = ("linearizable", "replies")
    name: str = "simulated splits"

    def _findings(self, max_examples: int) -> Generator[Finding]:
        for seed in range(1, max_examples + 1):
            try:
                SplitCluster(seed).run()
            except Violation as violation:
                yield Finding(violation.rule, seed, violation.what)


@dataclass(frozen=True)
class Checks:
    """A detector made of a component's tests, all of which must fail. The finding's rule is the name of the first.

    Args:
        checks: The tests. Each is called without arguments, or with a MonkeyPatch if it takes one.
        match: A regular expression that the failure of the first test must match.
    """

    checks: tuple[Callable[..., object], ...]
    match: str = ""
    name: str = "component tests"

    @property
    def key(self) -> object:
        return self.name, self.checks

    def find(self, max_examples: int) -> Finding | None:
        found: Finding | None = None
        for number, check in enumerate(self.checks, 1):
            try:
                _call(check)
            except FAILURES as error:
                what = f"{type(error).__name__}: {error}"
                found = found or Finding(_name(check), number, what.strip().splitlines()[0])
                if number == 1 and not re.search(self.match, what, re.DOTALL):
                    return Finding(f"{_name(check)}, not saying {self.match!r}", number, what.splitlines()[0])
            else:
                return None
        return found

    def find_in_product(self) -> Finding | None:
        for number, check in enumerate(self.checks, 1):
            try:
                _call(check)
            except FAILURES as error:
                return Finding(_name(check), number, f"{type(error).__name__}: {error}")
        return None

    def expects(self, rule: str) -> bool:
        return any(rule == _name(check) for check in self.checks)


FAILURES = (AssertionError, RaftkvError, pytest.fail.Exception)
"""The ways in which a test fails: an assertion, an error of the product, or an expected error that was not raised."""


def _name(check: Callable[..., object]) -> str:
    inner = check
    while hasattr(inner, "func"):  # functools.partial
        inner = inner.func
    name = getattr(inner, "__name__", str(inner))
    return str(getattr(check, "label", name))


def _call(check: Callable[..., object]) -> None:
    try:
        if "monkeypatch" in inspect.signature(check).parameters:
            with pytest.MonkeyPatch.context() as patch:
                check(monkeypatch=patch)
        else:
            check()
    except ExceptionGroup as group:  # Hypothesis found several failures.
        raise group.exceptions[0] from None


@dataclass(frozen=True)
class RouterRuns:
    """A detector that runs the router tests' abstract cluster. Its failure message must match `match`."""

    match: str
    name: str = "router runs"

    @property
    def key(self) -> object:
        return self.name

    def find(self, max_examples: int) -> Finding | None:
        return _first(self._findings(max_examples), self.expects)

    def _findings(self, max_examples: int) -> Generator[Finding]:
        for seed in range(max_examples):
            if wrong := Cluster().run(random_schedule(Random(seed), 600)):
                yield Finding(wrong[0], seed + 1, wrong[0])

    def find_in_product(self) -> Finding | None:
        return _first(self._findings(BASELINE_EXAMPLES))

    def expects(self, rule: str) -> bool:
        return re.search(self.match, rule) is not None


@dataclass(frozen=True)
class Fuzzing:
    """A detector that mutates the valid inputs of a fuzz target. One example is `FUZZ_INPUTS` inputs."""

    target: str
    name: str = "fuzzing"

    @property
    def key(self) -> object:
        return self.name, self.target

    def find(self, max_examples: int) -> Finding | None:
        target = TARGETS[self.target]
        count, broken = engine.by_mutation(
            target, target.seeds(), Random(1), lambda count: count < max_examples * FUZZ_INPUTS
        )
        return None if broken is None else Finding(self.target, math.ceil(count / FUZZ_INPUTS), repr(broken[:100]))

    def find_in_product(self) -> Finding | None:
        return self.find(1)  # tests/fuzz runs every target on the product for longer

    def expects(self, rule: str) -> bool:
        return rule == self.target


@dataclass(frozen=True)
class Mutant:
    """A deliberate bug.

    Args:
        rules: The names in `rules.RULES` that it breaks.
        name: A unique name.
        title: A description of the bug.
        plant: Patches the bug into the product.
        detector: Must catch it.
    """

    rules: tuple[str, ...]
    name: str
    title: str
    plant: Plant = field(repr=False)
    detector: Detector = field(repr=False)

    def __str__(self) -> str:
        return self.name

    def search(self, max_examples: int = MAX_EXAMPLES) -> Finding | None:
        """Plant the mutant and return what its detector finds within `max_examples` examples."""
        with pytest.MonkeyPatch.context() as patch:
            self.plant(patch)
            return self.detector.find(max_examples)

    def caught_by(self, found: Finding | None) -> bool:
        """Return whether `found` catches the mutant for an expected reason."""
        return found is not None and self.detector.expects(found.rule)
