"""The settings of a replica, and the interfaces that it depends on: `Runtime`, `DurableLog` and `Listener`."""

from collections.abc import Callable, Sequence
from typing import Protocol

from msgspec import Struct

from raftkv.kv.batch import ScriptMessage
from raftkv.kv.sessions import SessionBatchReplies
from raftkv.kv.versions import OLDEST_LIVE_VERSION
from raftkv.raft.ready import RoleChange
from raftkv.raft.types import Entry, Index, NodeId, SnapshotMeta
from raftkv.storage.state.directory import SPARE_BYTES
from raftkv.storage.wal.write_plan import LogWrite


class ReplicaSettings(Struct, frozen=True, kw_only=True):
    """The intervals and limits of a replica's periodic work."""

    heartbeat_ticks: int = 5
    tick_ms: int = 20
    compact_bytes: int = 128 << 20
    compact_entries: int = 200_000
    snapshot_bytes_per_second: int = 128 << 20
    reserve_bytes: int = 0
    """Free disk space below which the state may not grow, so that deletes and internal writes still fit."""
    compaction_reserve_bytes: int = 0
    """Further space that stays free for compacting the state; less if the state is smaller."""
    min_regrowth_bytes: int = 8 << 20
    """The least growth after which a state on a nearly full disk is compacted again."""
    snapshot_spare_bytes: int = SPARE_BYTES
    """Free space that must remain beside a received snapshot."""
    drop_after_ms: int = 3_000
    """How long a full disk blocks a follower before it may drop its state (`state_drop`)."""
    quota_bytes: int | None = None
    """The size beyond which the state may not grow."""
    oldest_live_version: int = OLDEST_LIVE_VERSION
    """The lowest machine version that this node writes as a leader. The simulator lowers it, to test upgrades."""
    max_machine_version: int | None = None
    """The highest machine version that this node allows for the cluster; None for the newest that it supports."""


class Runtime(Protocol):
    """Messages, timers and background work. In a node, `raftkv.node.driver.Driver` implements it."""

    def send(self, node: NodeId, value: object) -> bool:
        """Send a peer message. Return False if it was definitely not sent; it may be lost even after True."""

    def background[Result](self, work: Callable[[], Result], done: Callable[[Result | BaseException], None]) -> None:
        """Run `work` off the event loop, then call `done` on the loop with its result or exception."""

    def background_read[Result](
        self, work: Callable[[], Result], done: Callable[[Result | BaseException], None]
    ) -> None:
        """Like `background`, for long client reads, which must not delay other background work."""

    def wake(self) -> None:
        """Schedule a call of `Replica.process_ready`."""

    def after(self, delay_ms: int, act: Callable[[], None]) -> None:
        """Call `act` on the event loop after `delay_ms`."""


class DurableLog(Protocol):
    """The WAL writer. It executes operations in order, and reports writes to `Replica.persisted`."""

    def submit(self, write: LogWrite) -> None:
        """Queue `write`. It is durable once `Replica.persisted` is called with its number or a later one."""

    def compact(self, meta: SnapshotMeta) -> None:
        """Queue the removal of the entries up to `meta.index`."""

    def clear_uncertain_tail(self) -> None:
        """Queue recording that the log's tail is no longer uncertain."""

    def read(self, first: Index, last: Index, max_bytes: int) -> Sequence[Entry]:
        """Return durable entries from `first` to `last`, up to `max_bytes` but at least one. Blocks.

        The result is empty if `first` has been compacted.
        """

    def freed_by_compaction(self, index: Index) -> int:
        """Return the disk space that compacting up to `index` would leave to other files. It may be negative."""

    @property
    def size_bytes(self) -> int:
        """The size of the log on disk."""

    @property
    def segments(self) -> int:
        """The number of the log's files. Compaction frees whole ones, and never the last."""

    @property
    def room_bytes(self) -> int:
        """The bytes that can still be written without taking more disk space."""


class Listener(Protocol):
    """Receives the replica's events. The router implements it."""

    def role_changed(self, change: RoleChange, now_ms: int) -> None:
        """Handle a change of the node's role, term or leader."""

    def applied(
        self, index: Index, session_batches: list[SessionBatchReplies], now_ms: int, pushed: Sequence[bytes] | None = ()
    ) -> None:
        """Handle the replies of the entry at `index`, which has been applied.

        `pushed` lists the keys whose blocked clients may now proceed. None means all keys.
        """

    def scripts_published(self, messages: Sequence[ScriptMessage]) -> None:
        """Handle the messages that the scripts of the last applied entry published."""

    def published(self, messages: Sequence[tuple[bytes, bytes]]) -> None:
        """Handle the (channel, message) pairs that the entry just applied has for this node's subscribers."""

    def read_index_confirmed(self, context: int, index: Index) -> None:
        """Handle a confirmed read index: the reads of `context` are linearizable once `index` is applied."""

    @property
    def awaits_log(self) -> bool:
        """Whether any request is waiting for a call of `appended`."""

    def appended(self, now_ms: int) -> None:
        """Handle the fact that the whole local log is durable."""

    def snapshot_installed(self, now_ms: int) -> None:
        """Handle a jump of the state over entries whose replies are lost. Called before any later entry is applied."""

    def state_replaced(self) -> None:
        """Handle a snapshot that skips no entry. It replaces a diverged state, whose events may have been wrong."""
