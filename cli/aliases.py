"""Keeps the released spellings of renamed commands, options and choices working, while hiding them from the help."""

from __future__ import annotations

import copy
from collections.abc import Iterable, Mapping
from typing import Any

import click


def hidden_alias(command: click.Command, old_name: str) -> click.Command:
    """Return a copy of `command` that is named `old_name` and is not listed in the help."""
    alias = copy.copy(command)
    alias.name = old_name
    alias.hidden = True
    return alias


class RenamedOption(click.Option):
    """An option that also accepts the flag `old_name`, which the help does not show."""

    def __init__(self, declarations: list[str], *, old_name: str, **attributes: Any) -> None:
        super().__init__([*declarations, old_name], **attributes)
        self.old_name = old_name

    def get_help_record(self, ctx: click.Context) -> tuple[str, str] | None:
        """Return the help entry without the old flag."""
        shown = copy.copy(self)
        shown.opts = [flag for flag in self.opts if flag != self.old_name]
        return click.Option.get_help_record(shown, ctx)


class RenamedChoice(click.Choice[str]):
    """A choice that also accepts old values, converts them to the current ones, and does not show them in the help.

    Args:
        choices: The current values.
        renamed: The current value for each old one.
    """

    def __init__(self, choices: Iterable[str], renamed: Mapping[str, str]) -> None:
        self._current = click.Choice(list(choices))
        self._renamed = renamed
        super().__init__([*self._current.choices, *renamed])

    def get_metavar(self, param: click.Parameter, ctx: click.Context) -> str | None:
        """Return the placeholder for the help, which lists only the current values."""
        return self._current.get_metavar(param, ctx)

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> str:
        """Return the current value that `value` stands for."""
        return self._current.convert(self._renamed.get(value, value), param, ctx)
