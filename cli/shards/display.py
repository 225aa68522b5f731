"""Prints the groups of a cluster."""

from raftkv.admin.shards.groups import FoundGroup
from raftkv_cli.output import print_paragraph, print_table


def print_groups(groups: list[FoundGroup]) -> None:
    """Print a table of `groups`, and their problems."""
    rows = [
        (one.name, f"{one.first}-{one.last}", one.state, one.leader, _leader_address(one), " ".join(one.nodes) or None)
        for one in groups
    ]
    print_table(("group", "slots", "state", "leader", "client", "nodes"), rows)
    for group in groups:
        if group.problem:
            print_paragraph(f"note: {group.problem}")


def _leader_address(group: FoundGroup) -> str | None:
    return (
        next((node.client for node in group.status.nodes if node.name == group.leader), None) if group.status else None
    )
