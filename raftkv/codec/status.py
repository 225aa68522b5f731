"""The JSON document of RAFTKV.STATUS and of the HTTP status page. Nodes encode it and the CLI decodes it.

The field names are public API. The CLI must also read the status of older releases, so every new field needs a default
that describes a node which does not send it. This module imports nothing from raftkv, to keep the CLI's startup fast.
"""

from typing import Final

from msgspec import Struct

from raftkv.codec.overrides import Override

_ROLES_THAT_DO_NOT_COUNT: Final = ("unreachable", "not_admitted", "repairing", "restored")


class NodeStatus(Struct, frozen=True):
    """One node, as seen by the node that was asked. Whatever is unknown about an unreachable node is None.

    Attributes:
        last: The index of the last entry in its log.
        lag: The number of committed entries that it has not applied.
        membership: voter, learner (becomes a voter once it has caught up), standby, or leaving.
        version: The newest machine version that its `release` supports.
        max_version: The newest machine version to which it allows the cluster to be upgraded.
        log_uncertain: Whether it may lack entries that it acknowledged. Known only to the node itself and the leader.
        disk_full: Whether it refuses writes for lack of disk space.
    """

    name: str
    role: str
    pid: int | None = None
    client: str | None = None
    peer: str | None = None
    last: int | None = None
    committed: int | None = None
    applied: int | None = None
    digest: str | None = None
    lag: int | None = None
    membership: str = ""
    release: str | None = None
    version: int | None = None
    max_version: int | None = None
    log_uncertain: bool = False
    disk_full: bool = False

    @property
    def is_trusted(self) -> bool:
        """Whether the node is reachable, and has all the data that it has acknowledged."""
        return self.role not in _ROLES_THAT_DO_NOT_COUNT and not self.log_uncertain

    @property
    def counts(self) -> bool:
        """Whether the node is a voter whose votes and acknowledgements count at present."""
        return self.membership == "voter" and self.is_trusted


class Listener(Struct, frozen=True):
    """One of a node's ports.

    Attributes:
        name: client, socket, sentinel, peer or admin.
        exposed: Whether other machines can reach it.
        authenticated: Whether it requires a password, the cluster secret or a certificate.
        encrypted: Whether it accepts only TLS. The peer port may instead encrypt with the cluster secret; see
            `NodeReport.plain_peers`.
    """

    name: str
    address: str
    exposed: bool
    authenticated: bool = False
    encrypted: bool = False


class BackupLogReport(Struct, frozen=True):
    """How much of a node's state the continuous backup lacks.

    Attributes:
        interval_ms: The setting `backup_log_ms`.
        index: The last entry that a restore is known to reach. A follower learns it from the leader.
        lag_ms: How long ago the node applied the entry after `index`; 0 if there is none.
        failures: The uploads that have failed on this node.
        problem: Why the log does not advance, or why a restore would not take it. Empty if the node knows no reason.
        forked: The leader has found that a restore would not choose its log without `--log`.
    """

    interval_ms: int
    index: int = 0
    lag_ms: int = 0
    failures: int = 0
    problem: str = ""
    forked: bool = False


class HistoryReport(Struct, frozen=True):
    """How far back a node can rebuild the state.

    Attributes:
        keep_ms: How far it is meant to reach; 0 if it is turned off.
        since_ms: The earliest moment in Unix milliseconds, or None if there is none. `since_position` is its log index.
        reach_ms: The age of that moment.
        size_bytes: The space that the history takes beyond the live state.
        limited_by: "bytes" or "disk", if that last made the node delete a part early.
        purging: Whether a purge is in progress.
        purged_index: The entry up to which the last purge since the node's start is known to have removed deleted data,
            or 0.
        purge_problem: Why the last purge may have left deleted data.
    """

    keep_ms: int
    since_ms: int | None = None
    since_position: int | None = None
    reach_ms: int = 0
    size_bytes: int = 0
    limited_by: str = ""
    purging: bool = False
    purged_index: int = 0
    purge_problem: str = ""


class NodeReport(Struct, frozen=True, kw_only=True):
    """What the node that was asked knows about its own machine.

    Attributes:
        clock_skew_ms: Its wall clock minus that of the voters' majority.
        fsync_ms: The duration of its last write to the log.
        fsync_age_ms: The duration so far of the write that is running.
        max_clients: `max_connections`, or fewer if the limit on open files does not allow that many.
        certificate_expires_at: When its TLS certificate expires, in Unix seconds; `ca_expires_at` is for its CAs.
        backup_interval_ms: The interval of scheduled backups, or None if it makes none.
        last_backup_ms: The Unix time of the newest backup that it knows of; 0 until it has led.
        backup_log: The state of the continuous backup, or None without `backup_log_ms`.
        settings: Its numeric limits and thresholds, by name.
        cluster_id: The id of its cluster and epoch.
        founding_id: Distinguishes clusters that were created with the same settings. Empty if it is not known.
        start_problems: What would keep it from starting again, or from rejoining its peers.
        outgrown: If its settings could create a second cluster beside the other members, the reason and the remedy.
        quota_used_bytes: The size of its state as it counts towards `quota_bytes`; None without a quota.
        restore_unconfirmed: If it was restored from a backup and is still alone, the peer addresses in its settings
            that have not answered. The original cluster may run there.
        restore_refusals: Those of them where a node runs that does not accept its credentials, with the reason.
        missing_files: The files that are missing from its data directory.
        files_lost: If it refuses writes because its files were deleted, the error that those get.
        readdressed_peers: The unreachable members for which its setting `cluster` has another address than the stored
            one, with that other address.
        dial_failures: Why its last attempt to connect to each unreachable member failed.
        refusals: The members that run, but that refuse it or that it refuses, with the reason.
        connected_peers: The nodes that are connected to it, whether or not they report their health.
        plain_peers: The nodes, also of other groups, with which it has a connection that is not encrypted.
        other_foundings: The nodes of a separately created cluster that it is meeting, with what each side holds.
        backup_location_hashes: Nodes with the same `backup_to` have one of these in common. Empty without that
            setting.
        backup_fault: On the leader, why its backup settings need the operator.
        unfinished_recovery: What the recovery or restore that began its epoch still waits for.
        overrides: Its own settings that a value of `raftkv config set` overrides, apart from unedited defaults.
    """

    name: str
    clock_skew_ms: int = 0
    disk_free_bytes: int | None = None
    disk_total_bytes: int | None = None
    fsync_ms: int = 0
    fsync_age_ms: int = 0
    clients: int = 0
    max_clients: int = 0
    clients_rejected: int = 0
    settings: dict[str, int] = {}
    listeners: list[Listener] = []
    certificate_expires_at: float | None = None
    ca_expires_at: float | None = None
    backup_interval_ms: int | None = None
    last_backup_ms: int = 0
    backup_failures: int = 0
    history: HistoryReport | None = None
    cluster_id: str = ""
    founding_id: str = ""
    start_problems: list[str] = []
    quota_used_bytes: int | None = None
    restore_unconfirmed: list[str] = []
    restore_refusals: dict[str, str] = {}
    emulate_redis: str = "off"
    backup_log: BackupLogReport | None = None
    missing_files: list[str] = []
    files_lost: str = ""
    readdressed_peers: dict[str, str] = {}
    dial_failures: dict[str, str] = {}
    refusals: dict[str, str] = {}
    connected_peers: list[str] = []
    plain_peers: list[str] = []
    other_foundings: dict[str, str] = {}
    backup_location_hashes: list[str] = []
    outgrown: str = ""
    backup_fault: str = ""
    unfinished_recovery: str = ""
    overrides: list[Override] = []


class Step(Struct, frozen=True):
    """An action that the autopilot plans.

    Attributes:
        action: "remove" to remove `node`, "demote" to make it a learner, or "lead" to transfer leadership to it.
        in_ms: The time until the action if nothing changes. None while it is blocked, and `reason` then says why.
        successor: The learner that gets the vote of a demoted node, if any.
    """

    action: str
    node: str
    reason: str
    in_ms: int | None
    successor: str = ""


class Done(Struct, frozen=True):
    """An action that a node's autopilot took while the node was leader, at `wall_ms` on that node's wall clock."""

    action: str
    node: str
    reason: str
    wall_ms: int


class AutopilotStatus(Struct, frozen=True):
    """The planned actions of a node's autopilot, which are empty unless the node is the leader, and its last action."""

    paused: bool
    steps: list[Step]
    last: Done | None


class GroupNode(Struct, frozen=True):
    """A member of a group. `client` is empty if it is not known, and `online` is the latest news of it."""

    name: str
    peer: str
    client: str = ""
    online: bool = False
    membership: str = "voter"


class GroupStatus(Struct, frozen=True):
    """A group that owns the slots `first` to `last`. For any other group than the node's own, this may be stale.

    Attributes:
        leader: None if it has none, or has not been heard from recently.
        serving: Whether it has a leader, and is neither suspended nor waiting for its slots.
        same_users: False if its users are known to differ from those of the node that was asked.
        other_settings: The settings that must agree, and in which its leader differs from that node.
    """

    name: str
    first: int
    last: int
    nodes: list[GroupNode]
    leader: str | None = None
    term: int = 0
    serving: bool = False
    same_users: bool = True
    other_settings: list[str] = []

    @property
    def contacts(self) -> list[GroupNode]:
        """The nodes that are worth asking: all but the stopped learners of a group that has a leader."""
        return [node for node in self.nodes if node.online or node.membership != "learner" or self.leader is None]


class SplitStatus(Struct, frozen=True):
    """A split. `outcome` is pending, released (the child is not known to serve yet), opened or aborted."""

    child: str
    first: int
    last: int
    nodes: list[str]
    outcome: str


class ShardStatus(Struct, frozen=True):
    """The reply to RAFTKV.SHARDS: the slot map, as seen by a node of `group`.

    Attributes:
        family: The id that all groups of the cluster share.
        phase: open, cut, waiting or retired.
        groups: They cover all slots, in order. A waiting or retired group is not among them.
        refusal: Why the node serves nothing at present; otherwise empty.
        suspended: Whether its group needs `raftkv shard resume`.
        split: The last split that its group took part in.
        swept: The fraction of the keys that the sweep has visited; None if no foreign keys remain.
    """

    family: str
    group: str
    phase: str
    groups: list[GroupStatus]
    refusal: str = ""
    suspended: bool = False
    split: SplitStatus | None = None
    swept: float | None = None

    def owner(self, slot: int) -> GroupStatus:
        """Return the group that owns `slot`."""
        return next(group for group in self.groups if group.first <= slot <= group.last)


class ClusterStatus(Struct, frozen=True):
    """The cluster, as seen by the node that was asked.

    Attributes:
        configuration: The log index of the current configuration.
        changing: Whether a membership change is in progress.
        machine_version: The cluster's machine version, or None if the node has no leader or is repairing its log.
        restored: The nodes whose data directory may be an old copy, each with what it is waiting for.
        waiting: Why no leader can be elected, and what to do; empty if there is a leader, or no cause is known.
        remedy: The end of `waiting` that says what to do, if it takes more than starting the missing members.
        report: See `NodeReport`. None from a node that is repairing its log.
        shards: None unless sharding is enabled. All other fields then describe only the node's own group.
        kept_voters: The number of voters that the cluster keeps through the setting `voters`, or 0.
    """

    cluster: str
    leader: str | None
    term: int
    nodes: list[NodeStatus]
    configuration: int = 0
    changing: bool = False
    autopilot: AutopilotStatus | None = None
    machine_version: int | None = 1
    restored: dict[str, str] = {}
    waiting: str = ""
    report: NodeReport | None = None
    shards: ShardStatus | None = None
    remedy: str = ""
    kept_voters: int = 0

    @property
    def voters(self) -> list[str]:
        """The names of the voters."""
        return [node.name for node in self.nodes if node.membership == "voter"]

    @property
    def counting_voters(self) -> list[str]:
        """The names of the voters that count towards a quorum at present."""
        return [node.name for node in self.nodes if node.counts]

    @property
    def failures_tolerated(self) -> int:
        """How many more voters may fail. Negative if there is no quorum."""
        return len(self.counting_voters) - (len(self.voters) // 2 + 1)

    def is_dispensable(self, node: NodeStatus) -> bool:
        """Return whether `node` is a stopped learner, while the cluster has all the voters that it keeps."""
        has_stopped = node.role == "unreachable" and node.membership == "learner"
        return has_stopped and 0 < self.kept_voters <= len(self.counting_voters)

    def node(self, name: str) -> NodeStatus:
        """Return the status of the member `name`."""
        return next(node for node in self.nodes if node.name == name)
