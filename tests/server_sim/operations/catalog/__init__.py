"""The commands of several steps. Each module of this package declares some subclasses of `Operation`."""

import importlib
import pkgutil

from tests.server_sim.operations.operation import OPERATIONS


def operations():
    """Return all operations, by name."""
    for module in pkgutil.iter_modules(__path__):
        importlib.import_module(f"{__name__}.{module.name}")
    return OPERATIONS
