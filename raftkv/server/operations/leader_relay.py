"""Relays RAFTKV.CHANGE and RAFTKV.STATUS LEADER to a leader that has no client port, through its peer port.

The relaying node has checked the client's permissions. A request is sent once, and the leader never relays it further.
"""

import asyncio
from collections.abc import Callable
from typing import Final

from raftkv.codec.operator_requests import AskLeader, LeaderAnswer
from raftkv.errors import InvalidRequest, NotLeader, RaftkvError, Unavailable
from raftkv.kv.replies import Failure, Reply
from raftkv.node.assembly import NodeAssembly
from raftkv.raft import Role
from raftkv.server.config.settings import NodeSettings
from raftkv.server.operations.admin_commands import AdminCommands
from raftkv.server.peers.peer_transport import PeerNetwork

TIMEOUT_S: Final = 5.0


class LeaderRelay:
    """Both ends of the exchange, for one node."""

    def __init__(
        self, settings: NodeSettings, node: NodeAssembly, network: PeerNetwork, commands: AdminCommands
    ) -> None:
        self._settings = settings
        self._node = node
        self._network = network
        self._commands = commands
        self._tasks: set[asyncio.Task[None]] = set()
        network.operator.register(AskLeader, self._answer, needs_secret=False)

    def ask(self, request: AskLeader, done: Callable[[Reply], None]) -> bool:
        """Send `request`, and later pass the reply to `done`. Return False if no such leader is connected."""
        leader = self._node.replica.leader
        hello = None if leader is None else self._network.connected(leader)
        if hello is None or not hello.client_address.endswith(":0"):
            return False
        task = asyncio.get_running_loop().create_task(self._ask(hello.node, hello.peer_address, request, done))
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return True

    async def _ask(self, leader: str, address: str, request: AskLeader, done: Callable[[Reply], None]) -> None:
        from raftkv.server.operations.operator_client import ask_node

        try:
            done((await ask_node(self._settings, leader, address, request, LeaderAnswer, TIMEOUT_S)).value)
        except RaftkvError as error:
            code = "CLUSTERDOWN" if isinstance(error, Unavailable) else "UNCERTAIN"
            done(Failure("ERR" if isinstance(error, InvalidRequest) else code, " ".join(str(error).split())))
        self._node.driver.wake()

    async def _answer(self, request: AskLeader) -> LeaderAnswer:
        if self._node.replica.role is not Role.LEADER:
            raise NotLeader(self._node.replica.leader)
        commands = self._commands
        return LeaderAnswer(commands.change(request.at, request.steps) if request.steps else commands.status())
