"""`raftkv status`: show the cluster as one node sees it."""

from __future__ import annotations

import click
import msgspec

from raftkv.codec.status import NodeStatus
from raftkv_cli.config.server_option import server_option
from raftkv_cli.output import json_option, print_json, print_table
from raftkv_cli.queries import cluster_status


@click.command()
@server_option
@json_option
def status(server: str, as_json: bool) -> None:
    """Show the leader, the machine version and the state of each node.

    LAST, COMMITTED and APPLIED are log indexes, and LAG is the number of committed entries that a node has not applied.
    DIGEST is a hash of everything applied. VERSION is the newest machine version that the node's release supports, and
    MAX_VERSION the newest that its settings allow. A node that the queried node cannot hear has the role unreachable.
    """
    known = cluster_status(server)
    if as_json:
        print_json(known)
        return
    version = known.machine_version or "unknown"
    click.echo(f"cluster {known.cluster}  leader {known.leader or 'none'}  term {known.term}  version {version}")
    print_table(NodeStatus.__struct_fields__[:14], [msgspec.structs.astuple(node)[:14] for node in known.nodes])
    for name, waiting in known.restored.items():
        click.echo(f"{name}: {waiting}")
