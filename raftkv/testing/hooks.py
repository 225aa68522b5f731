"""Connects the library's `Hooks` to the redirections and the test worker. Importing it installs them."""

from __future__ import annotations

import time
from typing import Any

from raftkv import hooks
from raftkv.client import Client, Dedicated
from raftkv.client.base import BaseClient
from raftkv.client.portable import Portable
from raftkv.embedded.node import Node
from raftkv.tasks.cron import Schedule
from raftkv.testing import clock, redirection, worker


class HooksForTests(hooks.Hooks):
    """The hooks of a process that has imported `raftkv.testing`."""

    def client_created(self, client: BaseClient | Dedicated) -> None:
        redirection.redirect_client(client)

    def node_starting(self, node: Node) -> None:
        redirection.redirect_node(node)

    def schedule_defined(self, schedule: Schedule) -> None:
        worker.defined_s[schedule] = time.monotonic()

    def due_time_given(self, at_ms: int) -> None:
        for each in tuple(clock.running):
            each.check_due_time(at_ms)

    def redirected(self, source: str | Portable | Client[Any]) -> Portable | None:
        return redirection.portable_for(source)


hooks.current = HooksForTests()
