"""Opens the input of `raftkv import` as a seekable, uncompressed file. `formats` recognizes its content."""

import importlib
import os
import re
import shutil
import sys
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import IO, Final

import click

from raftkv.admin.reporter import Reporter
from raftkv.admin.transfer.other_inputs import describe_address, describe_path, from_redis, later_writes
from raftkv.admin.transfer.records import BadFile

STANDARD_STREAM: Final = "-"
_COMPRESSIONS: Final = {rb"\x1f\x8b": "gzip", rb"BZh[1-9]": "bz2", rb"\xfd7zXZ\0": "lzma"}
"""The module for each signature. Each is imported when it is needed, because Python may be built without it."""
_SIGNATURE_BYTES: Final = 6
_CHUNK_BYTES: Final = 1 << 20


@contextmanager
def open_input(name: str, reporter: Reporter) -> Iterator[IO[bytes]]:
    """Open the file `name`, or standard input. A pipe or a compressed file is copied to a temporary file.

    Raises:
        click.UsageError: `name` is not a file that can be opened.
        BadFile: It is known to be incomplete, or cannot be decompressed.
    """
    with ExitStack() as stack:
        file = sys.stdin.buffer if name == STANDARD_STREAM else stack.enter_context(_open_file(name, reporter))
        if name == STANDARD_STREAM or not file.seekable():
            pipe, file = file, stack.enter_context(tempfile.TemporaryFile())
            shutil.copyfileobj(pipe, file)
        file.seek(0)
        head = file.read(_SIGNATURE_BYTES)
        if module := next((module for start, module in _COMPRESSIONS.items() if re.match(start, head)), None):
            file.seek(0)
            compressed, file = file, stack.enter_context(tempfile.TemporaryFile())
            file.writelines(_decompressed(compressed, module))
        yield file


def _open_file(name: str, reporter: Reporter) -> IO[bytes]:
    path = Path(os.path.expanduser(name))
    try:
        if description := describe_path(path, reporter):
            raise click.UsageError(f"cannot import {name}: {description}")
        if later := later_writes(path):
            raise BadFile(
                f"it is only the base of Redis's append-only directory, and later writes are in {later.name}; "
                + from_redis(reporter)
            )
        return path.open("rb")
    except OSError as error:
        raise click.UsageError(
            describe_address(name, reporter) or f"cannot read the file {name}: {error.strerror}"
        ) from error


def _decompressed(file: IO[bytes], module: str) -> Iterator[bytes]:
    try:
        with importlib.import_module(module).open(file) as content:
            while chunk := content.read(_CHUNK_BYTES):
                yield chunk
    except Exception as error:  # each module has its own errors for corrupt data
        raise BadFile(f"it is compressed, and cannot be decompressed: {error}") from error
