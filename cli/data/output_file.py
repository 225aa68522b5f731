"""Checks and opens the destination of `raftkv export`."""

from __future__ import annotations

import os
import re
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import IO, Final

import click

from raftkv_cli.data.input_file import STANDARD_STREAM
from raftkv_cli.data.other_inputs import ADDRESS, URL

_CHUNK_BYTES: Final = 1 << 16
_COMPRESSORS: Final = {".gz": "gzip", ".bz2": "bzip2", ".xz": "xz", ".zst": "zstd", ".lz4": "lz4"}
_OTHER_FORMATS: Final = frozenset(
    {".rdb", ".aof", ".csv", ".tsv", ".xlsx", ".xml", ".yaml", ".yml", ".toml", ".sql", ".zip", ".tar", ".tgz"}
)
_REMOTE_PATH: Final = re.compile(r"[\w.-]+@[\w.-]+:")
"""A destination of scp."""
_TIMESTAMP: Final = re.compile(r"\d{4}-?\d\d-?\d\d([T_-]\d\d)?:\d\d")
"""A date and a time, whose colon separates no host from a port or a path."""


@contextmanager
def open_output(name: str, replace: bool) -> Iterator[IO[bytes]]:
    """Open the destination. A regular file gets its name only once it is complete, and only its owner can read it."""
    path = Path(os.path.expanduser(name))
    if name == STANDARD_STREAM:
        yield sys.stdout.buffer
        return
    if not name or name.endswith(("/", "/.")) or path.is_dir():
        raise click.UsageError(f"{name or '.'} is a directory; name a file, such as {path / 'keys.jsonl'}")
    if path.exists() and not path.is_file():
        with path.open("wb") as device:
            yield device
        return
    _check_name(name)
    if path.exists() and path.stat().st_size and not replace:
        raise click.UsageError(f"{name} exists; --replace overwrites it")
    path = path.resolve()
    try:
        descriptor, temporary = tempfile.mkstemp(prefix=".raftkv-export-", dir=path.parent)
    except OSError as error:
        raise click.UsageError(f"cannot write {name}: {error.strerror}") from error
    try:
        with open(descriptor, "wb", _CHUNK_BYTES) as file:
            yield file
            os.fsync(descriptor)
        os.replace(temporary, path)
    finally:
        Path(temporary).unlink(missing_ok=True)


def _check_name(name: str) -> None:
    """Refuse a name that stands for a server, or promises another format. A URL may hold a password, and is not shown."""
    place = name.rpartition("@")[2]
    if URL.match(name) or ((ADDRESS.fullmatch(place) or _REMOTE_PATH.match(name)) and not _TIMESTAMP.search(place)):
        raise click.UsageError(
            "FILE is a URL or a server's address, but an export is written to a local file or to standard output. "
            "--server names the cluster to export, and `raftkv export | raftkv import - --server OTHER` copies it"
        )
    suffix = Path(name).suffix.lower()
    if suffix in _COMPRESSORS:
        raise click.UsageError(f"an export is not compressed; run `raftkv export | {_COMPRESSORS[suffix]} > {name}`")
    if suffix in _OTHER_FORMATS:
        raise click.UsageError(f"an export is JSON Lines, not a {suffix} file; end its name with .jsonl")
