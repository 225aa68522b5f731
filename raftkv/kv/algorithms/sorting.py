"""Sorting that lets other threads run.

`sorted` holds the GIL throughout. On a million elements that is longer than an election timeout, even if the sort runs
in a worker thread. So long inputs are sorted in short runs, which are then merged in pairs. `sorted`
detects that its input is two sorted runs, and merges them in linear time.
"""

from collections.abc import Callable, Iterable
from itertools import chain
from typing import Any, Final

RUN_ITEMS: Final = 8_192
"""The items that are sorted at once, which takes a few milliseconds."""


def sorted_in_runs[Item](
    items: Iterable[Item], *, key: Callable[[Item], Any] | None = None, reverse: bool = False
) -> list[Item]:
    """Return what `sorted` returns, including the order of equal items."""
    found: list[Any] = list(items)
    if len(found) <= RUN_ITEMS:
        found.sort(key=key, reverse=reverse)
        return found
    runs = [sorted(found[at : at + RUN_ITEMS], key=key, reverse=reverse) for at in range(0, len(found), RUN_ITEMS)]
    while len(runs) > 1:
        runs = [sorted(chain(*runs[at : at + 2]), key=key, reverse=reverse) for at in range(0, len(runs), 2)]
    return runs[0]
