"""Builds the `NodeReport`: what a node knows about its own clock, disk, limits and listeners, for `raftkv doctor`."""

import contextlib
import shutil

from raftkv.backup.stores.hashes import location_hashes
from raftkv.codec.status import Listener, NodeReport
from raftkv.node.assembly import NodeAssembly
from raftkv.server.backup.schedule import BackupSchedule
from raftkv.server.clients.client_listener import ClientServer
from raftkv.server.config.settings import NodeSettings
from raftkv.server.encryption.peer_encryption import can_encrypt
from raftkv.storage.wal.writer import WalWriter


def node_report(
    settings: NodeSettings,
    node: NodeAssembly,
    clients: ClientServer,
    log: WalWriter,
    backups: BackupSchedule | None,
    *,
    has_peer_port: bool,
) -> NodeReport:
    """Return the current report of `node`."""
    free_bytes = total_bytes = None
    if settings.data_dir is not None and not node.replica.raft.disk_hangs:
        with contextlib.suppress(OSError):
            total_bytes, _, free_bytes = shutil.disk_usage(settings.data_dir)
    numbers = vars(settings.limits) | vars(settings.tuning) | {"voters": settings.voters}
    secrets = [settings.secret or b"", *settings.other_secrets()]
    return NodeReport(
        name=settings.name,
        clock_skew_ms=node.clock.skew_ms,
        disk_free_bytes=free_bytes,
        disk_total_bytes=total_bytes,
        fsync_ms=round(1000 * log.last_fsync_seconds),
        fsync_age_ms=round(1000 * log.fsync_age_seconds),
        clients=clients.connected,
        max_clients=clients.max_connections,
        clients_rejected=clients.connections_rejected,
        settings={name: int(value) for name, value in numbers.items() if isinstance(value, int)},
        emulate_redis=settings.emulate_redis,
        listeners=[one for one in _listeners(settings, node, clients) if has_peer_port or one.name != "peer"],
        certificate_expires_at=None if settings.tls is None else settings.tls.expires_at,
        ca_expires_at=None if settings.tls is None else settings.tls.ca_expires_at,
        backup_interval_ms=None if backups is None else backups.interval_ms,
        last_backup_ms=0 if backups is None else backups.last_success_ms,
        backup_failures=0 if backups is None else backups.failures,
        backup_location_hashes=[] if backups is None else location_hashes(backups.location_forms, secrets),
        quota_used_bytes=None if settings.tuning.quota_bytes is None else node.replica.space.store_bytes,
    )


def _listeners(settings: NodeSettings, node: NodeAssembly, clients: ClientServer) -> list[Listener]:
    tls = settings.tls
    encrypted = tls is not None and not tls.optional
    found = []
    if settings.client_socket is not None:
        found.append(Listener("socket", str(settings.client_socket), False, node.router.access.needs_login))
    if not settings.private:
        needs_login = node.router.access.needs_login or (encrypted and settings.tls_auth_clients)
        exposed = settings.client_port_is_reachable and not clients.shields(settings.client)
        found.append(Listener("client", str(settings.client), exposed, needs_login, encrypted))
        if settings.sentinel is not None:
            exposed = not (settings.sentinel.is_loopback or clients.is_protected)
            found.append(Listener("sentinel", str(settings.sentinel), exposed, needs_login, encrypted))
    needs_proof = settings.secret is not None or encrypted  # between nodes, TLS is mutual
    hides = encrypted or (settings.secret is not None and can_encrypt())
    found.append(Listener("peer", str(settings.peer), settings.peer_port_is_reachable, needs_proof, hides))
    if settings.admin is not None:
        found.append(Listener("admin", str(settings.admin), not settings.admin.is_loopback, encrypted=encrypted))
    return found
