"""Output helpers: tables for people and JSON for programs, both with the same content and no control characters."""

import os
import re
import sys
from collections.abc import Iterable
from typing import TextIO

import click
import msgspec

from raftkv.admin.effects import note_change
from raftkv.support.text.terminal import printable
from raftkv_cli.hints import complete_node_advice

_COMMAND_LINE = re.compile(r"`raftkv [^`]*`")
_CONTROLS_VALID_IN_JSON = re.compile(r"[\x7f-\x9f\u202a-\u202e\u2066-\u2069]")


class OutputFailed(click.ClickException):
    """The request took effect, but its result could not be written.

    Uses the exit code for an unknown outcome, so that a script does not retry and apply the request twice.
    """

    exit_code = 3


def discard_output(stream: TextIO) -> None:
    """Give up a stream that has failed. Otherwise the flush at exit would fail again, and change the exit code."""
    with open(os.devnull, "wb") as nowhere:
        os.dup2(nowhere.fileno(), stream.fileno())


def write_result(output: bytes, *, report_broken_pipe: bool = True) -> None:
    """Write the result of a request that has taken effect.

    Args:
        output: The bytes to write to standard output.
        report_broken_pipe: If false, exit without a message when the reader has closed the pipe.

    Raises:
        OutputFailed: The result cannot be written.
    """
    if report_broken_pipe:  # the shell, which goes on with further requests, has its own exit codes
        note_change()
    try:
        sys.stdout.buffer.write(output)
        sys.stdout.flush()
    except OSError as error:
        discard_output(sys.stdout)
        if isinstance(error, BrokenPipeError) and not report_broken_pipe:
            sys.exit(OutputFailed.exit_code)
        raise OutputFailed(f"the request succeeded, but its result could not be written: {error}") from error


json_option = click.option("--json", "as_json", is_flag=True, help="Print the result as JSON.")


def print_json(value: object, *, one_line: bool = False) -> None:
    """Print `value` as JSON. It must be a type that msgspec can encode."""
    click.echo(json_text(value, one_line=one_line))


def json_text(value: object, *, one_line: bool = False) -> str:
    """Return what `print_json` prints."""
    data = msgspec.json.encode(value)
    text = (data if one_line else msgspec.json.format(data, indent=2)).decode()
    return _CONTROLS_VALID_IN_JSON.sub(lambda found: f"\\u{ord(found[0]):04x}", text)


def print_line(text: str, *, err: bool = False) -> None:
    """Print a line that may contain text from users or from the network."""
    click.echo(printable(text), err=err)


def terminal_width() -> int | None:
    """Return the number of columns of standard output, or None if it is not a terminal."""
    if not sys.stdout.isatty():
        return None
    import shutil  # slow to import

    return shutil.get_terminal_size().columns


def print_paragraph(text: str, indent: int = 2) -> None:
    """Like `print_line`, but complete a node's advice, and on a terminal wrap all but command lines."""
    shown, width = printable(complete_node_advice(text)), terminal_width()
    if width is not None:
        import textwrap

        # A shell would run the first half of a broken command line. `printable` has left no NUL.
        shown = _COMMAND_LINE.sub(lambda found: found[0].replace(" ", "\0"), shown)
        shown = textwrap.fill(
            shown, width, subsequent_indent=" " * indent, break_long_words=False, break_on_hyphens=False
        )
    click.echo(shown.replace("\0", " "))


def print_table(columns: Iterable[str], rows: Iterable[Iterable[object]], *, optional: Iterable[str] = ()) -> None:
    """Print `rows` under the headings `columns`. None is shown as a dash.

    A pipe or file gets every column and one line per row. On a terminal the table is fitted to the width, first by
    omitting the `optional` columns in their order.
    """
    lines = [
        [column.upper() for column in columns],
        *(["-" if cell is None else printable(cell) for cell in row] for row in rows),
    ]
    if (available := terminal_width()) is not None:
        from raftkv_cli.narrow_table import fitted  # rich is slow to import

        for text in fitted(lines, available, [column.upper() for column in optional]):
            click.echo(text)
        return
    widths = [max(map(len, column)) for column in zip(*lines, strict=True)]
    for line in lines:
        click.echo("  ".join(cell.ljust(width) for cell, width in zip(line, widths, strict=True)).rstrip())
