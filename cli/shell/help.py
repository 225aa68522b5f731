"""The shell's `help`. It describes the commands of this release, and needs no node."""

import re
from collections.abc import Iterator, Sequence
from typing import Final

from raftkv.errors import InvalidRequest
from raftkv.kv.command import Spec
from raftkv.kv.commands.table import SPECS
from raftkv_cli.shell.syntax import SYNTAX

_OVERVIEW: Final = """\
Type any command, for example: SET greeting "hello\\n"
Double quotes allow escapes ("a\\x00b"); single quotes do not ('x y'). TAB completes command names.
MULTI, EXEC and WATCH apply to this connection. SUBSCRIBE prints messages until Ctrl-C.
Ctrl-C discards the current line. exit, quit or Ctrl-D ends the shell.

help SET shows the syntax of a command, and help @hash that of a whole group. The groups are:
{groups}"""
_PLACEHOLDER: Final = re.compile(r"<([a-z][\w:-]*)>")
"""A subcommand's usage writes ``<key>`` where `SYNTAX` has ``key``."""
_LINK: Final = re.compile(r"\[([^]]+)\]\([^)]+\)")


def help_on(words: Sequence[bytes]) -> str:
    """Return the help on a command, a subcommand or an @group, or the overview if there are no `words`.

    Words after the name of a command without subcommands are ignored, so `help` can be put before a whole command.

    Raises:
        InvalidRequest: There is no such command, subcommand or group.
    """
    if not words:
        return _OVERVIEW.format(groups=" ".join(sorted(set(map(_group, SPECS.values())))))
    name, *rest = b" ".join(words).decode("utf-8", "replace").lower().split() or [""]
    specs = [spec for spec in SPECS.values() if name in (spec.name, _group(spec))]
    if not specs:
        raise InvalidRequest(f"there is no command or group {name!r}; help lists the groups")
    subcommand = rest[0] if rest and not name.startswith("@") else None
    return "\n".join(line for spec in specs for line in _lines(spec, subcommand))


def _group(spec: Spec) -> str:
    return "@raftkv" if spec.name.startswith("raftkv.") else f"@{spec.group}"


def _lines(spec: Spec, subcommand: str | None) -> Iterator[str]:
    """Yield the help on a command, on one of its subcommands, or on all of them."""
    name = spec.name.upper()
    if not spec.subcommands:
        yield from (SYNTAX[spec.name], f"    {spec.summary}.")
    elif subcommand not in (None, *(one.name for one in spec.subcommands)):
        raise InvalidRequest(f"{name} has no subcommand {subcommand!r}; help {name} lists them")
    for one in spec.subcommands:
        if one.name == subcommand or (subcommand is None and one.name != "help"):
            yield from (name + " " + _PLACEHOLDER.sub(r"\1", one.usage), f"    {one.summary}.")
    if spec.differs:
        yield f"    Notes on {name}: " + _LINK.sub(r"\1", spec.differs)
