"""The --group option, for the commands that act on one group of a sharded cluster."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, TypeVar

import click

from raftkv.codec.status import ClusterStatus
from raftkv.errors import InvalidRequest
from raftkv_cli.config.server_option import client_settings
from raftkv_cli.output import print_line
from raftkv_cli.queries import best_status, leader_status
from raftkv_cli.shards.groups import FoundGroup, find_groups, group_named, require_groups

_Function = TypeVar("_Function", bound=Callable[..., Any])


def group_option(default: str) -> Callable[[_Function], _Function]:
    """Return the option. `default` describes what the command acts on without it."""
    return click.option("--group", metavar="NAME", help=f"The group, in a sharded cluster.  [default: {default}]")


one_group_option = group_option("that of --server")


def chosen_groups(servers: str, name: str | None, *, has_position: bool = False) -> list[FoundGroup]:
    """Return the group `name`, or else all groups; none if the cluster is not sharded."""
    groups = find_groups(servers) if name is None else [group_named(require_groups(servers), name)]
    if has_position and len(groups) > 1:
        raise InvalidRequest(f"each group has its own positions; {_choose(groups)}")
    return groups


def group_status(servers: str, name: str | None) -> tuple[ClusterStatus, str]:
    """Like `best_status`, for the group `name` or else that of `servers`. Says which group that is."""
    status, source = best_status(servers)
    return (status, source) if name is None and status.shards is None else best_status(_one_group(servers, name))


def group_leader_status(servers: str, name: str | None) -> ClusterStatus:
    """The same for `leader_status`."""
    if name is None and (status := leader_status(servers)).shards is None:
        return status
    return leader_status(_one_group(servers, name))


def _one_group(servers: str, name: str | None) -> str:
    groups, given = require_groups(servers), {str(address) for address in client_settings(servers).addresses}
    # A node that is down counts too, so that a failure does not change the choice.
    listed = [one for one in groups if given & {*one.addresses, *one.silent}]
    if name is None and len(listed) != 1:
        raise InvalidRequest(f"--server does not name the nodes of exactly one group; {_choose(groups)}")
    group = listed[0] if name is None else group_named(groups, name)
    hint = f", one of {len(groups)}; --group chooses another" if name is None and len(groups) > 1 else ""
    print_line(group.title + hint, err=True)
    return group.servers(servers)


def _choose(groups: list[FoundGroup]) -> str:
    return f"choose one with --group: {', '.join(group.name for group in groups)}"
