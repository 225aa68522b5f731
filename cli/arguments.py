"""The argument rules that all commands share, checked against click's own table before a command runs.

click silently drops all but the last value of a repeated option, takes an option for the value of the one before it,
and ignores a group's options when a subcommand follows. Words after ``--`` are always data. Unknown options and
invalid values are left to click.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from typing import Final

import click

WARNINGS_KEY: Final = "raftkv.argument_warnings"
"""The key of `Context.meta` under which `raftkv node` finds the warnings, which belong in its log."""
TYPOGRAPHIC_DASHES: Final = "\u2010\u2011\u2012\u2013\u2014\u2212"
"""What word processors and web pages turn ``--`` into."""
_ONLY_DISPLAYING: Final = frozenset({"get", "history", "ls", "scan", "watch"})
"""The commands that lose no data by using only the last --db, as `del a --db 1 b --db 2` would."""


@dataclass
class CommandLine:
    """The result of `check_arguments`: an unparsed context of the innermost command, and what was found."""

    context: click.Context
    wants_help: bool = False
    warnings: list[str] = field(default_factory=list)


def options_of(ctx: click.Context) -> dict[str, click.Option]:
    """Return the options of the command of `ctx` under each of their spellings."""
    options = (one for one in ctx.command.get_params(ctx) if isinstance(one, click.Option))
    return {flag: option for option in options for flag in (*option.opts, *option.secondary_opts)}


def subcommand_context(ctx: click.Context, name: str) -> click.Context | None:
    """Return an unparsed context of the subcommand `name`, or None if there is no such subcommand."""
    command = ctx.command.get_command(ctx, name) if isinstance(ctx.command, click.Group) else None
    return None if command is None else click.Context(command, ctx, name, **command.context_settings)


def check_arguments(ctx: click.Context, args: Sequence[str]) -> CommandLine:
    """Check `args`, the words after the name of the command of `ctx`.

    A group may have a `default_command`, which gets the words unless they begin with another subcommand.

    Raises:
        click.UsageError: A word would be ignored or taken for something else.
    """
    default = subcommand_context(ctx, getattr(ctx.command, "default_command", ""))
    if default and args and args[0] not in ctx.help_option_names and not subcommand_context(ctx, args[0]):
        ctx = default
    line, options, words = CommandLine(ctx), options_of(ctx), iter(args)
    given: dict[click.Option, object] = {}
    positionals = 0
    for word in words:
        flag = word.partition("=")[0]
        if (word == "--" or flag in options) and _is_inside_program(ctx.command, positionals):
            line.warnings.append(f"{flag} is not passed to COMMAND; to pass it, write -- before COMMAND")
        if word == "--":
            break
        if word in ctx.help_option_names:
            if _is_inside_program(ctx.command, positionals):
                raise click.UsageError(f"{word} is not passed to COMMAND; to pass it, write -- before COMMAND", ctx)
            check_help_option(ctx, [word, *words])
            return CommandLine(ctx, wants_help=True)
        if option := options.get(flag):
            value = _value(ctx, option, word, words)
            if given.setdefault(option, value) != value and not option.multiple:
                if flag == "--db" and ctx.command.name not in _ONLY_DISPLAYING:
                    raise click.UsageError("--db names two databases; run the command once for each", ctx)
                line.warnings.append(f"{option.opts[0]} is given more than once; the last one is used")
        elif not positionals and (inner := subcommand_context(ctx, word)):
            if given and isinstance(ctx.command, click.Group) and ctx.command.invoke_without_command:
                first = next(iter(given)).opts[0]
                raise click.UsageError(f"{first} before {word} has no effect; write its options after it", inner)
            return check_arguments(inner, list(words))
        elif flag.startswith(tuple(TYPOGRAPHIC_DASHES)) and (meant := f"--{flag[1:].lstrip('-')}") in options:
            raise click.UsageError(f"{flag} has a typographic dash; write {meant}, or -- before it if it is data", ctx)
        elif not ctx.allow_interspersed_args:
            break
        else:
            positionals += 1
    return line


def check_help_option(ctx: click.Context, words: Sequence[str]) -> None:
    """Refuse `words` if they begin with ``-h HOST``, as for redis-cli. Printing the help would report success."""
    if len(words) > 1 and words[0] == "-h" and not words[1].startswith("-") and not subcommand_context(ctx, words[1]):
        raise click.UsageError("-h shows the help and takes no value; name a server with --server HOST:PORT", ctx)


def _value(ctx: click.Context, option: click.Option, word: str, rest: Iterator[str]) -> object:
    """Return what `word` sets `option` to, and consume that value from `rest`."""
    if option.is_flag or option.count:
        return word in option.opts
    if "=" in word:
        return [word.partition("=")[2]]
    values = [next(rest, "") for _ in range(option.nargs)]
    for flag in (value.partition("=")[0] for value in values):
        if flag.startswith("--") and flag in options_of(ctx):
            raise click.UsageError(
                f"{word} needs a value before {flag}; if that is its value, write {word}={flag}", ctx
            )
    return values


def _is_inside_program(command: click.Command, positionals: int) -> bool:
    """Return whether `command` runs another program, whose command line has begun after this many arguments."""
    arguments = [one for one in command.params if isinstance(one, click.Argument)]
    return 0 < len(arguments) <= positionals and "-- COMMAND" in (arguments[-1].metavar or "")
