"""Runs the leader's dry runs (`kv.scripts.dry_run`) in a worker thread, one at a time.

The event loop never waits for a script, so heartbeats and reads continue. Other writes wait, because a dry run is
accurate only if its batch is the next to be applied.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from raftkv.kv.batch import Batch, ScriptRecord
from raftkv.kv.scripts.dry_run import CountSubscribers, DryRun
from raftkv.kv.scripts.interpreter import Interpreter
from raftkv.router.interfaces import ReplicaInterface

RunInBackground = Callable[[Callable[[], Any], Callable[[Any], None]], None]
"""Runs its first argument off the event loop, then calls the second on the loop with the result or the exception."""

KILLED: Final = "Script killed by user with SCRIPT KILL"


class DryRuns:
    """The dry runs of one node.

    Args:
        replica: holds the state machine.
        interpreter: runs the scripts.
        background: runs a dry run off the event loop, and schedules a flush afterwards.
        count_subscribers: gives the reply to a script's PUBLISH. It is called in the worker thread.
    """

    def __init__(
        self,
        replica: ReplicaInterface,
        interpreter: Interpreter,
        background: RunInBackground,
        count_subscribers: CountSubscribers,
    ) -> None:
        self._replica = replica
        self._interpreter = interpreter
        self._background = background
        self._count_subscribers = count_subscribers
        self.running = False

    @property
    def may_start(self) -> bool:
        """Whether the state is the one that the next entry will be applied to, and the interpreter is free."""
        return self._replica.log_is_applied and not self.running

    def start(self, batch: Batch, done: Callable[[list[ScriptRecord]], None]) -> None:
        """Begin the dry run of `batch` on the current state. `done` gets the records of its scripts, on the loop."""
        replica = self._replica
        machine, term, index = replica.machine, replica.term, replica.applied_index
        run = DryRun(self._interpreter, self._count_subscribers)

        def finish(error: BaseException | None) -> None:
            self.running = False
            if replica.machine is not machine or replica.applied_index != index or not replica.ready_to_serve:
                done([])  # the state changed under the thread, which explains any exception
            elif error is None:
                done(run.records)
            else:
                raise error

        self.running = True
        self._background(lambda: machine.dry_run(term, batch, run), finish)

    def kill(self, reason: str = KILLED) -> bool:
        """Abort the running script. Return whether there is one."""
        return self.running and self._interpreter.kill(reason)
