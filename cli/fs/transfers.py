"""Copies files between the local file system and the cluster, with a progress bar. Targets follow the rules of cp."""

from __future__ import annotations

import os
import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import IO, TYPE_CHECKING, Final, NamedTuple

import click

from raftkv.fs.local_tree import local_tree
from raftkv.support.text.replacing import replacing
from raftkv.support.text.terminal import printable

if TYPE_CHECKING:
    from raftkv.fs import FileSystem

STANDARD_STREAM: Final = "-"
_BLOCK_BYTES: Final = 4 << 20

Report = Callable[[str, int], None]
"""Takes the name of a file and a number of bytes that were copied."""


class _Copy(NamedTuple):
    """One file, or a directory if `size` is None."""

    source: str
    target: str
    size: int | None


@contextmanager
def _progress(total: int | None, shown: bool | None) -> Iterator[Report]:
    if not (sys.stderr.isatty() if shown is None else shown):
        yield lambda name, size: None
        return
    from rich import progress
    from rich.console import Console
    from rich.table import Column

    label = progress.TextColumn("{task.description}", markup=False, table_column=Column(max_width=30, no_wrap=True))
    columns = progress.BarColumn(), progress.DownloadColumn(binary_units=True), progress.TransferSpeedColumn()
    with progress.Progress(label, *columns, progress.TimeRemainingColumn(), console=Console(stderr=True)) as bar:
        task = bar.add_task("", total=total)
        yield lambda name, size: bar.update(task, advance=size, description=printable(name.rpartition("/")[2]))


def copy_stream(source: IO[bytes], target: IO[bytes], name: str = "", report: Report | None = None) -> None:
    """Copy all of `source`, a block at a time."""
    while block := source.read(_BLOCK_BYTES):
        target.write(block)
        if report is not None:
            report(name, len(block))


def _needs_recursive(path: str) -> click.ClickException:
    return click.ClickException(f"'{printable(path)}' is a directory; add --recursive")


def _uploads(source: Path, target: str) -> Iterator[_Copy]:
    for path in local_tree(source):
        size = None if path.is_dir() else path.stat().st_size
        yield _Copy(str(path), "/".join((target, *path.relative_to(source).parts)), size)


def _check_distinct(copies: Sequence[_Copy]) -> None:
    from raftkv.fs.copies import check_distinct

    check_distinct((copy.source, copy.target) for copy in copies if copy.size is not None)


def put(fs: FileSystem, sources: Sequence[str], target: str, *, recursive: bool, progress: bool | None) -> None:
    """Upload `sources` in one transaction."""
    if STANDARD_STREAM in sources:
        with _progress(None, progress) as report, fs.open(target, "wb") as file:
            copy_stream(sys.stdin.buffer, file, target, report)
        return
    into = len(sources) > 1 or target.endswith("/") or fs.isdir(target)
    copies: list[_Copy] = []
    for source in sources:
        if Path(source).is_dir() and not recursive:
            raise _needs_recursive(source)
        name = "" if os.path.basename(source) in (".", "..") else Path(source).name
        copies += _uploads(Path(source), f"{target}/{name}" if into else target)
    _check_distinct(copies)
    with _progress(sum(copy.size or 0 for copy in copies), progress) as report, fs.transaction:
        for copy in copies:
            if copy.size is None:
                fs.makedirs(copy.target, exist_ok=True)
                continue
            with open(copy.source, "rb") as local, fs.open(copy.target, "wb") as file:
                copy_stream(local, file, copy.target, report)


def get(fs: FileSystem, sources: Sequence[str], target: str, *, recursive: bool, progress: bool | None) -> None:
    """Download `sources`, which may be patterns. Each local file appears whole."""
    paths = [path for source in sources for path in fs.expand_path(source)]
    into = len(paths) > 1 or target.endswith(("/", os.sep)) or Path(target).is_dir()
    copies: list[_Copy] = []
    for path in paths:
        if fs.info(path)["type"] == "directory" and not recursive:
            raise _needs_recursive(path)
        top = Path(target, path.rpartition("/")[2]) if into else Path(target)
        for name, details in fs.find(path, withdirs=True, detail=True).items():
            below = Path(name[len(path) :].lstrip("/"))
            if "\0" in name or below.anchor or ".." in below.parts:
                raise click.ClickException(f"'{printable(name)}' cannot be a name on this machine")
            copies.append(_Copy(name, str(top / below), details["size"] if details["type"] == "file" else None))
    _check_distinct(copies)
    with _progress(sum(copy.size or 0 for copy in copies), progress) as report:
        for copy in copies:
            if copy.size is None:
                Path(copy.target).mkdir(parents=True, exist_ok=True)
                continue
            with fs.open(copy.source, "rb") as file:
                Path(copy.target).resolve().parent.mkdir(parents=True, exist_ok=True)
                with replacing(Path(copy.target), sync=False) as local:
                    copy_stream(file, local, copy.source, report)
