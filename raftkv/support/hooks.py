"""`Hooks`: the one object through which `raftkv.testing` observes and redirects the rest of the process.

Importing `raftkv.testing` replaces `current`. In other programs the hooks do nothing.
"""

from typing import Any


class Hooks:
    """What the library reports. The arguments are untyped, because their modules are layered above this one."""

    checks_queries = False
    """Whether every call of a machine's query is checked for a change of the state."""

    def client_created(self, client: Any) -> None:
        """Handle a new client, before its first call."""

    def node_starting(self, node: Any) -> None:
        """Handle a `Node` that is about to start. An exception refuses the start."""

    def schedule_defined(self, schedule: Any) -> None:
        """Handle a new schedule of a task."""

    def due_time_given(self, at_ms: int) -> None:
        """Handle the option ``at`` of a task, in Unix milliseconds."""

    def redirected(self, source: Any) -> Any:
        """Return the `Portable` to pickle in place of a URL, a `Portable` or a client, or None if it is not redirected."""
        return None


current = Hooks()
