"""Checks and opens the destination of `raftkv export`."""

import os
import re
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import IO, Final

import click

from raftkv.admin.transfer.other_inputs import ADDRESS, URL
from raftkv.support.text.replacing import replacing
from raftkv_cli.data.input_file import STANDARD_STREAM
from raftkv_cli.output import print_line

_COMPRESSORS: Final = {".gz": "gzip", ".bz2": "bzip2", ".xz": "xz", ".zst": "zstd", ".lz4": "lz4"}
_OTHER_FORMATS: Final = frozenset(
    {".rdb", ".aof", ".csv", ".tsv", ".xlsx", ".xml", ".yaml", ".yml", ".toml", ".sql", ".zip", ".tar", ".tgz"}
)
_OWN_FORMATS: Final = {".jsonl": "jsonl", ".ndjson": "jsonl", ".json": "jsonl", ".resp": "resp"}
_REMOTE_NAME: Final = (
    "FILE looks like a URL or a server's address, but an export is written to a local file or to standard output. "
    "--server names the cluster to export. To copy it, pipe the export into `raftkv import`, or with --format resp "
    "into `redis-cli --pipe`"
)
_REMOTE_PATH: Final = re.compile(r"[\w.-]+@[\w.-]+:")
"""A destination of scp."""
_TIMESTAMP: Final = re.compile(r"\d{4}-?\d\d-?\d\d([T_-]\d\d)?:\d\d")
"""A date and a time, whose colon separates no host from a port or a path."""


@contextmanager
def open_output(name: str, form: str, replace: bool) -> Iterator[IO[bytes]]:
    """Open the destination. A regular file gets its name only once it is complete, and only its owner can read it."""
    path = Path(os.path.expanduser(name))
    if name == STANDARD_STREAM:
        yield sys.stdout.buffer
        return
    if not name or name.endswith(("/", "/.")) or path.is_dir():
        raise click.UsageError(f"{name or '.'} is a directory; name a file, such as {path / 'keys.jsonl'}")
    if _is_remote(name) and not path.resolve().parent.is_dir():  # it may hold a password, so it is not shown
        raise click.UsageError(_REMOTE_NAME)
    if path.is_file() and path.stat().st_size and not replace:
        raise click.UsageError(f"{name} exists; --replace overwrites it")
    is_device = path.exists() and not path.is_file()
    with ExitStack() as stack:
        try:
            file = stack.enter_context(replacing(path, mode=0o600))
        except OSError as error:
            raise click.UsageError(f"cannot write {name}: {error.strerror}") from error
        if not is_device and (warning := _name_warning(name, form)):
            print_line(f"warning: {warning}", err=True)
        yield file


def _is_remote(name: str) -> bool:
    """Return whether `name` looks like a URL, a server's address or a destination of scp."""
    if URL.match(name):
        return True
    place = name.rpartition("@")[2]
    return bool(ADDRESS.fullmatch(place) or _REMOTE_PATH.match(name)) and not _TIMESTAMP.search(place)


def _name_warning(name: str, form: str) -> str | None:
    """Return a warning if `name` suggests something other than a local file in the format `form`."""
    suffix = Path(name).suffix.lower()
    if _is_remote(name):
        return _REMOTE_NAME
    if suffix in _COMPRESSORS:
        return f"the export is not compressed; for that, omit FILE and pipe the output into {_COMPRESSORS[suffix]}"
    if suffix in _OTHER_FORMATS or _OWN_FORMATS.get(suffix, form) != form:
        return f"FILE ends with {suffix}, but the export has the format {form}; see --format"
    return None
