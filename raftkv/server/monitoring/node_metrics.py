"""The counters, histograms and labeled gauges of a running node. `server.reports.status` has the plain gauges.

The metrics reference is generated from these calls, so names, help texts and labels must be literals.
"""

from collections.abc import Iterator

from raftkv.codec.status import ClusterStatus
from raftkv.node.replica.replica import Replica
from raftkv.node.router.stats import NODE_ERROR_CODES
from raftkv.raft.types import NodeId
from raftkv.server.admin_port.metric_types import Metric, counter, gauge, histogram
from raftkv.server.config.settings import TICK_MS
from raftkv.server.encryption.tls import NodeTls
from raftkv.server.monitoring.inventory import TASK_STATES, Inventory
from raftkv.server.wiring import NodeIo


def node_metrics(io: NodeIo, started_s: float) -> Iterator[Metric]:
    """Yield the metrics that the node keeps in memory. `started_s` is the Unix time of its start."""
    yield from _clients(io)
    yield from _replication(io)
    yield from _members(io)
    yield from _backups(io)
    yield from _groups(io)
    history = io.history.report()
    yield gauge("raftkv_history_seconds", "How far back this node can rebuild the state", history.reach_ms / 1000)
    yield gauge("raftkv_history_bytes", "Bytes that the history takes beyond the live state", history.size_bytes)
    facts = io.reporter.facts()
    yield counter("raftkv_client_received_bytes_total", "Bytes received from clients", facts.net_input_bytes)
    yield counter("raftkv_client_sent_bytes_total", "Bytes sent to clients", facts.net_output_bytes)
    yield counter(
        "process_cpu_seconds_total", "User and system CPU time", facts.cpu_user_seconds + facts.cpu_system_seconds
    )
    yield gauge("process_resident_memory_bytes", "Resident memory of the process", facts.memory_bytes)
    yield gauge("process_start_time_seconds", "When the node started, as Unix time", started_s)


def _clients(io: NodeIo) -> Iterator[Metric]:
    statistics, counts, clients = io.node.router.statistics, io.node.router.counts(), io.clients
    yield counter(
        "raftkv_requests_total",
        "Requests answered, including errors; a queued command counts only if EXEC runs it",
        statistics.totals(),
        "command",
    )
    errors = dict.fromkeys(NODE_ERROR_CODES, 0) | statistics.errors  # increase() misses a series' first sample
    yield counter("raftkv_request_errors_total", "Error replies", errors, "code")
    yield histogram(
        "raftkv_request_duration_seconds",
        "Time from a request to its reply, in whole milliseconds; the kinds are read, write, blocking and other",
        statistics.latencies(),
        "kind",
    )
    yield counter("raftkv_slow_requests_total", "Requests recorded in the slow log", statistics.slow_log.recorded)
    yield counter("raftkv_connections_accepted_total", "Client connections accepted", clients.connections_received)
    yield counter(
        "raftkv_connections_rejected_total", "Client connections over the limit", clients.connections_rejected
    )
    yield counter("raftkv_protocol_errors_total", "Clients disconnected for a protocol error", clients.protocol_errors)
    yield counter("raftkv_slow_clients_total", "Clients disconnected for not reading replies", clients.slow_clients)
    yield gauge("raftkv_max_clients", "The limit on connected clients", clients.max_connections)
    yield gauge("raftkv_blocked_clients", "Clients waiting in a blocking command", counts.blocked)
    yield counter("raftkv_keyspace_hits_total", "Lookups by reads that found their key", counts.keyspace_hits)
    yield counter("raftkv_keyspace_misses_total", "Lookups by reads that found no key", counts.keyspace_misses)
    yield counter("raftkv_expired_keys_total", "Keys deleted because they expired", counts.expired_keys)


def _replication(io: NodeIo) -> Iterator[Metric]:
    statistics = io.node.replica.statistics
    yield histogram("raftkv_fsync_duration_seconds", "Time to write and sync a batch of the log", io.wal_writer.fsyncs)
    yield histogram(
        "raftkv_commit_duration_seconds", "Time from an entry's append to its commit, on the leader", statistics.commit
    )
    yield histogram("raftkv_apply_duration_seconds", "Time to apply an entry to the state", statistics.apply)
    yield counter("raftkv_elections_total", "Elections in which this node was a candidate", statistics.elections)
    yield counter(
        "raftkv_leader_changes_total", "New terms in which this node has known a leader", statistics.leader_changes
    )
    raft = io.node.replica.raft
    yield gauge(
        "raftkv_election_timeout_seconds",
        "How long this node, as a follower, now waits for a silent leader",
        raft.election_timeout_ticks * TICK_MS / 1000,
    )
    yield counter(
        "raftkv_leader_false_alarms_total",
        "Leaders that were heard again soon after the adaptive election timeout expired",
        0 if raft.adaptive is None else raft.adaptive.false_alarms,
    )
    yield counter("raftkv_snapshots_sent_total", "Snapshots sent to other nodes", statistics.snapshots_sent)
    yield counter("raftkv_snapshots_failed_total", "Snapshots that could not be sent", statistics.snapshots_failed)
    yield counter("raftkv_snapshots_installed_total", "Snapshots installed here", statistics.snapshots_installed)
    yield counter("raftkv_peer_connections_refused_total", "Refused connections between nodes", io.network.refusals)
    yield gauge("raftkv_compacted_index", "The newest entry compacted away", io.node.replica.raft.log.begin.index)


def _members(io: NodeIo) -> Iterator[Metric]:
    status, replica = io.reporter.status(), io.node.replica
    needed = [node for node in status.nodes if node.name != replica.node and not status.is_dispensable(node)]
    reachable = {node.name: node.role != "unreachable" for node in needed}
    lags = {name: lag for name, lag in member_lags(status, replica).items() if name != replica.node}
    yield gauge(
        "raftkv_peer_reachable",
        "1 while the member is connected and has reported in 5 s; absent for a stopped one that `voters` has replaced",
        reachable,
        "peer",
    )
    yield gauge(
        "raftkv_peer_lag_entries",
        "Committed entries that the member has not applied; for an unreachable one, only known to the leader that lost it",
        lags,
        "peer",
    )
    yield gauge("raftkv_voters", "Voters in the configuration", len(status.voters))
    yield gauge("raftkv_voters_counting", "Voters that count toward a majority now", len(status.counting_voters))
    names: dict[tuple[str, ...], float] = {(replica.node, status.cluster): 1}
    yield gauge("raftkv_node_info", "Always 1; the labels name the node and its cluster", names, "name", "cluster_name")


def _groups(io: NodeIo) -> Iterator[Metric]:
    shards = io.node.shards
    if (status := shards.status()) is None:
        return
    groups = status.groups
    slots = sum(group.last - group.first + 1 for group in groups if group.name == status.group)
    yield gauge("raftkv_group_slots", "Slots that this node's group owns, if sharded", slots)
    yield gauge("raftkv_group_suspended", "1 while the group needs raftkv shard resume", status.suspended)
    yield gauge("raftkv_groups", "Groups in the slot map", len(groups))
    yield gauge("raftkv_groups_serving", "Groups that are known to serve", sum(group.serving for group in groups))
    differing = sum(not group.same_users for group in groups)
    yield gauge("raftkv_groups_with_other_users", "Groups whose users differ from this group's", differing)
    differing = sum(bool(group.other_settings) for group in groups)
    yield gauge("raftkv_groups_with_other_settings", "Groups that differ in a setting that must agree", differing)
    yield counter(
        "raftkv_relays_dropped_total",
        "Published messages that a link to another group did not accept",
        shards.relays_dropped,
    )


def _backups(io: NodeIo) -> Iterator[Metric]:
    if (backups := io.backups.schedule) is None:
        return
    yield gauge(
        "raftkv_backup_last_success_timestamp_seconds",
        "When the newest scheduled backup that this node knows of was taken; 0 until it has led",
        backups.last_success_ms / 1000,
    )
    yield gauge("raftkv_backup_interval_seconds", "The interval between scheduled backups", backups.interval_ms / 1000)
    yield counter("raftkv_backup_failures_total", "Scheduled backups that failed on this node", backups.failures)
    if (log := io.backups.log_report()) is None:
        return
    yield gauge(
        "raftkv_backup_log_lag_seconds",
        "The age of the oldest applied write that the continuous backup lacks; 0 if it lacks none",
        log.lag_ms / 1000,
    )
    yield gauge("raftkv_backup_log_interval_seconds", "The interval of the continuous backup", log.interval_ms / 1000)
    yield gauge(
        "raftkv_backup_log_problem", "1 while the continuous backup has a known problem", int(bool(log.problem))
    )
    yield gauge("raftkv_backup_log_forked", "1 while a restore would not choose this log by itself", int(log.forked))
    yield counter("raftkv_backup_log_failures_total", "Uploads of new writes that failed on this node", log.failures)


def member_lags(status: ClusterStatus, replica: Replica) -> dict[NodeId, int]:
    """Return the lag of each member for which it is known. The leader also knows it for those that it has lost."""
    raft = replica.raft
    # A match index of 0 means only that the peer has not answered this leader yet.
    lags = {peer: max(raft.committed - one.match, 0) for peer, one in raft.progress().items() if one.match}
    return lags | {node.name: node.lag for node in status.nodes if node.lag is not None}


def tls_metrics(tls: NodeTls | None) -> Iterator[Metric]:
    """Yield the expiry times of the certificates in use."""
    if tls is None:
        return
    if (node_s := tls.expires_at) is not None:
        yield gauge("raftkv_tls_certificate_expiry_timestamp_seconds", "When the node's certificate expires", node_s)
    if (ca_s := tls.ca_expires_at) is not None:
        yield gauge("raftkv_tls_ca_expiry_timestamp_seconds", "When the first CA of its chain expires", ca_s)


def inventory_metrics(inventory: Inventory, *, with_names: bool) -> Iterator[Metric]:
    """Yield the metrics of what `inventory` has counted. Those that name queues need `with_names`."""
    if (disk := inventory.disk) is not None:
        yield gauge("raftkv_store_bytes", "Bytes of state on disk; recent writes are only in the log", disk.store_bytes)
        yield gauge("raftkv_disk_used_bytes", "Space that the data directory takes, as du counts it", disk.used_bytes)
        yield gauge("raftkv_disk_free_bytes", "Free space on the disk of the data directory", disk.free_bytes)
    if (found := inventory.coordination) is None:
        return
    yield gauge("raftkv_locks_held", "Locks, elections and semaphores that have a holder", found.held)
    yield gauge("raftkv_lock_waiters", "Requests that wait for a lock", found.waiters)
    yield gauge("raftkv_tasks", "Tasks in all queues", dict(zip(TASK_STATES, found.tasks, strict=True)), "state")
    if with_names:
        counts: dict[tuple[str, ...], float] = {}
        for queue in found.queues:
            for state, count in zip(TASK_STATES, queue.tasks, strict=True):
                labels = str(queue.database), queue.name, state
                counts[labels] = counts.get(labels, 0) + count  # escaped names may coincide
        yield gauge(
            "raftkv_queue_tasks",
            "Tasks in each of the first 100 queues; needs a login once there are users",
            counts,
            "db",
            "queue",
            "state",
        )
