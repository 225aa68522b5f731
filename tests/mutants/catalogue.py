"""All planted faults, in one list; `python -m tests.mutants` runs them."""

from __future__ import annotations

from tests.mutants import (
    clocks,
    cluster,
    components,
    core,
    deferral,
    directories,
    founding,
    guarantees,
    members,
    network,
    objects,
    old_copies,
    order,
    overload,
    transactions,
    upgrades,
)
from tests.mutants.mutant import Mutant
from tests.mutants.rules import RULES

_ORDER = {rule: place for place, rule in enumerate(RULES)}

MUTANTS: list[Mutant] = sorted(
    [
        *core.MUTANTS,
        *clocks.SHELF.mutants,
        *cluster.SHELF.mutants,
        *deferral.SHELF.mutants,
        *directories.SHELF.mutants,
        *founding.SHELF.mutants,
        *guarantees.SHELF.mutants,
        *members.SHELF.mutants,
        *network.SHELF.mutants,
        *objects.SHELF.mutants,
        *old_copies.SHELF.mutants,
        *order.SHELF.mutants,
        *overload.SHELF.mutants,
        *components.MUTANTS,
        *transactions.SHELF.mutants,
        *upgrades.SHELF.mutants,
    ],
    key=lambda mutant: _ORDER[mutant.rules[0]],
)


def named(name: str) -> Mutant:
    """The mutant of that name."""
    return next(mutant for mutant in MUTANTS if mutant.name == name)
