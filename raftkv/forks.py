"""State that a forked child must not inherit, such as a lock or the record of a thread.

Use `os.register_at_fork` only for what cannot wait until the first use, such as closing the parent's sockets.
"""

from __future__ import annotations

import os
from collections.abc import Callable
from typing import TypeVar

_Value = TypeVar("_Value")


def per_process(create: Callable[[], _Value]) -> Callable[[], _Value]:
    """Return a function that returns this process's own value. Racing threads may each call `create`; one value wins."""
    values: dict[int, _Value] = {}

    def own() -> _Value:
        process = os.getpid()
        if process not in values:
            values.setdefault(process, create())
            for ancestor in values.copy().keys() - {process}:  # a descendant may be given its ID
                values.pop(ancestor, None)
        return values[process]

    return own
