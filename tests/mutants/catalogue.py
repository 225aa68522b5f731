"""All mutants in one list, in the order of their rules. `python -m tests.mutants` runs them."""

import importlib
import pkgutil
from pathlib import Path

from tests.mutants.mutant import Mutant
from tests.mutants.registry import REGISTERED
from tests.mutants.rules import RULES

_NOT_MUTANTS = ("__main__", "catalogue", "runner", "test_")
"""Prefixes of the modules that use the catalogue."""


def _load() -> list[Mutant]:
    for module in pkgutil.iter_modules([str(Path(__file__).parent)]):
        if not module.name.startswith(_NOT_MUTANTS):
            importlib.import_module(f"tests.mutants.{module.name}")
    order = {rule: place for place, rule in enumerate(RULES)}
    return sorted(REGISTERED, key=lambda mutant: (order[mutant.rules[0]], mutant.name))


MUTANTS = _load()


def named(name: str) -> Mutant:
    """Return the mutant called `name`."""
    return next(mutant for mutant in MUTANTS if mutant.name == name)
