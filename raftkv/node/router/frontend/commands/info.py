"""INFO and ROLE: the fields that Redis tools expect, under Redis's names, plus a `raft` section.

The leader appears as a master with its connected followers as replicas, and any other node as a replica of the leader.
With `followers_as_masters`, every node appears as a master.
Offsets are log indexes. A field for which this node has no true value is omitted, except that the replication
section has all of Redis's fields. The number of keys comes from the
last background count (`router.frontend.key_count`).

`cluster_enabled` is 1 where CLUSTER works: cluster clients require it, and other clients ignore it. `redis_mode` and
the mode in HELLO are `standalone`, because no command is redirected and a command's keys may be in any slots. In a
sharded cluster they are `cluster`. At the Sentinel address they are `sentinel`, and INFO has a Sentinel's sections.
"""

from collections.abc import Callable, Iterator, Sequence
from itertools import chain

from msgspec import Struct

from raftkv.kv.commands.scripting import CountScripts
from raftkv.kv.replies import Reply
from raftkv.kv.versions import MACHINE_VERSION
from raftkv.node.router.frontend.commands.emulation import hides_cluster, redis_version
from raftkv.node.router.frontend.commands.rates import Rates
from raftkv.node.router.interfaces import NodeFacts, PeerFacts, ReplicaInterface
from raftkv.node.router.stats import CommandStatistics
from raftkv.raft.ready import Role

_NO_ID = "0" * 40


Fields = Iterator[tuple[str, object]]


class Counts(Struct, frozen=True, kw_only=True):
    """The router's counters, for INFO and the metrics.

    `blocked` counts clients in a blocking command or WAIT, and `held` counts unanswered requests. `queued` writes have
    no sequence number yet, and `in_flight` writes have one. `forwarded_bytes` wait at the leader for a log entry.
    `messages_dropped` were not sent to a peer, and `messages_missed` did not arrive from one.
    """

    clients: int
    blocked: int
    errors: dict[str, int]
    commands_processed: int
    held: int
    queued: int
    in_flight: int
    reads: int
    forwarded_bytes: int
    refused_frames: int
    channels: int
    patterns: int
    messages_dropped: int
    messages_missed: int
    subscribers_closed: int
    keyspace_hits: int
    keyspace_misses: int
    expired_keys: int
    tracking_clients: int
    tracked_keys: int
    tracked_items: int
    tracked_prefixes: int


class Since(Struct, frozen=True, kw_only=True):
    """The counters at the last CONFIG RESETSTAT. INFO reports the increase since then."""

    connections_received: int = 0
    connections_rejected: int = 0
    commands_processed: int = 0
    net_input_bytes: int = 0
    net_output_bytes: int = 0
    expired_keys: int = 0
    keyspace_hits: int = 0
    keyspace_misses: int = 0
    errors: dict[str, int] = {}

    @staticmethod
    def now(facts: NodeFacts, counts: Counts) -> Since:
        """Return the current counters as a new baseline."""
        return Since(
            connections_received=facts.connections_received,
            connections_rejected=facts.connections_rejected,
            commands_processed=counts.commands_processed,
            net_input_bytes=facts.net_input_bytes,
            net_output_bytes=facts.net_output_bytes,
            expired_keys=counts.expired_keys,
            keyspace_hits=counts.keyspace_hits,
            keyspace_misses=counts.keyspace_misses,
            errors=counts.errors,
        )


def human(size: int) -> str:
    """Format `size` bytes like Redis's `_human` fields."""
    if size < 1024:
        return f"{size}B"
    value = float(size)
    for unit in "KMGTP":
        value /= 1024
        if value < 1024 or unit == "P":
            break
    return f"{value:.2f}{unit}"


def leader_facts(replica: ReplicaInterface, facts: NodeFacts) -> PeerFacts:
    """Return the leader's entry among the peers, or an empty one if it is not among them."""
    for peer in facts.peers:
        if peer.node == replica.leader:
            return peer
    return PeerFacts(node=replica.leader or "")


def connected_peers(facts: NodeFacts) -> list[PeerFacts]:
    """Return the connected peers."""
    return [peer for peer in facts.peers if peer.connected]


def server_mode(replica: ReplicaInterface) -> str:
    """Return the mode that INFO and HELLO report at the client address."""
    return "standalone" if replica.machine.shards is None else "cluster"


def appears_as_master(replica: ReplicaInterface, facts: NodeFacts) -> bool:
    """Return whether INFO, ROLE and HELLO call this node a master."""
    return facts.followers_as_masters or replica.role is Role.LEADER


def role_reply(replica: ReplicaInterface, facts: NodeFacts) -> Reply:
    """Return the reply to ROLE, in Redis's format for a master or a replica."""
    offset = replica.applied_index
    if appears_as_master(replica, facts):
        replicas: list[Reply] = [
            [peer.client_host.encode(), str(peer.client_port).encode(), str(peer.offset).encode()]
            for peer in connected_peers(facts)
        ]
        return [b"master", offset, replicas]
    leader = leader_facts(replica, facts)
    state = b"connected" if leader.connected else b"connect"
    return [b"slave", leader.client_host.encode(), leader.client_port, state, offset if leader.connected else -1]


def info_text(
    names: Sequence[bytes],
    replica: ReplicaInterface,
    facts: NodeFacts,
    counts: Counts,
    since: Since,
    statistics: CommandStatistics,
    keys: dict[str, str],
    rates: Rates,
    leader_lost_ms: int | None,
    sentinel: Callable[[], Fields] | None,
) -> str:
    """Return the sections `names` of INFO, or the default ones. Unknown names are ignored. `keys` is the keyspace
    section. At the Sentinel address, `sentinel` yields the section of that name."""
    errors = {code: count - since.errors.get(code, 0) for code, count in sorted(counts.errors.items())}
    sections: dict[str, Callable[[], Fields]] = {
        "server": lambda: _server(replica, facts, is_sentinel=sentinel is not None),
        "clients": lambda: _clients(facts, counts),
        "memory": lambda: _memory(facts, replica),
        "persistence": lambda: _persistence(facts),
        "stats": lambda: chain(_stats(facts, counts, since, sum(errors.values())), rates.fields(facts)),
        "replication": lambda: _replication(replica, facts, leader_lost_ms),
        "cpu": lambda: _cpu(facts),
        "modules": lambda: iter(()),
        "commandstats": statistics.fields,
        "errorstats": lambda: ((f"errorstat_{code}", f"count={count}") for code, count in errors.items() if count),
        "cluster": lambda: iter([("cluster_enabled", int(not hides_cluster(replica, facts)))]),
        "keyspace": lambda: iter(keys.items()),
        "raft": lambda: _raft(replica, facts, counts),
    }
    if sentinel is not None:
        sections = {name: sections[name] for name in ("server", "clients", "stats", "cpu")} | {"sentinel": sentinel}
    asked = {name.lower().decode("ascii", "replace") for name in names}
    if not asked or asked & {"default", "all", "everything"}:
        left_out = set() if asked & {"all", "everything"} else {"commandstats"} - asked
        asked = set(sections) - left_out
    parts = []
    for name, fields in sections.items():
        if name in asked:
            title = "CPU" if name == "cpu" else name.capitalize()
            parts.append(f"# {title}\r\n" + "".join(f"{field}:{value}\r\n" for field, value in fields()))
    return "\r\n".join(parts)


def _server(replica: ReplicaInterface, facts: NodeFacts, *, is_sentinel: bool) -> Fields:
    yield "redis_version", redis_version(emulates_redis=facts.emulates_redis)
    yield "raftkv_version", facts.raftkv_version
    yield "redis_git_sha1", "00000000"
    yield "redis_git_dirty", 0
    yield "redis_mode", "sentinel" if is_sentinel else server_mode(replica)
    yield "os", facts.os
    yield "arch_bits", 64
    yield "process_id", facts.process_id
    yield "process_supervised", "no"
    yield "run_id", facts.run_id or _NO_ID
    yield "tcp_port", facts.sentinel_port if is_sentinel else facts.tcp_port
    yield "server_time_usec", facts.wall_us
    yield "uptime_in_seconds", facts.uptime_seconds
    yield "uptime_in_days", facts.uptime_seconds // 86_400
    yield "executable", facts.executable
    yield "config_file", ""
    yield "io_threads_active", 0


def _clients(facts: NodeFacts, counts: Counts) -> Fields:
    yield "connected_clients", counts.clients
    yield "cluster_connections", len(connected_peers(facts))
    yield "maxclients", facts.max_clients
    yield "blocked_clients", counts.blocked
    yield "tracking_clients", counts.tracking_clients


def _memory(facts: NodeFacts, replica: ReplicaInterface) -> Fields:
    """`used_memory` is the resident memory, so the fields that compare the two show no difference."""
    used = facts.memory_bytes
    peak, overhead = max(facts.memory_peak_bytes, used), min(facts.memory_startup_bytes, used)
    sizes = {
        "used_memory": used,
        "used_memory_rss": used,
        "used_memory_peak": peak,
        "used_memory_lua": facts.memory_lua_bytes,
        "total_system_memory": facts.system_memory_bytes,
    }
    for name, size in sizes.items():
        yield name, size
        yield f"{name}_human", human(size)
    yield "used_memory_peak_perc", f"{used / max(peak, 1):.2%}"
    yield "used_memory_startup", facts.memory_startup_bytes
    yield "used_memory_overhead", overhead
    yield "used_memory_dataset", used - overhead
    if replica.ready_to_serve and isinstance(scripts := replica.machine.read(CountScripts()), int):
        yield "number_of_cached_scripts", scripts
    yield "maxmemory", 0
    yield "maxmemory_human", "0B"
    yield "maxmemory_policy", "noeviction"
    yield "mem_fragmentation_ratio", "1.00"
    yield "mem_fragmentation_bytes", 0
    yield "mem_allocator", "libc"
    yield "active_defrag_running", 0
    yield "lazyfree_pending_objects", 0


def _persistence(facts: NodeFacts) -> Fields:
    yield "loading", 0
    yield "async_loading", 0
    yield "rdb_bgsave_in_progress", 0
    yield "rdb_last_bgsave_status", "ok"
    yield "rdb_saves", 0
    yield "aof_enabled", 1
    yield "aof_rewrite_in_progress", 0
    yield "aof_rewrite_scheduled", 0
    yield "aof_last_write_status", "err" if facts.disk_full else "ok"


def _stats(facts: NodeFacts, counts: Counts, since: Since, errors: int) -> Fields:
    yield "total_connections_received", facts.connections_received - since.connections_received
    yield "total_commands_processed", counts.commands_processed - since.commands_processed
    yield "total_net_input_bytes", facts.net_input_bytes - since.net_input_bytes
    yield "total_net_output_bytes", facts.net_output_bytes - since.net_output_bytes
    yield "rejected_connections", facts.connections_rejected - since.connections_rejected
    yield "expired_keys", counts.expired_keys - since.expired_keys
    yield "evicted_keys", 0
    yield "evicted_clients", 0
    yield "keyspace_hits", counts.keyspace_hits - since.keyspace_hits
    yield "keyspace_misses", counts.keyspace_misses - since.keyspace_misses
    yield "pubsub_channels", counts.channels
    yield "pubsub_patterns", counts.patterns
    yield "total_forks", 0
    yield "tracking_total_keys", counts.tracked_keys
    yield "tracking_total_items", counts.tracked_items
    yield "tracking_total_prefixes", counts.tracked_prefixes
    yield "total_error_replies", errors


def _link_to_leader(replica: ReplicaInterface, facts: NodeFacts, lost_ms: int | None) -> Fields:
    """Monitoring agents expect the fields that Redis adds while the link is down, and during a synchronization."""
    leader = leader_facts(replica, facts)
    last_io_seconds = 0 if leader.connected else -1  # a leader sends heartbeats, and a silent one is replaced
    yield "master_host", leader.client_host
    yield "master_port", leader.client_port
    yield "master_link_status", "up" if leader.connected else "down"
    yield "master_last_io_seconds_ago", last_io_seconds
    yield "master_sync_in_progress", 0 if facts.quarantined is None else 1
    yield "slave_read_repl_offset", replica.applied_index
    yield "slave_repl_offset", replica.applied_index
    if facts.quarantined is not None:  # as in Redis before it knows the size
        yield "master_sync_total_bytes", -1
        yield "master_sync_read_bytes", 0
        yield "master_sync_left_bytes", -1
        yield "master_sync_perc", "0.00"
        yield "master_sync_last_io_seconds_ago", last_io_seconds
    if not leader.connected:
        yield "master_link_down_since_seconds", 0 if lost_ms is None else max(facts.monotonic_ms - lost_ms, 0) // 1000


def _replication(replica: ReplicaInterface, facts: NodeFacts, leader_lost_ms: int | None) -> Fields:
    offset = replica.applied_index
    peers = connected_peers(facts)
    leading = appears_as_master(replica, facts)
    if leading:
        yield "role", "master"
    else:
        yield "role", "slave"
        yield from _link_to_leader(replica, facts, leader_lost_ms)
        yield "slave_priority", 100
        yield "slave_read_only", 0
        yield "replica_announced", 1
    yield "connected_slaves", len(peers) if leading else 0
    for number, peer in enumerate(peers if leading else ()):
        lag = 0 if peer.offset >= offset else 1
        yield (
            f"slave{number}",
            f"ip={peer.client_host},port={peer.client_port},state=online,offset={peer.offset},lag={lag}",
        )
    yield "master_failover_state", "no-failover"
    yield "master_replid", (facts.cluster_id + _NO_ID)[:40]
    yield "master_replid2", _NO_ID
    yield "master_repl_offset", offset
    yield "second_repl_offset", -1
    for field in ("active", "size", "first_byte_offset", "histlen"):  # followers catch up from the log instead
        yield f"repl_backlog_{field}", 0


def _cpu(facts: NodeFacts) -> Fields:
    yield "used_cpu_sys", f"{facts.cpu_system_seconds:.6f}"
    yield "used_cpu_user", f"{facts.cpu_user_seconds:.6f}"


def _raft(replica: ReplicaInterface, facts: NodeFacts, counts: Counts) -> Fields:
    machine = replica.machine
    yield "raft_node", replica.node
    yield "raft_cluster", facts.cluster_name
    yield "raft_cluster_id", facts.cluster_id
    yield "raft_founding_id", machine.unique_id.hex()
    yield "raft_role", str(replica.role)
    yield "raft_term", replica.term
    yield "raft_leader", replica.leader or ""
    yield "raft_applied_index", replica.applied_index
    yield "raft_log_clock_ms", machine.clock_ms
    yield "raft_machine_version", machine.machine_version
    yield "raft_supported_machine_version", MACHINE_VERSION
    yield "raft_log_bytes", facts.log_bytes
    yield "raft_fenced", facts.quarantined or ""
    yield "raft_cut_off", facts.cut_off
    yield "raft_peers_connected", len(connected_peers(facts))
    yield "raft_requests_held", counts.held
    yield "raft_writes_queued", counts.queued
    yield "raft_writes_in_flight", counts.in_flight
    yield "raft_reads_waiting", counts.reads
    yield "raft_forwarded_bytes_waiting", counts.forwarded_bytes
    yield "raft_frames_refused", counts.refused_frames
    yield "raft_messages_dropped", counts.messages_dropped
    yield "raft_messages_missed", counts.messages_missed
    yield "raft_subscribers_closed", counts.subscribers_closed
