"""Lets commands without ``--server`` survive the death of n1 of the development cluster.

The default address is that of n1. The next ports are used only if the node there lists n1 as a member, because they may
belong to Redis or to another cluster. A password is never sent to find that out: with one, the other nodes are only
those that `raftkv cluster start` has recorded in the configured or the default directory, and that are running.
"""

import os
from contextlib import suppress
from pathlib import Path
from typing import Final

import click
import msgspec

from raftkv.client.direct import DirectConnection
from raftkv.client.url import Settings
from raftkv.codec.status import ClusterStatus
from raftkv.errors import RaftkvError
from raftkv.support.text.files import expand_path
from raftkv_cli.config.options import found_in

DEFAULT_DIRECTORY: Final = Path("raftkv-data")
_TIMEOUT_S: Final = 2.0


def development_nodes(settings: Settings) -> list[str]:
    """Return the client addresses of the development cluster whose n1 `settings` name, or none."""
    if settings.password is not None:
        return _recorded_nodes(str(settings.addresses[0]))
    from raftkv.net.loopback import HOST, Ports  # these are slow to import
    from raftkv.server.config.settings import MAX_INITIAL_MEMBERS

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


def _recorded_nodes(first: str) -> list[str]:
    from raftkv_cli.devcluster.registry import is_running, read_state  # slow to import, and rarely needed

    for directory in _directories():
        with suppress(RaftkvError, OSError):
            nodes = [node for node in read_state(directory) if not node.group]
            if nodes and nodes[0].client == first:
                running = [node.client for node in nodes[1:] if is_running(directory / node.name)]
                if running:
                    return [first, *running]
    return []


def _directories() -> list[Path]:
    """Return the directory that `raftkv cluster start` would use with these settings, and the default one."""
    context = click.get_current_context(silent=True)
    in_file = found_in(context).values.get("development.data_dir") if context else None
    configured = os.environ.get("RAFTKV_DEVELOPMENT_DATA_DIR") or in_file
    return [expand_path(str(configured)), DEFAULT_DIRECTORY] if configured else [DEFAULT_DIRECTORY]


def _status(settings: Settings, address: str) -> ClusterStatus:
    with DirectConnection(address, timeout_s=_TIMEOUT_S, tls=settings.tls) as connection:
        answer = connection.call("RAFTKV.STATUS")
    return msgspec.json.decode(answer if isinstance(answer, bytes) else b"", type=ClusterStatus)
