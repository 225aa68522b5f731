"""Runs long reads off the event loop. Each sees the state as it was when the read started."""

from collections.abc import Callable

from raftkv.errors import StorageError
from raftkv.kv.command import Command
from raftkv.kv.replies import Failure, Reply
from raftkv.kv.state_machine import KvMachine, MachineView
from raftkv.node.replica.interfaces import Runtime


class BackgroundReads:
    """The long reads of one node.

    Args:
        runtime: runs the reads.
        serves: returns whether a state machine may still serve reads. If not, the result is discarded.
        failed: returns the reply to a read that the store could not serve, or raises the error.
    """

    def __init__(
        self, runtime: Runtime, serves: Callable[[KvMachine], bool], failed: Callable[[StorageError], Reply]
    ) -> None:
        self._runtime = runtime
        self._serves = serves
        self._failed = failed
        self._views: set[MachineView] = set()

    def run(self, machine: KvMachine, command: Command, done: Callable[[Reply], None]) -> None:
        """Execute `command` on a consistent view of `machine`, and call `done` with the reply."""
        view = machine.view()
        self._views.add(view)

        def finish(result: Reply | BaseException) -> None:
            self._views.discard(view)
            if not self._serves(machine):
                done(Failure("CLUSTERDOWN", "this node replaced its state during the read; try again"))
            elif isinstance(result, StorageError):
                done(self._failed(result))
            elif isinstance(result, BaseException):
                raise result
            else:
                done(result)

        self._runtime.background_read(lambda: view.read(command), finish)

    def cancel_all(self) -> None:
        """Cancel all reads, because a stopping node cannot release its directory until they have ended."""
        for view in self._views:
            view.cancelled = True
