"""The registry of the Raft core's mutants."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

import pytest

Plant = Callable[[pytest.MonkeyPatch], None]


@dataclass(frozen=True)
class Fault:
    """One mutant: the safety rule that it breaks, its name, and the function that patches it in."""

    rule: str
    name: str
    plant: Plant

    def __str__(self) -> str:
        return f"{self.rule}-{self.name}"


FAULTS: list[Fault] = []


def fault(rule: str) -> Callable[[Plant], Plant]:
    """Return a decorator that registers a mutant of the safety rule `rule`."""

    def register(plant: Plant) -> Plant:
        FAULTS.append(Fault(rule, plant.__name__, plant))
        return plant

    return register


def named(name: str) -> Fault:
    """Return the mutant called `name`."""
    return next(known for known in FAULTS if known.name == name)
