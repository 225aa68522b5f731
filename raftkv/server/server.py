"""One node: opens the data directory, joins the parts, drives them from one event loop, and ends in order.

`Pace` gives it a turn for all the input of an iteration of the loop: the replica executes what the core has ready, the router hands over
what it collected. Everything that could block runs in the log's thread or in a small pool. An error in any of it that is not an answer
to somebody stops the node: a node that cannot trust its disk or its own state is worth less than none.
"""

from __future__ import annotations

import asyncio
import contextlib
import random
import secrets
import socket
import threading
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import TypeVar

import structlog

from raftkv.codec.handshake import Hello
from raftkv.codec.peer_messages import Health, PeerMessage
from raftkv.errors import (
    Corrupt,
    InvalidRequest,
    InvalidSettings,
    InvariantBroken,
    LogCorrupt,
    RaftkvError,
    Refused,
    StateDamaged,
    StorageError,
)
from raftkv.kv.state_machine import KvMachine
from raftkv.membership.autopilot import Autopilot, AutopilotSettings
from raftkv.membership.join import JoinProtocol, MemberInfo
from raftkv.node.driver import Turns
from raftkv.raft import Raft, Role
from raftkv.raft.config import Config
from raftkv.raft.membership import View
from raftkv.raft.types import HardState, NodeId
from raftkv.recovery.old_copy import OldCopyGuard
from raftkv.recovery.startup import (
    ONLY_COPY_ADVICE,
    check_data_directory,
    is_only_copy,
    is_only_copy_for_corrupt_log,
    open_corrupt_log,
    open_log,
    open_state,
    other_members,
    retry_with_space,
    snapshot_meta_of,
    stored_state,
)
from raftkv.replica.interfaces import ReplicaSettings
from raftkv.replica.replica import Replica
from raftkv.router.interfaces import RouterSettings
from raftkv.router.router import Router
from raftkv.server.admin_commands import AdminCommands
from raftkv.server.client_listener import ClientServer
from raftkv.server.founding import FounderGuard, find_existing_cluster
from raftkv.server.http import AdminPages, AdminServer, Check
from raftkv.server.join import adopt_epoch, find_cluster, new_identity, update_initial_members, warn_of_other_cluster
from raftkv.server.local_reads import KeyNotifier, LocalReader
from raftkv.server.monotonic import monotonic_ms
from raftkv.server.peer_transport import ConnectionWrapper, NodeInfo, PeerNetwork
from raftkv.server.process.rlimit import max_table_files
from raftkv.server.readiness import Readiness
from raftkv.server.repair import RepairPhase
from raftkv.server.scheduler import Pace
from raftkv.server.settings import TICK_MS, Address, Limits, NodeSettings
from raftkv.server.sockets import check_free, listen_at, resolve_own
from raftkv.server.status import Reporter
from raftkv.storage.disk import OsDisk
from raftkv.storage.ephemeral_disk import EphemeralDisk
from raftkv.storage.identity import Identity, create_identity, load_identity
from raftkv.storage.state.damaged import mark_damaged
from raftkv.storage.state.directory import StateDirectory
from raftkv.storage.state.rocksdb import RocksEngine, StoreSettings
from raftkv.storage.wal.wal import LOCK_PATH, WalSettings
from raftkv.storage.wal.writer import WalWriter

_Result = TypeVar("_Result")

DRAIN_SECONDS = 5.0
"""How long a polite stop waits for what is in flight and for the leadership to be taken over."""
HAND_OVER_SECONDS = 1.0
"""After so much of it the leadership waits for nobody any more: clients may go on asking, or wait for what does not come."""

MOVED_SECONDS = 3.0
"""How long a node looks for a leader where its log says before it asks where its settings say."""

LEAVE_SECONDS = 15.0
"""How long a node that stops waits for what it still does in its data directory."""

FORMING_MS = 500
"""How long a node without a log listens before it begins a cluster with others: others dial twice meanwhile."""

WORKERS = 4
READ_WORKERS = 2
RESERVE_BYTES = 48 << 20
"""Free space below which a leader refuses writes: enough for what the state has in memory; the log takes the space of its next segment
ahead."""

WAL_SETTINGS = WalSettings(segment_bytes=32 << 20)


class Server:
    """One running node. `greet` is told of each connection to its peer port; see `PeerNetwork`. At the addresses `elsewhere` may be members
    that have moved."""

    def __init__(
        self, settings: NodeSettings, greet: ConnectionWrapper | None = None, elsewhere: Sequence[Address] = ()
    ) -> None:
        self._settings = settings
        self._elsewhere = elsewhere if settings.join is None else (settings.join,)
        self._greet = greet
        self._events: structlog.typing.FilteringBoundLogger = structlog.get_logger("raftkv").bind(node=settings.name)
        self._failure: BaseException | None = None
        self._stop = asyncio.Event()
        self._stopping = False
        self._dismissed = False
        self._contested: InvalidSettings | None = None
        """Why this founder stops, once another cluster has dialed it."""
        self._news: dict[bytes, KeyNotifier] = {}
        self._contact: Hello | None = None
        """Who was asked which cluster this node is to join."""
        self._pool = ThreadPoolExecutor(WORKERS, thread_name_prefix="raftkv-work")
        self._read_pool = ThreadPoolExecutor(READ_WORKERS, thread_name_prefix="raftkv-read")
        self._leaving = threading.Thread(target=self._leave_directory, name="raftkv-leave", daemon=True)

    # The beginning.

    async def serve(self, listening: Callable[[], object] = lambda: None) -> int:
        """Open, run, stop.

        Args:
            listening: called once, when the node takes clients.

        Returns:
            The exit code: 0 when it was asked to stop, or removed from its cluster; 1 when `failure` made it stop.

        Raises:
            RaftkvError, OSError: it could not start, or turned out to be a second cluster. It has let go of its directory and its ports.
        """
        self._loop = asyncio.get_running_loop()
        self._loop.set_exception_handler(self._unhandled)
        self._pace = Pace(self._loop, monotonic_ms, self._guarded)
        own = (self._settings.peer, self._settings.client, self._settings.admin)
        try:
            if await resolve_own(own, self._stop) and await self._open_log():
                self._open()
                await self._listen()
                listening()
                self._pace.tick_later()
                await self._stop.wait()
                if self._contested is not None:
                    raise self._contested
                self._events.info(
                    "node_stopping", reason="failure" if self._failure else "removed" if self._dismissed else "asked"
                )
                if self._failure is None and not self._stopping:
                    await self._drain()
        finally:
            await self._close()
        if self._failure is not None:
            return 1
        self._events.info("node_stopped")
        return 0

    def stop(self) -> None:
        """Have `serve` come to its end, in order. For the thread of its loop."""
        self._stop.set()

    def crash(self) -> None:
        """Do, say and hand over nothing from now on: then `stop` ends the node as a kill ends a process. Any thread may call it."""
        self._stopping = True

    def connect(self) -> socket.socket:
        """See `ClientServer.connect`."""
        if not hasattr(self, "_clients"):
            raise ConnectionRefusedError("the node has not come to take clients")
        return self._clients.connect()

    @property
    def failure(self) -> BaseException | None:
        """What made the node stop by itself."""
        return self._failure

    @property
    def old_copy_alarm(self) -> str:
        """What the node waits for while its directory may be an old copy; empty otherwise."""
        return self._old_copy.waiting if hasattr(self, "_old_copy") else ""

    @property
    def at_work(self) -> bool:
        """Whether a node that has stopped still does something in its data directory, because the disk hangs."""
        return self._leaving.is_alive()

    def local_reader(self) -> LocalReader:
        """What the node has, for other threads of this process."""
        return LocalReader(lambda: getattr(self, "_replica", None) if self._failure is None else None, self._news)

    def descriptors(self) -> list[int]:
        """The file descriptors by which the node holds its ports, its connections and its directory: what a process that is forked must not
        keep, for nobody could tell then that the node is gone."""
        found = [*self._disk.lock_descriptors()] if hasattr(self, "_disk") else []
        for name in ("_clients", "_network", "_admin"):
            part: ClientServer | PeerNetwork | AdminServer | None = getattr(self, name, None)
            found += [] if part is None else part.descriptors()
        return found

    async def _open_log(self) -> bool:
        """Open the log and find out who this node is; False if the node is to stop before a rotten log is repaired."""
        settings = self._settings
        if settings.data_dir is None:
            disk: OsDisk = EphemeralDisk()
        else:
            disk = OsDisk(settings.data_dir, lambda: settings.injected.disk_full)
        self._disk = disk
        check_data_directory(settings.data_dir, disk.list(""))
        self._directory_lock = disk.lock(LOCK_PATH)
        disk.check(LOCK_PATH)
        try:
            self._wal = open_log(disk, WAL_SETTINGS, self._events)
        except LogCorrupt as rotten:
            self._events.warning("rot_found", what=str(rotten))
            if not await self._repair(rotten):
                return False
            self._wal = open_log(disk, WAL_SETTINGS, self._events)
        for what in self._wal.skipped_corruption:
            self._events.warning("rot_ignored", what=what)
        identity = load_identity(disk)
        if settings.join is not None and self._wal.recovered.last.index == 0:
            self._contact = await find_cluster(settings, settings.join, self._stop, self._events)
            if self._contact is None:
                return False
            if identity is not None:
                identity = adopt_epoch(disk, identity, self._contact)
        if identity is None:
            await self._check_ports()
            self._contact = self._contact or await find_existing_cluster(settings, self._stop, self._events)
            if self._stop.is_set():
                return False
            identity = create_identity(disk, new_identity(settings, self._contact))
            self._events.info("node_created", cluster=identity.cluster_name, incarnation=identity.incarnation)
        self._identity = self._own(identity)
        if self._wal.hard_state == HardState() and self._wal.recovered.last.index == 0:
            self._identity = update_initial_members(disk, identity, settings)
            if self._identity != identity:
                self._events.info(
                    "members_corrected", members=[f"{one.id}={one.peer_address}" for one in self._identity.members]
                )
        self._founder = FounderGuard(settings, disk, self._identity, self._wal.recovered)
        self._founder.check_settings(self._events)
        return await self._founder.listen_if_contested(self._stop)

    async def _repair(self, rotten: LogCorrupt) -> bool:
        """Have the rotten log repaired with the other members; False if the node is to stop before that.

        Raises:
            Rotten: there is nobody to ask.
        """
        identity = load_identity(self._disk)
        if identity is None:
            raise rotten
        self._own(identity)
        log = open_corrupt_log(
            self._disk,
            WAL_SETTINGS,
            lambda log: self._open_state(only_copy=is_only_copy_for_corrupt_log(log, identity)),
            self._events,
        )
        if not log.needed:
            self._events.info("rot_forgotten", begin=log.begin.index)
        members = other_members(log, identity)
        if not log.needed or not members:
            log.close()
            if log.needed:
                raise rotten
            return True
        phase = RepairPhase(self._settings, identity.cluster_name, self._facts(identity), members, log, self._stop)
        return await phase.run()

    def _own(self, identity: Identity) -> Identity:
        """`identity`, if it is this node's.

        Raises:
            InvalidSettings: it is another node's.
        """
        settings = self._settings
        if identity.node != settings.name:
            raise InvalidSettings(f"{settings.data_dir} belongs to node {identity.node}; --name says {settings.name}")
        return identity

    async def _check_ports(self) -> None:
        """For a directory that is nobody's yet: who was told an address of another node may have been told its name, too."""
        settings = self._settings
        client = None if settings.private else settings.client
        for name, address in (("peer", settings.peer), ("client", client), ("admin", settings.admin)):
            if address is not None:
                await check_free(name, address)

    def _facts(self, identity: Identity) -> NodeInfo:
        return NodeInfo(
            cluster_id=identity.cluster_id,
            node=identity.node,
            incarnation=identity.incarnation,
            boot=time.time_ns(),
            client_address=str(self._settings.client_address),
            peer_address=str(self._settings.peer_address),
            cluster_name=identity.cluster_name,
            epoch=identity.epoch,
            first_cluster_id=identity.first_cluster_id,
        )

    def _open(self) -> None:
        settings, identity = self._settings, self._identity
        only_copy = is_only_copy(self._wal.recovered, identity.node)
        state, machine = self._open_state(only_copy=only_copy)
        self._state = state
        stored = retry_with_space(
            state.discard_damaged_state,
            lambda: stored_state(identity, self._wal, machine, state.quarantined),
            self._events,
        )
        if stored.fenced is not None:
            if only_copy:
                raise Corrupt(f"{stored.fenced}, and no other voter has it: {ONLY_COPY_ADVICE}")
            self._events.warning(
                "state_lost", reason=stored.fenced, log_begin=stored.snapshot.index, applied=machine.applied_index
            )
        if stored.suspect is not None:
            self._events.warning("suspect", up_to=stored.suspect, last=stored.last.index)
        tuning = settings.tuning
        config = Config(
            election_ticks=tuning.election_ticks,
            heartbeat_ticks=tuning.heartbeat_ticks,
            lease_ticks=max(1, tuning.election_ticks * 4 // 5),
            forming_ticks=FORMING_MS // TICK_MS,
            max_page_bytes=1 << 20,
        )
        raft = Raft(config, stored, random.Random(secrets.randbits(64)))
        self._reporter = Reporter(settings, identity, self._wal)
        self._old_copy = self._reporter.old_copy = self._open_history(raft)
        self._log = WalWriter(self._wal, self._log_persisted, self._log_failed, self._log_full)
        self._replica = Replica(
            raft=raft,
            log=self._log,
            state=state,
            machine=machine,
            make_machine=KvMachine,
            runtime=self,
            settings=ReplicaSettings(
                heartbeat_ticks=tuning.heartbeat_ticks,
                tick_ms=TICK_MS,
                compact_bytes=tuning.compact_bytes,
                compact_entries=tuning.compact_entries,
                snapshot_bytes_per_second=tuning.snapshot_bytes_per_second,
                reserve_bytes=RESERVE_BYTES,
                max_machine_version=tuning.max_machine_version,
            ),
            health=self._reporter.health,
            heard=self._heard,
        )
        self._join(machine)
        self._readiness = Readiness(
            self._replica, self._reporter.health_of, monotonic_ms, settings.limits.request_timeout_ms
        )
        self._events.info(
            "node_opened",
            applied=machine.applied_index,
            last=stored.last.index,
            term=raft.term,
            members=list(raft.view.nodes),
        )

    def _open_history(self, raft: Raft) -> OldCopyGuard:
        guard = OldCopyGuard(raft, self._disk, self, self._reporter.wall_ms, random.SystemRandom(), self._events)
        guard.open(restored=self._settings.restored, trust_copy=self._settings.trust_copy)
        return guard

    def _open_state(self, *, only_copy: bool) -> tuple[StateDirectory, KvMachine]:
        engine = RocksEngine(self._disk.root, StoreSettings(max_open_files=max_table_files()))
        directory = partial(StateDirectory, self._disk, engine, snapshot_meta_of)
        return open_state(self._disk, directory, KvMachine, self._events, only_copy=only_copy)

    def _join(self, machine: KvMachine) -> None:
        settings, identity, limits = self._settings, self._identity, self._settings.limits
        self._clock = self._reporter.clock
        self._clients = ClientServer(limits, monotonic_ms, self._pace.wake, flush_soon=self._pace.flush_soon)
        self._network = PeerNetwork(
            self._facts(identity),
            settings.secret or b"",
            self._received,
            self._peer_connected,
            self._peer_disconnected,
            flush_soon=self._pace.flush_soon,
            greet=self._greet,
        )
        self._network.on_superseded = self._superseded
        self._network.on_foreign = self._dialed_by_other_cluster if self._founder.always_alone else None
        self._network.version_objection = self._replica.versions.objection
        self._router = Router(
            self._replica,
            _router_settings(limits),
            secrets.token_bytes(16),
            self.send,
            self._clients.reply,
            self._clock,
            lambda: secrets.token_bytes(16),
            self.wake,
            self._reporter.facts,
            AdminCommands(self._replica, self._reporter, self.send),
            self._clients.facts_of,
            self.after,
        )
        self._router.on_subscribers_closed = lambda count, reason: self._events.warning(
            "subscribers_closed", count=count, reason=reason
        )
        self._router.watch(self._news)
        self._replica.attach(self._router)
        tuning = settings.tuning
        autopilot = Autopilot(
            self._replica,
            AutopilotSettings(
                remove_after_ms=tuning.remove_member_after_ms,
                min_voters=tuning.min_voters,
                move_after_ms=tuning.leader_moves_after_ms,
            ),
            self._reporter.health_of,
            self._reporter.wall_ms,
        )
        self._turns = Turns(
            self._replica,
            self._router,
            self._clock,
            self._wal,
            self,
            self._reporter.wall_ms,
            JoinProtocol(
                self._replica,
                MemberInfo(
                    incarnation=identity.incarnation,
                    peer_address=str(settings.peer_address),
                    joins=identity.joins,
                    standby=identity.standby,
                    ephemeral=settings.data_dir is None,
                ),
                self.send,
                self,
                {} if self._contact is None else {self._contact.node: self._contact.peer_address},
            ),
            self._transfer_asked,
            tick_ms=TICK_MS,
            heartbeat_ticks=tuning.heartbeat_ticks,
            autopilot=autopilot,
        )
        # The other nodes first: they write to their disks while clients are answered, which takes longer.
        self._pace.drive(self._replica, self._turns, self._log, self._clients, (self._network, self._clients))
        self._clients.sink = self._router
        self._reporter.attach(self._replica, autopilot, self._network, self._clients, self._log)

    async def _listen(self) -> None:
        settings = self._settings
        self._admin = AdminServer(
            AdminPages(
                live=lambda: Check(self._failure is None, "ok" if self._failure is None else str(self._failure)),
                ready=self._ready,
                metrics=lambda: self._reporter.metrics(self._router.counts()),
                status=self._reporter.status,
            )
        )
        self._turns.begin(monotonic_ms())
        await listen_at("peer", settings.peer, self._network.listen)
        if settings.private:
            self._clients.open()
        else:
            await listen_at("client", settings.client, self._clients.listen)
        if settings.admin is not None:
            await listen_at("admin", settings.admin, self._admin.listen)
        self._events.info(
            "node_listening", client=None if settings.private else str(settings.client), peer=str(settings.peer)
        )
        if settings.client_port_is_reachable:
            reason = "the client port has no authentication: anyone who reaches it can read and change all data and the membership"
            self._events.warning("client_port_unprotected", address=str(settings.client_address), reason=reason)
        if self._contact is None:
            self._asking = [asyncio.ensure_future(self._find_moved(contact)) for contact in self._elsewhere]
        self._replica.raft.look_for_leader()
        self.wake()

    # Running.

    def _guarded(self, act: Callable[..., None], *arguments: object) -> None:
        """Run `act`; whatever it raises stops the node. Nothing is run in a node that has failed, or whose log is being closed."""
        if self._failure is not None or self._stopping:
            return
        try:
            act(*arguments)
        except Exception as error:
            self._fail(error)

    def _fail(self, error: BaseException) -> None:
        if self._failure is None:
            self._failure = error
            if isinstance(error, StateDamaged):
                with contextlib.suppress(StorageError):  # then it is found again, as it was now
                    mark_damaged(self._disk, str(error))
            raft = self._replica.raft
            self._events.critical(
                "node_failed",
                kind=type(error).__name__,
                reason=str(error),
                role=str(raft.role),
                term=raft.term,
                last=raft.last_index,
                committed=raft.committed,
                applied=self._replica.applied_index,
                exc_info=error if isinstance(error, InvariantBroken) or not isinstance(error, RaftkvError) else None,
            )
            self._stop.set()

    def _unhandled(self, loop: asyncio.AbstractEventLoop, context: dict[str, object]) -> None:
        found = context.get("exception")
        error = found if isinstance(found, BaseException) else RuntimeError(str(context.get("message")))
        if hasattr(self, "_replica"):
            self._fail(error)
        else:  # while the log is being repaired
            self._failure = error
            self._events.critical("node_failed", kind=type(error).__name__, reason=str(error), exc_info=error)
            self._stop.set()

    # What the replica asks of its surroundings.

    def wake(self) -> None:
        """See `Pace`."""
        self._pace.wake()

    def after(self, delay_ms: int, act: Callable[[], None]) -> None:
        """Call `act` on the loop in `delay_ms`."""
        self._loop.call_later(delay_ms / 1000, self._guarded, act)

    def send(self, node: NodeId, value: object) -> bool:
        """Send a value to another node; not what it has heard already."""
        if type(value) is Health and not self._reporter.is_news(node, value, monotonic_ms()):
            return True
        return self._network.send(node, value)  # type: ignore[arg-type]  # the replica sends nothing that the codec does not know

    def background(self, work: Callable[[], _Result], done: Callable[[_Result | BaseException], None]) -> None:
        """Run `work` in the pool and `done` on the loop."""
        self._run_in(self._pool, work, done)

    def background_read(self, work: Callable[[], _Result], done: Callable[[_Result | BaseException], None]) -> None:
        """The same in a pool of its own: a long scan keeps nobody waiting but other long scans."""
        self._run_in(self._read_pool, work, done)

    def _run_in(
        self, pool: ThreadPoolExecutor, work: Callable[[], _Result], done: Callable[[_Result | BaseException], None]
    ) -> None:
        def run_work() -> None:
            try:
                result: _Result | BaseException = work()
            except BaseException as error:  # handed to `done`, which decides
                result = error
            with contextlib.suppress(RuntimeError):  # the loop is closed: nobody waits
                self._loop.call_soon_threadsafe(finish, result)

        def finish(result: _Result | BaseException) -> None:
            self._guarded(done, result)
            self.wake()

        pool.submit(run_work)

    # What the log says of the members.

    def members_changed(self, view: View) -> None:
        """Keep connections to the members, as they are now."""
        self._founder.members_changed(view.configuration)
        if not self._founder.always_alone:
            self._network.on_foreign = None
        addresses = {member.id: self._address(member.id, member.peer_address) for member in view.configuration.members}
        self._network.set_peers(
            {node: address for node, address in addresses.items() if address is not None}, view.incarnations
        )

    def seek(self, node: NodeId, peer_address: str) -> None:
        """Connect to a node that is no member yet, as far as is known here."""
        address = self._address(node, peer_address)
        if address is not None:
            self._network.seek(node, address)

    async def _find_moved(self, contact: Address) -> None:
        """A member that has been there before was told where another is: that counts when nobody leads, for all may have moved."""
        await asyncio.sleep(MOVED_SECONDS)
        if self._replica.raft.leader is None:
            found = await find_cluster(self._settings, contact, self._stop, self._events)
            if found is not None:
                self.seek(found.node, str(contact))
        elif self._replica.raft.view.nodes == (self._identity.node,):
            await warn_of_other_cluster(self._settings, contact, self._identity, self._events)

    def _address(self, node: NodeId, text: str) -> Address | None:
        """The address in `text`, which came from another node: if it is none, that must not stop this one."""
        try:
            return Address.parse(text, what=f"the address of {node}")
        except InvalidSettings as error:
            if text:
                self._events.error("peer_address_unusable", peer=node, reason=str(error))
            return None

    def _dialed_by_other_cluster(self, hello: Hello) -> str:
        """Stop at once if this is still a founder that never had another member. Returns the reason for refusing the connection."""
        if self._founder.always_alone and not self._stopping:
            self._stopping = True  # nothing more is acknowledged
            self._contested = self._founder.contested_by(hello)
            self._stop.set()
        return f"node {self._identity.node} has founded a cluster of its own, which is not that of {hello.node}"

    def _superseded(self, reason: str) -> None:
        self._events.warning("node_removed", reason=reason)
        self.dismissed(reason)

    def dismissed(self, reason: str) -> None:
        """This node has been removed from the cluster: stop in order."""
        self._dismissed = True
        self._stop.set()

    # What happens.

    def _received(self, node: NodeId, value: PeerMessage) -> None:
        self._guarded(self._turns.take, node, value, monotonic_ms())

    def _transfer_asked(self, to: NodeId | None) -> None:
        try:
            self._replica.transfer_leadership(to)
        except (
            Refused,
            InvalidRequest,
        ) as error:  # nobody else hears of it: another node was asked, and has passed it on
            self._events.warning("leadership_stays", to=to, reason=str(error))

    def _heard(self, node: NodeId, health: Health) -> None:
        self._clock.observe(node, health.wall_ms, monotonic_ms(), health.clocks)
        self._reporter.heard(node, health)
        self._old_copy.heard(node, health.history)
        self._network.disconnect_if_too_old(node)
        self._router.peer_refuses_writes(node, health.refusing_writes)

    def _peer_connected(self, node: NodeId, hello: Hello) -> None:
        self._reporter.forget(node)
        self._guarded(self._replica.peer_connected, node)
        self._reporter.forget(node)  # also that it has just been told of this one: it may be forgetting that, too
        self._guarded(self._router.peer_connected, node)
        self.wake()

    def _peer_disconnected(self, node: NodeId) -> None:
        self._reporter.forget(node)
        self._guarded(self._old_copy.peer_lost)
        self._guarded(self._turns.pass_time, monotonic_ms())
        self._guarded(self._replica.peer_lost, node)
        self._guarded(self._router.peer_disconnected, node)
        self.wake()

    def _log_persisted(self, number: int) -> None:
        self._loop.call_soon_threadsafe(self._persisted, number)

    def _persisted(self, number: int) -> None:
        self._guarded(self._replica.persisted, number)

    def _log_failed(self, error: StorageError) -> None:
        self._loop.call_soon_threadsafe(self._fail, error)

    def _log_full(self, full: bool) -> None:
        # A log that has no space from the beginning may say so before there is a replica, which only the loop can wait for.
        self._loop.call_soon_threadsafe(self._guarded, lambda: self._replica.log_full(full))

    def _ready(self) -> Check:
        if self._stop.is_set():
            return Check(False, "the node is stopping")
        if waiting := self.old_copy_alarm:
            return Check(False, waiting)
        return self._readiness.check()

    # The end.

    async def _drain(self) -> None:
        """Take nothing new, hand over, and wait until everything in flight has been answered."""
        self._clients.stop_listening()
        begun = self._loop.time()
        raft = self._replica.raft
        asked = 0.0
        while (now := self._loop.time()) < begun + DRAIN_SECONDS and self._failure is None:
            self._guarded(self._clients.submit_inbox)
            idle = self._router.drain()
            self.wake()
            may_hand_over = raft.role is Role.LEADER and any(
                self._network.connected(node) is not None for node in raft.view.voting
            )
            if idle and not may_hand_over:
                return
            if may_hand_over and (idle or now - begun > HAND_OVER_SECONDS) and now - asked > 1.0:
                asked = now
                with contextlib.suppress(Refused, InvalidRequest):
                    self._replica.transfer_leadership(None)
            await asyncio.sleep(0.005)
        self._events.warning("drain_incomplete", in_flight=self._router.counts().held, role=str(raft.role))

    async def _close(self) -> None:
        for name in ("_clients", "_network", "_admin"):
            part = getattr(self, name, None)
            if part is not None:
                await part.close()
        self._stopping = True
        for asking in getattr(self, "_asking", ()):
            asking.cancel()
        if hasattr(self, "_replica"):
            self._replica.background_reads.give_up()
        self._leaving.start()
        await asyncio.to_thread(self._leaving.join, LEAVE_SECONDS)
        if self.at_work:
            self._events.error(
                "disk_hangs", reason=f"work in the data directory has not ended within {LEAVE_SECONDS:g} s"
            )

    def _leave_directory(self) -> None:
        """End all work in the data directory, and only then let others have it: nothing may move under whoever opens it next."""
        if hasattr(self, "_log"):
            self._log.close()
        elif hasattr(self, "_wal"):  # it has not come to a thread that writes
            with contextlib.suppress(StorageError):  # it is looked through again at the next start
                self._wal.close()
        self._pool.shutdown(cancel_futures=True)
        self._read_pool.shutdown()  # what has been given up ends at once, and lets go of the state
        failed = self._failure is not None
        if hasattr(self, "_old_copy") and not failed:
            try:
                self._old_copy.close()
            except StorageError as error:
                self._events.warning("history_not_saved", reason=str(error))
        if hasattr(self, "_state") and not failed:
            try:
                self._state.store.flush()
            except StorageError as error:  # what the state has not on disk, the log has
                self._events.warning("flush_failed", reason=str(error))
            self._state.close()
        if hasattr(self, "_directory_lock") and not (
            hasattr(self, "_state") and failed
        ):  # a state that stays open is still at work
            self._directory_lock.release()
        disk = getattr(self, "_disk", None)
        if isinstance(disk, EphemeralDisk):
            disk.destroy()


def _router_settings(limits: Limits) -> RouterSettings:
    return RouterSettings(
        timeout_ms=limits.request_timeout_ms,
        max_commands=limits.max_commands_in_flight + limits.max_connections,  # each client may always ask for one thing
        max_bytes=limits.max_bytes_in_flight,
        reply_window_bytes=limits.max_output_bytes
        // 2,  # the next window is issued before the last one's replies are sent
        max_entry_bytes=limits.max_entry_bytes,
        max_arguments=limits.max_request_arguments,
    )
