"""Records whether the running command may have changed anything, so that a later failure does not deny it.

An error speaks only for the request that raised it. A command of several steps also needs to know about the earlier
ones. A change counts from before it is sent, because the command can be interrupted at any moment.

The record follows the context, so it covers asyncio tasks, but not other threads.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass

from raftkv.errors import RaftkvError


@dataclass
class Effects:
    """The number of `changes` that have taken effect, or may have."""

    changes: int = 0


_current: ContextVar[Effects] = ContextVar("effects")


@contextmanager
def recording() -> Iterator[Effects]:
    """Yield the record of the changes that the block makes."""
    with _current.set(effects := Effects()):
        yield effects


def note_change() -> None:
    """Count a change, whatever happens next."""
    _current.get(Effects()).changes += 1


@contextmanager
def changing() -> Iterator[None]:
    """Count the block as one change, unless it raises a definite error, which must mean that none of it remains."""
    effects = _current.get(Effects())
    effects.changes += 1
    try:
        with recording():
            yield
    except RaftkvError as error:
        effects.changes -= error.definite
        raise
