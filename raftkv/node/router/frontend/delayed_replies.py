"""Local commands whose reply is delayed: WAIT, RAFTKV.WAITBACKUP, DEBUG SLEEP, SCRIPT KILL, INFO while it counts,
and the commands that are relayed to the leader.

Such a request stays at the head of its connection's backlog, and later requests wait. It is dispatched again when it
may be answered. commands/dispatch.py computes the reply.

WAIT's count is a lower bound. A committed write is on the disks of a majority, and the count is never below that. The
leader learns more from append responses, and other nodes ask the leader (`replica.match_index`).
"""

from collections.abc import Callable, Sequence
from typing import Final

from raftkv.codec.operator_requests import AskLeader
from raftkv.kv.arguments import INT64_MAX, integer, timeout_in_ms
from raftkv.kv.command import ConnectionCommand
from raftkv.kv.replies import CommandError, Failure, Reply
from raftkv.node.router.backup.waits import WAIT_BACKUP, BackupWaits
from raftkv.node.router.connection import Connection
from raftkv.node.router.frontend.blocked_clients import UNBLOCKED
from raftkv.node.router.frontend.key_count import MAX_WAIT_MS, KeyCount
from raftkv.node.router.frontend.stopping import STOPPING
from raftkv.node.router.interfaces import ReplicaInterface
from raftkv.node.router.scripts.feature import Scripts
from raftkv.raft.types import Index

_NEVER: Final = 1 << 62
"""Stands for an unreachable number of nodes, and for no deadline."""
_NO_ANSWER: Final = Failure("UNCERTAIN", "the leader has not answered")


class _Delay:
    """A request that waits until `nodes` peers have `index` or its deadline passes. With `for_count`, it also ends when
    the keys have been counted."""

    __slots__ = ("connection", "deadline_ms", "done", "failure", "for_count", "index", "nodes")

    def __init__(
        self, connection: Connection, index: Index, nodes: int, deadline_ms: int, *, for_count: bool = False
    ) -> None:
        self.for_count = for_count
        self.connection = connection
        self.index = index
        self.nodes = nodes
        self.deadline_ms = deadline_ms
        self.done = False
        self.failure: Failure | None = None


class DelayedReplies:
    """The delayed requests of a node.

    Args:
        replica: provides the match indexes.
        scripts: passes SCRIPT KILL to the leader.
        backup_waits: does the work of RAFTKV.WAITBACKUP.
    """

    def __init__(self, replica: ReplicaInterface, scripts: Scripts, backup_waits: BackupWaits) -> None:
        self._backup_waits = backup_waits
        self._scripts = scripts
        self._replica = replica
        self.held: dict[int, _Delay] = {}
        """By connection id."""
        self._newest: Index = 0
        self._checked_indexes: Sequence[Index] = ()
        self._soonest_ms = _NEVER
        self._released = False
        self.keys = KeyCount(replica)
        self.ask_leader: Callable[[AskLeader, Callable[[Reply], None]], bool] = lambda request, done: False
        """See `LeaderRelay.ask`."""
        self.relayed: dict[int, Reply] = {}
        """By connection id: the leader's reply, until the command's handler takes it."""

    @property
    def awaited(self) -> Index:
        """The newest index that a request has waited for; 0 if no request is delayed now."""
        return self._newest if self.held else 0

    @property
    def count(self) -> int:
        """The number of clients in WAIT or DEBUG SLEEP."""
        return sum(not held.for_count for held in self.held.values())

    def holds(self, connection_id: int) -> bool:
        """Return whether the connection's next request is delayed, possibly forever."""
        held = self.held.get(connection_id)
        return held is not None and not held.for_count

    def nodes_with(self, index: Index) -> int:
        """Return how many other nodes are known to have the entry `index` on disk."""
        known = sum(match >= index for match in self._replica.peer_match_indexes)
        committed = 0 < index <= self._replica.applied_index  # under RAFTKV.ACK leader it may not be
        return max(known, self._replica.majority - 1) if committed else known

    def may_answer(self, connection: Connection, command: ConnectionCommand, now_ms: int) -> bool:
        """Return whether the connection's next `command` may be answered. If not, it is marked dirty when it may.

        Raises:
            CommandError: CLIENT UNBLOCK ended the wait with this error.
        """
        held = self.held.get(connection.id)
        if held is None:
            if self._released:
                return True
            held = self._begin(connection, command, now_ms)
            if held is None:
                return True
            self.held[connection.id] = held
            self._newest = max(self._newest, held.index)
            self._soonest_ms = min(self._soonest_ms, held.deadline_ms)
            return False
        if held.for_count and connection.ended:
            held.done = True  # after a half-close, INFO reports the previous count
        if held.done:
            del self.held[connection.id]
        if held.failure is not None:
            self._scripts.cancel_kill(connection)
            self._backup_waits.cancel(connection)
            if self.relayed.pop(connection.id, None) is not None:
                raise CommandError(_NO_ANSWER)
            raise CommandError(held.failure)
        return held.done

    def _begin(self, connection: Connection, command: ConnectionCommand, now_ms: int) -> _Delay | None:
        """Return the delay for `command`, or None if it is answered at once."""
        try:
            if command.name == "wait":
                nodes, timeout_ms = wait_arguments(command.args)
                if (
                    connection.lost_term
                    or connection.last_write_uncertain
                    or self.nodes_with(connection.newest_write) >= nodes
                ):
                    return None
                return _Delay(connection, connection.newest_write, nodes, now_ms + timeout_ms if timeout_ms else _NEVER)
            if command.name == WAIT_BACKUP:
                timeout_ms = timeout_in_ms(command.args[0])
                if self._backup_waits.begin(connection, now_ms):
                    return _Delay(connection, 0, _NEVER, now_ms + timeout_ms if timeout_ms else _NEVER)
            if command.name == "debug" and command.args[0].lower() == b"sleep":
                pause_ms = sleep_argument(command.args[1:])
                return _Delay(connection, 0, _NEVER, now_ms + pause_ms) if pause_ms else None
            if command.name in ("script", "function") and command.args[0].lower() == b"kill":
                wait_ms = self._scripts.forward_kill(connection, command.name == "function")
                return _Delay(connection, 0, _NEVER, now_ms + wait_ms) if wait_ms else None
            if command.name == "info" and not connection.ended and self.keys.begin(command.args, now_ms):
                return _Delay(connection, 0, _NEVER, now_ms + MAX_WAIT_MS, for_count=True)
            if command.name == "raftkv.change" and len(command.args) % 2:
                return self._relay(connection, change_arguments(command.args))
            if command.name == "raftkv.status" and [arg.upper() for arg in command.args] == [b"LEADER"]:
                return self._relay(connection, AskLeader())
        except CommandError:
            pass  # executing the command reports the error
        return None

    def _relay(self, connection: Connection, request: AskLeader) -> _Delay | None:
        held = _Delay(connection, 0, _NEVER, _NEVER)

        def done(reply: Reply) -> None:
            if self.held.get(connection.id) is held:
                self.relayed[connection.id] = reply
                self.unblock(connection.id, error=False)

        if not self.ask_leader(request, done):
            return None
        self.relayed[connection.id] = _NO_ANSWER
        return held

    def poll(self, now_ms: int) -> None:
        """Mark dirty the connections whose request may be answered now."""
        counted = self.keys.poll(now_ms)
        if not self.held:
            return
        peer_match_indexes = self._replica.peer_match_indexes
        if (
            now_ms < self._soonest_ms
            and peer_match_indexes == self._checked_indexes
            and not self._released
            and not counted
        ):
            return
        self._checked_indexes = peer_match_indexes
        self._soonest_ms = _NEVER
        for held in self.held.values():
            ready = (counted and held.for_count) or self.nodes_with(held.index) >= held.nodes
            if ready or self._released or held.deadline_ms <= now_ms:
                held.done = True
                held.connection.mark_dirty()
            else:
                self._soonest_ms = min(self._soonest_ms, held.deadline_ms)

    def unblock(self, connection_id: int, *, error: bool) -> bool:
        """Execute CLIENT UNBLOCK, and return whether the connection was waiting."""
        held = self.held.get(connection_id)
        if held is None or held.done or held.for_count:
            return False
        held.done = True
        held.failure = UNBLOCKED if error else None
        held.connection.mark_dirty()
        return True

    def forget(self, connection: Connection) -> None:
        """Remove a closed connection."""
        self.held.pop(connection.id, None)
        self.relayed.pop(connection.id, None)

    def release(self) -> None:
        """End all delays, now and in future, because the node is stopping."""
        self._released = True
        self._backup_waits.refusal = STOPPING


def wait_arguments(args: Sequence[bytes]) -> tuple[int, int]:
    """Parse WAIT's number of nodes and its timeout in milliseconds (0 for none).

    Raises:
        CommandError: an argument is invalid.
    """
    return integer(args[0]), timeout_in_ms(args[1])


def change_arguments(args: Sequence[bytes]) -> AskLeader:
    """Parse RAFTKV.CHANGE's index, and its pairs of a verb and a member. Raises `CommandError`."""
    words = [arg.decode("utf-8", "replace") for arg in args[1:]]
    return AskLeader(integer(args[0]), tuple(zip(words[::2], words[1::2], strict=True)))


def sleep_argument(args: Sequence[bytes]) -> int:
    """Parse the seconds of DEBUG SLEEP into milliseconds. An invalid number means 0, as in Redis."""
    try:
        seconds = float(args[0])
    except IndexError, ValueError:
        return 0
    return int(min(seconds * 1000, INT64_MAX >> 1)) if seconds > 0 else 0
