"""Settings of one node, checked before anything is opened.

A duration is in milliseconds, a size in bytes. Every rule that two settings share is checked here, so that the rest of the server can
trust what it is given. Nothing here reads a file, the environment or the clock: the command line does.

A field that users may set carries a `UserSetting`. Its name, type, default, bounds and help stand here and nowhere else: the options of
the command line, the environment variables, the keys of a settings file and the table in docs/operations.md are made from them.
"""

from __future__ import annotations

import ipaddress
import re
from collections.abc import Callable, Iterator, Mapping
from dataclasses import InitVar, dataclass, field
from itertools import combinations
from pathlib import Path
from typing import Annotated, Final, Literal, get_args, get_origin, get_type_hints

from raftkv.errors import InvalidSettings
from raftkv.kv.versions import MACHINE_VERSION
from raftkv.net.addresses import is_name

_NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{0,62}")
_HOST = re.compile(r"[^\s\[\],=/]{1,253}")
MAX_INITIAL_MEMBERS: Final = 7
TICK_MS: Final = 20
"""How long a tick of the core lasts."""


def flag(name: str) -> str:
    """How the setting `name` is called in an error when nobody says better: by its option on the command line."""
    return "--" + name.replace("_", "-")


@dataclass(frozen=True)
class UserSetting:
    """Marks a field that users may set.

    Args:
        help: what it is, in one sentence.
        least: the least number that is taken from a user: with less, what clients are promised would not fit.
        most: the greatest.
        placing: it says where the node is and who is beside it, which whoever starts a whole cluster decides himself.
    """

    help: str
    least: int | None = None
    most: int | None = None
    per_node: bool = False


@dataclass(frozen=True)
class UserField:
    """A field that users may set: its name, the type of its values, and what is said about it."""

    name: str
    type: object
    about: UserSetting


def user_fields(owner: type) -> Iterator[UserField]:
    """The fields of the dataclass `owner` that users may set, in their order. A field that may be None has the type that it else has."""
    for name, hint in get_type_hints(owner, include_extras=True).items():
        if get_origin(hint) is Annotated:
            declared, *notes = get_args(hint)
            kinds = [one for one in get_args(declared) if one is not type(None)]
            optional = type(None) in get_args(declared)
            yield from (
                UserField(name, kinds[0] if optional else declared, note)
                for note in notes
                if isinstance(note, UserSetting)
            )


def _check_positive(owner: object) -> None:
    """Refuse a number that would stop the node from doing anything.

    Raises:
        InvalidSettings: the message names the field, its value and the rule.
    """
    for name, value in vars(owner).items():
        if value < 1:
            raise InvalidSettings(f"{name} is {value}; it must be at least 1")


@dataclass(frozen=True, order=True)
class Address:
    """A host and a TCP port. Written ``host:port``, an IPv6 host in square brackets."""

    host: str
    port: int

    @classmethod
    def parse(cls, text: str, *, what: str) -> Address:
        """The address in `text`.

        Args:
            text: ``host:port``.
            what: the name of the setting, for the error.

        Raises:
            InvalidSettings: `text` is not an address.
        """
        host, colon, port = text.rpartition(":")
        bracketed = host.startswith("[") and host.endswith("]")
        if bracketed:
            host = host[1:-1]
        readable = _HOST.fullmatch(host) and host.isprintable() and is_name(host)
        if not colon or not readable or (":" in host and not bracketed) or not re.fullmatch("[0-9]{1,9}", port):
            raise InvalidSettings(f"{what} is {text!r}; write it as HOST:PORT, for example 127.0.0.1:7001")
        number = int(port)
        if not 0 < number < 65536:
            raise InvalidSettings(f"{what} has port {number}; a port is between 1 and 65535")
        return cls(host, number)

    def __str__(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"

    @property
    def is_loopback(self) -> bool:
        """Whether only this machine can reach the address."""
        if self.host == "localhost":
            return True
        try:
            return ipaddress.ip_address(self.host).is_loopback
        except ValueError:
            return False


def parse_cluster(text: str, *, what: str = "--cluster") -> dict[str, Address]:
    """The initial members in ``n1=HOST:PORT,n2=HOST:PORT,…``, by name.

    Args:
        text: the members.
        what: the name of the setting, for the error.

    Raises:
        InvalidSettings: a part is not NAME=HOST:PORT, or a name or address is there twice.
    """
    members: dict[str, str] = {}
    for part in text.split(","):
        name, equals, address = part.strip().partition("=")
        if not equals:
            raise InvalidSettings(
                f"{what} has the part {part!r}; write it as NAME=HOST:PORT, parts separated by commas"
            )
        if name in members:
            raise InvalidSettings(f"{what} names {name} twice; every node has one name")
        members[name] = address
    return initial_members(members, what=what)


def initial_members(addresses: Mapping[str, str], *, what: str) -> dict[str, Address]:
    """The initial members, by name, from their addresses as they are written.

    Raises:
        InvalidSettings: there are none or too many, or a name or an address cannot be used or is there twice. All of it is said.
    """
    if not 1 <= len(addresses) <= MAX_INITIAL_MEMBERS:
        rule = f"a cluster has at least 1 and votes with at most {MAX_INITIAL_MEMBERS}"
        raise InvalidSettings(f"{what} names {len(addresses)} nodes; {rule}")
    members: dict[str, Address] = {}
    problems = []
    for name, text in addresses.items():
        try:
            check_name(name, what=what)
            members[name] = Address.parse(text, what=f"{what}: the address of {name}")
        except InvalidSettings as error:
            problems.append(str(error))
    if len(set(members.values())) != len(members):
        problems.append(f"{what} gives two nodes the same address")
    if problems:
        raise InvalidSettings("\n".join(problems))
    return members


def check_name(name: str, *, what: str) -> None:
    """Refuse a node or cluster name that could not be a file name, a log field and a metric label alike.

    Raises:
        InvalidSettings: `name` is not 1 to 63 letters, digits, dots, underscores and hyphens that begin with a letter or digit.
    """
    if not _NAME.fullmatch(name):
        raise InvalidSettings(
            f"{what} has the name {name!r}; a name is 1 to 63 letters, digits, dots, underscores and hyphens, the first a letter or digit"
        )


@dataclass(frozen=True, kw_only=True)
class Limits:
    """The bounds on what one node holds in memory for its clients and peers.

    What a request, a key and an entry may be is the same on every node and promised to clients, so users cannot set it.
    """

    max_connections: Annotated[int, UserSetting("Clients that may be connected at a time.", 1, 1_000_000)] = 10_000
    max_request_bytes: int = 16 << 20
    max_request_arguments: int = 65_536
    max_output_bytes: Annotated[
        int,
        UserSetting(
            "Unread replies at which a client's pops wait. A subscriber this far behind is disconnected.",
            16 << 20,
            1 << 40,
        ),
    ] = 64 << 20
    max_commands_per_connection: int = 10_000
    max_commands_in_flight: int = 200_000
    max_bytes_in_flight: Annotated[
        int,
        UserSetting("Requests of all clients that the node holds; with more it answers OVERLOADED.", 16 << 20, 1 << 40),
    ] = 256 << 20
    max_entry_bytes: int = 9 << 20
    request_timeout_ms: Annotated[
        int,
        UserSetting("How long a request may wait; then its client is told what is known of its outcome.", 100, 300_000),
    ] = 5_000

    def __post_init__(self) -> None:
        _check_positive(self)


@dataclass(frozen=True, kw_only=True)
class Tuning:
    """How quickly a silent leader is replaced, when a node compacts, and when a leader acts by itself."""

    election_timeout_ms: Annotated[
        int,
        UserSetting("Silence of the leader after which the others elect another; the same on every node.", 200, 10_000),
    ] = 1_000
    compact_entries: Annotated[
        int,
        UserSetting("The log is cut, and a checkpoint taken, when it holds more entries than this.", 1, 1_000_000_000),
    ] = 200_000
    compact_bytes: Annotated[
        int, UserSetting("The log is cut, and a checkpoint taken, when its files hold more than this.", 1, 1 << 40)
    ] = 128 << 20
    snapshot_bytes_per_second: Annotated[
        int, UserSetting("How fast the node sends its state to another that is too far behind.", 1 << 20, 1 << 40)
    ] = 128 << 20
    leader_priority: Annotated[
        int, UserSetting("A node leads rather than one with less, when both are well.", 1, 1_000)
    ] = 10
    leader_moves_after_ms: Annotated[
        int,
        UserSetting(
            "For how long another node must have been the better leader before the leader hands over.",
            1_000,
            86_400_000,
        ),
    ] = 30_000
    remove_member_after_ms: Annotated[
        int,
        UserSetting("Silence of a member after which the leader removes it from the cluster.", 5_000, 31_536_000_000),
    ] = 86_400_000
    min_voters: Annotated[
        int, UserSetting("With so many voters, or fewer, the leader removes none by itself.", 1, 1_000)
    ] = 3
    max_machine_version: Annotated[
        int,
        UserSetting(
            "The cluster is not raised above this machine version, so that an upgrade can be rolled back.",
            1,
            MACHINE_VERSION,
        ),
    ] = MACHINE_VERSION

    def __post_init__(self) -> None:
        _check_positive(self)

    @property
    def election_ticks(self) -> int:
        """The election timeout in ticks of the core."""
        return self.election_timeout_ms // TICK_MS

    @property
    def heartbeat_ticks(self) -> int:
        """Ticks between two heartbeats: ten or more in an election timeout, and never so few that periodic work has to wait."""
        return min(5, self.election_ticks // 10)


@dataclass
class FaultInjection:
    """What a node is to believe of its machine. Tests of programs change it while the node runs."""

    clock_ahead_ms: int = 0
    """By how much its wall clock is ahead of the real one."""
    disk_full: bool = False
    new_peer_address: bool = False
    """Whether its peer address was just picked, so that no existing cluster can be dialing it."""


@dataclass(frozen=True, kw_only=True)
class NodeSettings:
    """Everything that `raftkv node` is told.

    `cluster` maps the initial members' names to the peer addresses that they advertise, and is read until that cluster has begun. Without
    `secret` the node talks on loopback addresses only, unless `insecure`. With `stop_at_end_of_input` the end of standard input is what
    SIGTERM is. With None for `data_dir` the node keeps nothing: what it has is gone when it ends. With `private` it has no port for
    clients: only its own process reaches it. `called` says how errors name a setting: whoever read the settings knows where each came from.

    Raises:
        InvalidSettings: settings contradict each other; the message has a line for each contradiction.
    """

    name: Annotated[str, UserSetting("The node's name, unique in its cluster, for example n1.", per_node=True)]
    data_dir: Annotated[Path | None, UserSetting("Where the node keeps its log and its state.", per_node=True)]
    client: Annotated[Address, UserSetting("Listen here for clients.", per_node=True)]
    peer: Annotated[Address, UserSetting("Listen here for the other nodes.", per_node=True)]
    admin: Annotated[
        Address | None, UserSetting("Listen here for health checks and metrics (HTTP).", per_node=True)
    ] = None
    advertise_client: Annotated[
        Address | None, UserSetting("Where clients reach this node, if not where it listens.", per_node=True)
    ] = None
    advertise_peer: Annotated[
        Address | None, UserSetting("Where the other nodes reach this one, if not where it listens.", per_node=True)
    ] = None
    cluster_name: Annotated[str, UserSetting("The cluster's name, the same on every node.")] = "raftkv"
    cluster: Annotated[
        dict[str, Address] | None,
        UserSetting(
            "The initial members and their peer addresses, the same on every node; read until the cluster has begun.",
            per_node=True,
        ),
    ] = None
    join: Annotated[
        Address | None,
        UserSetting(
            "Join a running cluster: the peer address of one of its nodes. A node with data asks there when it finds no leader.",
            per_node=True,
        ),
    ] = None
    standby: Annotated[bool, UserSetting("Join without a vote, until somebody promotes the node.", per_node=True)] = (
        False
    )
    restored: Annotated[
        bool,
        UserSetting(
            "The data directory was restored from a backup or a snapshot of the machine; for one start.", per_node=True
        ),
    ] = False
    trust_copy: Annotated[
        str | None,
        UserSetting(
            "Override the old-copy alarm with this code; writes that the directory lacks may be lost.", per_node=True
        ),
    ] = None
    secret: Annotated[
        bytes | None, UserSetting("A file with the secret that protects the peer port, and no other port.")
    ] = field(default=None, repr=False)
    insecure: Annotated[bool, UserSetting("Listen on addresses that other machines reach, without a secret.")] = False
    stop_at_end_of_input: bool = False
    private: bool = False
    log_format: Annotated[Literal["console", "json"], UserSetting("Log for people, or one JSON object a line.")] = (
        "console"
    )
    log_level: Annotated[
        Literal["debug", "info", "warning", "error"], UserSetting("Log what is at least this important.")
    ] = "info"
    limits: Limits = field(default_factory=Limits)
    tuning: Tuning = field(default_factory=Tuning)
    injected: FaultInjection = field(default_factory=FaultInjection)
    called: InitVar[Callable[[str], str]] = flag

    def __post_init__(self, called: Callable[[str], str]) -> None:
        check_name(self.name, what=called("name"))
        check_name(self.cluster_name, what=called("cluster_name"))
        for one in user_fields(NodeSettings):
            if get_origin(one.type) is Literal and getattr(self, one.name) not in get_args(one.type):
                choices = " or ".join(get_args(one.type))
                raise InvalidSettings(f"{called(one.name)} is {getattr(self, one.name)!r}; it is {choices}")
        if problems := [*self._contradictions(called), *self._collisions(called), *self._exposures(called)]:
            raise InvalidSettings("\n".join(problems))

    def _contradictions(self, called: Callable[[str], str]) -> Iterator[str]:
        """What does not fit the list of initial members, or joining, and a secret that is none."""
        if self.join is not None and self.cluster is not None:
            yield f"{called('join')} is for a cluster that runs, {called('cluster')} for one that begins; say one of them"
        if self.standby and self.join is None:
            yield f"{called('standby')} is for a node that joins a cluster; say {flag('join')} HOST:PORT"
        if self.cluster is not None and self.name not in self.cluster:
            listed = ", ".join(sorted(self.cluster))
            yield f"{called('name')} is {self.name}, which {called('cluster')} does not list; it lists {listed}"
        if self.secret is not None and len(self.secret) < 16:
            yield f"{called('secret_file')} holds fewer than 16 bytes; a secret that can be guessed protects nothing"
        if self.cluster is not None and self.cluster.get(self.name, self.peer_address) != self.peer_address:
            says = called("peer" if self.advertise_peer is None else "advertise_peer")
            yield (
                f"{called('cluster')} says that the others reach {self.name} at {self.cluster[self.name]}, but {says} is "
                f"{self.peer_address}; correct one of them, or say --advertise-peer"
            )

    def _collisions(self, called: Callable[[str], str]) -> Iterator[str]:
        """Which two of the addresses to listen at are the same."""
        listens = {"client": None if self.private else self.client, "peer": self.peer, "admin": self.admin}
        for (one, at), (other, there) in combinations(listens.items(), 2):
            if at is not None and at == there:
                yield f"{called(one)} and {called(other)} are both {at}; each needs a port of its own"

    def _exposures(self, called: Callable[[str], str]) -> Iterator[str]:
        """What makes the node listen where it must not, or be found where it is not."""
        listens = {"client": self.client, "peer": self.peer, "admin": self.admin}
        for name, address in listens.items():
            advertised = {"client": self.advertise_client, "peer": self.advertise_peer}.get(name)
            if address is None or (name == "client" and self.private):
                continue
            if advertised is None and address.host in ("0.0.0.0", "::") and name != "admin":  # noqa: S104 - compared, not bound
                yield f"{called(name)} is {address}, which no other machine can dial; say {flag('advertise_' + name)} HOST:PORT"
            if address.is_loopback or self.secret is not None or self.insecure:
                continue
            if name != "peer":
                yield (
                    f"{called(name)} is {address}, which other machines can reach, and that port has no authentication; "
                    "listen on loopback, or give --insecure if the network is trusted"
                )
            else:
                yield (
                    f"{called(name)} is {address}, which other machines can reach, and there is no cluster secret; "
                    "give --secret-file FILE, or --insecure if the network is trusted"
                )

    @property
    def client_port_is_reachable(self) -> bool:
        """Whether other machines can reach the client port, directly or through its advertised address."""
        return not self.private and not (self.client.is_loopback and self.client_address.is_loopback)

    @property
    def client_address(self) -> Address:
        """Where clients and other nodes are told to find this node's client port."""
        return self.advertise_client or self.client

    @property
    def peer_address(self) -> Address:
        """Where other nodes are told to find this node's peer port."""
        return self.advertise_peer or self.peer
