"""The streams and files to which `raftkv bench load` writes.

Once the load has begun, no failure to write ends it or changes its exit code, because 1 would mean a lost write. Each
failure gives one warning.
"""

import csv
import os
import sys
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import TextIO

import click

from raftkv.support.text.terminal import printable


class Output:
    """The output of one run. Call `close` at the end.

    Args:
        csv_paths: The files for the CSV rows.
        err: Whether the lines for people go to standard error. They also do after standard output has failed.

    Raises:
        click.UsageError: A CSV file cannot be opened.
    """

    def __init__(self, csv_paths: Iterable[Path], *, err: bool) -> None:
        self._err = err
        self._files: dict[Path, TextIO] = {}
        for path in csv_paths:
            try:
                self._files[path] = path.open("w", encoding="utf-8", newline="")
            except OSError as error:
                self.close()
                raise click.UsageError(f"cannot write {path}: {error.strerror}") from error

    def close(self) -> None:
        """Close the CSV files."""
        while self._files:
            path, file = self._files.popitem()
            try:
                file.close()
            except OSError as error:
                self._warn_of(path, error)

    def echo(self, text: str) -> None:
        """Print lines for people."""
        if self._err or not self.echo_result(text):
            self._err = True
            _print(text, sys.stderr)

    def echo_result(self, text: str) -> bool:
        """Print to standard output, and return whether that worked."""
        stream = None if sys.__stdout__ is None else sys.stdout  # the program's start hides a closed one
        if (why := _print(text, stream)) is not None:
            self.warn(f"cannot write to standard output: {why}")
        return why is None

    def warn(self, text: str) -> None:
        """Print a warning to standard error."""
        _print(f"warning: {printable(text)}", sys.stderr)

    def write_row(self, cells: Sequence[object]) -> None:
        """Append a row to each CSV file that has not failed."""
        for path, file in list(self._files.items()):
            try:
                csv.writer(file, lineterminator="\n").writerow(cells)
                file.flush()
            except OSError as error:
                self._warn_of(path, error)
                with suppress(OSError):  # closing tries the same write again
                    self._files.pop(path).close()

    def save(self, path: Path, write: Callable[[Path], object]) -> bool:
        """Call `write` with `path`, and return whether that worked."""
        try:
            write(path)
        except Exception as error:  # matplotlib and its backends raise errors of many types
            self._warn_of(path, error)
            return False
        return True

    def _warn_of(self, path: Path, error: Exception) -> None:
        self.warn(f"cannot write {path}: {getattr(error, 'strerror', None) or error}")


def _print(text: str, stream: TextIO | None) -> str | None:
    """Print `text`, and return the reason if that failed."""
    if stream is None:
        return "it is closed"
    try:
        click.echo(text, stream)
    except UnicodeError as error:
        return str(error)
    except OSError as error:
        # Otherwise the flush at exit would fail again, and change the exit code.
        with suppress(OSError), open(os.devnull, "wb") as nowhere:
            os.dup2(nowhere.fileno(), stream.fileno())
        return error.strerror or str(error)
    return None
