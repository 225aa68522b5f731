"""`Scripts`: BUSY replies during a long script, KILL and FUNCTION STATS, as the request path sees them."""

from collections.abc import Callable, Sequence
from functools import partial
from typing import Final

from raftkv.codec.peer_messages import FunctionKillRequest, ScriptKillRequest, ScriptKillResponse, ScriptRunning
from raftkv.kv.commands.functions import CallFunction, CountLibraries, LoadLibraries
from raftkv.kv.commands.scripting import Mode
from raftkv.kv.commands.table import find_spec
from raftkv.kv.replies import Failure, Reply
from raftkv.node.router.connection import Connection, PendingRequests
from raftkv.node.router.feature import Feature, Verdict
from raftkv.node.router.interfaces import ReplicaInterface
from raftkv.node.router.scripts.dry_runs import DryRuns
from raftkv.node.router.scripts.kill import TIMEOUT_MS, ScriptKills
from raftkv.node.router.scripts.progress import ScriptProgress
from raftkv.raft.types import NodeId

BUSY_AFTER_MS: Final = 5_000
BUSY: Final = Failure("BUSY", "Redis is busy running a script. You can only call SCRIPT KILL or SHUTDOWN NOSAVE.")
_BUSY_WITH_FUNCTION: Final = Failure("BUSY", BUSY.message.replace("SCRIPT KILL", "FUNCTION KILL"))


class Scripts(Feature):
    """The scripts feature.

    Args:
        replica: holds the libraries.
        dry_runs: runs the scripts while this node leads.
        kills: passes SCRIPT KILL to the leader.
        progress: reports long dry runs.
    """

    peer_messages = (FunctionKillRequest, ScriptKillRequest, ScriptKillResponse, ScriptRunning)

    def __init__(
        self, replica: ReplicaInterface, dry_runs: DryRuns, kills: ScriptKills, progress: ScriptProgress
    ) -> None:
        self._replica = replica
        self._progress = progress
        self._admitted_ms = 0
        """The time of the latest request during a dry run."""
        self.dry_runs = dry_runs
        self._kills = kills
        self.handlers = {
            "script|kill": kills.execute,
            "function|kill": partial(kills.execute, function=True),
            "function|stats": self._stats,
        }
        self.busy_after_ms = BUSY_AFTER_MS
        """Redis's `busy-reply-threshold`, which CONFIG SET changes."""
        self.on_kill_answered: Callable[[int], object] = lambda connection_id: None
        """Called when the leader has answered a connection's SCRIPT KILL."""

    def is_busy(self, now_ms: int) -> bool:
        """Return whether scripts have run for so long that, as in Redis, clients get BUSY instead of waiting."""
        runs = self.dry_runs
        if not runs.running or isinstance(runs.current, LoadLibraries):  # in Redis too, clients wait for a load
            return False
        return 0 < self.busy_after_ms < runs.overtime_ms(now_ms)

    def admit(self, connection: Connection, pending: PendingRequests, refusal: Failure | None, now_ms: int) -> Verdict:
        """Refuse a request with BUSY, unless it has to wait for an earlier one anyway."""
        self._admitted_ms = now_ms
        if not (self.is_busy(now_ms) and connection.order.idle):
            return Verdict.PROCEED
        function = self.dry_runs.runs_function
        if not _gets_busy(pending.requests[pending.position], function):
            return Verdict.PROCEED
        if connection.transaction.items is not None:
            connection.transaction.abort()
        connection.reply(_BUSY_WITH_FUNCTION if function else BUSY)
        return Verdict.REFUSED

    def _stats(self, connection: Connection, args: Sequence[bytes]) -> Reply:
        running: Reply = None
        if isinstance(call := self.dry_runs.current, CallFunction):
            command = b"fcall_ro" if call.mode is Mode.READ_ONLY else b"fcall"
            running = {
                b"name": call.name,
                b"command": [command, call.name, b"%d" % len(call.keys), *call.keys, *call.arguments],
                b"duration_ms": max(self._admitted_ms - self.dry_runs.started_ms, 0),
            }
        totals = self._replica.machine.read(CountLibraries()) if self._replica.ready_to_serve else None
        libraries, functions = totals if isinstance(totals, list) else (0, 0)
        counts: Reply = {b"libraries_count": libraries, b"functions_count": functions}
        return {b"running_script": running, b"engines": {b"LUA": counts}}

    def forward_kill(self, connection: Connection, function: bool) -> int:
        """Pass a KILL to the leader. Return how many milliseconds to wait for it; 0 if this node can answer."""
        return TIMEOUT_MS if self._kills.ask_leader(connection, function) else 0

    def cancel_kill(self, connection: Connection) -> None:
        """Drop the connection's forwarded SCRIPT KILL, if any."""
        self._kills.forget(connection)

    def received(
        self, node: NodeId, message: ScriptKillRequest | ScriptKillResponse | ScriptRunning, now_ms: int
    ) -> None:
        if isinstance(message, ScriptRunning):
            self._progress.received(node, now_ms)
        elif (connection_id := self._kills.received(node, message)) is not None:
            self.on_kill_answered(connection_id)

    def tick(self, now_ms: int) -> None:
        self.dry_runs.tick(now_ms)
        self._progress.tick(now_ms)

    def connection_closed(self, connection: Connection) -> None:
        self.cancel_kill(connection)


def _gets_busy(request: Sequence[bytes], runs_function: bool) -> bool:
    """Return whether `request` gets BUSY. The node's own commands wait: a refusal would disturb a client session."""
    spec = find_spec(request[0])
    if spec is None or "allow_busy" in spec.flags or spec.name == "exec" or spec.name.startswith("raftkv."):
        return False
    allowed = (b"function kill", b"function stats") if runs_function else (b"script kill",)
    return len(request) != 2 or b" ".join(request).lower() not in allowed
