"""A simulated operator who adds passwords to a restricted user, and the check that nodes keep to the users.

The user may write no key. The check requires:

- A process that has accepted a password never calls it wrong, even while its state is rebuilt.
- The user never gets a write through.
- In the healed cluster, no node calls an acknowledged password wrong.
"""

import random
from collections.abc import Sequence
from typing import Final

from msgspec import Struct

from raftkv.kv.replies import OK, Failure, Reply
from raftkv.raft.types import NodeId
from raftkv.sim.env.clock import Schedule
from raftkv.sim.node import Replies, SimNode
from raftkv.sim.trace import Violation

_CONNECTIONS: Final = range(1 << 41, 1 << 42)
"""Higher than the connection numbers of all other clients."""
WITH_USERS: Final = 0.1
"""The fraction of seeds with this workload."""
_INTERVAL_US: Final = (20_000, 300_000)
_SETTLE_US: Final = 3_000_000
_MAX_PASSWORDS: Final = 20


class _Call(Struct):
    password: bytes
    logs_in: bool
    replies: list[Reply]


class Users:
    """Handles the replies to its own connections, and passes all other replies on to `others`."""

    def __init__(self, schedule: Schedule, rng: random.Random, others: Replies) -> None:
        self._schedule = schedule
        self._rng = rng
        self._others = others
        self._nodes: Sequence[SimNode] = ()
        self._numbers = iter(_CONNECTIONS)
        self._calls: dict[int, _Call] = {}
        self.acknowledged: list[bytes] = []
        self._accepted: set[tuple[NodeId, int, bytes]] = set()
        self._stopped = False
        self._healed = False

    def begin(self, nodes: Sequence[SimNode]) -> None:
        """In some seeds, start changing the user and logging in at `nodes`."""
        self._nodes = nodes
        if self._rng.random() < WITH_USERS:
            self._step()

    def _step(self) -> None:
        if self._stopped:
            return
        self._schedule.after(self._rng.randint(*_INTERVAL_US), self._step)
        running = [node for node in self._nodes if node.serves and not node.paused]
        if not running:
            return
        node = self._rng.choice(running)
        if self.acknowledged and (len(self.acknowledged) >= _MAX_PASSWORDS or self._rng.random() < 0.8):
            self._log_in(node, self._rng.choice(self.acknowledged))
        else:
            password = b"%d" % self._rng.getrandbits(32)
            self._call(
                node, _Call(password, False, []), [[b"ACL", b"SETUSER", b"app", b"on", b"+set", b">" + password]]
            )

    def _log_in(self, node: SimNode, password: bytes) -> None:
        self._call(node, _Call(password, True, []), [[b"AUTH", b"app", password]])

    def _call(self, node: SimNode, call: _Call, requests: list[list[bytes]]) -> None:
        connection = next(self._numbers)
        self._calls[connection] = call
        node.open_client(connection)
        node.submit(connection, requests)

    def replied(self, node: SimNode, connection: int, replies: list[Reply], close: bool) -> None:
        """See `Replies`."""
        if connection not in _CONNECTIONS:
            self._others.replied(node, connection, replies, close)
            return
        call = self._calls.get(connection)
        if call is None or not replies:
            return
        call.replies += replies
        login = node.name, node.start_count, call.password
        match call.logs_in, call.replies:
            case False, [reply] if reply == OK:
                self.acknowledged.append(call.password)
            case True, [reply] if reply == OK:
                self._accepted.add(login)
                self._schedule.after(1, lambda: node.submit(connection, [[b"SET", b"forbidden", b"1"]]))
                return
            case True, [Failure(code="WRONGPASS")] if self._healed or login in self._accepted:
                raise Violation("users", f"{node.name} refused a password that it must know")
            case True, [_, reply] if not isinstance(reply, Failure) or reply.code == "UNCERTAIN":
                raise Violation("users", f"{node.name} took a write from a user who may write no key")
        del self._calls[connection]
        self._schedule.after(1, lambda: node.close_client(connection))

    def node_died(self, node: SimNode) -> None:
        """See `Replies`."""
        self._others.node_died(node)

    def stop(self) -> None:
        """Start no more calls."""
        self._stopped = True

    def check(self, members: Sequence[SimNode]) -> None:
        """Log in with the newest password at each of the healed cluster's `members`.

        Raises:
            Violation: A node refuses it.
        """
        if not self.acknowledged:
            return
        self._calls.clear()
        self._healed = True
        for node in members:
            self._log_in(node, self.acknowledged[-1])
        self._schedule.run_until(self._schedule.now_us + _SETTLE_US)
