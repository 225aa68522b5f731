"""Output helpers: tables for people and JSON for programs, both with the same content and no control characters."""

from __future__ import annotations

import os
import re
import sys
from collections.abc import Iterable

import click
import msgspec

from raftkv.text.terminal import printable

_CONTROLS_VALID_IN_JSON = re.compile(r"[\x7f-\x9f\u202a-\u202e\u2066-\u2069]")


class OutputFailed(click.ClickException):
    """The request took effect, but its result could not be written.

    Uses the exit code for an unknown outcome, so that a script does not retry and apply the request twice.
    """

    exit_code = 3


def write_result(output: bytes, *, report_broken_pipe: bool = True) -> None:
    """Write the result of a request that has taken effect.

    Args:
        output: The bytes to write to standard output.
        report_broken_pipe: If false, exit without a message when the reader has closed the pipe.

    Raises:
        OutputFailed: The result cannot be written.
    """
    try:
        sys.stdout.buffer.write(output)
        sys.stdout.flush()
    except OSError as error:
        with open(os.devnull, "wb") as nowhere:  # otherwise the flush at exit would fail again and change the exit code
            os.dup2(nowhere.fileno(), sys.stdout.fileno())
        if isinstance(error, BrokenPipeError) and not report_broken_pipe:
            sys.exit(OutputFailed.exit_code)
        raise OutputFailed(f"the request succeeded, but its result could not be written: {error}") from error


json_option = click.option("--json", "as_json", is_flag=True, help="Print the result as JSON.")


def print_json(value: object, *, one_line: bool = False) -> None:
    """Print `value` as JSON. It must be a type that msgspec can encode."""
    data = msgspec.json.encode(value)
    text = (data if one_line else msgspec.json.format(data, indent=2)).decode()
    click.echo(_CONTROLS_VALID_IN_JSON.sub(lambda found: f"\\u{ord(found[0]):04x}", text))


def print_line(text: str, *, err: bool = False) -> None:
    """Print a line that may contain text from users or from the network."""
    click.echo(printable(text), err=err)


def print_table(columns: Iterable[str], rows: Iterable[Iterable[object]]) -> None:
    """Print `rows` under the headings `columns`, without truncating to the terminal width. None is shown as a dash."""
    lines = [
        [column.upper() for column in columns],
        *(["-" if cell is None else printable(cell) for cell in row] for row in rows),
    ]
    widths = [max(map(len, column)) for column in zip(*lines, strict=True)]
    for line in lines:
        click.echo("  ".join(cell.ljust(width) for cell, width in zip(line, widths, strict=True)).rstrip())
