"""Reports on a node and its cluster: facts for INFO and ROLE, the cluster status, and metrics.

Values are read on demand, and nothing is changed. Information about a peer comes from the latest health report of its
connected process, so nothing is known before the first one.
"""

import io
import os
import platform
import secrets
import sys
import time
from collections.abc import Callable

import msgspec
from msgspec import structs

from raftkv import __version__
from raftkv.backup.history.keeper import Keeper
from raftkv.codec.handshake import REFUSED_BY_PEER, Hello
from raftkv.codec.meeting import NEEDS_JOIN, WRONG_NODE
from raftkv.codec.peer_messages import Health
from raftkv.codec.status import AutopilotStatus, ClusterStatus, NodeStatus
from raftkv.kv.clocks.log_clock import TOLERANCE_MS
from raftkv.node.assembly import NodeAssembly
from raftkv.node.membership.join import Holder
from raftkv.node.router.frontend.commands.info import Counts
from raftkv.node.router.interfaces import NodeFacts, PeerFacts
from raftkv.raft.ready import Role
from raftkv.raft.types import Configuration, NodeId
from raftkv.server.backup.service import BackupService
from raftkv.server.clients.client_listener import BACKLOG, KEEP_ALIVE_SECONDS, ClientServer
from raftkv.server.config.settings import Address, NodeSettings
from raftkv.server.peers.peer_transport import PeerNetwork
from raftkv.server.reports.next_start import NextStart
from raftkv.server.reports.node_report import node_report
from raftkv.server.reports.waiting import Outage, advice_on_moving, cut_off, outage_of, waiting_for
from raftkv.server.runtime.monotonic import monotonic_ms
from raftkv.server.startup.repair import REPAIRING
from raftkv.server.startup.restore_guard import RestoreGuard
from raftkv.storage.identity import Identity
from raftkv.storage.wal.writer import WalWriter
from raftkv.support.resources import physical_bytes

_OBSTACLES = {
    "unreachable": "is unreachable",
    "not_admitted": "has lost its data and does not count towards a quorum",
    "fenced": "is rebuilding its state",
    "restored": "may be an old copy and has not caught up",
    REPAIRING: "is repairing its log",
}
"""The roles in which a node cannot become the leader."""


def memberships(configuration: Configuration) -> dict[NodeId, str]:
    """Return the kind of membership of each member; see `NodeStatus`."""
    roles = {member.id: "leaving" for member in configuration.members}
    for nodes, role in (
        (configuration.learners, "learner"),
        (configuration.standbys, "standby"),
        (configuration.voters, "voter"),
    ):
        roles |= dict.fromkeys(nodes, role)
    return roles


class StatusReporter:
    """Reports on one node. The node needs the reporter to be assembled, so it is set afterwards, with `attach`."""

    backups: BackupService

    def __init__(
        self, settings: NodeSettings, identity: Identity, network: PeerNetwork, clients: ClientServer, log: WalWriter
    ) -> None:
        self._settings = settings
        self._identity = identity
        self._network = network
        self._clients = clients
        self._log = log
        self.history: Keeper | None = None
        self.next_start: NextStart | None = None
        self.restore: RestoreGuard | None = None
        self.unfinished_recovery: Callable[[], str] = str
        self.lua_process_id: Callable[[], int | None] = lambda: None
        self._started = time.monotonic()
        self._data_dir = "" if settings.data_dir is None else str(settings.data_dir.absolute())
        self._run_id = secrets.token_hex(20)

    def attach(self, node: NodeAssembly) -> None:
        """Set the node to report on."""
        self._node = node
        self._replica = node.replica
        self._autopilot = node.autopilot
        self._health = node.health
        self._clock = node.clock
        self._attached_ms = monotonic_ms()
        self._startup_bytes = _resident_bytes()

    def _cluster_time_us(self) -> int:
        """Return the time for TIME: this machine's clock, corrected if the majority of voters disagrees.

        Clients compute absolute expiry times from it.
        """
        now_us = time.time_ns() // 1000 + 1000 * self._settings.injected.clock_ahead_ms
        correction_ms = self._clock.walls.distance_ms(now_us // 1000 - monotonic_ms())
        return now_us + 1000 * correction_ms if abs(correction_ms) > TOLERANCE_MS else now_us

    def _members(self) -> list[NodeStatus]:
        replica, raft = self._replica, self._replica.raft
        nodes = []
        for member in raft.configuration.members:
            if member.id == self._identity.node:
                own = self._health.own_report(((replica.applied_index, replica.machine.digest),))
                nodes.append(self._status_of(member.id, replica.versions.add_report(own)))
            else:
                health = self._health.current(member.id)
                if health is None and raft.leader is None and self._has_lost_data(member.id):
                    health = self._health.latest(member.id)  # it may not know this node, and then reports only once
                nodes.append(
                    NodeStatus(member.id, "unreachable", peer=member.peer_address)
                    if health is None
                    else self._status_of(member.id, health)
                )
        roles = memberships(raft.configuration)
        return [structs.replace(node, role=self._role_of(node), membership=roles[node.name]) for node in nodes]

    def status(self) -> ClusterStatus:
        """Return the status of the whole cluster as this node sees it."""
        replica, raft, nodes, outage = self._replica, self._replica.raft, self._members(), self._outage()
        changing = bool(raft.configuration.outgoing) or raft.membership.index > raft.committed
        autopilot = AutopilotStatus(raft.configuration.autopilot_paused, self._autopilot.steps, self._autopilot.last)
        restored = {node: waiting for node in raft.view.nodes if (waiting := _waiting(self._health.current(node)))}
        name, version = self._identity.cluster_name, replica.versions.current
        status = ClusterStatus(
            name, raft.leader, raft.term, nodes, raft.membership.index, changing, autopilot, version, restored
        )
        report = node_report(
            self.backups.settings,
            self._node,
            self._clients,
            self._log,
            self.backups.schedule,
            has_peer_port=self._network.is_listening,
        )
        report = structs.replace(
            report,
            history=None if self.history is None else self.history.report(),
            backup_log=self.backups.log_report(),
            backup_fault=self.backups.fault(),
            overrides=self.backups.overrides.found,
            cluster_id=self._identity.cluster_id.hex(),
            founding_id=replica.machine.unique_id.hex(),
            start_problems=self._start_problems(),
            outgrown=self._node.outgrown(),
            missing_files=[] if self.next_start is None else self.next_start.missing.paths,
            dial_failures={node: why for node in raft.view.nodes if (why := self._network.dial_failure(node))},
            refusals=self._refusals(),
            connected_peers=sorted(self._network.connected_addresses()),
            plain_peers=sorted({hello.node for hello in self._network.plain.values()}),
            other_foundings=self._network.unrelated_peers(),
            files_lost=replica.space.files_lost,
            readdressed_peers={name: str(address) for name, address in self.readdressed_peers().items()},
            restore_unconfirmed=[] if self.restore is None else self.restore.unconfirmed,
            restore_refusals={} if self.restore is None else self.restore.refusals,
            unfinished_recovery=self.unfinished_recovery(),
        )
        return structs.replace(
            status,
            waiting=str(outage),
            remedy=outage.remedy,
            report=report,
            shards=self._node.shards.status(),
            kept_voters=self._node.votes.kept(),
        )

    def _start_problems(self) -> list[str]:
        return [] if self.next_start is None else self.next_start.problems

    def waiting(self) -> str:
        """Return why no leader can be elected, and what to do; empty if there is one, or no cause is known."""
        return str(self._outage())

    def why_cut_off(self) -> str:
        """Return why plain reads of the node's objects must fail; empty if they need not. Thread-safe."""
        since_ms = self._replica.statistics.leaderless_since_ms
        if since_ms is None or self._settings.stale_reads:
            return ""
        leaderless_ms = monotonic_ms() - max(since_ms, self._attached_ms)
        election_timeout_ms = self._settings.tuning.election_timeout_ms
        return cut_off(self._replica.raft, self._health.current, leaderless_ms, election_timeout_ms)

    def _outage(self) -> Outage:
        raft = self._replica.raft
        if raft.leader is not None:
            return Outage()
        if not raft.last_index and self._peers_know_leader():  # this node has yet to hear from it
            if (refusal := self._node.join.refusal) and not self._settings.reader:  # readers often wait for each other
                return Outage(f"the leader has not admitted {raft.node}", refusal)
            return Outage(waiting_for(raft, self._network.connected))
        if not raft.last_index and self._settings.reader:  # it knows only its contact, so it cannot count voters
            return Outage(f"waiting to join through {self._settings.join}, which has not reported a leader")
        holders = dict(self._node.join.holders)
        if raft.last_index:
            holders[raft.node] = Holder(raft.last_index, self._settings.data_dir is None, self._settings.reader)
        outage = outage_of(raft, self._members(), self._network.connected_addresses(), self._refusals(), holders)
        if not (outage.cause or raft.last_index or raft.node in raft.view.voting):
            contacts = [f"{one.id} at {one.peer_address}" for one in raft.configuration.members if one.id != raft.node]
            return Outage(f"waiting to join through {', '.join(contacts)}, which has not reported a leader")
        if outage.cause and not outage.remedy and (moved := self.readdressed_peers()):
            return Outage(f"{outage.cause}. {advice_on_moving(moved)}")
        return outage

    def _connected_peers(self) -> list[Hello]:
        return list(filter(None, map(self._network.connected, self._network.connected_addresses())))

    def _peers_know_leader(self) -> bool:
        answers = self._node.join.knows_leader
        return any(answers.values()) if answers else any(peer.has_leader for peer in self._connected_peers())

    def _refusals(self) -> dict[NodeId, str]:
        """Return why each member that answers at its address is not connected."""
        failures = {node: self._network.dial_failure(node) for node in self._replica.raft.view.nodes}
        return {
            node: reason.removeprefix(f"{REFUSED_BY_PEER}: ")
            for node, reason in failures.items()
            # Another node at a member's address is no sign that the member runs.
            if (reason.startswith(REFUSED_BY_PEER) or NEEDS_JOIN in reason) and WRONG_NODE not in reason
        }

    def readdressed_peers(self) -> dict[str, Address]:
        """Return the unreachable members for which `cluster` has another address than the log. Thread-safe."""
        listed = self._settings.cluster or {}
        return {
            member.id: listed[member.id]
            for member in self._replica.raft.view.configuration.members
            if member.id in listed and str(listed[member.id]) != member.peer_address
            if member.id != self._settings.name and not self._network.connected(member.id)
        }

    def obstacle_to_leading(self, name: NodeId) -> str:
        """Return why leadership cannot be transferred to the member `name` at present; empty if nothing is known."""
        if self._network.connected(name) is not None and self._health.latest(name) is None:
            return ""  # it has only just connected
        return _OBSTACLES.get(self.status().node(name).role, "")

    def _role_of(self, node: NodeStatus) -> str:
        """Return the role to show: "not_admitted" for a node that has a member's name but another data directory."""
        may_hang = node.role == "unreachable" and self._replica.raft.leader is not None
        return "not_admitted" if not may_hang and self._has_lost_data(node.name) else node.role

    def _has_lost_data(self, name: NodeId) -> bool:
        """Return whether the node that runs as the member `name` is known not to have that member's directory."""
        raft, hello = self._replica.raft, self._network.connected(name)
        if hello is None and name != raft.node:
            return False
        incarnation = raft.incarnation if hello is None else hello.incarnation
        if not raft.view.knows(name, incarnation):
            # This node's log may end before the member was replaced. Then the member has the later configuration.
            health = self._health.latest(name)
            return not (health is not None and health.admitted and health.committed > raft.membership.index)
        if raft.membership.index or (health := self._health.current(name)) is None:
            return False
        # With an empty log, this node knows only the incarnations that its peers have stated.
        if health.last or raft.leader is not None or name not in raft.view.voting:
            return not health.admitted
        stated = {one for peer in self._connected_peers() for one in peer.origin.incarnations}
        return incarnation not in stated if stated else self._only_guests_have_data()

    def _only_guests_have_data(self) -> bool:
        """Return whether the cluster's data is known only from non-members, which a new cluster does not have."""
        holders = self._node.join.holders
        return bool(holders) and holders.keys().isdisjoint(self._replica.raft.view.nodes)

    def _status_of(self, node: NodeId, health: Health) -> NodeStatus:
        newest = health.digests[-1] if health.digests else None
        applied = newest[0] if newest is not None else health.applied
        committed = max(health.committed, self._replica.raft.committed)
        return NodeStatus(
            name=node,
            role=_role_in(health),
            pid=health.process_id,
            client=health.client_address,
            peer=health.peer_address,
            last=health.last,
            committed=health.committed,
            applied=applied,
            digest=newest[1].hex() if newest is not None else None,
            lag=max(0, committed - applied),
            release=health.release,
            version=health.machine_version,
            max_version=health.allowed_version,
            log_uncertain=self._is_log_uncertain(node),
            disk_full=bool(health.refusing_writes),
        )

    def _is_log_uncertain(self, node: NodeId) -> bool:
        raft = self._replica.raft
        if node == raft.node:
            return raft.uncertain_through is not None
        progress = raft.progress().get(node)
        return progress is not None and not progress.counts and raft.view.knows(node, progress.incarnation)

    def status_json(self) -> bytes:
        """Return `status` as JSON."""
        return msgspec.json.encode(self.status())

    def facts(self) -> NodeFacts:
        """Return the facts for INFO and ROLE."""
        usage = _usage()
        settings = self._settings
        return NodeFacts(
            raftkv_version=__version__,
            cluster_name=self._identity.cluster_name,
            cluster_id=self._identity.cluster_id.hex(),
            first_cluster_id=self._identity.first_cluster_id.hex(),
            epoch=self._identity.epoch,
            cut_off=self.why_cut_off(),
            can_be_sharded=not settings.embedded,
            run_id=self._run_id,
            os=f"{platform.system()} {platform.release()} {platform.machine()}",
            executable=sys.executable,
            process_id=os.getpid(),
            client_host=settings.client_address.host,
            client_port=settings.client_address.port,
            peer_port=settings.peer_address.port,
            bound=settings.client.host,
            tcp_port=settings.client.port,
            unix_socket=bytes(settings.client_socket or b""),
            sentinel_port=0 if settings.sentinel is None else settings.sentinel.port,
            tcp_backlog=BACKLOG,
            keep_alive_seconds=KEEP_ALIVE_SECONDS,
            max_bulk_bytes=self._clients.request_limits.max_bulk_bytes,
            max_request_bytes=settings.limits.max_request_bytes,
            data_dir=self._data_dir,
            log_level=settings.log_level,
            followers_as_masters=settings.followers_as_masters,
            emulates_redis=settings.emulates_redis,
            uptime_seconds=int(time.monotonic() - self._started),
            wall_us=self._cluster_time_us(),
            monotonic_ms=monotonic_ms(),
            max_clients=self._clients.max_connections,
            connections_received=self._clients.connections_received,
            net_input_bytes=self._clients.received_bytes,
            net_output_bytes=self._clients.sent_bytes,
            connections_rejected=self._clients.connections_rejected,
            memory_bytes=_resident_bytes(),
            memory_peak_bytes=usage[0],
            memory_startup_bytes=self._startup_bytes,
            memory_lua_bytes=_resident_bytes_of(self.lua_process_id()),
            system_memory_bytes=physical_bytes(),
            cpu_user_seconds=usage[1],
            cpu_system_seconds=usage[2],
            log_bytes=self._log.size_bytes,
            disk_full=self._replica.out_of_space is not None,
            is_stopping=self._health.is_stopping,
            quarantined=self._replica.raft.quarantined,
            peers=tuple(
                self._peer_facts(peer) for peer in self._replica.raft.view.nodes if peer != self._identity.node
            ),
        )

    def _peer_facts(self, peer: NodeId) -> PeerFacts:
        hello = self._network.connected(peer)
        health = self._health.latest(peer)
        address = hello.client_address if hello is not None else health.client_address if health is not None else ""
        host, _, port = address.rpartition(":")
        peer_port = (
            hello.peer_address if hello is not None else health.peer_address if health is not None else ""
        ).rpartition(":")[2]
        sentinel_host, _, sentinel_port = ("" if hello is None else hello.sentinel_address).rpartition(":")
        progress = self._replica.raft.progress().get(peer)
        offset = progress.match if progress is not None else health.last if health is not None else 0
        return PeerFacts(
            node=peer,
            client_host=host.strip("[]"),
            client_port=int(port) if port.isdecimal() else 0,
            peer_port=int(peer_port) if peer_port.isdecimal() else 0,
            sentinel_host=sentinel_host.strip("[]"),
            sentinel_port=int(sentinel_port) if sentinel_port.isdecimal() else 0,
            connected=hello is not None,
            is_failing=health is not None and (self._health.current(peer) is None or _role_in(health) in _OBSTACLES),
            is_stopping=health is not None and health.stopping,
            offset=offset,
        )

    def metrics(self, counts: Counts) -> bytes:
        """Return all metrics in the Prometheus text format."""
        from raftkv.server.admin_port.metrics import as_text

        return as_text(self._replica_gauges() | self._io_gauges(counts), self.group)

    @property
    def group(self) -> str:
        """The name of this node's group; empty unless sharding is enabled."""
        state = self._replica.machine.shards
        return "" if state is None else state.group

    def _replica_gauges(self) -> dict[str, tuple[str, float]]:
        replica, raft = self._replica, self._replica.raft
        return {
            "raftkv_term": ("The term of the node", raft.term),
            "raftkv_machine_version": ("The machine version in force", replica.versions.applied),
            "raftkv_supported_machine_version": (
                "The newest machine version that this release supports",
                replica.versions.supported,
            ),
            "raftkv_max_machine_version": (
                "The newest machine version that this node allows",
                replica.versions.allowed,
            ),
            "raftkv_is_leader": ("1 on the leader", raft.role is Role.LEADER),
            "raftkv_has_leader": ("1 while the node knows a leader", raft.leader is not None),
            "raftkv_last_index": ("The newest entry of the log", raft.last_index),
            "raftkv_committed_index": ("The newest entry known to be committed", raft.committed),
            "raftkv_applied_index": ("The last applied entry", replica.applied_index),
            "raftkv_persisted_index": ("The newest durable entry", raft.persisted_index),
            "raftkv_fenced": ("1 while the state is being rebuilt", raft.quarantined is not None),
            "raftkv_suspect": ("1 while acknowledged entries may be missing", raft.uncertain_through is not None),
            "raftkv_restored": ("1 while the data directory may be an old copy", raft.old_copy is not None),
            "raftkv_disk_full": (
                "1 while writes are refused for lack of disk space",
                replica.space.disk_is_full,
            ),
            "raftkv_quota_bytes": (
                "The size at which the state may grow no further; 0 for none",
                replica.space.quota_bytes or 0,
            ),
            "raftkv_quota_used_bytes": (
                "The size of the state, with what is not flushed yet",
                replica.space.quota_used_bytes,
            ),
            "raftkv_clock_skew_seconds": (
                "This node's wall clock minus that of the voters' majority",
                self._clock.skew_ms / 1000,
            ),
            "raftkv_clock_drift_seconds": (
                "The wall clock of the voters' majority minus the log's clock",
                self._clock.drift_ms / 1000,
            ),
        }

    def _io_gauges(self, counts: Counts) -> dict[str, tuple[str, float]]:
        raft = self._replica.raft
        return {
            "raftkv_log_bytes": ("Bytes of log on disk, without preallocated space", self._log.size_bytes),
            "raftkv_log_backlog_bytes": ("Bytes queued for the log", self._log.backlog_bytes),
            "raftkv_log_last_fsync_seconds": (
                "How long the last write of the log took",
                self._log.last_fsync_seconds,
            ),
            "raftkv_log_fsync_age_seconds": (
                "How long the running write of the log has taken so far",
                self._log.fsync_age_seconds,
            ),
            "raftkv_clients": ("Connected clients", self._clients.connected),
            "raftkv_client_connections": (
                "Clients that have connected since the start",
                self._clients.connections_received,
            ),
            "raftkv_client_connections_rejected": (
                "Clients rejected since the start",
                self._clients.connections_rejected,
            ),
            "raftkv_client_protocol_errors": (
                "Client protocol errors since the start",
                self._clients.protocol_errors,
            ),
            "raftkv_commands": ("Commands answered since the start", counts.commands_processed),
            "raftkv_requests_held": ("Requests awaiting their reply", counts.held),
            "raftkv_writes_in_flight": ("Writes in flight through the log", counts.in_flight),
            "raftkv_peer_refusals": ("Connections between nodes that were refused", self._network.refusals),
            "raftkv_messages_dropped": (
                "Peer messages dropped as stale or invalid",
                sum(raft.dropped.values()),
            ),
            "raftkv_pubsub_messages_dropped": (
                "Published messages not sent to a member, once for each",
                counts.messages_dropped,
            ),
            "raftkv_pubsub_messages_missed": (
                "Messages published at other nodes that did not arrive",
                counts.messages_missed,
            ),
            "raftkv_pubsub_subscribers_closed": (
                "Subscribers closed because they may have missed messages",
                counts.subscribers_closed,
            ),
            "raftkv_next_start_problems": ("Problems that would fail the next start", len(self._start_problems())),
            "raftkv_resident_bytes": ("Resident memory of the process", _resident_bytes()),
        }


def _waiting(health: Health | None) -> str:
    """Return what a node that may be an old copy is waiting for; empty for any other node."""
    return "" if health is None or health.history is None else health.history.waiting


def _role_in(health: Health) -> str:
    """Return the role to show. A condition that keeps the node from serving takes precedence over its Raft role."""
    if health.quarantined is not None and health.role != REPAIRING:
        return "fenced"
    return "restored" if _waiting(health) and health.role != Role.LEADER else health.role


def _usage() -> tuple[int, float, float]:
    """Return the process's peak memory in bytes, and its user and system CPU time in seconds."""
    if sys.platform == "win32":
        times = os.times()
        return 0, times.user, times.system
    import resource

    usage = resource.getrusage(resource.RUSAGE_SELF)
    scale = 1 if sys.platform == "darwin" else 1024
    return usage.ru_maxrss * scale, usage.ru_utime, usage.ru_stime


def _resident_bytes() -> int:
    """Return this process's resident memory, or its peak if that is unknown."""
    return _resident_bytes_of("self") or _usage()[0]


def _resident_bytes_of(process: int | str | None) -> int:
    """Return the resident memory of a process, or 0 if /proc does not give it."""
    if process is None:
        return 0
    try:
        with io.FileIO(f"/proc/{process}/statm") as file:  # not `open`, whose mock would record this call
            return int(file.readall().split()[1]) * os.sysconf("SC_PAGE_SIZE")
    except Exception:  # a statistic must not stop the node, whatever the host has replaced
        return 0
