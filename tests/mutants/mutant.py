"""Mutants, and the detectors that must catch them.

A `Mutant` breaks a rule with a patch that lasts for one search. Its detector tries a limited number of examples, and
reports which of its own checks failed. Only the checks that the mutant expects count: a mutant that merely crashes
something else is not caught.

Every detector can also run on the unmodified product, where it must find nothing.
"""

from __future__ import annotations

import inspect
import re
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Protocol

import pytest

from raftkv.errors import RaftkvError
from raftkv.sim.cluster import Outcome, Run, run_seed
from raftkv.sim.faults.scheduler import FaultScheduler
from raftkv.sim.swarm import Swarm
from raftkv.sim.trace import Violation
from tests.router.test_mutants import complaint

MAX_EXAMPLES = 200
"""A mutant that is not found within this many examples counts as not caught."""

BASELINE_EXAMPLES = 5
"""The examples that each detector runs on the unmodified product. `make simulate` runs many more."""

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
        """Return the first finding within `max_examples` examples, with the patches that are active now."""

    def expects(self, rule: str) -> bool:
        """Return whether a failure of the check `rule` is an expected way to catch the mutant."""

    def find_in_product(self) -> Finding | None:
        """Search the unmodified product in `BASELINE_EXAMPLES` examples."""


@dataclass(frozen=True)
class Simulations:
    """A detector that simulates clusters, with seeds from 1 on.

    Args:
        rules: The expected values of `Violation.rule`.
        swarm: The scenario. By default each seed draws its own.
        setup: Further patches that a correct product survives, such as failing clients.
        check_outcome: Returns a message if the outcome of a seed is wrong. The finding's rule is then "outcome".
    """

    rules: tuple[str, ...]
    swarm: Swarm | None = None
    setup: Plant = nothing
    check_outcome: Callable[[Outcome], str | None] | None = None
    name: str = "simulator"

    @property
    def key(self) -> object:
        return self.name, self.swarm, self.setup, self.check_outcome

    def find(self, max_examples: int) -> Finding | None:
        with pytest.MonkeyPatch.context() as patch:
            self.setup(patch)
            if (
                self.check_outcome is not None
                # Heal all nodes at once: leaving the leader out of the core would cause an election and distort the
                # outcome.
            ):
                patch.setattr(FaultScheduler, "_core", lambda faults, rng: faults.nodes)
            for seed in range(1, max_examples + 1):
                try:
                    outcome = run_seed(seed, Run(swarm=self.swarm))
                except Violation as violation:
                    return Finding(violation.rule, seed, str(violation).splitlines()[0])
                wrong = self.check_outcome(outcome) if self.check_outcome is not None else None
                if wrong is not None:
                    return Finding("outcome", seed, wrong)
        return None

    def find_in_product(self) -> Finding | None:
        return self.find(BASELINE_EXAMPLES)

    def expects(self, rule: str) -> bool:
        return rule in self.rules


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
        return self.name, tuple(_name(check) for check in self.checks)

    def find(self, max_examples: int) -> Finding | None:
        found: Finding | None = None
        for number, check in enumerate(self.checks, 1):
            try:
                _call(check)
            except _FAILURES as error:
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
            except _FAILURES as error:
                return Finding(_name(check), number, f"{type(error).__name__}: {error}")
        return None

    def expects(self, rule: str) -> bool:
        return any(rule == _name(check) for check in self.checks)


_FAILURES = (AssertionError, RaftkvError, pytest.fail.Exception)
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
class SelfCheckingTest:
    """A test that plants its own mutant, and asserts that its check passes without the mutant and fails with it.

    The mutant is caught if the test passes. There is no separate run on the unmodified product.
    """

    test: Callable[..., object]
    name: str = "test with its own double"

    @property
    def key(self) -> object:
        return self.name

    def find(self, max_examples: int) -> Finding | None:
        try:
            _call(self.test)
        except _FAILURES:
            return None
        return Finding(_name(self.test), 1, "")

    def find_in_product(self) -> Finding | None:
        return None

    def expects(self, rule: str) -> bool:
        return rule == _name(self.test)


@dataclass(frozen=True)
class RouterRuns:
    """A detector that runs the router tests' abstract cluster. Its failure message must match `match`."""

    match: str
    name: str = "router runs"

    @property
    def key(self) -> object:
        return self.name

    def find(self, max_examples: int) -> Finding | None:
        what, runs = complaint(max_examples)
        return Finding(what, runs, what) if what else None

    def find_in_product(self) -> Finding | None:
        return self.find(BASELINE_EXAMPLES)

    def expects(self, rule: str) -> bool:
        return re.search(self.match, rule) is not None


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


def title_of(plant: Callable[..., object]) -> str:
    """Return the first paragraph of the docstring of `plant`."""
    text = inspect.getdoc(plant)
    if not text:
        raise ValueError(f"{plant} has no docstring that describes its bug")
    return " ".join(text.split("\n\n")[0].split())


class Registry:
    """The mutants of one module."""

    def __init__(self) -> None:
        self.mutants: list[Mutant] = []

    def plant(self, *rules: str, by: Detector) -> Callable[[Plant], Plant]:
        """Register the decorated patch as a mutant that breaks `rules`. Its docstring describes the bug."""

        def register(plant: Plant) -> Plant:
            self.mutants.append(Mutant(rules, plant.__name__, title_of(plant), plant, by))
            return plant

        return register
