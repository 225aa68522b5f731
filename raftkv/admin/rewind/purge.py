"""Deletes the history of every node of a cluster."""

from __future__ import annotations

from typing import Final, cast

import msgspec

from raftkv.admin.cluster import Admin
from raftkv.admin.completion import POLL_S
from raftkv.admin.sharding.groups import find_groups
from raftkv.codec.status import ClusterStatus
from raftkv.errors import InvalidRequest, RaftkvError, Unavailable, Uncertain
from raftkv.history.protocol import (
    COMMAND,
)
from raftkv.polling import poll

PURGE_TIMEOUT_S: Final = 600.0


def purge_history(admin: Admin, status: ClusterStatus) -> tuple[list[str], dict[str, str]]:
    """Purge the nodes of `status` and of all other groups. Return the purged ones, and why the others failed."""
    nodes, problems = {node.name: node for node in status.nodes}, {}
    if groups := find_groups(admin, status):
        nodes = {f"{group.name}/{node.name}": node for group in groups if group.status for node in group.status.nodes}
        problems = {group.name: group.problem for group in groups if group.status is None}
    for name, node in nodes.items():
        try:
            if node.client is None:
                raise InvalidRequest("it is unreachable")
            _purge(admin.at(node.client))
        except RaftkvError as error:
            problems[name] = str(error)
    purged = [name for name in nodes if name not in problems]
    return purged, problems


def _purge(node: Admin) -> None:
    node.ask(COMMAND.decode(), "PURGE")

    def is_done() -> bool:
        report = msgspec.json.decode(cast("bytes", node.ask("RAFTKV.STATUS")), type=ClusterStatus).report
        if report is None or report.history is None or report.history.purging:
            return False
        if report.history.purged_index == 0:
            raise Unavailable(f"{report.history.purge_problem or 'it has restarted meanwhile'}; purge again")
        return True

    if not poll(is_done, PURGE_TIMEOUT_S, POLL_S):
        raise Uncertain(f"timed out after {PURGE_TIMEOUT_S:g} s waiting for the purge to end")
