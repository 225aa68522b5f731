"""Chooses the addresses and data directories for `raftkv init`, beside those of the nodes that it wrote earlier."""

import os
from collections import Counter
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path, PurePosixPath
from typing import Final, cast

from raftkv.client.url import DEFAULT_PORT
from raftkv.errors import InvalidSettings
from raftkv.net.addresses import is_numeric
from raftkv.server.config.settings import MAX_INITIAL_MEMBERS, Address, NodeSettings, check_name, user_fields
from raftkv.support.text.toml import read_toml

PEER_OFFSET: Final = 100
ADMIN_OFFSET: Final = 200
LOOPBACK: Final = "127.0.0.1"


@dataclass(frozen=True)
class PlannedNode:
    """A node's name and addresses. The admin port has no login for most pages, so it listens on loopback."""

    name: str
    client: Address

    @property
    def peer(self) -> Address:
        """The peer address."""
        return Address(self.client.host, self.client.port + PEER_OFFSET)

    @property
    def admin(self) -> Address:
        """The admin address."""
        return Address(LOOPBACK, self.client.port + ADMIN_OFFSET)

    @property
    def machine(self) -> str:
        """A name that is the same for nodes that evidently share a machine."""
        return LOOPBACK if self.client.is_loopback else self.client.host.lower()


@dataclass
class Written:
    """What a directory says about the cluster that it was written for."""

    nodes: list[PlannedNode] = field(default_factory=list)
    data_dirs: dict[PlannedNode, str] = field(default_factory=dict)
    documents: dict[Path, dict[str, object]] = field(default_factory=dict)
    """The contents of each node's settings file."""
    common: dict[str, object] = field(default_factory=dict)
    """The settings on which the nodes agree, other than those that identify or locate a node."""

    @property
    def data_dir(self) -> str | None:
        """The value of --data-dir that the nodes were written with, if they agree."""
        given = {
            own.removesuffix(f"/{node.name}").removesuffix(f"-{node.name}") for node, own in self.data_dirs.items()
        }
        return given.pop() if len(given) == 1 else None

    def contacts(self, first: Address) -> str:
        """Return the setting `join`: `first`, and its fellow initial members. A later node may be in another group."""
        tables = [one["cluster"] for one in self.documents.values() if isinstance(one.get("cluster"), dict)]
        lists = [list(map(str, cast("dict[str, object]", table).values())) for table in tables]
        return ",".join(dict.fromkeys([str(first), *next((one for one in lists if str(first) in one), ())]))

    def data_dir_of(self, node: PlannedNode, new: Sequence[PlannedNode], given: str) -> str:
        """Return the data directory of `node`, which is one of the `new` nodes. `given` is the value of --data-dir."""
        if given[0] not in "/~" or sum(other.machine == node.machine for other in {*self.nodes, *new}) == 1:
            return given
        if any(other.machine == node.machine and own == given for other, own in self.data_dirs.items()):
            return f"{given.rstrip('/')}-{node.name}"  # not inside another node's directory
        return str(PurePosixPath(given, node.name))


def read_written(directory: Path) -> Written:
    """Read the settings files in `directory`. client.toml stands in for those that have been moved or given away.

    Raises:
        InvalidSettings: A file is malformed, or the nodes have different cluster names.
    """
    written, documents = Written(), []
    for path in sorted(path for path in directory.glob("*/raftkv.toml") if os.access(path, os.R_OK)):
        document = written.documents[path] = read_toml(path)
        node = PlannedNode(path.parent.name, Address.parse(str(document.get("client")), what=f"client in {path}"))
        written.nodes.append(node)
        if "data_dir" in document:
            written.data_dirs[node] = str(document["data_dir"])
        documents.append({"cluster_name": "raftkv"} | document)
    client = read_toml(directory / "client.toml") if (directory / "client.toml").exists() else {}
    for address in str(client.get("server", "")).split(","):
        with suppress(InvalidSettings):  # the user has changed it to a URL
            written.nodes.append(PlannedNode("", Address.parse(address, what="server")))
    if len({str(document["cluster_name"]) for document in documents}) > 1:
        raise InvalidSettings(f"the nodes in {directory} have different values of cluster_name; correct them first")
    local = {one.name for one in user_fields(NodeSettings) if one.about.per_node} - {"voters"} | {"leader_priority"}
    first, *others = documents or [{key: client[key] for key in client.keys() & {"cluster_name"}}]
    for key, value in first.items():
        is_portable = key not in local and isinstance(value, str | int)
        if is_portable and all(other.get(key) == value for other in others):
            written.common[key] = value
    if "backup_key_file" not in written.common and any("backup_key_file" in one for one in documents):
        written.common.pop("backup_to", None)  # a new leader would write its backups unencrypted
    if "backup_to" not in written.common:
        written.common.pop("backup_log_ms", None)
    written.common.pop("restore_if_empty", None)  # a node that joins refuses these
    written.common.pop("take_over", None)
    return written


def plan_nodes(texts: Sequence[str], earlier: Sequence[PlannedNode] = ()) -> list[PlannedNode]:
    """Parse NAME=HOST[:PORT] for each node. Nodes without a port get the first free one on their machine.

    An explicit port may be that of an `earlier` node, which the new one may replace.

    Raises:
        InvalidSettings: A node is malformed, or two have the same name or port.
    """
    if not 1 <= len(texts) <= MAX_INITIAL_MEMBERS:
        raise InvalidSettings(f"give 1 to {MAX_INITIAL_MEMBERS} nodes as --node NAME=HOST; there are {len(texts)}")
    parsed = [_parse_node(text) for text in texts]
    taken = [port for node, has_port in parsed if has_port for port in _ports(node)]
    nodes: list[PlannedNode] = []
    for node, has_port in parsed:
        if any(
            other.name.lower() == node.name.lower() for other in (*earlier, *nodes)
        ):  # some file systems ignore case
            raise InvalidSettings(f"the node {node.name} already exists, or --node names it twice")
        placed = node
        if not has_port:
            while set(_ports(placed)).intersection([*taken, *(port for one in earlier for port in _ports(one))]):
                placed = PlannedNode(node.name, Address(node.client.host, placed.client.port + 1))
            taken += _ports(placed)
        nodes.append(placed)
    (machine, port), count = Counter(taken).most_common(1)[0]
    if count > 1:
        raise InvalidSettings(
            f"two nodes would use port {port} on {machine}; a node uses PORT, PORT + {PEER_OFFSET} and "
            f"PORT + {ADMIN_OFFSET}"
        )
    if len({node.client.is_loopback for node in (*earlier, *nodes)}) > 1:
        raise InvalidSettings("--node mixes loopback and other hosts; other machines cannot reach a loopback address")
    return nodes


def _ports(node: PlannedNode) -> list[tuple[str, int]]:
    return [(node.machine, address.port) for address in (node.client, node.peer, node.admin)]


def _parse_node(text: str) -> tuple[PlannedNode, bool]:
    """Return the node that `text` describes, and whether `text` gives its port."""
    name, equals, place = (part.strip() for part in text.partition("="))
    if not equals or not place:
        raise InvalidSettings(f"--node is {text!r}; write NAME=HOST or NAME=HOST:PORT, for example n1=10.0.0.1")
    check_name(name, what="--node")
    if ":" in place and is_numeric(place):
        place = f"[{place}]"
    has_port = ":" in place.rpartition("]")[2]
    client = Address.parse(place if has_port else f"{place}:{DEFAULT_PORT}", what=f"--node {name}")
    if client.host in ("0.0.0.0", "::") or "*" in client.host:  # noqa: S104 - compared, not bound
        raise InvalidSettings(f"--node {name} has the host {client.host}; give the one at which others reach the node")
    if client.port + ADMIN_OFFSET > 65_535:
        raise InvalidSettings(f"--node {name} has port {client.port}; the limit is {65_535 - ADMIN_OFFSET}")
    return PlannedNode(name, client), has_port
