"""Lays out a table that is too wide for the terminal, without truncating any cell."""

from collections.abc import Iterator, Sequence
from itertools import zip_longest
from typing import Final

from rich.cells import cell_len, set_cell_size
from rich.console import Console
from rich.text import Text

_GAP: Final = "  "
_MIN_WRAPPED_WIDTH: Final = 26
"""A column is not wrapped to less than this, which keeps numbers, times and addresses on one line."""


def fitted(lines: Sequence[Sequence[str]], width: int, optional: Sequence[str]) -> Iterator[str]:
    """Yield the table `lines`, whose first row holds the headings, in lines of at most `width` terminal cells.

    As far as necessary, it omits the `optional` columns in their order, wraps the widest columns, and finally shows
    each row as a list of fields.
    """
    console = Console()
    columns = list(zip(*lines, strict=True))
    omitted = []
    for heading in optional:
        if _total(_widths(columns)) > width:
            columns = [column for column in columns if column[0] != heading]
            omitted.append(heading)
    widths = _widths(columns)
    for limit in range(width, _MIN_WRAPPED_WIDTH - 1, -1):
        if _total(widths) > width:
            widths = [min(one, limit) for one in widths]
    headings, *rows = zip(*columns, strict=True)
    if _total(widths) <= width:
        for row in (headings, *rows):
            yield from _wrapped(console, row, widths)
    else:
        label_width = max(map(cell_len, headings))
        for row in rows:
            for pair in zip(headings, row, strict=True):
                yield from _wrapped(console, pair, [label_width, max(width - label_width - len(_GAP), 2)])
            yield ""
    if omitted:
        yield from _wrapped(console, ["(a wider terminal, a pipe or --json shows more columns)"], [width])


def _widths(columns: Sequence[Sequence[str]]) -> list[int]:
    return [max(map(cell_len, column)) for column in columns]


def _total(widths: Sequence[int]) -> int:
    return sum(widths) + len(_GAP) * (len(widths) - 1)


def _wrapped(console: Console, row: Sequence[str], widths: Sequence[int]) -> Iterator[str]:
    cells = [
        [cell] if cell_len(cell) <= width else [part.plain for part in Text(cell).wrap(console, width)]
        for cell, width in zip(row, widths, strict=True)
    ]
    for parts in zip_longest(*cells, fillvalue=""):
        yield _GAP.join(map(set_cell_size, parts, widths, strict=False)).rstrip()
