"""Runs the leader's dry runs (`kv.scripts.dry_run`) in a worker thread, one at a time.

The event loop never waits for a script, so heartbeats and reads continue. Other writes wait, because a dry run is
accurate only if its batch is the next to be applied.

Invariant: the variables of a library reflect every call since its instance was made, and no call that was discarded.
So the instances are reset after a dry run that did not enter the log, and in each new term.

The proposer finds scripts by searching the encoded commands for a marker, so other writes pay no function call. The log's
clock stands still during a dry run. So if anything is due to expire, the leader marks its read index as *early*, and a
read that reaches expired data is repeated after the next entry (`kv.reads.unless_expired`).
"""

from collections.abc import Callable, Sequence

from msgspec import structs

from raftkv.errors import StorageError
from raftkv.kv.batch import Batch, SessionBatch
from raftkv.kv.commands.functions import CallFunction, LoadLibraries
from raftkv.kv.commands.scripting import SCRIPT_MARKER, Eval
from raftkv.kv.scripts.dry_run import DryRun, Subscribers, size_without_records
from raftkv.kv.scripts.interpreter import PAUSE_MS, SERVICE_FACTOR, Interpreter, allowance_ms
from raftkv.node.router.interfaces import ReplicaInterface, RunInBackground


class DryRuns:
    """The dry runs of one node. This is the proposer's `BatchPreparer`.

    Args:
        replica: holds the state machine.
        subscribers: answers a script's PUBLISH and PUBSUB. It is called in the worker thread.
    """

    _interpreter: Interpreter
    _background: RunInBackground

    def __init__(self, replica: ReplicaInterface, subscribers: Subscribers) -> None:
        self._replica = replica
        self._subscribers = subscribers
        self._attached = False
        self.running = False
        self.started_ms = 0
        self._ticked_ms = 0
        self._counted_ms = 0
        """How long the dry run had taken at `_ticked_ms`, without pauses."""
        self._excluded_before_ms = 0.0
        self._run: DryRun | None = None
        """The running dry run, which its thread updates."""
        self._instances_term: int | None = None
        """The term in which the interpreter's instances of libraries are valid."""

    def attach(self, interpreter: Interpreter, background: RunInBackground) -> None:
        """Set what runs the scripts. `background` must schedule a flush after each dry run.

        Without this, scripts are proposed without records, and so never applied.
        """
        self._interpreter = interpreter
        self._background = background
        self._attached = True

    def is_needed(self, session_batches: Sequence[SessionBatch]) -> bool:
        """Return whether the commands may include a script."""
        for one in session_batches:
            if SCRIPT_MARKER in one.commands:
                return self._attached
        return False

    @property
    def may_start(self) -> bool:
        """Whether the state is the one that the next entry will be applied to, and the interpreter is free."""
        return self._replica.log_is_applied and not self.running

    def start(self, batch: Batch, max_bytes: int, now_ms: int, done: Callable[[Batch], None]) -> None:
        """Begin the dry run of `batch` on the current state.

        `done` gets the batch with its records and effects, on the loop. Encoded, it has at most `max_bytes`.
        """
        replica = self._replica
        machine, term, index = replica.machine, replica.term, replica.applied_index
        if term != self._instances_term:
            self._interpreter.reset_libraries()
            self._instances_term = term
        run = DryRun(
            self._interpreter, self._subscribers, max_bytes - size_without_records(batch), replica.growth_limit
        )

        def finish(error: BaseException | None) -> None:
            self.running, self._run = False, None
            if replica.machine is not machine or replica.applied_index != index or not replica.ready_to_serve:
                self.cancel()
                done(
                    structs.replace(batch, scripts=[])
                )  # the state changed under the thread, which explains any exception
            elif error is None:
                machine.faults.extend(run.faults)
                delays_ms = run.delays_ms or None
                done(structs.replace(batch, scripts=run.records, effects=run.effects, script_delays_ms=delays_ms))
            elif isinstance(error, StorageError):
                replica.read_failed(error)  # a node that survives this refuses to propose the batch
                self.cancel()
                done(structs.replace(batch, scripts=[]))
            else:
                raise error

        self.running, self.started_ms, self._run = True, now_ms, run
        self._ticked_ms, self._counted_ms = now_ms, 0
        self._excluded_before_ms = self._interpreter.excluded_ms
        self._background(lambda: machine.dry_run(term, batch, run), finish)

    def cancel(self) -> None:
        """Discard the latest dry run, and abort it if it is still running."""
        self._instances_term = None
        if self.running:
            self._interpreter.kill("the leader changed")

    @property
    def current(self) -> Eval | None:
        """The script that is running."""
        return None if self._run is None else self._run.current

    @property
    def runs_function(self) -> bool:
        """Whether that is a function, or the code of a library."""
        return isinstance(self.current, CallFunction | LoadLibraries)

    def tick(self, now_ms: int) -> None:
        """Count the time since the last tick."""
        self._counted_ms = self._elapsed_ms(now_ms)
        self._ticked_ms = now_ms

    def _elapsed_ms(self, now_ms: int) -> int:
        return self._counted_ms + min(now_ms - self._ticked_ms, PAUSE_MS)

    def overtime_ms(self, now_ms: int) -> int:
        """Return how long the running dry run has taken, beyond the allowance for the scripts that have finished.

        Time that the limit excludes counts a tenth, about as in Redis, so an endless loop of calls is still noticed.
        """
        excluded_ms = self._interpreter.excluded_ms - self._excluded_before_ms
        discount_ms = int(excluded_ms * SERVICE_FACTOR / (SERVICE_FACTOR + 1))
        finished = 0 if self._run is None else len(self._run.records)
        return self._elapsed_ms(now_ms) - max(allowance_ms(finished), discount_ms)

    def kill(self, function: bool = False) -> bool:
        """Abort the running script, or with `function` the running function. Return whether there is one."""
        reason = f"Script killed by user with {'FUNCTION' if function else 'SCRIPT'} KILL"
        return self.running and function == self.runs_function and self._interpreter.kill(reason)
