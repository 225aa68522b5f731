"""What a Redis reports about its replication and its memory, from the replies to INFO, ROLE and HELLO. No I/O."""

import re
from collections.abc import Mapping
from typing import Final, NamedTuple

from raftkv.client.url import Address
from raftkv.support.text.terminal import printable

_FIELD: Final = re.compile(
    rb"\n([a-z]+_version|run_id|role|master_(?:replid2?|repl_offset|host|port)|slave\d+|used_memory|maxmemory(?:_policy)?"
    rb"|evicted_keys|total_(?:connections_received|commands_processed|net_repl_input_bytes)):([^\r\n]*)"
)
"""Only these are parsed, because a node is asked up to 50 times a second."""
_REPLICA: Final = re.compile(r"ip=([^,]+),port=(\d{1,5}),state=online,offset=(\d{1,20})")


class Replication(NamedTuple):
    """A node's part in replication. Without the right to INFO, the ids are empty.

    Attributes:
        process: `run_id`, which changes at a restart.
        history: `master_replid`. A replica has that of its master. A promotion or a restart begins a new one, and so
            do a master's first replica and the expiry of its backlog.
        previous: `master_replid2`, the history before a promotion. A master that starts from a dump also has one.
        has_replicated: Whether this process has ever received data from a master. None before Redis 7.0.
        offset: The length of the history.
        replicas: The offset that each connected replica has acknowledged.
        master: The master of a replica.
        slots: In a Redis Cluster, a bit for each slot that the node claims. None if it has given no slot map.
        lists_replicas: Whether `replicas` is known. The reply to HELLO does not have them.
    """

    is_master: bool
    process: str = ""
    history: str = ""
    previous: str = ""
    has_replicated: bool | None = None
    offset: int = 0
    replicas: Mapping[Address, int] = {}
    master: Address | None = None
    is_cluster: bool = False
    slots: int | None = None
    lists_replicas: bool = True


class Memory(NamedTuple):
    """A node's memory limit, and its evictions.

    Attributes:
        free_bytes: The room below `maxmemory`, or None if there is no limit.
        may_evict: Whether the limit and its policy allow the eviction of keys without a TTL.
        evicted: `evicted_keys`, or None if the server has no such counter.
        totals: Other counters, which fall only at a restart or at CONFIG RESETSTAT.
    """

    free_bytes: int | None
    may_evict: bool
    evicted: int | None
    process: str = ""
    totals: tuple[int, int] = (0, 0)


def text(value: object) -> str:
    """Return a string reply in a form that is safe to print, and "" for any other reply."""
    return printable(value.decode(errors="replace")) if isinstance(value, bytes) else ""


def fields(reply: object) -> dict[str, str]:
    """Return the fields that the load uses from a reply to INFO."""
    found = _FIELD.findall(b"\n" + reply) if isinstance(reply, bytes) else ()
    return {name.decode(): text(value) for name, value in found}


def memory(info: Mapping[str, str]) -> Memory | None:
    """Return what `info` says about memory, or None if it names no limit, not even 0."""
    limit, used = _number(info.get("maxmemory")), _number(info.get("used_memory"))
    if limit is None or used is None:
        return None
    return Memory(
        max(0, limit - used) if limit else None,
        limit > 0 and not info.get("maxmemory_policy", "").startswith(("noeviction", "volatile-")),
        _number(info.get("evicted_keys")),
        info.get("run_id", ""),
        (_number(info.get("total_connections_received")) or 0, _number(info.get("total_commands_processed")) or 0),
    )


def replication(info: Mapping[str, str], role: object, hello_role: object) -> Replication | None:
    """Return what the most detailed of the replies says, or None if none names a role."""
    if "role" in info:
        lines = (_REPLICA.match(value) for name, value in info.items() if name.startswith("slave"))
        replicas = {_address(line[1], int(line[2])): int(line[3]) for line in lines if line}
        received_bytes = _number(info.get("total_net_repl_input_bytes"))
        return Replication(
            info["role"] == "master",
            info.get("run_id", ""),
            _id(info.get("master_replid", "")),
            _id(info.get("master_replid2", "")),
            None if received_bytes is None else received_bytes > 0,
            _number(info.get("master_repl_offset")) or 0,
            {address: offset for address, offset in replicas.items() if address},
            _address(info.get("master_host", ""), _number(info.get("master_port"))),
        )
    match role:
        case [b"master", int(offset), list(rows)]:
            return Replication(True, offset=offset, replicas=_replicas(rows))
        case [b"slave", host, int(port), *_]:
            return Replication(False, master=_address(text(host), port))
    if hello_role in (b"master", b"replica"):
        return Replication(hello_role == b"master", lists_replicas=False)
    return None


def _replicas(rows: list[object]) -> dict[Address, int]:
    found = {}
    for row in rows:
        match row:
            case [host, port, offset, *_] if address := _address(text(host), _number(text(port))):
                found[address] = _number(text(offset)) or 0
    return found


def _address(host: str, port: int | None) -> Address | None:
    """A tool that only reads the replication stream is listed with the port 0."""
    return Address(host, port) if host and port is not None and 0 < port < 65536 else None


def _number(value: str | None) -> int | None:
    return int(value) if value and value.isdecimal() and len(value) <= 20 else None


def _id(value: str) -> str:
    return value if value.strip("0") else ""
