"""Lets commands without ``--server`` survive the death of n1 of the development cluster.

The default address is that of n1. The next ports are used only if the node there lists n1 as a member, because they may
belong to Redis or to another cluster.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Final

import msgspec

from raftkv.client.direct import DirectConnection
from raftkv.client.url import Settings
from raftkv.codec.status import ClusterStatus
from raftkv.errors import RaftkvError
from raftkv.net.loopback import HOST, Ports
from raftkv.server.settings import MAX_INITIAL_MEMBERS

_TIMEOUT_S: Final = 2.0


def development_nodes(settings: Settings) -> list[str]:
    """Return the client addresses of the development cluster whose n1 `settings` name, or none."""
    ports = Ports.from_base(settings.addresses[0].port, MAX_INITIAL_MEMBERS)
    planned = {
        f"{HOST}:{client}": (f"n{number}", f"{HOST}:{peer}")
        for number, (client, peer) in enumerate(zip(ports.client, ports.peer, strict=True), 1)
    }
    first = next(iter(planned))
    for asked in list(planned)[: MAX_INITIAL_MEMBERS // 2 + 1]:  # every majority includes one of these
        with suppress(RaftkvError, msgspec.MsgspecError, UnicodeDecodeError, RecursionError):
            status = _status(settings, asked)
            members = {(node.name, node.peer): node.client for node in status.nodes}
            found = [address for address, member in planned.items() if members.get(member, "") in (None, address)]
            if first in found and asked in found:
                return found
            if asked == first:
                break
    return []


def _status(settings: Settings, address: str) -> ClusterStatus:
    with DirectConnection(address, timeout_s=_TIMEOUT_S, tls=settings.tls) as connection:
        if settings.password is not None:
            connection.call("AUTH", settings.username, settings.password)
        answer = connection.call("RAFTKV.STATUS")
    return msgspec.json.decode(answer if isinstance(answer, bytes) else b"", type=ClusterStatus)
