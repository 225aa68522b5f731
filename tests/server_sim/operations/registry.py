"""Finds the operations that the modules of `catalog` declare."""

import importlib
import pkgutil

from tests.server_sim.operations import catalog
from tests.server_sim.operations.operation import OPERATIONS


def operations():
    """Return all operations, by name."""
    for module in pkgutil.iter_modules(catalog.__path__):
        importlib.import_module(f"{catalog.__name__}.{module.name}")
    return OPERATIONS
