"""Serves a consistent copy of the state, a page at a time, to RAFTKV.BACKUP and to the backup schedule.

An *export* holds a view of the store, which later writes do not change. It takes no copy, and only keeps RocksDB from
deleting files. A page is short enough to be read on the event loop, and the next is read only when it is asked for.

Invariants:

- An export ends with an error if the node replaces or quarantines its state, so a diverged state is not completed.
- An export ends within `SWEEP_MS` of losing its reader, because a view keeps the store from being reopened.
"""

from collections.abc import Callable, Hashable
from contextlib import closing
from typing import Final

from msgspec import UNSET
from msgspec.structs import replace

from raftkv.backup.full.manifest import Source, describe_state
from raftkv.backup.full.pages import read_page
from raftkv.codec.origin import Origin, origin_of
from raftkv.errors import Busy, InvalidRequest, StorageError, Unavailable
from raftkv.kv.rows.store import Rows
from raftkv.node.replica.replica import Replica
from raftkv.raft.membership import decode_configuration
from raftkv.raft.types import Configuration
from raftkv.server.runtime.monotonic import monotonic_ms
from raftkv.storage.identity import Identity
from raftkv.storage.state.directory import StateDirectory

MAX_EXPORTS: Final = 4
IDLE_MS: Final = 600_000
"""How long a reader may pause between two pages, for example to upload them."""
SWEEP_MS: Final = 1_000


class _Export:
    def __init__(self, replica: Replica, state: StateDirectory, is_abandoned: Callable[[], bool]) -> None:
        self.machine = replica.machine
        self.view = state.store.view()
        self.is_abandoned = is_abandoned
        self.start = b""
        self.used_ms = monotonic_ms()
        self.failure: str | None = None


class Exports:
    """The exports of one node, at most one for each reader. Use it on the event loop.

    Args:
        replica: this node's replica.
        state: its state directory.
        identity: its identity.
        wall_ms: its wall clock.
        after: calls a function after some milliseconds.
    """

    def __init__(
        self,
        replica: Replica,
        state: StateDirectory,
        identity: Identity,
        wall_ms: Callable[[], int],
        after: Callable[[int, Callable[[], None]], None],
    ) -> None:
        self._replica = replica
        self._state = state
        self._identity = identity
        self._wall_ms = wall_ms
        self._after = after
        self._open: dict[Hashable, _Export] = {}
        self._sweep_is_due = False
        self.claim = ""
        """The node's claim, with `take_over`."""
        self.has_passphrase = False

    def begin(self, reader: Hashable, is_abandoned: Callable[[], bool]) -> Source:
        """Begin an export of the current state for `reader`, in place of its previous one, and describe it.

        Raises:
            Unavailable: the node has no usable state.
            Busy: too many exports are running.
        """
        self.end(reader)
        self._sweep()
        if not self._replica.ready_to_serve or not self._replica.applied_index:
            raise Unavailable("this node has no state yet, or is rebuilding it; ask another node")
        if sum(export.failure is None for export in self._open.values()) >= MAX_EXPORTS:
            raise Busy(f"{MAX_EXPORTS} backups are running on this node, which is the limit; try again later")
        export = self._open[reader] = _Export(self._replica, self._state, is_abandoned)
        self._schedule_sweep()
        return self.describe(export.view)

    def describe(self, rows: Rows) -> Source:
        """Return the source of a backup of `rows`, a view of the current state."""
        source = describe_state(self._identity, rows, self._wall_ms(), self._state.store.estimated_rows())
        source, origin = replace(source, has_passphrase=self.has_passphrase or UNSET), self.origin()
        return replace(
            source, unique_id=origin.unique_id.hex(), incarnations=origin.incarnations, claim=self.claim or UNSET
        )

    def describe_present(self) -> Source:
        """Return the source of a backup of the current state. Raises `Unavailable` if that is not usable."""
        if not self._replica.ready_to_serve:
            raise Unavailable("this node is rebuilding its state")
        with closing(self._state.store.view()) as view:
            return self.describe(view)

    def origin(self) -> Origin:
        """Return the origin of the current state."""
        machine = self._replica.machine
        configuration = (
            Configuration() if machine.configuration is None else decode_configuration(machine.configuration)
        )
        return origin_of(machine.unique_id, configuration)

    def next_page(self, reader: Hashable) -> bytes | None:
        """Return the next page of the export of `reader`. After the last one, end the export and return None.

        Raises:
            InvalidRequest: `reader` has no export, or the page needs a deleted file.
            Unavailable: the export has failed.
            StorageError: the store cannot be read.
        """
        export = self._open.get(reader)
        if export is None:
            raise InvalidRequest("no backup is running on this connection; send RAFTKV.BACKUP BEGIN first")
        self._check(export)
        if export.failure is not None:
            self.end(reader)
            raise Unavailable(export.failure)
        try:
            found = read_page(export.view, export.start)
        except StorageError as error:
            if not self._replica.survives(error):
                raise
            self.end(reader)
            raise InvalidRequest(  # not `Unavailable`, because a retry cannot succeed
                "part of the state was in deleted files that this node had not opened. Before it stops, read the keys "
                "that you need with a client; restore the rest from an earlier backup"
            ) from error
        if found is None:
            self.end(reader)
            return None
        page, export.start = found
        export.used_ms = monotonic_ms()
        return page

    def end(self, reader: Hashable) -> None:
        """End the export of `reader`, if it has one."""
        if (export := self._open.pop(reader, None)) is not None:
            export.view.close()

    def close(self) -> None:
        """End all exports, so that the store can be closed."""
        for reader in list(self._open):
            self.end(reader)

    def _check(self, export: _Export) -> None:
        """Fail `export` and release its view if it must not continue."""
        if not (self._replica.ready_to_serve and self._replica.is_live(export.machine)):
            export.failure = "this node replaced its state during the backup; start it again"
        elif monotonic_ms() - export.used_ms > IDLE_MS:
            export.failure = f"the backup paused for more than {IDLE_MS // 1000} s; start it again"
        if export.failure is not None:
            export.view.close()

    def _sweep(self) -> None:
        for reader, export in list(self._open.items()):
            if export.is_abandoned():
                self.end(reader)
            else:
                self._check(export)

    def _schedule_sweep(self) -> None:
        if self._open and not self._sweep_is_due:
            self._sweep_is_due = True
            self._after(SWEEP_MS, self._on_timer)

    def _on_timer(self) -> None:
        self._sweep_is_due = False
        self._sweep()
        self._schedule_sweep()
