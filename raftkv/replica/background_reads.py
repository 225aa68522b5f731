"""Reads that take long, beside the event loop: each sees the state as it was when it was asked for."""

from __future__ import annotations

from collections.abc import Callable

from raftkv.kv.command import Command
from raftkv.kv.replies import Failure, Reply
from raftkv.kv.state_machine import KvMachine, MachineView
from raftkv.replica.interfaces import Runtime

SLOW_READS = 32
"""Long reads at a time; each holds a view of the state."""


class BackgroundReads:
    """The long reads of one node.

    Args:
        shell: runs them.
        serves: whether a machine is still the node's, and no other state is to take its place: otherwise nothing is told of it.
    """

    def __init__(self, runtime: Runtime, serves: Callable[[KvMachine], bool]) -> None:
        self._runtime = runtime
        self._serves = serves
        self._views: set[MachineView] = set()

    def run(self, machine: KvMachine, command: Command, done: Callable[[Reply], None]) -> None:
        """Execute `command` on a consistent view of `machine`."""
        if len(self._views) >= SLOW_READS:
            done(Failure("OVERLOADED", f"{SLOW_READS} long reads are under way on this node; wait and try again"))
            return
        view = machine.view()
        self._views.add(view)

        def finish(result: Reply | BaseException) -> None:
            self._views.discard(view)
            if not self._serves(machine):
                done(Failure("CLUSTERDOWN", "this node has replaced its state meanwhile; ask again"))
            elif isinstance(result, BaseException):
                raise result
            else:
                done(result)

        self._runtime.background_read(lambda: view.read(command), finish)

    def cancel_all(self) -> None:
        """The node ends, and its directory is not free before its last read has ended."""
        for view in self._views:
            view.cancelled = True
