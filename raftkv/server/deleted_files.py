"""Notices that a running node's log has been deleted, and keeps the node from acknowledging writes that no disk keeps.

A node with other voters stops. The only voter may hold the only copy of the data, in its memory and its open files. So
it refuses writes, and goes on serving reads and backups.

The log is examined by a timer, so the write path pays nothing. Other work in the directory may fail before the timer
fires, and asks `explains` whether the node must stop for that.
"""

from collections.abc import Callable
from functools import partial
from typing import Any, Final

from raftkv.errors import DiskFull, StorageError
from raftkv.node.repair.startup import is_only_voter
from raftkv.node.replica.replica import Replica
from raftkv.server.config.settings import NodeSettings
from raftkv.server.runtime.runtime import EventLoopRuntime
from raftkv.storage.damaged import STATE_PATH
from raftkv.storage.disk import OsDisk
from raftkv.storage.state.directory import StateDirectory
from raftkv.storage.wal.hard_state import HARD_STATE_PATH
from raftkv.storage.wal.wal import Wal
from raftkv.support.polling import poll

CHECK_MS: Final = 1_000
_GRACE_SECONDS: Final = 0.5
"""A recursive deletion may reach the state this long before the log."""
_POLL_SECONDS: Final = 0.01


class DeletionWatch:
    """Watches the open log of one node. Use it on the event loop."""

    def __init__(self, settings: NodeSettings, disk: OsDisk, wal: Wal, runtime: EventLoopRuntime) -> None:
        self._settings = settings
        self._disk = disk
        self._wal = wal
        self._runtime = runtime
        self._is_started = False

    def start(self, replica: Replica, state: StateDirectory) -> None:
        """Begin to watch, unless the node is ephemeral and so promises nothing about its disk."""
        if self._settings.data_dir is None:
            return
        self._replica, self._state, self._is_started = replica, state, True
        self._disk.before_creating = self._wal.check_not_deleted
        replica.survives = self.explains
        self._runtime.after(CHECK_MS, self._on_timer)

    def _on_timer(self) -> None:
        if path := self._wal.deleted_file():
            self._on_deleted(path)
        else:
            self._runtime.after(CHECK_MS, self._on_timer)

    def explains(self, error: StorageError) -> bool:
        """Return whether files have been deleted, and the node is to survive `error` without accepting writes.

        Raises:
            StorageError: files have been deleted, and the node must stop.
        """
        if self._replica.space.files_lost:
            return True
        path = self._wal.deleted_file()
        if path is None and self._is_only_voter and not isinstance(error, DiskFull):
            path = poll(self._wal.deleted_file, _GRACE_SECONDS, _POLL_SECONDS) or self._deleted_state()
        if path is not None:
            self._on_deleted(path)
        return path is not None

    def background(self, work: Callable[[], Any], done: Callable[[Any], None]) -> None:
        """Like `EventLoopRuntime.background`. An error that the node survives reaches `done` as a full disk."""
        self._runtime.background(work, partial(self._finish, done))

    def _finish(self, done: Callable[[Any], None], result: object) -> None:
        if isinstance(result, StorageError) and self._is_started and self.explains(result):
            result = DiskFull(str(result))
        done(result)

    @property
    def _is_only_voter(self) -> bool:
        return is_only_voter(self._replica.raft.configuration, self._replica.node)

    def _deleted_state(self) -> str | None:
        """Return the path of the store if it is gone, and a restart could not rebuild it from the log."""
        path = f"{STATE_PATH}/{self._state.generation}"
        was_renamed = not self._disk.exists(HARD_STATE_PATH)
        if was_renamed or self._disk.exists(path) or not self._wal.begin.index:
            return None
        return path

    def _on_deleted(self, path: str) -> None:
        name = self._settings.name
        deleted = f"{path} was deleted from the data directory of {name}"
        if not self._is_only_voter:
            raise StorageError(
                f"{deleted}. Move what is left of the directory away, and start the node with an empty one. It gets "
                f"the data from the other nodes, and votes again after `raftkv member replace {name}`"
            )
        if not self._replica.space.files_lost:
            reason = f"{deleted}, so it refuses writes, and its data is lost when it stops. {self._rescue_advice()}"
            self._replica.space.files_lost = reason
            self._replica.events.critical("files_deleted", reason=reason)

    def _rescue_advice(self) -> str:
        if self._settings.private:
            return (
                "The node has no client port for a backup, so read and save the data now, in the process that runs it. "
                "Then close the node, empty the directory, and write the data to a new node"
            )
        return (
            f"Save the data now with `raftkv backup create DEST --server {self._settings.client_address}`. Then stop "
            "the node, empty the directory, and run `raftkv backup restore`"
        )
