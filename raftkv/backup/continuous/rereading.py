"""Lets a reader start again when a running cluster has deleted what it chose. See `Catalog.reading`."""

from collections.abc import Callable
from contextlib import suppress
from typing import Final

from raftkv.errors import BackupError

MAX_CHOICES: Final = 10


class Pruned(BackupError):
    """A reading has failed, and the location no longer holds what it began with. That is no sign of damage."""


def choosing_again[Result](attempt: Callable[[], Result]) -> Result:
    """Return the result of `attempt`, which reads a new `Catalog` and leaves nothing behind when it raises `Pruned`."""
    for _ in range(MAX_CHOICES - 1):
        with suppress(Pruned):
            return attempt()
    return attempt()
