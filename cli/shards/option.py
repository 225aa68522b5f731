"""The --group option, for the commands that act on one group of a sharded cluster."""

from __future__ import annotations

import functools
import re
from collections.abc import Callable
from typing import Any, TypeVar, cast

import click

from raftkv.errors import InvalidRequest
from raftkv_cli.config.server_option import client_settings
from raftkv_cli.output import print_line
from raftkv_cli.shards.groups import FoundGroup, find_groups, group_named, require_groups

_Function = TypeVar("_Function", bound=Callable[..., Any])


def group_option(default: str) -> Callable[[_Function], _Function]:
    """Return the option. `default` describes what the command acts on without it."""
    return click.option("--group", metavar="NAME", help=f"The group, in a sharded cluster.  [default: {default}]")


def chosen_groups(servers: str, name: str | None, *, has_position: bool = False) -> list[FoundGroup]:
    """Return the group `name`, or else all groups; none if the cluster is not sharded."""
    groups = find_groups(servers) if name is None else [group_named(require_groups(servers), name)]
    if has_position and len(groups) > 1:
        raise InvalidRequest(f"each group has its own positions; {_choose(groups)}")
    return groups


def on_one_group(function: _Function) -> _Function:
    """Add --group to a command, below `server_option`. Its `server` then has the nodes of one group, which is named."""

    @functools.wraps(function)
    def narrowed(*args: Any, server: str, group: str | None, **rest: Any) -> Any:
        if groups := chosen_groups(server, group):
            given = {str(address) for address in client_settings(server).addresses}
            # A node that is down counts too, so that a failure does not change the choice.
            listed = [one for one in groups if given & {*one.addresses, *one.silent}] or groups
            if len(listed) > 1:
                raise InvalidRequest(f"--server has nodes of several groups; {_choose(groups)}")
            server = listed[0].servers(server)
            hint = f", 1 of {len(groups)}; --group chooses another" if len(groups) > 1 else ""
            print_line(listed[0].title + hint, err=True)
        return function(*args, server=server, **rest)

    return cast("_Function", group_option("that of --server")(narrowed))


def for_group(advice: str, name: str) -> str:
    """Add --group to the `raftkv member` commands in `advice`, because another group may have nodes of the same names."""
    return re.sub(r"`raftkv member [^`]*", lambda found: f"{found[0]} --group {name}", advice)


def _choose(groups: list[FoundGroup]) -> str:
    return f"choose one with --group: {', '.join(group.name for group in groups)}"
