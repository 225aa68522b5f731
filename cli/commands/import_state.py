"""`raftkv import`: takes over what a program has kept elsewhere."""

from __future__ import annotations

import os
import sys
from importlib import import_module
from pathlib import Path
from typing import Any

import click

from raftkv.errors import InvalidSettings

FILE = click.Path(exists=True, dir_okay=False, path_type=Path)


@click.group(name="import")
def import_() -> None:
    """Take over what a program has kept elsewhere."""


@import_.command()
@click.option(
    "--factory",
    required=True,
    metavar="MODULE:CALLABLE",
    help="What returns the object, as the program makes it, without arguments.",
)
@click.option("--journal", type=FILE, help="The journalFile of the node that was furthest along.")
@click.option("--dump", type=FILE, help="Its fullDumpFile.")
@click.option("--timeout", type=click.FloatRange(0, min_open=True), default=60.0, show_default=True, metavar="SECONDS")
def pysyncobj(factory: str, journal: Path | None, dump: Path | None, timeout: float) -> None:
    """Have a new cluster of SyncObj begin with what PySyncObj has left in its files.

    The object is a node of the cluster while this runs, in the place of the program; start the programs of all other nodes. The files are
    read as pickles, so they can run code: give only your own.
    """
    if journal is None and dump is None:
        raise InvalidSettings("say where the state is: --journal FILE, --dump FILE, or both")
    from raftkv.objects.syncobj import SyncObj, SyncObjException

    made = _factory(factory)()
    if not isinstance(made, SyncObj):
        raise InvalidSettings(
            f"{factory} made an object of {type(made)}; it is to be one of raftkv.objects.syncobj.SyncObj"
        )
    try:
        calls = made.takeOver(journal, dump, timeout)
    except (SyncObjException, OSError) as error:
        raise click.ClickException(f"{error}; {error.__cause__}" if error.__cause__ else str(error)) from error
    finally:
        made.destroy_synchronous()
    click.echo(f"taken over, with {calls} calls after the dump" if dump else f"taken over: {calls} calls")


def _factory(place: str) -> Any:
    """What `place` names, in a module that is found from the current directory too.

    Raises:
        InvalidSettings: there is no such thing.
    """
    module, _, name = place.partition(":")
    sys.path.insert(0, os.getcwd())
    try:
        return getattr(import_module(module), name)
    except (ImportError, AttributeError, ValueError) as error:
        raise InvalidSettings(f"--factory is {place!r}; it is MODULE:CALLABLE ({error})") from error
