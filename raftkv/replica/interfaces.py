"""What a replica needs around it: somebody who sends, waits and wakes (`Runtime`), the durable log (`DurableLog`), and somebody who is told what
happened (`Listener`); and its settings. The server and the simulator each bring their own; tests bring less.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Protocol, TypeVar

from msgspec import Struct

from raftkv.kv.state_machine import SessionBatchReplies
from raftkv.raft.ready import RoleChange
from raftkv.raft.types import Entry, Index, NodeId, SnapshotMeta
from raftkv.storage.wal.write_plan import LogWrite

_Result = TypeVar("_Result")


class ReplicaSettings(Struct, frozen=True, kw_only=True):
    """When a replica does its periodic work."""

    heartbeat_ticks: int = 5
    tick_ms: int = 20
    compact_bytes: int = 128 << 20
    compact_entries: int = 200_000
    snapshot_bytes_per_second: int = 128 << 20
    reserve_bytes: int = 0
    """Free disk space below which writes are refused, so that what must be written still can be."""
    max_machine_version: int | None = None
    """The highest machine version to which this node lets the cluster be raised; None for the newest that it supports."""


class Runtime(Protocol):
    """What surrounds a replica: a network, threads, and somebody who calls `process_ready`."""

    def send(self, node: NodeId, value: object) -> bool:
        """Send `value` to `node`; False when it surely was not sent. Messages may be lost."""

    def background(self, work: Callable[[], _Result], done: Callable[[_Result | BaseException], None]) -> None:
        """Run `work` off the event loop, and `done` with its result or error on it."""

    def background_read(self, work: Callable[[], _Result], done: Callable[[_Result | BaseException], None]) -> None:
        """The same for long reads, which must not keep anything else waiting."""

    def wake(self) -> None:
        """Call `Replica.process_ready` soon."""

    def after(self, delay_ms: int, act: Callable[[], None]) -> None:
        """Call `act` on the event loop in `delay_ms`."""


class DurableLog(Protocol):
    """The durable log. Reports through `Replica.persisted`, in order."""

    def submit(self, write: LogWrite) -> None:
        """Queue `write`; it will be durable when `Replica.persisted(write.number)` is called."""

    def compact(self, meta: SnapshotMeta) -> None:
        """Queue forgetting the entries up to `meta.index`, after everything queued before."""

    def clear_uncertain_tail(self) -> None:
        """Queue recording that the node counts again."""

    def read(self, first: Index, last: Index, max_bytes: int) -> Sequence[Entry]:
        """Durable entries from `first`, at most `max_bytes` but at least one; none when `first` is forgotten. Blocks."""

    @property
    def size_bytes(self) -> int:
        """What the log takes on disk."""


class Listener(Protocol):
    """Who is told what happened: the router."""

    def role_changed(self, change: RoleChange, now_ms: int) -> None:
        """The node's role, term or leader has changed."""

    def applied(
        self, index: Index, groups: list[SessionBatchReplies], now_ms: int, pushed: Sequence[bytes] | None = ()
    ) -> None:
        """The entry at `index` has been applied and answered `groups`; what somebody waits for may have happened to the keys
        `pushed`, or to any (None)."""

    def read_index_confirmed(self, context: int, index: Index) -> None:
        """The read `context` is linearizable once `index` is applied."""

    @property
    def awaits_log(self) -> bool:
        """Whether something here can go on when `appended` is called."""

    def appended(self, now_ms: int) -> None:
        """Everything proposed here is durable here."""

    def snapshot_installed(self, now_ms: int) -> None:
        """The state has jumped; entries were skipped. Told before later ones are applied."""
