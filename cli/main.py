"""The root `raftkv` command: it loads the subcommands and turns errors into messages and exit codes.

Subcommands are imported on first use, so that `raftkv get` does not wait for the server or the simulator to load.
"""

from __future__ import annotations

import errno
from collections.abc import Iterator, Mapping, MutableMapping
from importlib import import_module
from typing import Any, Final, cast

import click

import raftkv
from raftkv.errors import InvalidSettings, RaftkvError, Uncertain

COMMANDS: Final = {
    "node": ("raftkv_cli.commands.node", "node"),
    "config": ("raftkv_cli.commands.config", "config"),
    "cluster": ("raftkv_cli.commands.cluster", "cluster"),
    "status": ("raftkv_cli.commands.status", "status"),
    "leader": ("raftkv_cli.commands.leader", "leader"),
    "member": ("raftkv_cli.commands.member", "member"),
    "autopilot": ("raftkv_cli.commands.autopilot", "autopilot"),
    "recover": ("raftkv_cli.commands.recover", "recover"),
    "wal": ("raftkv_cli.commands.wal", "wal"),
    "get": ("raftkv_cli.commands.keys", "get"),
    "set": ("raftkv_cli.commands.keys", "set_value"),
    "del": ("raftkv_cli.commands.keys", "delete"),
    "incr": ("raftkv_cli.commands.keys", "incr"),
    "scan": ("raftkv_cli.commands.keys", "scan"),
    "lock": ("raftkv_cli.coordination.commands", "lock"),
    "elect": ("raftkv_cli.coordination.commands", "elect"),
    "watch": ("raftkv_cli.coordination.commands", "watch"),
    "worker": ("raftkv_cli.commands.worker", "worker"),
    "tasks": ("raftkv_cli.commands.tasks", "tasks"),
    "shell": ("raftkv_cli.shell.command", "shell"),
    "completion": ("raftkv_cli.commands.completion", "completion"),
    "import": ("raftkv_cli.commands.import_state", "import_"),
    "verify": ("raftkv_cli.verify.command", "verify"),
    "demo": ("raftkv_cli.commands.demo", "demo"),
    "chaos": ("raftkv_cli.chaos.command", "chaos"),
    "bench": ("raftkv_bench.command", "bench"),
}
"""The module and attribute of each command, in the order in which the help lists them."""


class OutcomeUnknown(click.ClickException):
    """The request may or may not have taken effect."""

    exit_code = 3


class LazyCommands(MutableMapping[str, click.Command]):
    """A mapping of command names to commands that imports each command on first access.

    Args:
        places: The module and attribute name of each command.
    """

    def __init__(self, places: Mapping[str, tuple[str, str]]) -> None:
        self._places = places
        self._commands: dict[str, click.Command | None] = dict.fromkeys(places)

    def __getitem__(self, name: str) -> click.Command:
        command = self._commands[name]
        if command is None:
            module, attribute = self._places[name]
            command = self._commands[name] = cast("click.Command", getattr(import_module(module), attribute))
        return command

    def __setitem__(self, name: str, command: click.Command) -> None:
        self._commands[name] = command

    def __delitem__(self, name: str) -> None:
        del self._commands[name]

    def __iter__(self) -> Iterator[str]:
        return iter(self._commands)

    def __len__(self) -> int:
        return len(self._commands)


class RootGroup(click.Group):
    """A command group that reports raftkv's errors as messages with the documented exit codes."""

    def list_commands(self, ctx: click.Context) -> list[str]:
        """Return the command names in their declared order."""
        return list(self.commands)

    def invoke(self, ctx: click.Context) -> Any:
        """Run the subcommand, and report any expected error in one line instead of a traceback."""
        try:
            return super().invoke(ctx)
        except click.NoSuchOption as error:
            has_arguments = error.ctx is not None and any(
                isinstance(one, click.Argument) for one in error.ctx.command.params
            )
            if has_arguments and not error.option_name.startswith(
                "--"
            ):  # probably an argument such as a negative number
                text = f"{error.format_message().rstrip('.')}. If it is an argument, write -- before it."
                raise click.UsageError(text, error.ctx) from error
            raise
        except InvalidSettings as error:
            raise click.UsageError(str(error)) from error
        except Uncertain as error:
            raise OutcomeUnknown(
                f"the outcome is unknown: {error}. Check whether it took effect before you retry"
            ) from error
        except RaftkvError as error:
            raise click.ClickException(str(error)) from error
        except OSError as error:
            if error.errno == errno.EPIPE:  # the reader closed the pipe; click handles that
                raise
            raise click.ClickException(str(error)) from error


@click.group(
    cls=RootGroup,
    commands=LazyCommands(COMMANDS),
    context_settings={"help_option_names": ["-h", "--help"], "max_content_width": 120},
)
@click.version_option(raftkv.__version__, prog_name="raftkv")
def main() -> None:
    """A replicated, durable key-value store that works with any Redis client.

    \b
    Exit codes:
      0  success
      1  failure; the request had no effect
      2  usage error; no request was made
      3  outcome unknown; the request may have taken effect, or may still do so
      4  the key does not exist (get), or the condition was not met (set --nx, --xx; lock, elect)
    """
