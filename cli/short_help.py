"""What ``--help`` prints for a command: the everyday options in full, and only the names of the rare ones."""

import copy
import textwrap
from typing import Final

import click

from raftkv_cli.config.options import Setting

EVERYDAY_SETTINGS: Final = frozenset({
    "server", "name", "data_dir", "client", "peer", "admin", "cluster", "join", "log_level", "nodes", "base_port",
})  # fmt: skip
"""All other settings are rare on a command line: they usually come from a file or the environment."""
_MIN_FOLDED: Final = 3


def short_help(ctx: click.Context) -> str:
    """Return the help of the command of `ctx`, without its rare options and its epilog, which has the exact rules."""
    shown = copy.copy(ctx.command)
    path = ctx.command_path.removeprefix(ctx.find_root().command_path)
    if shown.epilog and path:
        shown.epilog = f"`raftkv help{path}` also gives the exact rules."
    rare = [one for one in ctx.command.params if _is_rare(one)]
    if len(rare) < _MIN_FOLDED:
        return shown.get_help(ctx)
    shown.params = [one for one in shown.params if one not in rare]
    names = ", ".join(one.opts[0] for one in rare)
    listed = textwrap.indent(textwrap.fill(names, ctx.make_formatter().width - 2, break_on_hyphens=False), "  ")
    return f"{shown.get_help(ctx)}\n\nMore options, which `raftkv help{path}` describes:\n{listed}"


def _is_rare(option: click.Parameter) -> bool:
    return option.name == "password" or (isinstance(option, Setting) and option.name not in EVERYDAY_SETTINGS)
