"""Log in to one node, and ask what it is, which slots it leads, and which other nodes it knows.

All calls block. A user who may not run one of the questions still gets a view, which then says less.
"""

from __future__ import annotations

import socket
from collections.abc import Iterator, Sequence
from typing import Any, Final, NamedTuple

import hiredis

from raftkv.client.url import Address, Settings
from raftkv.slots import SLOTS
from raftkv.text.terminal import printable
from raftkv_bench.loads.connection import Connection
from raftkv_bench.resp import encode

RAFTKV: Final = "raftkv"
ALL_SLOTS: Final = range(SLOTS)
_PRODUCTS: Final = {"raftkv": RAFTKV, "valkey": "Valkey", "dragonfly": "Dragonfly", "redis": "Redis"}
"""By the prefix of their version's field in INFO. All of them also report a version of Redis."""
_HELLO, _SLOTS, _ROLE, _REPLICATION = (b"HELLO",), (b"CLUSTER", b"SLOTS"), (b"ROLE",), (b"INFO", b"replication")


class Rejected(ConnectionError):
    """The server has refused the connection or its login."""


class Claim(NamedTuple):
    """Slots for which a node accepts requests. It leads them, or else forwards or redirects to `leader`, if known."""

    slots: range
    is_leader: bool
    leader: Address | None


class View(NamedTuple):
    """What a node has reported.

    Attributes:
        ip_address: The address at which it was reached.
        identity: Ids, of which any two nodes of one cluster have some in common.
        others: The addresses of the nodes that it knows.
        has_map: Whether it has given its slot map.
        free_bytes: The room for data when the connection was opened, if the node has a limit and reports it.
    """

    product: str
    version: str
    ip_address: Address
    identity: frozenset[bytes]
    claims: tuple[Claim, ...]
    others: tuple[Address, ...]
    has_map: bool
    free_bytes: int | None


def connect(address: Address, settings: Settings, db: int = 0, asks_for_map: bool = False) -> Connection:
    """Open a blocking connection, log in, and select `db`.

    With `asks_for_map`, the connection shows that it follows redirects, so that `raftkv shard add` does not stop for it.

    Raises:
        OSError: That failed.
    """
    connected = socket.create_connection((address.host, address.port), timeout=settings.timeout_s)
    if settings.tls is not None:
        connected = settings.tls.wrap(connected, address.host, settings.timeout_s)
    commands: list[tuple[bytes, ...]] = []
    if settings.password is not None:
        login = (settings.username, settings.password)
        commands.append((b"AUTH", *(part.encode(errors="surrogateescape") for part in login)))
    commands.append((b"SELECT", b"%d" % db) if db else (b"PING",))
    commands += [_SLOTS] * asks_for_map
    try:
        connection = Connection(connected)
        # Check each reply as it arrives: a server that refuses the connection sends one error, and closes it.
        for command, reply in zip(commands, _call(connection, commands), strict=True):
            if isinstance(reply, hiredis.ReplyError) and _rejects(command, reply):
                raise Rejected(str(reply))
    except OSError:
        connected.close()
        raise
    return connection


def code(error: hiredis.ReplyError) -> str:
    """Return the code of an error reply."""
    return str(error).partition(" ")[0]


def _rejects(command: tuple[bytes, ...], error: hiredis.ReplyError) -> bool:
    """Return whether the error makes a new connection unusable. A user need not have the right to ask questions."""
    return code(error) in ("DENIED", "ERR", "NOAUTH") if command == (b"PING",) else command != _SLOTS


def _call(connection: Connection, commands: Sequence[Sequence[bytes]]) -> Iterator[Any]:
    """Send `commands` at once, and yield their replies as they arrive."""
    connection.socket.sendall(b"".join(encode(*command) for command in commands))
    missing = len(commands)
    while missing:
        replies = connection.replies()[:missing]
        missing -= len(replies)
        yield from replies


class Probe:
    """A connection on which a node is asked for its view.

    Raises:
        OSError: The node cannot be reached, here and in `view`.
    """

    def __init__(self, address: Address, settings: Settings) -> None:
        self._address = address
        self._connection = connect(address, settings, asks_for_map=True)
        self._questions: list[tuple[bytes, ...]] = [_HELLO, _ROLE, _SLOTS, _REPLICATION]
        self._info: dict[str, str] | None = None

    def close(self) -> None:
        """Close the connection."""
        self._connection.socket.close()

    def view(self) -> View:
        """Ask the node."""
        if self._info is None:
            self._info = _fields(next(_call(self._connection, [(b"INFO",)])))
        replies = dict(zip(self._questions, _call(self._connection, self._questions), strict=True))
        flat = replies.get(_HELLO)
        hello = dict(zip(map(_text, flat[::2]), flat[1::2], strict=False)) if isinstance(flat, list) else {}
        if hello.get("mode") == b"sentinel":
            raise Rejected("this is a Sentinel; give the address of its master")
        product, version = _product(self._info, hello)
        # Each denied question would add to the server's ACL LOG.
        self._questions = [
            question
            for question, reply in replies.items()
            if not (isinstance(reply, hiredis.ReplyError) and code(reply) == "NOPERM")
            and (question, product) != (_REPLICATION, RAFTKV)
        ] or [(b"PING",)]
        reached = Address(*self._connection.socket.getpeername()[:2])
        own = (self._address, reached)
        if groups := _groups(replies.get(_SLOTS), self._address.host):
            claims = [
                Claim(slots, leader in own, leader)
                for slots, leader, _ in groups
                # During an election, a follower lists itself as the leader, so that cluster clients keep their map.
                if leader is not None and not (leader in own and hello.get("role") == b"replica")
            ]
            if "family" in hello:  # in a sharded cluster, the other nodes would only redirect
                claims = [claim for claim in claims if claim.is_leader]
            members = {address: node_id for _, _, nodes in groups for address, node_id in nodes.items()}
            others, ids = list(members), set(members.values())
            is_local = any(address in members for address in own)
        else:
            claims, others = _by_role(replies.get(_ROLE), hello, product, self._address)
            replication = _fields(replies.get(_REPLICATION))
            ids = {replication.get(name, "").strip("0").encode() for name in ("master_replid", "master_replid2")}
            is_local = True
        if product == RAFTKV:
            ids = {_text(hello.get(name)).encode() for name in ("cluster", "family")}
        if not (is_local and reached.is_loopback):  # through a tunnel, such addresses belong to other programs
            others = [address for address in others if not address.is_loopback]
        return View(
            product,
            version,
            reached,
            frozenset(ids - {b""}),
            tuple(claims),
            tuple(others),
            bool(groups),
            _free_bytes(self._info),
        )


def _text(value: object) -> str:
    return printable(value.decode(errors="replace")) if isinstance(value, bytes) else ""


def _fields(info: object) -> dict[str, str]:
    """Return the fields of a reply to INFO."""
    lines = map(_text, info.splitlines()) if isinstance(info, bytes) else ()
    return {name: value for name, _, value in (line.partition(":") for line in lines)}


def _product(info: dict[str, str], hello: dict[str, Any]) -> tuple[str, str]:
    for prefix, product in _PRODUCTS.items():
        if version := info.get(f"{prefix}_version"):
            return product, version
    if "machine_version" in hello:
        return RAFTKV, ""
    server = _text(hello.get("server"))
    return _PRODUCTS.get(server, server or "an unknown server"), _text(hello.get("version"))


def _free_bytes(info: dict[str, str]) -> int | None:
    limit, used = info.get("maxmemory", ""), info.get("used_memory", "")
    return max(0, int(limit) - int(used)) if limit.isdecimal() and used.isdecimal() and int(limit) else None


def _groups(reply: object, own_host: str) -> list[tuple[range, Address | None, dict[Address, bytes]]]:
    """Return the ranges in a reply to CLUSTER SLOTS, each with its leader, if known, and the ids of its nodes."""
    found = []
    for group in reply if isinstance(reply, list) else ():
        match group:
            case [int(first), int(last), *listed] if 0 <= first <= last < SLOTS:
                leader, nodes = None, {}
                for node in listed:
                    match node:
                        case [host, int(port), bytes(node_id), *_] if 0 < port < 65536:
                            address = Address(_text(host) or own_host, port)
                            nodes[address] = node_id
                            leader = address if node is listed[0] else leader
                found.append((range(first, last + 1), leader, nodes))
    return found


def _by_role(role: object, hello: dict[str, Any], product: str, own: Address) -> tuple[list[Claim], list[Address]]:
    """Return the claims of a node that gave no slot map, and the other nodes that it names."""
    leader, others = None, []
    match role:
        case [b"master", _, list(replicas)]:
            leader = own
            for replica in replicas:
                match replica:
                    case [bytes(host), bytes(port), *_] if port.isdigit() and 0 < int(port) < 65536:
                        others.append(Address(_text(host), int(port)))
        case [b"slave", bytes(host), int(port), *_] if host and 0 < port < 65536:
            leader = Address(_text(host), port)
            others.append(leader)
        case [b"slave", *_]:
            return [], []
    if product != RAFTKV:  # a replica of Redis serves no writes, and its reads may be stale
        is_replica = leader not in (own, None) or hello.get("role") == b"replica"
        return ([] if is_replica else [Claim(ALL_SLOTS, True, own)]), others
    if "family" in hello:  # the node does not say which slots its group has, so redirects must show that
        leader = None
    return [Claim(ALL_SLOTS, leader == own, leader)], others
