"""Connects the library's `Hooks` to the redirections and the test worker. Importing it installs them.

The package imports this module, so it must import the package's other modules late (see `raftkv.support.lazy`).
"""

from __future__ import annotations

import time
from typing import TYPE_CHECKING, Any

from raftkv.support import hooks

if TYPE_CHECKING:
    from raftkv.client import Client, Dedicated
    from raftkv.client.base import BaseClient
    from raftkv.client.portable import Portable
    from raftkv.embedded.node import Node
    from raftkv.tasks.cron import Schedule


class HooksForTests(hooks.Hooks):
    """The hooks of a process that has imported `raftkv.testing`."""

    checks_queries = True

    def client_created(self, client: BaseClient | Dedicated) -> None:
        from raftkv.testing import redirection

        redirection.redirect_client(client)

    def node_starting(self, node: Node) -> None:
        from raftkv.testing import redirection

        redirection.redirect_node(node)

    def schedule_defined(self, schedule: Schedule) -> None:
        from raftkv.testing import worker

        worker.defined_s[schedule] = time.monotonic()

    def due_time_given(self, at_ms: int) -> None:
        from raftkv.testing import clock

        for each in tuple(clock.running):
            each.check_due_time(at_ms)

    def redirected(self, source: str | Portable | Client[Any]) -> Portable | None:
        from raftkv.testing import redirection

        return redirection.portable_for(source)


hooks.current = HooksForTests()
