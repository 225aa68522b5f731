"""Finds what sharding would break in a running cluster, from its connections, command statistics and keys."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterator
from contextlib import suppress
from typing import Any, Final

import msgspec

from raftkv import connect
from raftkv.client import Client
from raftkv.codec.status import ClusterStatus
from raftkv.errors import InvalidRequest, RaftkvError
from raftkv.slots import routing_slot
from raftkv.text.terminal import printable
from raftkv_cli.config.server_option import at_node, client_settings, url_of
from raftkv_cli.output import print_paragraph
from raftkv_cli.queries import leader_status, open_connection
from raftkv_cli.shards.groups import NODE_TIMEOUT_S
from raftkv_cli.shards.steps import at_leader

_CHANGES: Final = {
    "sentinel": "Sentinel clients cannot follow redirects; use a cluster client",
    "exec watch raftkv.exec": "A transaction fails with CROSSSLOT unless its keys share a {hash tag}",
    "eval evalsha eval_ro evalsha_ro": "A script fails unless all keys that it touches share a {hash tag}",
    "fcall fcall_ro": "A function fails unless its keys share a {hash tag}, and each group needs its library",
    "swapdb move copy": "Moving or copying keys between database 0 and another is refused",
    "keys dbsize randomkey flushdb flushall": "After a split, these commands and SCAN cover one group",
    "raftkv.ack": "RAFTKV.ACK leader waits for a quorum",
}
"""What changes, by the commands that it affects."""
_SEVERAL_KEYS: Final = "A command with several keys fails with CROSSSLOT unless they share a {hash tag}"
_SYNCOBJ: Final = b"syncobj"
_PAGE_KEYS: Final = 1000
_LISTED: Final = 8


def preview_enable(server: str) -> None:
    """Print what enabling sharding would affect. Raises `InvalidRequest` or `ReplyError` if it cannot be enabled."""
    at_leader(server, "CHECK")
    uses = list(observed_uses(server, leader_status(server)))
    with connect(url_of(server), db=0) as client:
        if machines := untagged_machines(client):
            raise InvalidRequest(
                f"these machines in database 0 would stop working: {printable(b', '.join(machines))}. Each needs a hash "
                "tag in its name, such as {bank}, or another database; SWAPDB 0 1 moves all keys to database 1"
            )
    print_paragraph(
        "Database 0 will need a Redis Cluster client, raftkv's client from 0.4.0 on, or a proxy. Other clients can keep "
        "using databases 1 to 15. Fenced transactions and the writes of tasks will need those databases, or keys with "
        "the hash tag {raftkv}.",
        indent=0,
    )
    print_paragraph("In this cluster:" if uses else "No connection or command that the nodes have seen is affected.")
    for use in uses:
        print_paragraph(f"- {use}")


def observed_uses(servers: str, status: ClusterStatus) -> Iterator[str]:
    """Yield a sentence for each use of the cluster that sharding may break."""
    clients, calls, with_several_keys = Counter[str](), Counter[str](), set()
    requests = [("CLIENT", "ID"), ("CLIENT", "LIST"), ("INFO", "commandstats"), ("COMMAND",)]
    for node in status.nodes:
        try:
            settings = client_settings(at_node(servers, node.client or ""))
            with open_connection(settings, node.client or "", timeout_s=NODE_TIMEOUT_S) as connection:
                replies: list[Any] = [connection.call(*request) for request in requests]
        except RaftkvError as error:
            yield f"The clients of {node.name} are not known: {error}"
            continue
        own_id, listing, statistics, table = replies
        clients.update(_clients(listing.decode(errors="replace"), own_id))
        for name, count in re.findall(rb"cmdstat_([\w.]+)\S*?:calls=(\d+)", statistics):
            calls[name.decode()] += int(count)
        with_several_keys |= {row[0].decode() for row in table if row[3] != row[4] or b"movablekeys" in row[2]}
    if clients:
        yield f"These connections use database 0, and get MOVED errors unless they follow redirects: {_listed(clients)}"
    others = {name for name in with_several_keys if "." not in name} - {*" ".join(_CHANGES).split()}
    for names, change in {" ".join(sorted(others)): _SEVERAL_KEYS, **_CHANGES}.items():
        if used := Counter({name.upper(): calls[name] for name in names.split() if calls[name]}):
            yield f"{change}. Calls since the nodes started: {_listed(used)}"


def _clients(listing: str, own_id: int) -> Iterator[str]:
    for line in listing.splitlines():
        fields = dict(field.partition("=")[::2] for field in line.split())
        is_own = fields["id"] == str(own_id) or fields["cmd"].startswith(("raftkv.status", "raftkv.shard"))
        if fields["db"] == "0" and not is_own:
            kind = "Sentinel client" if fields["cmd"].startswith("sentinel") else fields["lib-name"] or "client"
            yield f"{kind} {fields['name']}".strip() + f" at {fields['addr'].rpartition(':')[0]}"


def _listed(counts: Counter[str]) -> str:
    rest = f", and {len(counts) - _LISTED} more" if len(counts) > _LISTED else ""
    return ", ".join(f"{name} ({count:,})" for name, count in counts.most_common(_LISTED)) + rest


def untagged_machines(client: Client[bytes]) -> list[bytes]:
    """Return the names of the `Machine` and `SyncObj` journals whose keys lie in different slots."""
    streams = {*client.scan_iter(count=_PAGE_KEYS, type="stream")}
    untagged = (name for name in streams if routing_slot(name) != routing_slot(name + b":checkpoint"))
    return sorted(name for name in untagged if _is_journal(client, name))


def _is_journal(client: Client[bytes], name: bytes) -> bool:
    """Return whether the last entry of the stream `name` has the format of `raftkv.objects.machine.journal`."""
    for _, fields in client.xrevrange(name, count=1):
        if list(fields) == [b"records"]:
            with suppress(ValueError):  # a SyncObj's records follow a signature
                return name == _SYNCOBJ or bool(msgspec.msgpack.decode(fields[b"records"], type=dict[str, bytes]))
    return False
