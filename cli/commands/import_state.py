"""`raftkv import`: migrate state from other systems."""

import os
import sys
from importlib import import_module
from pathlib import Path
from typing import Any

import click

from raftkv.errors import InvalidSettings
from raftkv_cli.config.value_types import Seconds, UserPath
from raftkv_cli.data.commands import file_command
from raftkv_cli.redis_import.command import redis

FILE = UserPath(exists=True, dir_okay=False)

_PYSYNCOBJ_DETAILS = """\
docs/guides/pysyncobj.md has the steps for a cluster with fixed members. If your program uses dynamicMembershipChange
and keeps files, the following order lets the programs make calls as soon as they start.

Find the leader, and stop all programs. On the leader's machine, write a factory that returns the object with its usual
address and settings, but with an empty otherNodes. Run this command there, and then start the program there, also with
an empty otherNodes. Start the other programs. Once they have joined, put otherNodes back on the first node.

If the state contains classes that your main script defines, import from within your program instead. Call
takeOver("old.journal", "old.dump") on the object, without waiting for isReady().

The compressed state may take up to 30 MiB.
"""


class _ImportGroup(click.Group):
    """Runs `default_command` unless another subcommand is named."""

    default_command = "file"

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        if args and args[0] not in (*self.commands, *ctx.help_option_names):
            args = [self.default_command, *args]
        return super().parse_args(ctx, args)


@click.group(name="import", cls=_ImportGroup, subcommand_metavar="FILE | COMMAND [ARGS]...")
def import_() -> None:
    """Import keys from a file or from another system.

    `raftkv import FILE` reads an export of raftkv, Consul or etcd, a JSON object, or an RDB file. It overwrites keys
    only with --replace. `raftkv import file --help` lists its options.
    """


import_.add_command(file_command)
import_.add_command(redis)


@import_.command(epilog=_PYSYNCOBJ_DETAILS)
@click.option(
    "--factory",
    required=True,
    metavar="MODULE:CALLABLE",
    help="A callable that takes no arguments and returns the SyncObj, constructed as in your program.",
)
@click.option("--journal", type=FILE, help="The journalFile of the most up-to-date PySyncObj node.")
@click.option("--dump", type=FILE, help="The fullDumpFile of the same node.")
@click.option(
    "--timeout",
    type=Seconds(0, min_open=True),
    default=60.0,
    show_default=True,
    metavar="SECONDS",
    help="Time limit for the import.",
)
def pysyncobj(factory: str, journal: Path | None, dump: Path | None, timeout: float) -> None:
    """Import PySyncObj's journal and dump files into a new SyncObj cluster.

    While this command runs, the object from --factory acts as one node of the cluster in place of your program. Give
    it no other nodes and let them join afterwards, or start your program on all of them. The import fails if a call has
    changed the state. The files are unpickled, which can execute code, so import only files that you trust.
    """
    if journal is None and dump is None:
        raise InvalidSettings("nothing to import: give --journal FILE, --dump FILE, or both")
    from raftkv.objects.syncobj import SyncObj, SyncObjException
    from raftkv.objects.syncobj.pending_import import import_command

    import_command.set()
    click.get_current_context().call_on_close(import_command.clear)
    made = _factory(factory)()
    if not isinstance(made, SyncObj):
        raise InvalidSettings(
            f"{factory} returned an object of {type(made)}; it must return a raftkv.objects.syncobj.SyncObj. "
            "For an unedited program, put `python -m raftkv.objects.syncobj` before this command"
        )
    try:
        calls = made.takeOver(journal, dump, timeout)
    except (SyncObjException, OSError) as error:
        raise click.ClickException(f"{error}; {error.__cause__}" if error.__cause__ else str(error)) from error
    finally:
        made.destroy_synchronous()
    click.echo(f"imported the dump and {calls} later calls" if dump else f"imported {calls} calls")


def _factory(place: str) -> Any:
    """Return the object named by ``module:name``. The current directory is searched too.

    Raises:
        InvalidSettings: It cannot be imported.
    """
    module, _, name = place.partition(":")
    sys.path.insert(0, os.getcwd())
    try:
        return getattr(import_module(module), name)
    except (ImportError, AttributeError, ValueError) as error:
        raise InvalidSettings(f"--factory is {place!r}; it must be an importable MODULE:CALLABLE ({error})") from error
