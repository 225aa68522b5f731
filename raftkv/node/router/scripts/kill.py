"""SCRIPT KILL and FUNCTION KILL at any node. Scripts run only on the leader, so the other nodes pass the request on.

`DelayedReplies` holds the client's request until the leader has answered, or for `TIMEOUT_MS`.
"""

from collections.abc import Callable, Sequence
from typing import Final

from raftkv.codec.peer_messages import FunctionKillRequest, PeerMessage, ScriptKillRequest, ScriptKillResponse
from raftkv.kv.replies import OK, Failure, Reply
from raftkv.node.router.connection import Connection
from raftkv.node.router.interfaces import ReplicaInterface
from raftkv.raft.types import NodeId

TIMEOUT_MS: Final = 2_000
NOT_BUSY: Final = Failure("NOTBUSY", "No scripts in execution right now.")


class ScriptKills:
    """Both ends of the exchange. `kill` is `DryRuns.kill`, and `function` distinguishes the two commands."""

    def __init__(
        self, replica: ReplicaInterface, send: Callable[[NodeId, PeerMessage], object], kill: Callable[[bool], bool]
    ) -> None:
        self._replica = replica
        self._send = send
        self._kill = kill
        self._last_id = 0
        self._asked: dict[int, tuple[int, Reply]] = {}
        """By connection id: the id of its request to the leader, and its reply so far."""

    def ask_leader(self, connection: Connection, function: bool) -> bool:
        """Pass the connection's request on. Return False if this node can answer by itself."""
        leader = self._replica.leader
        if leader is None or leader == self._replica.node:
            return False
        self._last_id += 1
        kind = "function" if function else "script"
        no_answer = Failure(
            "UNCERTAIN", f"the leader did not answer {kind.upper()} KILL; a {kind} may still be running"
        )
        self._asked[connection.id] = (self._last_id, no_answer)
        self._send(leader, FunctionKillRequest(self._last_id) if function else ScriptKillRequest(self._last_id))
        return True

    def received(self, node: NodeId, message: ScriptKillRequest | ScriptKillResponse) -> int | None:
        """Handle a peer's message. Return the id of the connection that can be answered now, if any."""
        if isinstance(message, ScriptKillRequest):
            self._send(node, ScriptKillResponse(message.id, self._kill(isinstance(message, FunctionKillRequest))))
            return None
        for connection_id, (request_id, _) in self._asked.items():
            if request_id == message.id:
                self._asked[connection_id] = (request_id, OK if message.killed else NOT_BUSY)
                return connection_id
        return None

    def execute(self, connection: Connection, args: Sequence[bytes], function: bool = False) -> Reply:
        """Return the reply to the client."""
        if connection.id in self._asked:
            return self._asked.pop(connection.id)[1]
        return OK if self._kill(function) else NOT_BUSY

    def forget(self, connection: Connection) -> None:
        """Drop the connection's request, which will not be executed."""
        self._asked.pop(connection.id, None)
