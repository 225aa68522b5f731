"""The `raftkv fs` commands."""

from __future__ import annotations

import errno
import os
import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from datetime import datetime
from importlib.util import find_spec
from typing import TYPE_CHECKING, Any

import click

from raftkv.admin.cluster import Admin
from raftkv.support.text.terminal import printable
from raftkv_cli.commands.keys import NegativeResult
from raftkv_cli.config.server_option import open_client, read_only_option, server_option, timeout_option
from raftkv_cli.fs import transfers
from raftkv_cli.output import json_option, print_json, print_table

if TYPE_CHECKING:
    from raftkv.fs import FileSystem


class ClusterPath(click.types.StringParamType):
    """A path in the cluster. A URL is refused, because its nodes could differ from those of --server."""

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> str:
        if str(value).startswith("raftfs://") and not str(value).startswith("raftfs:///"):
            self.fail("give only the path here, and the nodes with --server", param, ctx)
        if value == "":
            self.fail("it is empty; the root is /", param, ctx)
        return str(value)


class LocalPath(click.Path):
    """A local path with ``~`` expanded. It stays text, because a final slash or dot has a meaning."""

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        return super().convert(os.path.expanduser(value), param, ctx)


PATH = ClusterPath()
recursive_option = click.option("-r", "-R", "--recursive", is_flag=True, help="Include directories and all below them.")
checkpoint_option = click.option("--checkpoint", metavar="NAME", help="Read the files as of this checkpoint.")
progress_option = click.option(
    "--progress/--no-progress", default=None, help="Show a progress bar.  [default: if standard error is a terminal]"
)


def connection_options[Function: Callable[..., Any]](function: Function) -> Function:
    """Add the options that `_open` takes."""
    return server_option(timeout_option(function))


@contextmanager
def _open(admin: Admin, timeout: float | None, checkpoint: str | None = None) -> Iterator[FileSystem]:
    if find_spec("fsspec") is None:
        raise click.ClickException("the file system needs fsspec: pip install fsspec")
    from raftkv.fs import FileSystem

    with open_client(admin, timeout) as client:
        try:
            yield FileSystem(
                client if "spread=" in admin.servers else client.spreading("round-robin"), checkpoint=checkpoint
            )
        except OSError as error:
            if error.filename is None or error.errno == errno.EPIPE:
                raise
            kind = NegativeResult if isinstance(error, FileNotFoundError) else click.ClickException
            raise kind(printable(f"{error.filename}: {error.strerror}")) from error


def _time(seconds: float) -> str:
    return datetime.fromtimestamp(seconds).astimezone().isoformat(" ", "seconds")


def _text(name: str) -> str:
    """Return `name` for JSON, which cannot hold the undecodable bytes of a local file name."""
    return name.encode("utf-8", "backslashreplace").decode()


@click.group()
def fs() -> None:
    """Copy, list and checkpoint files in the cluster.

    Paths in the cluster start at /. Quote a pattern such as '/logs/*.csv'. A command exits with 4 if a path or
    checkpoint does not exist.
    """


@fs.command()
@click.argument("paths", metavar="[PATH]…", type=PATH, nargs=-1)
@click.option("-l", "--long", "is_long", is_flag=True, help="Show the size, time and checksum too.")
@recursive_option
@checkpoint_option
@json_option
@read_only_option
@connection_options
def ls(paths: Sequence[str], is_long: bool, recursive: bool, as_json: bool, **connection: Any) -> None:
    """List directories, by default the root. The names of directories end with a slash."""
    found: list[dict[str, Any]] = []
    with _open(**connection) as files:
        for path in (path for pattern in paths or ["/"] for path in files.expand_path(pattern)):
            listing = files.ls(path)
            if recursive:
                below = files.find(path, withdirs=True, detail=True).values()
                listing = [one for one in below if one["name"] != path or one["type"] == "file"]
            found += listing
    names = [entry["name"] + ("/" if entry["type"] == "directory" else "") for entry in found]
    if as_json:
        print_json([one | {"name": _text(one["name"])} for one in found])
    elif is_long:
        rows = zip(found, names, strict=True)
        print_table(
            ("size", "modified", "checksum", "name"),
            ((one["size"], _time(one["mtime"]), one.get("checksum"), name) for one, name in rows),
        )
    else:
        for name in names:
            click.echo(printable(name))


@fs.command()
@click.argument("sources", metavar="LOCAL…", type=LocalPath(exists=True, allow_dash=True), nargs=-1, required=True)
@click.argument("target", metavar="PATH", type=PATH)
@recursive_option
@progress_option
@connection_options
def put(sources: Sequence[str], target: str, recursive: bool, progress: bool | None, **connection: Any) -> None:
    """Upload files, or standard input for -. They appear together or not at all.

    They are put into PATH if that is a directory or ends with a slash.
    """
    if transfers.STANDARD_STREAM in sources and (len(sources) > 1 or target.endswith("/")):
        raise click.UsageError("standard input must be the only source, and PATH must name a file")
    with _open(**connection) as files:
        transfers.put(files, sources, target, recursive=recursive, progress=progress)


@fs.command()
@click.argument("sources", metavar="PATH…", type=PATH, nargs=-1, required=True)
@click.argument("target", metavar="LOCAL", type=LocalPath(allow_dash=True, readable=False))
@recursive_option
@checkpoint_option
@progress_option
@read_only_option
@connection_options
def get(sources: Sequence[str], target: str, recursive: bool, progress: bool | None, **connection: Any) -> None:
    """Download files. They are put into LOCAL if that is a directory or ends with a slash."""
    if target == transfers.STANDARD_STREAM:
        _print_files(sources, connection)
        return
    with _open(**connection) as files:
        transfers.get(files, sources, target, recursive=recursive, progress=progress)


@fs.command()
@click.argument("paths", metavar="PATH…", type=PATH, nargs=-1, required=True)
@checkpoint_option
@read_only_option
@connection_options
def cat(paths: Sequence[str], **connection: Any) -> None:
    """Write the content of files to standard output, byte for byte."""
    _print_files(paths, connection)


def _print_files(patterns: Sequence[str], connection: dict[str, Any]) -> None:
    with _open(**connection) as files:
        for path in (path for pattern in patterns for path in files.expand_path(pattern)):
            with files.open(path, "rb") as file:
                transfers.copy_stream(file, sys.stdout.buffer)
    sys.stdout.buffer.flush()


@fs.command()
@click.argument("paths", metavar="PATH…", type=PATH, nargs=-1, required=True)
@connection_options
def mkdir(paths: Sequence[str], **connection: Any) -> None:
    """Create directories and their parents, unless they exist."""
    with _open(**connection) as files, files.transaction:
        for path in paths:
            files.makedirs(path, exist_ok=True)


@fs.command()
@click.argument("paths", metavar="PATH…", type=PATH, nargs=-1, required=True)
@recursive_option
@connection_options
def rm(paths: Sequence[str], recursive: bool, **connection: Any) -> None:
    """Remove files, all or none. Their checkpoints stay."""
    with _open(**connection) as files:
        for pattern in paths:
            files.expand_path(pattern)  # each pattern must match
        files.rm([*paths], recursive=recursive)


@fs.command()
@click.argument("sources", metavar="PATH…", type=PATH, nargs=-1, required=True)
@click.argument("target", metavar="TARGET", type=PATH)
@click.option("-r", "-R", "--recursive", is_flag=True, hidden=True, expose_value=False)
@connection_options
def mv(sources: Sequence[str], target: str, **connection: Any) -> None:
    """Rename files or whole directories, atomically.

    They are moved into TARGET if that is a directory or ends with a slash.
    """
    with _open(**connection) as files:
        files.mv([*sources] if len(sources) > 1 else sources[0], target)


@fs.command()
@click.argument("paths", metavar="[PATH]…", type=PATH, nargs=-1)
@checkpoint_option
@json_option
@read_only_option
@connection_options
def du(paths: Sequence[str], as_json: bool, **connection: Any) -> None:
    """Print the bytes and the number of files at and below each path."""
    rows = []
    with _open(**connection) as files:
        for path in (path for pattern in paths or ["/"] for path in files.expand_path(pattern)):
            files.info(path)
            sizes = files.du(path, total=False)
            rows.append({"bytes": sum(sizes.values()), "files": len(sizes), "path": _text(path)})
    if as_json:
        print_json(rows)
    else:
        print_table(("bytes", "files", "path"), (row.values() for row in rows))


@fs.command()
@click.argument("path", type=PATH, required=False)
@click.argument("name", required=False)
@click.option("--delete", is_flag=True, help="Delete the checkpoint instead.")
@json_option
@connection_options
def checkpoint(path: str | None, name: str | None, delete: bool, as_json: bool, **connection: Any) -> None:
    """Record PATH as the checkpoint NAME, without copying content.

    Without NAME, list the checkpoints of PATH or of all paths, oldest first.
    """
    if delete and name is None:
        raise click.UsageError("--delete needs PATH and NAME")
    with _open(**connection) as files:
        if name is not None:
            (files.delete_checkpoint if delete else files.checkpoint)(path, name)
        elif as_json:
            found = files.checkpoints(path, detail=True)
            print_json([one | {"name": _text(one["name"]), "path": _text(one["path"])} for one in found])
        else:
            rows = ((one["path"], one["name"], _time(one["created"])) for one in files.checkpoints(path, detail=True))
            print_table(("path", "name", "created"), rows)


@fs.command()
@click.argument("path", type=PATH)
@click.argument("name")
@connection_options
def restore(path: str, name: str, **connection: Any) -> None:
    """Return PATH to its checkpoint NAME, atomically. Files that were added since are removed."""
    with _open(**connection) as files:
        files.restore(path, name)
