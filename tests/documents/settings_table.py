"""Writes the table of settings in docs/operations/deploy.md from the options of the commands: `python -m tests.documents.settings_table`."""

from __future__ import annotations

from pathlib import Path
from typing import Final

import click

from raftkv_cli.config.options import AddressType, MembersType, NameType, Setting, as_text, settings_of
from raftkv_cli.main import main

PATH: Final = Path(__file__).parents[2] / "docs/operations/deploy.md"
BEGIN: Final = "<!-- The table is made by `python -m tests.documents.settings_table`. -->\n"
END: Final = "<!-- The end of the table. -->\n"


def render() -> str:
    """The table."""
    lines = ["| setting | default | values | what it is |", "|---|---|---|---|"]
    for setting in settings_of(main).values():
        name = f"`{setting.key}`" if "." not in setting.key else "`[{}]` `{}`".format(*setting.key.split("."))
        lines.append(f"| {name} | {_default(setting)} | {_values(setting)} | {setting.help} |")
    return "\n".join(lines) + "\n"


def _default(setting: Setting) -> str:
    if setting.required:
        return "required"
    default = setting.default
    return "" if default is None else f"`{as_text(default)}`"


def _values(setting: Setting) -> str:
    kind = setting.type
    if isinstance(kind, click.IntRange):
        return f"{kind.min:,} to {kind.max:,}"
    if isinstance(kind, click.Choice):
        return ", ".join(f"`{choice}`" for choice in kind.choices)
    if isinstance(kind, click.types.BoolParamType):
        return "`true`, `false`"
    if isinstance(kind, AddressType):
        return "`HOST:PORT`"
    if isinstance(kind, MembersType):
        return "`NAME=HOST:PORT,…`; in a file a table"
    if isinstance(kind, NameType):
        return "letters, digits, `.`, `_`, `-`"
    return "a path" if isinstance(kind, click.Path) else f"`{setting.metavar}`"


def page() -> str:
    """docs/operations/deploy.md with the table as it should be."""
    before, begin, rest = PATH.read_text(encoding="utf-8").partition(BEGIN)
    _, end, after = rest.partition(END)
    if not begin or not end:
        raise ValueError(f"{PATH} has no place for the table")
    return before + begin + render() + end + after


if __name__ == "__main__":
    PATH.write_text(page(), encoding="utf-8")
