"""The options with which `raftkv backup` commands get a passphrase, select a state, and ask for consent."""

from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any

import click

from raftkv.backup.full.encryption import check_passphrase
from raftkv.support.text.files import read_text
from raftkv_cli.config.options import Setting
from raftkv_cli.config.value_types import UserPath
from raftkv_cli.history.options import MomentType


def key_option[Function: Callable[..., Any]](
    help: str = "The file with the passphrase of an encrypted backup.",
) -> Callable[[Function], Function]:
    """Return the option for the setting `backup_key_file`, which nodes use for scheduled backups."""
    return click.option(
        "--backup-key-file", "--key-file", cls=Setting, type=UserPath(dir_okay=False), show_envvar=True, help=help
    )


def replay_options[Function: Callable[..., Any]](command: Function) -> Function:
    """Add the options that select a state of a continuous backup."""
    at = click.option("--at", type=MomentType(), help="A point in time of the backup in SRC.  [default: the last]")
    log = click.option("--log", metavar="NAME", help="Which log, if several clusters or groups have written to SRC.")
    return at(log(command))


def read_passphrase(key_file: Path | None, option: str = "--key-file") -> bytes | None:
    """Return the passphrase in `key_file`, which is the value of `option`."""
    if key_file is None:
        return None
    passphrase = read_text(key_file, what=option).strip().encode()
    check_passphrase(passphrase, what=option)
    return passphrase


def confirm(question: str) -> None:
    """End the command unless the user agrees."""
    with suppress(click.Abort):
        if click.confirm(question, err=True):
            return
    raise click.ClickException("nothing was changed; answer y, or give --yes")
