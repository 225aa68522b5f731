"""Lets commands without ``--server`` survive the death of n1 of the development cluster.

The default address is that of n1. The next ports are used only if the node there lists n1 as a member, because they may
belong to Redis or to another cluster.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Final

from raftkv.errors import RaftkvError
from raftkv.net.loopback import HOST, Ports
from raftkv.server.settings import MAX_INITIAL_MEMBERS
from raftkv_cli.config.server_option import at_node, client_settings
from raftkv_cli.queries import cluster_status

_TIMEOUT_S: Final = 2.0


def development_nodes(server: str) -> str:
    """Return `server`, the address of n1, with the other nodes of its development cluster added, if there is one."""
    ports = Ports.from_base(client_settings(server).addresses[0].port, MAX_INITIAL_MEMBERS)
    planned = {
        f"{HOST}:{client}": (f"n{number}", f"{HOST}:{peer}")
        for number, (client, peer) in enumerate(zip(ports.client, ports.peer, strict=True), 1)
    }
    first = next(iter(planned))
    for asked in list(planned)[: MAX_INITIAL_MEMBERS // 2 + 1]:  # every majority includes one of these
        with suppress(RaftkvError):
            status = cluster_status(at_node(server, asked), timeout_s=_TIMEOUT_S)
            members = {(node.name, node.peer): node.client for node in status.nodes}
            found = [address for address, member in planned.items() if members.get(member, "") in (None, address)]
            if first in found and asked in found:
                return at_node(server, ",".join(found))
            if asked == first:
                break
    return server
