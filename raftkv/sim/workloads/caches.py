"""Simulated clients with a local cache (CLIENT TRACKING), and the check that no cache stays stale.

Every node has one such client, in a random mode. It caches the keys that the other workloads write, and now and then
connects again. A cached value must be one that the key has had:

- since the entry that the client's node had applied a moment ago;
- since the entry that any node had applied `max_cache_staleness_ms` ago.

The time for which a node is paused does not count, because it can send nothing then.
"""

import random
from collections import deque
from collections.abc import Sequence
from typing import Final, cast

from raftkv.kv.replies import Failure, Pushes, Reply
from raftkv.raft.types import Index
from raftkv.sim.checkers.model_databases import qualified
from raftkv.sim.environment import World
from raftkv.sim.node import Replies, SimNode
from raftkv.sim.trace import Violation
from raftkv.sim.workloads.clients import Load

_CONNECTIONS: Final = range(1 << 44, 1 << 45)
"""Higher than the connection numbers of all other clients."""
_STEP_MS: Final = 40
_DELIVERY_STEPS: Final = 2
_SLOWEST_CLOCK: Final = 0.8
_MAX_WAITING: Final = 12
_RECONNECTS: Final = 0.01


class _Cache:
    """One connection and its cache."""

    def __init__(self, node: SimNode, rng: random.Random, load: Load) -> None:
        self.node = node
        self.mode = rng.choice((b"NOLOOP", b"OPTIN", b"OPTOUT", b"BCAST"))
        self.database = rng.randrange(3) if load.databases else 0
        self.is_local = rng.random() < 0.2
        self.waiting: deque[bytes | None] = deque()
        """For each unanswered request, the key whose value it returns."""
        self.values: dict[bytes, tuple[Reply, int]] = {}
        """By key, the value and the length of `indexes` when it arrived."""
        self.indexes: list[tuple[Index, Index]] = []
        """The applied index of its node and of the whole cluster, at each step in which the node ran."""

    def receive(self, reply: Reply) -> None:
        """Take a push, or a reply that is no error."""
        if isinstance(reply, Pushes):
            for _, keys in reply.messages:
                for key in list(self.values) if keys is None else cast("list[bytes]", keys):
                    self.values.pop(key, None)
        elif (asked := self.waiting.popleft()) is not None:
            value = reply[0] if isinstance(reply, list) else reply
            if value is not None or not self.is_local:  # without a leader, a local read anticipates expiry
                self.values[asked] = value, len(self.indexes)


class Caches:
    """Handles the replies to its own connections, and passes all other replies on to `others`."""

    def __init__(self, world: World, rng: random.Random, load: Load, others: Replies) -> None:
        self._world = world
        self._rng = rng
        self._load = load
        self._others = others
        self._keys = [b"key:%d" % number for number in range(load.keys)] + [b"counter:0"]
        self._nodes: Sequence[SimNode] = ()
        self._numbers = iter(_CONNECTIONS)
        self._open: dict[int, _Cache] = {}
        tuning = world.tuning
        ticks_ms = 2 * tuning.replica.heartbeat_ticks * tuning.replica.tick_ms  # the limit is scaled down, and they not
        self._limit_steps = int((tuning.router.max_cache_staleness_ms + ticks_ms) / _SLOWEST_CLOCK / _STEP_MS)

    def begin(self, nodes: Sequence[SimNode]) -> None:
        """Start caching at `nodes`."""
        self._nodes = nodes
        self._step()

    def stop(self) -> None:
        """Close all connections."""
        self._nodes = ()
        for connection in list(self._open):
            self._open.pop(connection).node.close_client(connection)

    def _step(self) -> None:
        for node in self._nodes:
            if node.serves and not node.paused:
                connection = next((number for number, one in self._open.items() if one.node is node), None)
                self._act(node, connection)
        if self._nodes:
            self._world.schedule.after(_STEP_MS * 1_000, self._step)

    def _act(self, node: SimNode, connection: int | None) -> None:
        if connection is None:
            self._connect(node)
            return
        cache = self._open[connection]
        self._check(cache)
        if self._rng.random() < _RECONNECTS:
            del self._open[connection]
            node.close_client(connection)
        elif len(cache.waiting) < _MAX_WAITING and (key := self._rng.choice(self._keys)) not in cache.values:
            read = [[b"MULTI"], [b"GET", key], [b"EXEC"]] if self._rng.random() < 0.4 else [[b"GET", key]]
            requests = [[b"CLIENT", b"CACHING", b"YES"], *read] if cache.mode == b"OPTIN" else read
            cache.waiting += [*[None] * (len(requests) - 1), key]
            node.submit(connection, requests)

    def _connect(self, node: SimNode) -> None:
        connection = next(self._numbers)
        cache = self._open[connection] = _Cache(node, self._rng, self._load)
        requests = [
            [b"HELLO", b"3"],
            [b"SELECT", b"%d" % cache.database],
            [b"READONLY" if cache.is_local else b"READWRITE"],
            [b"CLIENT", b"TRACKING", b"ON", cache.mode],
        ]
        cache.waiting += [None] * len(requests)
        node.open_client(connection)
        node.submit(connection, requests)

    def _check(self, cache: _Cache) -> None:
        model, indexes = self._world.checker.model, cache.indexes
        indexes.append((cache.node.replica.machine.applied_index, model.index))
        for key, (value, since) in cache.values.items():
            self._world.trace.counts["cached values"] += 1
            age = len(indexes) - since
            if age <= _DELIVERY_STEPS:
                continue
            floor = indexes[-1 - _DELIVERY_STEPS][0]
            if age > self._limit_steps:
                floor = max(floor, indexes[-1 - self._limit_steps][1])
            if model.first_index_with(qualified(key, cache.database), value, floor, model.index) is None:
                raise Violation(
                    "stale cache", f"a client of {cache.node.name} has a value of {key!r} from before entry {floor}"
                )

    def replied(self, node: SimNode, connection: int, replies: list[Reply], close: bool) -> None:
        """See `Replies`. After an error, the client gives up its connection and its cache."""
        if connection not in _CONNECTIONS:
            self._others.replied(node, connection, replies, close)
        elif connection not in self._open:
            return
        elif close or any(isinstance(reply, Failure) for reply in replies):
            del self._open[connection]
            self._world.schedule.after(0, lambda: node.close_client(connection))
        else:
            for reply in replies:
                self._open[connection].receive(reply)

    def node_died(self, node: SimNode) -> None:
        """See `Replies`."""
        self._open = {connection: cache for connection, cache in self._open.items() if cache.node is not node}
        self._others.node_died(node)
