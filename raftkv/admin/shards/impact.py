"""Finds what sharding would break in a running cluster, from its connections, command statistics and keys."""

import re
from collections import Counter
from collections.abc import Iterator
from itertools import filterfalse
from typing import Any, Final

from raftkv.admin.cluster import Admin
from raftkv.admin.shards.groups import NODE_TIMEOUT_S
from raftkv.admin.shards.steps import ask_leader
from raftkv.client import Client
from raftkv.codec.status import ClusterStatus
from raftkv.errors import InvalidRequest, RaftkvError
from raftkv.objects.machine.journal import journals_in
from raftkv.support.slots import routing_slot
from raftkv.support.text.terminal import printable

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
_LISTED: Final = 8


def preview_enable(admin: Admin) -> list[str]:
    """Return the uses that sharding may break. Raises `InvalidRequest` or `ReplyError` if it cannot be enabled."""
    ask_leader(admin, "CHECK")
    uses = list(observed_uses(admin, admin.leader_status()))
    with admin.client(db=0) as client:
        if machines := untagged_machines(client):
            raise InvalidRequest(
                f"these machines in database 0 would stop working: {printable(b', '.join(machines))}. Each needs a hash "
                "tag in its name, such as {bank}, or another database; SWAPDB 0 1 moves all keys to database 1"
            )
    return uses


def observed_uses(admin: Admin, status: ClusterStatus) -> Iterator[str]:
    """Yield a sentence for each use of the cluster that sharding may break."""
    clients, calls, with_several_keys = Counter[str](), Counter[str](), set()
    requests = [("CLIENT", "ID"), ("CLIENT", "LIST"), ("INFO", "commandstats"), ("COMMAND",)]
    for node in filterfalse(status.is_dispensable, status.nodes):
        try:
            with admin.at(node.client).open_connection(node.client or "", timeout_s=NODE_TIMEOUT_S) as connection:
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
    return [name for name in journals_in(client) if routing_slot(name) != routing_slot(name + b":checkpoint")]
