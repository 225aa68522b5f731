"""The --group option, for the commands that act on one group of a sharded cluster."""

from collections.abc import Callable
from typing import Any

import click


def group_option[Function: Callable[..., Any]](default: str) -> Callable[[Function], Function]:
    """Return the option. `default` describes what the command acts on without it."""
    return click.option("--group", metavar="NAME", help=f"The group, in a sharded cluster.  [default: {default}]")


one_group_option = group_option("that of --server")
