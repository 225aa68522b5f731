"""`InternalHandle`: a `Node` as raftkv's own threads use it. It does not count as the program holding that node."""

from __future__ import annotations

import os
from collections.abc import Callable
from typing import TYPE_CHECKING

from raftkv.client import AsyncClient, Client
from raftkv.client.embedded import EmbeddedNode
from raftkv.client.portable import Portable
from raftkv.embedded.ownership import Ownership

if TYPE_CHECKING:
    from raftkv.server.clients.local_reads import LocalReader


class InternalHandle(EmbeddedNode):
    """Reaches the run that serves a `Node`, without referring to the `Node`."""

    def __init__(self, ownership: Ownership) -> None:
        self._ownership = ownership
        self._shared = ownership.launcher.shared
        self._awaiting_start: list[tuple[int, Callable[[], object]]] = []

    @property
    def name(self) -> str:
        return self._ownership.name

    @property
    def running(self) -> bool:
        return self._ownership.is_running()

    @property
    def state(self) -> LocalReader:
        return self._ownership.live_run().state

    @property
    def client(self) -> Client[bytes]:
        return self._ownership.live_run().client

    @property
    def async_client(self) -> AsyncClient[bytes]:
        return self._ownership.live_run().async_client()

    def portable(self) -> Portable:
        return self._ownership.launcher.portable(self._ownership.serving_run())

    def when_started(self, callback: Callable[[], object]) -> None:
        self._awaiting_start.append((os.getpid(), callback))
        if self.running:
            self.report_start()

    def report_start(self) -> None:
        """Call the callbacks of `when_started`."""
        while True:
            try:
                process, callback = self._awaiting_start.pop()
            except IndexError:
                return
            if process == os.getpid():
                callback()
