"""Separates the options of `raftkv shell` from the words of its COMMAND, which may begin with a dash, as -inf does.

A word of COMMAND that reads as an option is data if ``--`` precedes it, or if the command is incomplete without it.
Otherwise it is refused if it is an option of the shell or one of several keys to write, and else sent with a warning.
A ``--`` inside COMMAND is itself data, as in redis-cli, unless the command has no place for it.
"""

import os
import re
from typing import Final

import click

from raftkv_cli.arguments import TYPOGRAPHIC_DASHES, options_of
from raftkv_cli.output import print_line

_DASHES: Final = "-" + TYPOGRAPHIC_DASHES
_LONG_OPTION: Final = re.compile(r"--[A-Za-z][\w-]*")
_PAIRS_AFTER: Final = {"mset": 1, "msetnx": 1, "hset": 2, "hmset": 2}
"""The commands that end with pairs, and the number of words before those."""
_OPTIONS_BEFORE_PAIRS: Final = {
    "zadd": re.compile(r"((nx|xx|gt|lt|ch|incr) )*"),
    "xadd": re.compile(r"((nomkstream|keepref|delref|acked|(maxlen|minid|limit) ([~=] )?\S+) )*\S+ "),
}
"""For these, the words between the key and the pairs."""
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
    """Return `command` as it is to be sent."""
    words, options = [os.fsdecode(word) for word in command], options_of(ctx)
    for position, word in enumerate(words):
        flag = word.partition("=")[0]
        has_value = flag != word or position + 1 < len(words)
        is_own = flag.startswith(tuple(_DASHES)) and f"--{flag.lstrip(_DASHES)}" in options
        if not (_LONG_OPTION.fullmatch(flag) or (has_value and (is_own or flag in _REDIS_CLI_OPTIONS))):
            continue
        advice = f"options must come before {words[0]}. To mark it as data, write -- before {words[0]}"
        if "--" in words[:position]:
            separator = words.index("--")
            if _has_no_place(words, separator):
                return command[:separator] + command[separator + 1 :]
            print_line(f"warning: -- is sent as data; {advice}", err=True)
            break
        is_optional, is_listed_key = _role(words, position)
        if (is_own and (has_value or is_optional or is_listed_key)) or (is_optional and is_listed_key):
            raise click.UsageError(f"{flag} reads as an option, and {advice}", ctx)
        if is_optional:
            print_line(f"warning: {flag} is sent as data; {advice}", err=True)
    return command


def _has_no_place(words: list[str], position: int) -> bool:
    """Return whether the server would refuse the command because of one word too many at `position`."""
    from raftkv.kv.commands.table import SPECS  # slow to import, and rarely needed

    name = words[0].lower()
    if name in _PAIRS_AFTER:
        return (len(words) - _PAIRS_AFTER[name]) % 2 == 1
    if name in _OPTIONS_BEFORE_PAIRS:
        _, *rest = (word.lower() for at, word in enumerate(words) if at not in (0, position))
        options = _OPTIONS_BEFORE_PAIRS[name].match(" ".join(rest))
        return options is not None and (len(rest) - len(options[0].split())) % 2 == 0
    if name == "set":  # only its own options, which have no dashes, may follow the value
        return len(words) > 3 and position < 3
    return name in SPECS and 0 < SPECS[name].arity < len(words)


def _role(words: list[str], position: int) -> tuple[bool, bool]:
    """Return whether the command has more words than it needs, and whether this one is in a list of keys to write."""
    from raftkv.kv.commands.table import SPECS  # slow to import, and rarely needed

    spec = SPECS.get(words[0].lower())
    if spec is None:
        return True, False
    needed = 2 if words[0].upper() == "PING" else abs(spec.arity)  # its message is only echoed
    writes_many = "write" in spec.flags and spec.last_key < 0
    return len(words) > needed, writes_many and position in range(spec.first_key, len(words), spec.step)
