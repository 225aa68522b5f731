"""The lifecycle of a replica's store: reopening it after a full disk, dropping it, and installing a snapshot.

::

    OPEN, CLOSED         -> REOPENING -> OPEN, or CLOSED if the disk is still full
    OPEN, CLOSED         -> DROPPING -> CLOSED
    OPEN, CLOSED         -> INSTALLING -> INSTALLED -> OPEN
    REOPENING, DROPPING  -> INSTALL_QUEUED -> INSTALLING

Invariants:

- At most one job closes or replaces the store at a time. Each runs off the event loop.
- The store may be used only while it is OPEN.
- From the Ready that carries a snapshot until `finish_install`, the replica executes no Ready.

`disk_space` and `state_drop` decide when to reopen and to drop, and `snapshot_transfer` fetches the files.
"""

import enum
from collections.abc import Callable
from typing import Final, Protocol

from raftkv.codec.peer_messages import SnapshotDone, SnapshotOffer
from raftkv.errors import Busy, DiskFull, InvariantBroken
from raftkv.kv.rows.store import Store
from raftkv.kv.state_machine import KvMachine
from raftkv.node.replica.applier import apply_entry
from raftkv.node.replica.disk_space import DiskSpace
from raftkv.node.replica.interfaces import DurableLog, Runtime
from raftkv.node.replica.origin import SnapshotGuard
from raftkv.node.replica.quarantine import QuarantineMarker
from raftkv.node.replica.snapshot_transfer import SnapshotReceiver, raise_error
from raftkv.raft import Raft
from raftkv.raft.messages import InstallSnapshot
from raftkv.raft.ready import Ready
from raftkv.raft.types import Index, NodeId, SnapshotMeta
from raftkv.storage.state.directory import DROPPED, StateDirectory
from raftkv.storage.state.snapshot_staging import Staging
from raftkv.support.events import EventLogger

REPLAY_BYTES: Final = 1 << 20
INSTALL_RETRY_MS: Final = 1_000
INSTALL_ATTEMPTS: Final = 30
"""Attempts to install a snapshot on a full disk before the node stops. It cannot wait forever, because it answers no
peer meanwhile and its unsent messages accumulate."""


class StorePhase(enum.Enum):
    """The states of a store."""

    OPEN = "it can be read"
    REOPENING = "it is being reopened, and the log replayed"
    DROPPING = "its files are being deleted"
    CLOSED = "it was dropped, or could not be reopened"
    INSTALL_QUEUED = "a snapshot waits for the end of reopening or dropping"
    INSTALLING = "a snapshot is replacing it"
    INSTALLED = "the new state is live, and the replica has yet to execute the snapshot's Ready"


OPEN: Final = StorePhase.OPEN


class StoreOwner(Protocol):
    """The part of `Replica` that the lifecycle uses. It replaces `machine`."""

    raft: Raft
    machine: KvMachine
    events: EventLogger


class StoreLifecycle:
    """Closes and replaces the store of one replica.

    Args:
        replica: has the core and the state machine.
        log: is replayed after reopening.
        state: the state directory.
        make_machine: creates a state machine for a store that was installed or reopened.
        runtime: messages, timers and background work.
        space: records whether the store is writable.
        marker: the quarantine marker, which ends with the state that it marks.
    """

    def __init__(
        self,
        replica: StoreOwner,
        log: DurableLog,
        state: StateDirectory,
        make_machine: Callable[[Store], KvMachine],
        runtime: Runtime,
        space: DiskSpace,
        marker: QuarantineMarker,
    ) -> None:
        self._replica = replica
        self._raft = replica.raft
        self._log = log
        self._state = state
        self._make_machine = make_machine
        self._runtime = runtime
        self._space = space
        self._marker = marker
        self._guard = SnapshotGuard(state, replica.events)
        self.receiver = SnapshotReceiver(state, runtime.background, runtime.send, self.received, space.reclaim_space)
        self.phase = OPEN
        self.staged: Staging | None = None
        """A completely received snapshot, until it is installed or the core has declined it."""
        self.held_ready: Ready | None = None
        """The Ready whose snapshot is being installed."""
        self.installed_index: Index = 0
        """The index of the last installed snapshot. Verdicts about earlier indexes concern a replaced state."""

    @property
    def is_idle(self) -> bool:
        """Whether the store is neither being closed nor being replaced."""
        return self.phase in (OPEN, StorePhase.CLOSED)

    def _adopt(self, machine: KvMachine) -> None:
        machine.local = self._replica.machine.local
        self._replica.machine = machine
        self._space.store_failed = self._space.lacks_descriptors = False

    # Recovery from a full disk. Both need an idle store.

    def drop(self, discardable: Index) -> None:
        """Delete the state, and request a snapshot. The machine stays, with its store closed, until that arrives."""
        size, applied = self._space.store_bytes, self._replica.machine.applied_index
        self.phase = StorePhase.DROPPING
        self._space.store_failed = True
        self._marker.end()
        self._raft.request_snapshot(DROPPED)

        def dropped(result: object) -> None:
            raise_error(result)
            self._replica.events.warning("state_dropped", bytes=size, applied=applied)
            if self.phase is StorePhase.INSTALL_QUEUED:
                self._attempt_install()
            else:
                self.phase = StorePhase.CLOSED

        self._runtime.background(lambda: self._state.drop(discardable), dropped)
        self._runtime.wake()

    def reopen(self) -> None:
        """Reopen the store at its last flush, and replay the log up to the core's applied index."""
        self.phase = StorePhase.REOPENING
        self._space.store_failed = True
        target = self._raft.applied_index
        self._runtime.background(lambda: self._replay(target), self._reopened)

    def _replay(self, target: Index) -> KvMachine:
        machine = self._make_machine(self._state.reopen())
        while machine.applied_index < target:
            entries = self._log.read(machine.applied_index + 1, target, REPLAY_BYTES)
            if not entries:
                raise InvariantBroken(
                    f"the log no longer holds entry {machine.applied_index + 1}, which the store lost"
                )
            for entry in entries:
                apply_entry(machine, entry, self._replica.events)
        return machine

    def _reopened(self, result: KvMachine | BaseException) -> None:
        if self.phase is StorePhase.INSTALL_QUEUED:
            self._attempt_install()  # the snapshot replaces the state, whether or not it was reopened
        elif isinstance(result, DiskFull | Busy):
            self.phase = StorePhase.CLOSED
        elif isinstance(result, BaseException):
            raise result
        else:
            self._adopt(result)
            self.phase = OPEN
            self._replica.events.info("store_reopened", applied=result.applied_index)
            self._runtime.wake()

    # Snapshots.

    def offered(self, sender: NodeId, offer: SnapshotOffer) -> None:
        """Fetch an offered snapshot, if the node needs it."""
        if self.staged is not None:  # staging another snapshot would delete this one
            self._runtime.send(sender, SnapshotDone(offer.id, False, "another snapshot is being installed"))
        elif self._raft.quarantined is not None and offer.message.snapshot.index < self._raft.log.begin.index:
            # Without `differs`, the leader would offer this checkpoint for as long as it sends it to another peer.
            self._runtime.send(sender, SnapshotDone(offer.id, False, "the log here begins after it", differs=True))
        elif self._needs(offer.message.snapshot):
            self._space.snapshot_offered()
            self.receiver.offered(sender, offer)
        else:
            self._runtime.send(sender, SnapshotDone(offer.id, True, "not needed"))
            self._raft.step(offer.message)  # the core installs nothing, and reports its position

    def _needs(self, snapshot: SnapshotMeta) -> bool:
        log = self._raft.log
        is_covered = snapshot.index <= log.committed or log.holds(snapshot.index, snapshot.term)
        return self._raft.quarantined is not None or not is_covered

    def received(self, message: InstallSnapshot, staging: Staging) -> None:
        """Offer a completely received snapshot to the core. No offer is fetched while another one is staged."""
        if self.staged is not None:
            raise InvariantBroken(f"the snapshot {staging.offer.name} has arrived while another one is staged")
        self.staged = staging
        self._guard.snapshot_arrived(self._raft, self._replica.machine.unique_id)
        self._raft.step(message)
        self._runtime.wake()

    def discard_declined(self) -> None:
        """Delete the staged snapshot if the core has no Ready that could install it."""
        if self.staged is not None and self.held_ready is None and not self._raft.has_ready():
            staged, self.staged = self.staged, None
            self._runtime.background(staged.discard, raise_error)

    def install(self, ready: Ready) -> None:
        """Replace the state with the staged snapshot, which `ready` carries. The runtime is woken at INSTALLED."""
        self.held_ready = ready
        if self.is_idle:
            self._attempt_install()
        else:
            self.phase = StorePhase.INSTALL_QUEUED  # installing now would close the store during the replay

    def _attempt_install(self, attempt: int = 1) -> None:
        staged, (_, meta) = self.staged, self._held()
        if staged is None:
            raise InvariantBroken(f"the core installs a snapshot at {meta.index}, but none is staged")
        self.phase = StorePhase.INSTALLING

        def done(result: KvMachine | BaseException) -> None:
            if isinstance(result, DiskFull) and attempt < INSTALL_ATTEMPTS:
                applied = self._replica.machine.applied_index
                self._replica.events.error("store_disk_full", reason=str(result), applied=applied)
                self._space.reclaim_space(str(result))
                self._runtime.after(INSTALL_RETRY_MS, lambda: self._attempt_install(attempt + 1))
            elif isinstance(result, BaseException):
                raise result
            else:
                self._installed(result, meta)

        self._runtime.background(lambda: self._make_machine(self._state.install(staged)), done)

    def _installed(self, machine: KvMachine, meta: SnapshotMeta) -> None:
        if (machine.applied_index, machine.applied_term) != (meta.index, meta.term):
            raise InvariantBroken(
                f"the snapshot at {meta.index} (term {meta.term}) holds a state at "
                f"{machine.applied_index} (term {machine.applied_term})"
            )
        self._adopt(machine)
        self.installed_index = meta.index
        self._marker.end()
        self.phase = StorePhase.INSTALLED
        self._runtime.wake()

    def finish_install(self) -> tuple[Ready, SnapshotMeta]:
        """Open an INSTALLED store, and return the Ready that the replica must execute now, with its snapshot."""
        held = self._held()
        self.held_ready = self.staged = None
        self.phase = OPEN
        return held

    def _held(self) -> tuple[Ready, SnapshotMeta]:
        if self.held_ready is None or self.held_ready.snapshot is None:
            raise InvariantBroken("nothing is being installed")
        return self.held_ready, self.held_ready.snapshot
