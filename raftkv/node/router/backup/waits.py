"""RAFTKV.WAITBACKUP: a client waits until every write that was acknowledged before its request can be restored.

A node has one *round* at a time, which serves the clients that were waiting when it began. The node asks the leader,
which may be itself, and repeats that at each tick. So a lost message and a new leader need no handling of their own.
`DelayedReplies` holds the clients' requests, and enforces their timeouts.

Invariants:

- The leader asks its backup for a confirmation only after a linearizable read. A new or a deposed leader may not have
  applied every acknowledged write.
- A node answers once it has applied as much as that read saw. Its slot map then has every group that may have taken
  one of the writes.
"""

from collections.abc import Callable, Sequence
from typing import Final

from raftkv.codec.peer_messages import BackupWaitRequest, BackupWaitResponse, Health
from raftkv.kv.arguments import timeout_in_ms
from raftkv.kv.commands.generic import Exists
from raftkv.kv.replies import OK, Failure, Reply
from raftkv.node.router.connection import Connection
from raftkv.node.router.consistency import Freshness, Level
from raftkv.node.router.feature import Feature
from raftkv.node.router.interfaces import BackupInterface, ReplicaInterface, RouterSettings
from raftkv.node.router.replicated.read_run import ReadRun
from raftkv.node.router.replicated.requests import ReplicatedRequests
from raftkv.node.router.replicated.targets import InternalReader
from raftkv.raft.ready import Role
from raftkv.raft.types import Index, NodeId

WAIT_BACKUP: Final = "raftkv.waitbackup"
NOT_BACKED_UP: Final = "NOTBACKEDUP"
_MAX_PROBLEM: Final = 1_000
"""The longest text that a peer accepts, in characters."""


class _Confirmation(InternalReader):
    """The leader's work for one round: a read that sees at least the entry `least`, and then a ticket of `backup`."""

    def __init__(self, round_id: int, least: Index, replica: ReplicaInterface, backup: BackupInterface) -> None:
        super().__init__(Freshness(Level.LINEARIZABLE, index=least))
        self._replica = replica
        self._backup = backup
        self._term = replica.term
        self._ticket: int | None = None
        self._index: Index = 0
        self.round_id = round_id

    def reads_answered(self, ticket: int, replies: list[Reply]) -> None:
        self.closed = True
        if not isinstance(replies[0], Failure):
            self._index = self._replica.applied_index
            self._ticket = self._backup.request_confirmation()

    @property
    def has_failed(self) -> bool:
        """Whether the read has failed, or the term has ended."""
        return (self.closed and self._ticket is None) or self._term != self._replica.term

    def response(self) -> BackupWaitResponse:
        """Return how far the round has come."""
        if self._ticket is None:
            return BackupWaitResponse(self.round_id, problem="the leader is waiting for a majority of the voters")
        if self._backup.confirmed < self._ticket:
            return BackupWaitResponse(self.round_id, problem=problem_of(self._backup))
        return BackupWaitResponse(self.round_id, index=self._index)


def problem_of(backup: BackupInterface) -> str:
    """Return why `backup` has not confirmed a ticket, as one line of valid text."""
    problem = backup.report().problem or "the upload has not ended"
    return " ".join(problem.encode(errors="replace").decode().split())[:_MAX_PROBLEM]


class BackupWaits(Feature):
    """The waiting clients of one node and, on the leader, the rounds of all nodes.

    Args:
        replica: knows the leader and the applied index.
        settings: has the request timeout.
        requests: returns the part that takes reads, which is constructed later.
        send: sends a message to a peer.
        seed: the start of this process's round ids.
    """

    peer_messages = (BackupWaitRequest, BackupWaitResponse)

    def __init__(
        self,
        replica: ReplicaInterface,
        settings: RouterSettings,
        requests: Callable[[], ReplicatedRequests],
        send: Callable[[NodeId, object], bool],
        seed: int,
    ) -> None:
        self.handlers = {WAIT_BACKUP: self._execute}
        self._replica = replica
        self._timeout_ms = settings.timeout_ms
        self._requests = requests
        self._send = send
        self.backup: BackupInterface | None = None
        """This node's continuous backup, if it has one."""
        self.health_of: Callable[[NodeId], Health | None] = lambda node: None
        """Returns the latest report of a peer."""
        self.objection_to: Callable[[NodeId], str] = lambda node: ""
        """Returns why a node should not lead, given its backup settings; otherwise an empty string."""
        self.on_answered: Callable[[int], object] = lambda connection_id: None
        """Called for a connection whose wait is over."""
        self.refusal: Failure | None = None
        """While set, the reply to every wait that has not succeeded."""
        self._round = BackupWaitResponse(seed)
        """The latest news of this node's round."""
        self._in_round: set[int] = set()
        self._in_next_round: set[int] = set()
        self._replies: dict[int, Reply] = {}
        """These three hold connection ids."""
        self._confirmations: dict[NodeId, _Confirmation] = {}

    def attach(self, backup: BackupInterface | None) -> None:
        """Use `backup` from now on. The nodes repeat their requests, so the rounds of an earlier one begin again."""
        self.backup = backup
        for confirmation in self._confirmations.values():
            confirmation.closed = True
        self._confirmations.clear()

    # Clients.

    def begin(self, connection: Connection, now_ms: int) -> bool:
        """Begin a connection's wait. Return False if it can be answered at once."""
        self._in_next_round.add(connection.id)
        if not self._in_round:
            self._advance(now_ms)
        return connection.id not in self._replies

    def _execute(self, connection: Connection, args: Sequence[bytes]) -> Reply:
        timeout_in_ms(args[0])
        reply = self._replies.get(connection.id) or self.refusal
        self.cancel(connection)
        return reply or Failure(NOT_BACKED_UP, f"the backup was not confirmed in time: {self._problem()}")

    def _problem(self) -> str:
        if self._round.index is not None:
            return f"this node has not applied entry {self._round.index} yet"
        if self._replica.leader is None:
            return "no leader is known"
        return self._round.problem or "the upload has not ended"

    def cancel(self, connection: Connection) -> None:
        """Forget the connection's wait, if it has one."""
        self._in_round.discard(connection.id)
        self._in_next_round.discard(connection.id)
        self._replies.pop(connection.id, None)

    connection_closed = cancel

    # This node's round.

    def tick(self, now_ms: int) -> None:
        if self._in_round or self._in_next_round:
            self._advance(now_ms)

    def _advance(self, now_ms: int) -> None:
        """End the round if it has succeeded, begin the next one, and ask the leader."""
        if self._round.index is not None and self._round.index <= self._replica.applied_index:
            self._end_round(OK)
        if not self._in_round:
            self._in_round, self._in_next_round = self._in_next_round, set()
            self._round = BackupWaitResponse(self._round.id + 1)
        outage = self._requests().outage(now_ms)
        if outage is not None:  # another node may be able to answer
            self._end_round(outage)
        elif self._in_round and self._round.index is None and self._replica.leader is not None:
            self._ask(self._replica.leader, now_ms)

    def _ask(self, leader: NodeId, now_ms: int) -> None:
        request = BackupWaitRequest(self._round.id)
        if leader == self._replica.node:
            if self.backup is None:
                self._refuse(leader)
            else:
                self._serve(leader, request, now_ms)
        elif (health := self.health_of(leader)) is not None:
            if health.confirms_backups:
                self._send(leader, request)
            elif health.role == str(Role.LEADER):  # the first report of a process may precede the start of its backup
                self._refuse(leader)

    def _refuse(self, leader: NodeId) -> None:
        if objection := self.objection_to(leader):  # another voter may take over
            self._round = BackupWaitResponse(self._round.id, problem=objection)
        else:
            needs = "it needs backup_to and backup_log_ms"
            self._end_round(Failure(NOT_BACKED_UP, f"the leader {leader} cannot confirm a backup; {needs}"))

    def _end_round(self, reply: Reply) -> None:
        for connection_id in sorted(self._in_round):
            self._replies[connection_id] = reply
            self.on_answered(connection_id)
        self._in_round.clear()

    def received(self, node: NodeId, message: BackupWaitRequest | BackupWaitResponse, now_ms: int) -> None:
        if isinstance(message, BackupWaitRequest):
            self._serve(node, message, now_ms)
        elif message.id == self._round.id and self._round.index is None:
            self._round = message
            if message.index is not None:
                self._advance(now_ms)

    # The leader.

    def _serve(self, node: NodeId, request: BackupWaitRequest, now_ms: int) -> None:
        """Begin the work for a round of `node`, or report on it."""
        if self.backup is None or self._replica.role is not Role.LEADER:
            return
        known = self._confirmations.get(node)
        if known is not None:
            if known.round_id == request.id and not known.has_failed:
                self._respond(node, known.response(), now_ms)
                return
            known.closed = True
        requests = self._requests()
        confirmation = _Confirmation(request.id, requests.acknowledged_early, self._replica, self.backup)
        self._confirmations[node] = confirmation
        read = ReadRun(confirmation, 0, [Exists(())], now_ms + self._timeout_ms, confirmation.freshness)
        requests.reads.add(read, now_ms)

    def confirmed(self, now_ms: int) -> None:
        """Report the rounds that the backup has now confirmed."""
        for node, confirmation in list(self._confirmations.items()):
            response = confirmation.response()
            if response.index is not None:
                del self._confirmations[node]
                self._respond(node, response, now_ms)

    def _respond(self, node: NodeId, response: BackupWaitResponse, now_ms: int) -> None:
        if node == self._replica.node:
            self.received(node, response, now_ms)
        else:
            self._send(node, response)
