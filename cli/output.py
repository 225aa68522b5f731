"""How results are printed: a table for people, JSON for programs. Both say the same."""

from __future__ import annotations

import os
import sys
from collections.abc import Iterable

import click
import msgspec


class Untold(click.ClickException):
    """Something was done, and the answer to it could not be written. The exit code is that of an outcome that is not known: whoever asks
    again would do it twice."""

    exit_code = 3


def tell(output: bytes, *, to_the_end: bool = True) -> None:
    """Write what came of something that has been done. Without `to_the_end`, whoever reads it may go away, and that ends the program.

    Raises:
        Untold: it cannot be written.
    """
    try:
        sys.stdout.buffer.write(output)
        sys.stdout.flush()
    except OSError as error:
        with open(
            os.devnull, "wb"
        ) as nowhere:  # what is left to write would fail again at the end, and change the exit code
            os.dup2(nowhere.fileno(), sys.stdout.fileno())
        if isinstance(error, BrokenPipeError) and not to_the_end:
            sys.exit(Untold.exit_code)
        raise Untold(f"it was done, and the answer could not be written: {error}") from error


json_option = click.option("--json", "as_json", is_flag=True, help="Print JSON.")


def print_json(value: object) -> None:
    """Print `value`, which msgspec can encode, as indented JSON."""
    click.echo(msgspec.json.format(msgspec.json.encode(value), indent=2).decode())


def print_table(columns: Iterable[str], rows: Iterable[Iterable[object]]) -> None:
    """Print `rows` under `columns`, never cut to the width of a terminal; None is shown as a dash."""
    lines = [
        [column.upper() for column in columns],
        *(["-" if cell is None else str(cell) for cell in row] for row in rows),
    ]
    widths = [max(map(len, column)) for column in zip(*lines, strict=True)]
    for line in lines:
        click.echo("  ".join(cell.ljust(width) for cell, width in zip(line, widths, strict=True)).rstrip())
