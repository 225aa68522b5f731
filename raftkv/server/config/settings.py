"""The settings of one node, validated before anything is opened.

Durations are in milliseconds and sizes in bytes. Rules that span several settings are checked here, so the rest of the
server can trust them. The CLI reads settings files and environment variables. Only the TLS files are loaded here.

A field that users may set is annotated with a `UserSetting`. Its name, type, default, bounds and help text are defined
only here. The command-line options, the environment variables, the keys of the settings file and
docs/reference/settings.md are generated from them.
"""

import re
from collections.abc import Callable, Iterator, Mapping
from dataclasses import InitVar, dataclass, field, replace
from functools import cache
from itertools import combinations
from pathlib import Path
from typing import Annotated, Any, Final, Literal, NewType, Protocol, get_args, get_origin, get_type_hints

from raftkv.codec.resp import ARGUMENT_OVERHEAD_BYTES
from raftkv.errors import InvalidSettings
from raftkv.kv.limits.size_limits import MAX_ARGUMENTS, MAX_WRITE_BYTES
from raftkv.kv.notifications.flags import canonical
from raftkv.kv.versions import MACHINE_VERSION, OLDEST_LIVE_VERSION
from raftkv.net.addresses import WILDCARDS
from raftkv.net.addresses import Address as Address
from raftkv.server.encryption.peer_encryption import CANNOT_ENCRYPT, can_encrypt
from raftkv.server.encryption.tls import NodeTls
from raftkv.support.text.passwords import MAX_PASSWORD_BYTES

_NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{0,62}")
MAX_INITIAL_MEMBERS: Final = 7
MIN_KEPT_VOTERS: Final = 3
TICK_MS: Final = 20
"""The length of one tick of the Raft core."""
MIN_ADAPTIVE_TIMEOUT_MS: Final = 300
"""The lower bound of the adaptive election timeout: three heartbeat intervals."""
EPHEMERAL_HISTORY_BYTES: Final = 64 << 20


class Contacts(tuple[Address, ...]):
    """The peer addresses in the setting `join`, in the order in which they are asked."""

    __slots__ = ()

    @classmethod
    def parse(cls, text: str, *, what: str) -> Contacts:
        """Parse ``host:port,…``. Raises `InvalidSettings`, which calls the setting `what`."""
        return cls(Address.parse(part.strip(), what=what) for part in text.split(","))

    def __str__(self) -> str:
        return ",".join(map(str, self))


class _Default(int):
    """A default that can be distinguished from the same number given by a user."""


PathOrUrl = NewType("PathOrUrl", str)
"""A directory on this machine, or an fsspec URL."""


def flag(name: str) -> str:
    """Return the command-line option for the setting `name`. Errors use it unless the setting's source is known."""
    return "--" + name.replace("_", "-")


@dataclass(frozen=True)
class UserSetting:
    """Marks a field that users may set.

    Args:
        help: a one-sentence description.
        minimum: the smallest value accepted from a user. A smaller one would break a guarantee to clients.
        maximum: the largest value accepted from a user.
        per_node: the setting identifies the node or its peers, so a command that starts a whole cluster sets it itself.
        if_too_low: the error for a value below `minimum`, if the range alone does not explain it.
    """

    help: str
    minimum: int | None = None
    maximum: int | None = None
    per_node: bool = False
    if_too_low: str = ""


@dataclass(frozen=True)
class UserField:
    """A field that users may set: its name, the type of its values, and its annotation."""

    name: str
    type: object
    about: UserSetting


@cache  # evaluating the annotations took a seventh of an embedded node's start
def user_fields(owner: type) -> tuple[UserField, ...]:
    """Return the fields of the dataclass `owner` that users may set, in order. For `T | None`, the type is `T`."""
    found: list[UserField] = []
    for name, hint in get_type_hints(owner, include_extras=True).items():
        if get_origin(hint) is Annotated:
            declared, *notes = get_args(hint)
            kinds = [one for one in get_args(declared) if one is not type(None)]
            optional = type(None) in get_args(declared)
            found += [
                UserField(name, kinds[0] if optional else declared, note)
                for note in notes
                if isinstance(note, UserSetting)
            ]
    return tuple(found)


def _check_positive(owner: object, may_be_zero: str = "") -> None:
    """Raise `InvalidSettings` if a field of `owner` is below 1."""
    for name, value in vars(owner).items():
        if value is not None and value < 1 and (name, value) != (may_be_zero, 0):
            raise InvalidSettings(f"{name} is {value}; it must be at least 1")


def parse_cluster(text: str, *, what: str = "--cluster") -> dict[str, Address]:
    """Parse ``n1=HOST:PORT,n2=HOST:PORT,…`` into the addresses of the initial members, by name.

    Args:
        text: the list of members.
        what: the name of the setting, for the error message.

    Raises:
        InvalidSettings: a part is not NAME=HOST:PORT, or a name or address occurs twice.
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
    """Validate the names and parse the addresses of the initial members.

    Raises:
        InvalidSettings: there are no members or too many, a name or address is invalid, or an address occurs twice. The
            message lists every invalid member.
    """
    if not 1 <= len(addresses) <= MAX_INITIAL_MEMBERS:
        rule = f"a cluster starts with at least 1 and at most {MAX_INITIAL_MEMBERS}"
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
    """Validate a node or cluster name, which must be usable as a file name, a log field and a metric label.

    Raises:
        InvalidSettings: `name` is not 1 to 63 letters, digits, dots, underscores and hyphens, starting with a letter or
            digit.
    """
    if not _NAME.fullmatch(name):
        raise InvalidSettings(
            f"{what} has the name {name!r}; a name is 1 to 63 letters, digits, dots, underscores and hyphens, "
            "the first a letter or digit"
        )


@dataclass(frozen=True, kw_only=True)
class Limits:
    """The limits on the memory that one node uses for its clients and peers.

    The maximum sizes of requests and entries are guarantees that must be the same on all nodes, so users cannot set
    them.
    """

    max_connections: Annotated[int, UserSetting("The maximum number of connected clients.", 1, 1_000_000)] = 10_000
    max_request_bytes: int = MAX_WRITE_BYTES + ARGUMENT_OVERHEAD_BYTES * MAX_ARGUMENTS
    max_request_arguments: int = MAX_ARGUMENTS
    max_output_bytes: Annotated[
        int,
        UserSetting(
            "Long reads wait while clients have this many bytes of unread replies in total. The same limit applies to one "
            "client's unread pops and messages.",
            16 << 20,
            1 << 40,
        ),
    ] = 64 << 20
    max_commands_per_connection: int = 10_000
    max_commands_in_flight: int = 200_000
    max_bytes_in_flight: Annotated[
        int,
        UserSetting("The memory for pending requests. When it runs short, large requests wait.", 16 << 20, 1 << 40),
    ] = 256 << 20
    max_entry_bytes: int = MAX_WRITE_BYTES
    request_timeout_ms: Annotated[
        int,
        UserSetting("How long a request may wait for a stalled cluster before it fails.", 100, 300_000),
    ] = 5_000
    script_timeout_ms: Annotated[
        int,
        UserSetting(
            "How long a Lua script may run, apart from its calls, before it is aborted. Other writes wait meanwhile.",
            10,
            60_000,
        ),
    ] = 3_000
    script_memory_bytes: Annotated[
        int, UserSetting("The memory that a Lua script may use before it is aborted.", 8 << 20, 1 << 36)
    ] = 256 << 20

    @property
    def largest_request_bytes(self) -> int:
        """The memory that one request may take. A request beyond `max_bytes_in_flight` could never be accepted."""
        return min(self.max_request_bytes, self.max_bytes_in_flight)

    def __post_init__(self) -> None:
        _check_positive(self)


@dataclass(frozen=True, kw_only=True)
class Tuning:
    """The thresholds for elections, compaction, snapshots, the autopilot, backups and upgrades."""

    election_timeout_ms: Annotated[
        int,
        UserSetting(
            "How long followers wait for a silent leader before an election; the same on every node. Unless it is set, "
            f"the wait adapts between {MIN_ADAPTIVE_TIMEOUT_MS} ms and the default.",
            200,
            10_000,
        ),
    ] = _Default(1_000)
    compact_entries: Annotated[
        int,
        UserSetting("Compact the log when it holds more entries than this.", 1, 1_000_000_000),
    ] = 200_000
    compact_bytes: Annotated[int, UserSetting("Compact the log when its files are larger than this.", 1, 1 << 40)] = (
        128 << 20
    )
    quota_bytes: Annotated[
        int | None,
        UserSetting(
            "Refuse writes that add data once the state is this large; the same on every node. Deletes still work.",
            4 << 20,
            1 << 50,
        ),
    ] = None
    snapshot_bytes_per_second: Annotated[
        int, UserSetting("The rate limit for sending snapshots to lagging nodes.", 1 << 20, 1 << 40)
    ] = 128 << 20
    leader_priority: Annotated[
        int, UserSetting("Among healthy voters, leadership moves to the one with the highest priority.", 1, 1_000)
    ] = 10
    leader_moves_after_ms: Annotated[
        int,
        UserSetting(
            "How long another node must be the better leader before leadership is transferred.",
            1_000,
            86_400_000,
        ),
    ] = 30_000
    remove_member_after_ms: Annotated[
        int,
        UserSetting("How long a member may be silent before the leader removes it.", 5_000, 31_536_000_000),
    ] = 86_400_000
    min_voters: Annotated[
        int, UserSetting("The leader removes no voter automatically if there are this many or fewer.", 1, 1_000)
    ] = 3
    backup_every_ms: Annotated[
        int, UserSetting("The interval between scheduled backups, if they have a destination.", 1_000, 31_536_000_000)
    ] = 3_600_000
    backup_keep: Annotated[int, UserSetting("How many scheduled backups are kept.", 1, 10_000)] = 24
    history_ms: Annotated[
        int,
        UserSetting(
            "How far back the state can be rebuilt; deleted data stays on disk for that long. 0 keeps no history.",
            0,
            31_536_000_000,
        ),
    ] = 3_600_000
    history_bytes: Annotated[
        int, UserSetting("The maximum size of the history, apart from one old copy of the state.", 1 << 20, 1 << 50)
    ] = _Default(1 << 30)
    max_machine_version: Annotated[
        int,
        UserSetting(
            "The cluster is not raised above this machine version, so that an upgrade can be rolled back.",
            OLDEST_LIVE_VERSION,
            MACHINE_VERSION,
            if_too_low=(
                f"no cluster is held below version {OLDEST_LIVE_VERSION}; set it to that, or remove it. If other nodes "
                "are still running, first do that on all nodes under the previous release, and restart them. "
                "Afterwards the cluster cannot go back to a release without that version"
            ),
        ),
    ] = MACHINE_VERSION
    backup_log_ms: Annotated[
        int | None,
        UserSetting(
            "Back up continuously: the leader uploads new writes at this interval. With restore_if_empty, the default is "
            "one second.",
            10,
            3_600_000,
        ),
    ] = None

    def __post_init__(self) -> None:
        _check_positive(self, may_be_zero="history_ms")

    @property
    def election_ticks(self) -> int:
        """The election timeout in ticks."""
        return self.election_timeout_ms // TICK_MS

    @property
    def min_election_ticks(self) -> int | None:
        """The lower bound of the adaptive election timeout, or None if `election_timeout_ms` was set to any value."""
        return MIN_ADAPTIVE_TIMEOUT_MS // TICK_MS if isinstance(self.election_timeout_ms, _Default) else None

    @property
    def heartbeat_ticks(self) -> int:
        """The heartbeat interval in ticks: at most 1/10 of the election timeout, and at most 5, since it paces periodic
        work."""
        return min(5, self.election_ticks // 10)


@dataclass
class FaultInjection:
    """Faults that `raftkv.testing` injects into a node. They may change while it runs."""

    clock_ahead_ms: int = 0
    """How far the node's wall clock is ahead of the real one."""
    disk_full: bool = False
    new_peer_address: bool = False
    """Whether the peer address was just chosen, so that no existing cluster can be dialing it."""
    stand_in: Callable[[], Any] | None = None
    """Returns a socket to the test node that stands in for this one, which then opens nothing."""


class SettingsSource(Protocol):
    """Where a node's settings come from. `files` are those that were last read."""

    files: list[Path]

    def read(self) -> NodeSettings:
        """Return the settings that a start would have now, or raise `InvalidSettings` as it would."""


RESTORING_BACKUP_LOG_MS: Final = 1_000
"""The default of `backup_log_ms` with `restore_if_empty`, whose next start may have nothing but the backup."""


@dataclass(frozen=True, kw_only=True)
class NodeSettings:
    """All settings of a node. Most fields are described by their `UserSetting`.

    Args:
        data_dir: None makes the node ephemeral: its data ends with its process.
        cluster: the advertised peer addresses of the initial members, by name. Used only until the cluster has formed.
        secret: without one, the node may listen on loopback addresses only, unless `insecure` is set.
        tls: not an argument, but the loaded TLS files, or None without TLS.
        reloaded_secrets: not an argument, but the secret that the file holds now, if it has changed.
        source: reads the settings again, if that is possible.
        keeps_claim: with `take_over`, replace only this directory's earlier run, and never its successor.
        stop_at_end_of_input: treat the end of standard input like SIGTERM.
        default_ports: the settings, of peer and client, for which the node may choose other ports to stay alone. With
            peer, a cluster of one node opens no peer port.
        embedded: the node runs inside a program.
        joins_caller: until it has data, the node joins a node in `cluster` that dials it, however that one was created.
        reader: an ephemeral standby that needs only outgoing connections, and is a member only while it is in contact.
        private: open no client port. Without `client_socket`, only the node's own process can use it.
        client_socket: where a private node accepts clients on a Unix socket.
        solitary: the node was given neither a peer address nor a secret, so it lets no node join while it is alone.
        stale_reads: the objects of an embedded node may read its state although it is cut off.
        read_only: the directory of a stopped node, of which this ephemeral node serves a copy.
        trust_copy_syntax: how this node's user sets `trust_copy`, for the advice in an alarm. {} stands for the code.
        called: returns the name to use for a setting in errors. The caller knows where each setting came from.

    Raises:
        InvalidSettings: settings contradict each other. The message has one line for each problem.
    """

    name: Annotated[
        str,
        UserSetting(
            "The node's name, unique in its cluster, for example n1. With voters, the default is the name in the data "
            "directory, or else the host name.",
            per_node=True,
        ),
    ]
    data_dir: Annotated[Path | None, UserSetting("Where the node keeps its log and its state.", per_node=True)]
    client: Annotated[Address, UserSetting("Listen here for clients.", per_node=True)]
    peer: Annotated[Address, UserSetting("Listen here for the other nodes.", per_node=True)]
    admin: Annotated[
        Address | None, UserSetting("Listen here for health checks and metrics (HTTP).", per_node=True)
    ] = None
    sentinel: Annotated[
        Address | None, UserSetting("Listen here as a Redis Sentinel, for clients that insist on one.", per_node=True)
    ] = None
    advertise_client: Annotated[
        Address | None,
        UserSetting("The address that clients should use, if it differs from the listen address.", per_node=True),
    ] = None
    advertise_peer: Annotated[
        Address | None,
        UserSetting("The address that other nodes should dial, if it differs from the listen address.", per_node=True),
    ] = None
    cluster_name: Annotated[str, UserSetting("The cluster's name, the same on every node.")] = "raftkv"
    cluster: Annotated[
        dict[str, Address] | None,
        UserSetting(
            "The initial members and their peer addresses, the same on every node; used only to form the cluster.",
            per_node=True,
        ),
    ] = None
    initial_cluster_state: Annotated[
        Literal["new", "existing"],
        UserSetting(
            "With new, empty nodes create the cluster by themselves, and other nodes with a disk cannot join. With "
            "existing, empty nodes join the cluster, or wait for `raftkv bootstrap`. `raftkv node` defaults to existing "
            "for several initial members at network addresses.",
            per_node=True,
        ),
    ] = "new"
    join: Annotated[
        Contacts | None,
        UserSetting(
            "Join a running cluster through one of these peer addresses; a host name stands for all its addresses. A "
            "node with data uses them while it finds no leader.",
            per_node=True,
        ),
    ] = None
    standby: Annotated[bool, UserSetting("Join without a vote, until the node is promoted.", per_node=True)] = False
    voters: Annotated[
        int | None,
        UserSetting(
            "Keep this many voters while nodes come and go; the same on every node. Further nodes wait as learners, and "
            "take the vote of a voter that shuts down or is silent for 3 seconds. An ephemeral node never takes the vote "
            "of a node with a disk.",
            MIN_KEPT_VOTERS,
            MAX_INITIAL_MEMBERS,
            per_node=True,
            if_too_low="fewer voters have no majority left to replace one that fails; set it to 3",
        ),
    ] = None
    restored: Annotated[
        bool,
        UserSetting(
            "Declare that the data directory is an old copy, such as a disk snapshot. The setting applies at every start "
            "until you remove it. You do not need it after `raftkv backup restore`.",
            per_node=True,
        ),
    ] = False
    trust_copy: Annotated[
        str | None,
        UserSetting(
            "Let a node that waits as a possible old copy continue, for example after you have copied a single node to "
            "another machine. Give the code from the node's message. Writes that the copy lacks may be lost.",
            per_node=True,
        ),
    ] = None
    secret: Annotated[
        bytes | None, UserSetting("A file with the secret that protects the peer port, and no other port.")
    ] = field(default=None, repr=False)
    second_secret: Annotated[
        bytes | None, UserSetting("A file with a second secret that the node also accepts, during a rotation.")
    ] = field(default=None, repr=False)
    reloaded_secrets: list[bytes] = field(default_factory=list, init=False, repr=False, compare=False)
    password: Annotated[
        bytes | None,
        UserSetting("A file with the default user's password. The cluster applies each new password once."),
    ] = field(default=None, repr=False)
    insecure: Annotated[
        bool, UserSetting("Trust the network: serve other machines without a cluster secret or a password.")
    ] = False
    tls_cert: Annotated[
        Path | None, UserSetting("Use TLS on all ports, with the certificate in this file. Changes are reloaded.")
    ] = None
    tls_key: Annotated[Path | None, UserSetting("A file with the private key of the TLS certificate.")] = None
    tls_ca: Annotated[
        Path | None, UserSetting("A file with the CAs that issue the certificates of nodes and clients.")
    ] = None
    tls_auth_clients: Annotated[bool, UserSetting("Require a certificate from clients on the client port.")] = False
    tls_optional: Annotated[
        bool, UserSetting("Also allow connections without TLS, while a running cluster switches to TLS.")
    ] = False
    tls: NodeTls | None = field(default=None, init=False, repr=False, compare=False)
    backup_to: Annotated[
        PathOrUrl | None,
        UserSetting("The directory or fsspec URL to which the leader writes scheduled backups; set it on every node."),
    ] = field(default=None, repr=False)
    backup_key: Annotated[bytes | None, UserSetting("A file with the passphrase that encrypts scheduled backups.")] = (
        field(default=None, repr=False)
    )
    restore_if_empty: Annotated[
        bool, UserSetting("In a cluster of one node, fill an empty data directory from the newest backup.")
    ] = False
    take_over: Annotated[
        bool,
        UserSetting("Replace any node that uses the same backups, and acknowledge only writes that are backed up."),
    ] = False
    notify_keyspace_events: Annotated[
        str | None,
        UserSetting("The keyspace notifications to publish, such as KEA, unless CONFIG SET has chosen others."),
    ] = None
    followers_as_masters: Annotated[
        bool, UserSetting("Report the role master even as a follower, for Redis clients that refuse a replica.")
    ] = False
    emulate_redis: Annotated[
        Literal["off", "7.4"], UserSetting("Appear as a single Redis of this version, and allow client-side caching.")
    ] = "off"
    stop_at_end_of_input: bool = False
    embedded: bool = False
    private: bool = False
    client_socket: Path | None = None
    solitary: bool = False
    default_ports: tuple[str, ...] = ()
    keeps_claim: bool = False
    joins_caller: bool = False
    reader: bool = False
    stale_reads: bool = False
    read_only: Path | None = None
    source: SettingsSource | None = field(default=None, repr=False, compare=False)
    trust_copy_syntax: str = "--trust-copy {}"
    log_format: Annotated[Literal["console", "json"], UserSetting("Readable text, or one JSON object per line.")] = (
        "console"
    )
    log_level: Annotated[
        Literal["debug", "info", "warning", "error"], UserSetting("The minimum level of logged events.")
    ] = "info"
    limits: Limits = field(default_factory=Limits)
    tuning: Tuning = field(default_factory=Tuning)
    injected: FaultInjection = field(default_factory=FaultInjection)
    called: InitVar[Callable[[str], str]] = flag

    def __post_init__(self, called: Callable[[str], str]) -> None:
        if self.restore_if_empty and self.backup_to and self.tuning.history_ms and not self.tuning.backup_log_ms:
            object.__setattr__(self, "tuning", replace(self.tuning, backup_log_ms=RESTORING_BACKUP_LOG_MS))
        check_name(self.name, what=called("name"))
        check_name(self.cluster_name, what=called("cluster_name"))
        for one in user_fields(NodeSettings):
            if get_origin(one.type) is Literal and getattr(self, one.name) not in get_args(one.type):
                choices = " or ".join(get_args(one.type))
                raise InvalidSettings(f"{called(one.name)} is {getattr(self, one.name)!r}; it is {choices}")
        if problems := [
            *self._contradictions(called),
            *self._collisions(called),
            *self._notification_problems(called),
            *self._backup_problems(called),
            *self._exposures(called),
            *self._tls_problems(called),
        ]:
            raise InvalidSettings("\n".join(problems))
        object.__setattr__(self, "tls", self._load_tls(called))

    @property
    def creates_cluster(self) -> bool:
        """Whether an empty node creates a cluster by itself, without `raftkv bootstrap`."""
        return bool(self.cluster) and (self.initial_cluster_state == "new" or self.restore_if_empty)

    @property
    def expects_cluster(self) -> bool:
        """Whether the settings say that the cluster exists, unless `raftkv bootstrap` says otherwise."""
        return self.initial_cluster_state == "existing" or self.voters is not None

    @property
    def emulates_redis(self) -> bool:
        """Whether `emulate_redis` is on."""
        return self.emulate_redis != "off"

    def _tls_problems(self, called: Callable[[str], str]) -> Iterator[str]:
        """Yield a problem if the TLS settings are incomplete or contradict each other."""
        files = ("tls_cert", "tls_key", "tls_ca")
        given = [name for name in (*files, "tls_auth_clients", "tls_optional") if getattr(self, name)]
        if given and (missing := [flag(name) for name in files if name not in given]):
            yield f"{called(given[0])} needs {' and '.join(missing)} too; `raftkv tls init` creates the files"
        if self.tls_auth_clients and self.tls_optional:
            yield (
                f"{called('tls_optional')} admits clients without TLS, which defeats {called('tls_auth_clients')}; "
                "require certificates after the switch to TLS"
            )

    def _load_tls(self, called: Callable[[str], str]) -> NodeTls | None:
        if self.tls_cert is None or self.tls_key is None or self.tls_ca is None:
            return None
        has_peers = self.join is not None or len(self.cluster or ()) > 1
        hosts = {} if self.private else {self.client_address.host: False}
        if self.sentinel_address is not None:
            hosts[self.sentinel_address.host] = False
        return NodeTls(
            self.tls_cert,
            self.tls_key,
            self.tls_ca,
            hosts=hosts | {self.peer_address.host: has_peers},
            service=[one.host for one in self.join or () if one.host != self.peer_address.host],
            optional=self.tls_optional,
            auth_clients=self.tls_auth_clients,
            called=called,
        )

    def _contradictions(self, called: Callable[[str], str]) -> Iterator[str]:
        """Yield the conflicts between the settings for forming and joining a cluster, and report a short secret."""
        if self.join is not None and self.cluster is not None:
            yield f"{called('join')} joins a running cluster and {called('cluster')} forms a new one; give only one"
        if self.standby and self.join is None:
            yield f"{called('standby')} is for a node that joins a cluster; give {flag('join')} HOST:PORT"
        if self.voters is not None and not MIN_KEPT_VOTERS <= self.voters <= MAX_INITIAL_MEMBERS:
            yield f"{called('voters')} is {self.voters}; it must be from {MIN_KEPT_VOTERS} to {MAX_INITIAL_MEMBERS}"
        if self.cluster is not None and self.name not in self.cluster:
            listed = ", ".join(sorted(self.cluster))
            yield f"{called('name')} is {self.name}, which {called('cluster')} does not list; it lists {listed}"
        if self.password is not None and (b"\n" in self.password or not 0 < len(self.password) <= MAX_PASSWORD_BYTES):
            yield f"{called('password_file')} must be one line of 1 to {MAX_PASSWORD_BYTES} bytes"
        for name, secret in (("secret_file", self.secret), ("second_secret_file", self.second_secret)):
            if secret is not None and len(secret) < 16:
                yield f"{called(name)} holds fewer than 16 bytes; such a short secret can be guessed"
        if self.cluster is not None and self.cluster.get(self.name, self.peer_address) != self.peer_address:
            says = called("peer" if self.advertise_peer is None else "advertise_peer")
            yield (
                f"{called('cluster')} says that the others reach {self.name} at {self.cluster[self.name]}, "
                f"but {says} is {self.peer_address}; correct one of them, or give --advertise-peer"
            )

    def _backup_problems(self, called: Callable[[str], str]) -> Iterator[str]:
        """Yield the reason why the backup destination or key cannot be used, and what the settings that need them lack."""
        if self.tuning.backup_log_ms and not self.tuning.history_ms:
            yield f"{called('backup_log_ms')} uploads from the history, which {called('history_ms')} turns off"
        if self.restore_if_empty and (self.join is not None or len(self.cluster or ()) > 1):
            yield (
                f"{called('restore_if_empty')} is only for a cluster of one node, because several could each restore by "
                'themselves; to restore a larger cluster, follow "Restore" in docs/operations/backup.md'
            )
        if self.take_over and not (self.restore_if_empty and self.tuning.backup_log_ms):
            yield f"{called('take_over')} needs {flag('restore_if_empty')}, {flag('backup_to')} and a history"
        scheme, is_url, _ = (self.backup_to or "").partition("://")
        if self.take_over and is_url and scheme not in ("s3", "s3a", "file"):
            yield f"{called('take_over')} supports only s3:// and local directories; use the store's S3 API if it has one"
        if self.backup_to is None:
            for name, value in (
                ("backup_log_ms", self.tuning.backup_log_ms),
                ("restore_if_empty", self.restore_if_empty),
            ):
                if value:
                    yield f"{called(name)} needs {flag('backup_to')}, the location of the backups"
            return
        from raftkv.backup.full.encryption import check_passphrase
        from raftkv.backup.stores.location import check_location

        try:
            check_location(self.backup_to, what=called("backup_to"))
            if self.backup_key is not None:
                check_passphrase(self.backup_key, what=called("backup_key_file"))
        except InvalidSettings as error:
            yield str(error)

    def _notification_problems(self, called: Callable[[str], str]) -> Iterator[str]:
        """Yield what is wrong with the letters of `notify_keyspace_events`."""
        try:
            canonical(self.notify_keyspace_events or "")
        except ValueError as error:
            yield f"{called('notify_keyspace_events')} is {self.notify_keyspace_events!r}: {error}"

    def _collisions(self, called: Callable[[str], str]) -> Iterator[str]:
        """Yield a problem for each two ports that have the same address."""
        listens = {
            "client": None if self.private else self.client,
            "peer": self.peer,
            "admin": self.admin,
            "sentinel": self.sentinel,
        }
        for (one, at), (other, there) in combinations(listens.items(), 2):
            if at is not None and at == there:
                yield f"{called(one)} and {called(other)} are both {at}; each needs a port of its own"

    def _exposures(self, called: Callable[[str], str]) -> Iterator[str]:
        """Yield a problem for each port that is exposed without protection, or that advertises a wildcard address."""
        listens = {"client": self.client, "peer": self.peer, "admin": self.admin, "sentinel": self.sentinel}
        for name, address in listens.items():
            advertised = {"client": self.advertise_client, "peer": self.advertise_peer}.get(name)
            if address is None or (name == "client" and self.private):
                continue
            if advertised is None and address.host in WILDCARDS and name in ("client", "peer"):
                advice = f"give {flag('advertise_' + name)} HOST:PORT"
                yield f"{called(name)} is {address}, which no other machine can dial; {advice}"
            if name == "peer" and self._would_send_plain_text():
                yield (
                    f"other machines can reach the peer port, and the cluster secret cannot encrypt their traffic: "
                    f"{CANNOT_ENCRYPT}; give --tls-cert, --tls-key and --tls-ca, or --insecure if the network is trusted"
                )
            if address.is_loopback or self.secret is not None or self.insecure:
                continue
            if name in ("client", "sentinel") and self.password is not None:
                continue
            if name != "peer":
                yield (
                    f"{called(name)} is {address}, which other machines can reach, and that port has no "
                    "authentication; give --password-file FILE for a client or Sentinel port, listen on loopback, or "
                    "give --insecure if the network is trusted"
                )
            else:
                yield (
                    f"{called(name)} is {address}, which other machines can reach, and there is no cluster secret; "
                    "give --secret-file FILE, or --insecure if the network is trusted"
                )

    def _would_send_plain_text(self) -> bool:
        """Return whether only the secret protects the traffic with other machines, and cannot encrypt it here."""
        relies_on_secret = self.secret is not None and self.tls_cert is None and not self.insecure
        return relies_on_secret and self.peer_port_is_reachable and not can_encrypt()

    def other_secrets(self) -> list[bytes]:
        """Return the secrets that are as good as `secret` at present."""
        return [one for one in (self.second_secret, *self.reloaded_secrets) if one is not None]

    def handshake_secrets(self) -> list[bytes]:
        """Return `other_secrets`, and the one that the password gives a node without a secret."""
        if self.secret is not None or self.password is None:
            return self.other_secrets()
        return [*self.other_secrets(), b"password:" + self.password]

    @property
    def peers_need_password(self) -> bool:
        """Whether only the password keeps the machine's other accounts from copying the data at the peer port."""
        has_tls = self.tls is not None and not self.tls_optional
        return self.password is not None and self.secret is None and not (has_tls or self.insecure)

    @property
    def max_history_bytes(self) -> int:
        """The limit on the history. Unless it is set, it is lower for an ephemeral node, whose files are in memory."""
        limit = self.tuning.history_bytes
        return EPHEMERAL_HISTORY_BYTES if self.data_dir is None and isinstance(limit, _Default) else limit

    @property
    def client_port_is_reachable(self) -> bool:
        """Whether other machines can reach the client port, directly or through its advertised address."""
        return not self.private and not (self.client.is_loopback and self.client_address.is_loopback)

    @property
    def peer_port_is_reachable(self) -> bool:
        """Whether other machines can reach the peer port, directly or through its advertised address."""
        return not (self.peer.is_loopback and self.peer_address.is_loopback)

    @property
    def depends_on_last_upload(self) -> bool:
        """Whether acknowledged writes that the node does not upload as it stops may be lost with its disk."""
        return self.restore_if_empty and not self.take_over

    @property
    def client_address(self) -> Address:
        """The client address that this node advertises."""
        return self.advertise_client or self.client

    @property
    def sentinel_address(self) -> Address | None:
        """The Sentinel address that this node advertises. On the client port's interface, it has the advertised host."""
        if self.sentinel is not None and self.sentinel.host in (self.client.host, *WILDCARDS):
            return Address(self.client_address.host, self.sentinel.port)
        return self.sentinel

    @property
    def peer_address(self) -> Address:
        """The peer address that this node advertises."""
        return self.advertise_peer or self.peer
