"""Separates the options of `raftkv shell` from the words of its COMMAND, which may begin with a dash, as -inf does.

A word of COMMAND that reads as an option is refused unless ``--`` precedes it: as data it could name a key to delete,
and as an option it could be missing from a stored value.
"""

from __future__ import annotations

import os
import re
from typing import Final

import click

from raftkv_cli.arguments import TYPOGRAPHIC_DASHES, options_of

_LONG_OPTION: Final = re.compile(r"--[A-Za-z][\w-]*")
_REDIS_CLI_OPTIONS: Final = frozenset({"-a", "-h", "-n", "-p", "-u"})


class ShellCommand(click.Command):
    """A command whose options end at the first word of its argument `command`."""

    allow_interspersed_args = False

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Parse `args`, and refuse a misplaced option."""
        rest = super().parse_args(ctx, list(args))
        command = ctx.params.get("command")
        if command and not ctx.resilient_parsing and args[: -len(command)][-1:] != ["--"]:
            ctx.params["command"] = _checked(ctx, command)
        return rest


def _checked(ctx: click.Context, command: tuple[bytes, ...]) -> tuple[bytes, ...]:
    """Return `command` without a ``--`` that protects later words. One that has no dash after it is itself data."""
    words, options = [os.fsdecode(word) for word in command], options_of(ctx)
    dashes = "-" + TYPOGRAPHIC_DASHES
    if words[0].upper() in ("PING", "ECHO") and len(words) == 2 and "=" not in words[1]:  # only echoed
        return command
    for position, word in enumerate(words):
        if word == "--" and any(later.startswith(tuple(dashes)) for later in words[position + 1 :]):
            return command[:position] + command[position + 1 :]
        flag = word.partition("=")[0]
        has_value = flag != word or position + 1 < len(words)
        mistyped = flag in _REDIS_CLI_OPTIONS or (flag.startswith(tuple(dashes)) and f"--{flag[1:]}" in options)
        if _LONG_OPTION.fullmatch(flag) or (mistyped and has_value):
            raise click.UsageError(
                f"{flag} reads as an option, and options must come before {words[0]}. To send it as data, write -- "
                f"before {words[0]}",
                ctx,
            )
    return command
