"""Runs `raftkv.node.repair.log_repair.Repair` on real sockets, before the Raft core exists.

The peer and admin ports are open. The client port is closed, so clients use other nodes. The node sends health reports,
so that `raftkv status` shows the repair. When the repair ends, the peer port is closed and the node starts normally.
"""

import asyncio
import os
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

from raftkv import __version__
from raftkv.codec.handshake import Hello
from raftkv.codec.origin import Origin
from raftkv.codec.peer_messages import Health, PeerMessage
from raftkv.codec.status import ClusterStatus, NodeStatus
from raftkv.kv.versions import MACHINE_VERSION
from raftkv.node.repair.log_repair import Ending, Repair
from raftkv.raft.types import NodeId
from raftkv.server.admin_port.http import AdminPages, AdminServer, Check
from raftkv.server.config.settings import Address, NodeSettings
from raftkv.server.network.sockets import listen_at
from raftkv.server.peers.peer_connection import NodeInfo
from raftkv.server.peers.peer_host import StartingHost
from raftkv.server.peers.peer_transport import PeerNetwork
from raftkv.storage.wal.corrupt_log import CorruptLog
from raftkv.support.events import event_logger

REPAIRING = "repairing"
"""The role reported by a node that is repairing its log, before its Raft core runs."""
TICK_MS = 50
HEALTH_MS = 500


class RepairPhase(StartingHost):
    """The repair of one node's corrupt log.

    Args:
        settings: the node's settings.
        cluster: the cluster's name.
        info: what the node states about itself in handshakes.
        origin: where its data comes from. A second cluster has different entries under the same index and term.
        members: the peer addresses of the other members; at least one.
        log: the corrupt log, which `run` closes.
        stop: set to make the node stop.
        superseded: called with the reason if the node meets a later epoch.
    """

    def __init__(
        self,
        settings: NodeSettings,
        cluster: str,
        info: NodeInfo,
        origin: Origin,
        members: dict[NodeId, str],
        log: CorruptLog,
        stop: asyncio.Event,
        superseded: Callable[[str], None],
    ) -> None:
        self._settings = settings
        self._cluster = cluster
        self._members = members
        self._log = log
        self._last = log.last_index
        self._stop = stop
        self._superseded = superseded
        self._loop = asyncio.get_running_loop()
        self._finished = asyncio.Event()
        self._failure: BaseException | None = None
        self._heard: dict[NodeId, Health] = {}
        self._events = event_logger().bind(node=settings.name)
        self._pool = ThreadPoolExecutor(1, thread_name_prefix="raftkv-repair")
        self._origin = origin
        others, needs_proof = settings.handshake_secrets, settings.peers_need_password
        self._network = PeerNetwork(
            info, settings.secret or b"", self, tls=settings.tls, other_secrets=others, needs_proof=needs_proof
        )
        self._repair = Repair(
            settings.name, log, sorted(members), self._background, self._send, self._ended, info.incarnation
        )

    async def run(self, admin: AdminServer) -> bool:
        """Repair the log, however long that takes. Return False if `stop` was set first.

        The node's `admin` port reports on the repair meanwhile.

        Raises:
            StorageError: the disk failed.
            CannotListen: an address cannot be used.
        """
        settings = self._settings
        earlier_pages = admin.pages
        admin.pages = AdminPages(
            live=lambda: Check(True),
            ready=lambda: Check(False, self._repair.describe()),
            metrics=self._metrics,
            status=self._status,
        )
        waiting = [self._loop.create_task(event.wait()) for event in (self._finished, self._stop)]
        ticking = self._loop.create_task(self._tick())
        try:
            await listen_at("peer", settings.peer, self._network.listen)
            self._network.set_peers(
                {node: Address.parse(at, what=f"the address of {node}") for node, at in self._members.items()}
            )
            if settings.admin is not None and not admin.listening:
                await listen_at("admin", settings.admin, admin.listen)
            await asyncio.wait(waiting, return_when=asyncio.FIRST_COMPLETED)
        finally:
            for task in (ticking, *waiting):
                task.cancel()
            admin.pages = earlier_pages
            await self._network.close()
            await asyncio.to_thread(self._pool.shutdown)
            self._log.close()
        if self._failure is not None:
            raise self._failure
        return self._finished.is_set()

    async def _tick(self) -> None:
        ticked = reported = self._loop.time()
        while True:
            await asyncio.tasks.sleep(TICK_MS / 1000)
            now = self._loop.time()
            self._guarded(self._repair.tick, int((now - ticked) * 1000))
            ticked = now
            if now - reported >= HEALTH_MS / 1000:
                reported = now
                self._guarded(self._send_health)

    def _send_health(self) -> None:
        health = self._health()
        for peer in self._members | self._heard:
            self._network.send(peer, health)

    def _guarded(self, act: Callable[..., None], *arguments: object) -> None:
        """Call `act`, unless the repair has ended. An exception stops the node."""
        if self._finished.is_set() or self._stop.is_set():
            return
        try:
            act(*arguments)
        except Exception as error:
            self._failure = error
            self._finished.set()

    def _background[Result](self, work: Callable[[], Result], done: Callable[[Result | BaseException], None]) -> None:
        def run_work() -> None:
            try:
                result: Result | BaseException = work()
            except BaseException as error:  # `done` decides whether it is fatal
                result = error
            self._loop.call_soon_threadsafe(self._guarded, done, result)

        self._pool.submit(run_work)

    def _send(self, peer: NodeId, value: object) -> bool:
        return self._network.send(peer, value)  # type: ignore[arg-type]  # a repair sends only peer messages

    def _ended(self, ending: Ending) -> None:
        self._finished.set()

    # The network's host.

    def origin(self) -> Origin:
        return self._origin

    def on_superseded(self, reason: str) -> None:
        """Stop, because the cluster was recreated without this node and no peer will send it entries."""
        self._superseded(reason)
        self._stop.set()

    def on_connected(self, node: NodeId, hello: Hello) -> None:
        self._guarded(self._repair.connected, node)

    def on_disconnected(self, node: NodeId) -> None:
        self._guarded(self._repair.disconnected, node)

    def on_message(self, node: NodeId, message: PeerMessage) -> None:
        if isinstance(message, Health):
            self._heard[node] = message
        self._guarded(self._repair.received, node, message)

    # Health, status and metrics during the repair.

    def _health(self) -> Health:
        settings = self._settings
        return Health(
            digests=(),
            wall_ms=time.time_ns() // 1_000_000,
            applied=0,
            quarantined="the log is being repaired",
            client_address=str(settings.client_address),
            machine_version=MACHINE_VERSION,
            release=__version__,
            allowed_version=settings.tuning.max_machine_version,
            peer_address=str(settings.peer_address),
            process_id=os.getpid(),
            role=REPAIRING,
            term=self._log.term,
            last=self._last,
            committed=max(self._log.begin.index, 1),  # shows that a cluster exists, even if no entry is readable
        )

    def _status(self) -> ClusterStatus:
        nodes = [NodeStatus(self._settings.name, REPAIRING, os.getpid(), last=self._last)]
        for member, address in self._members.items():
            health = self._heard.get(member) if self._network.connected(member) is not None else None
            role = "unreachable" if health is None else health.role
            nodes.append(NodeStatus(member, role, peer=address, last=None if health is None else health.last))
        leader = next((node.name for node in nodes if node.role == "leader"), None)
        return ClusterStatus(
            self._cluster, leader, self._log.term, sorted(nodes, key=lambda node: node.name), machine_version=None
        )

    def _metrics(self) -> bytes:
        from raftkv.server.admin_port.metrics import as_text

        return as_text({"raftkv_rotten_entries": ("Entries of the log that are being repaired", self._repair.missing)})
