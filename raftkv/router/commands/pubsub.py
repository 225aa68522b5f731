"""Publishing and subscribing: who listens to what at this node, and what is said to whom.

A message is published at one node, which hands it to its own subscribers and sends one frame to every node that is connected; each of
those hands it to its own. Nothing of it is in the log: a message that could not be sent, or that comes while nobody listens, is gone.
`broadcast` sends the frames and detects gaps; the subscribers here are then disconnected, which is how a Redis client learns of one.

What always holds:

- The messages of one publisher reach each subscriber in their order: nothing here waits, and a connection between nodes keeps order.
- A subscriber that listens to a channel by name and by patterns gets a message once for each of them, the name first.
- What all subscriptions of this node take is bounded, and no client may take more of it than he leaves to the others (`shares`). What waits
  for a subscriber who does not read is bounded by the server.
- Replies and errors are those of Redis 7.0.15. PUBLISH answers how many subscribers the message reached at this node, and PUBSUB tells of
  this node, as in a Redis Cluster.

Shard channels (SSUBSCRIBE, SPUBLISH) are a second, separate set of names, as in a Redis without cluster mode.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Sequence
from typing import Final

from raftkv.codec.peer_messages import Publish
from raftkv.kv.algorithms.glob import Pattern
from raftkv.kv.arguments import printable
from raftkv.kv.command import MAX_KEY_BYTES, ConnectionCommand
from raftkv.kv.commands.table import spec_of
from raftkv.kv.replies import CommandError, Failure, Pushes, Reply, fail
from raftkv.raft.types import NodeId
from raftkv.router.commands.pubsub_broadcast import Broadcast
from raftkv.router.connection import Connection, Handler
from raftkv.router.interfaces import RouterSettings
from raftkv.router.overload.quotas import within_quota

SUBSCRIPTION_BYTES: Final = 512
"""About what a subscription takes beyond its name."""

MAX_PATTERN_BYTES: Final = 4096
"""The longest pattern: every message that is published may have to be compared with it."""

PATTERNS_AT_ONCE_BYTES: Final = 64 << 10
"""The most that the patterns of one request have together: each byte takes up to 10 microseconds to be compiled."""

PATTERN_WEIGHT: Final = 16
"""What a byte of a pattern takes when it is compiled, at most."""

MATCHING_STEPS: Final = 1 << 28
"""The most steps that the comparison of one channel with all patterns may take: some tenths of a second."""

MOST_PATTERN_BYTES: Final = MATCHING_STEPS >> 8
"""What different patterns may have together, so that a channel of 255 bytes can be compared with all of them."""

PUBLISHING: Final = frozenset(("publish", "spublish"))
"""The commands that are answered with one reply, and so can be part of a transaction."""

_ALLOWED: Final = frozenset(
    ("subscribe", "psubscribe", "ssubscribe", "unsubscribe", "punsubscribe", "sunsubscribe", "ping", "quit", "reset")
)
"""What a subscribed connection may ask in RESP2, where a reply could not be told from a message."""


def refusal_in_context(args: Sequence[bytes]) -> Failure | None:
    """What a subscribed connection is told in RESP2 that asks for something else; None when it may, or when it is no command at all."""
    try:
        spec = spec_of(args)
    except CommandError:
        return None
    name = spec.name
    if name in _ALLOWED:
        return None
    if spec.subcommands and len(args) > 1:
        name += "|" + args[1].lower().decode("utf-8", "surrogateescape")
    allowed = "only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context"
    message = f"Can't execute '{name}': {allowed}"
    return (
        Failure("EXECABORT", f"Transaction discarded because of: {message}")
        if name == "exec"
        else Failure("ERR", message)
    )


class _Names:
    """One set of names: by name who listens, and by connection what it listens to, in the order of subscribing."""

    __slots__ = ("listeners", "of", "sizes", "word")

    def __init__(self, word: str) -> None:
        self.word = word
        """What the names of the commands and messages of this set begin with: nothing, p or s."""
        self.listeners: dict[bytes, dict[int, Connection]] = {}
        self.of: dict[int, dict[bytes, None]] = {}
        self.sizes: Counter[int] = Counter()
        """By connection, the bytes of those names."""

    def add(self, connection: Connection, name: bytes) -> bool:
        """Subscribe; False when it had been done."""
        listeners = self.listeners.setdefault(name, {})
        if connection.id in listeners:
            return False
        listeners[connection.id] = connection
        self.of.setdefault(connection.id, {})[name] = None
        self.sizes[connection.id] += len(name)
        return True

    def remove(self, connection: Connection, name: bytes) -> bool:
        """Unsubscribe; False when there was nothing to end."""
        names = self.of.get(connection.id)
        if names is None or name not in names:
            return False
        del names[name]
        self.sizes[connection.id] -= len(name)
        if not names:
            del self.of[connection.id], self.sizes[connection.id]
        listeners = self.listeners[name]
        del listeners[connection.id]
        if not listeners:
            del self.listeners[name]
        return True

    def count(self, connection: Connection) -> int:
        """How many names it listens to."""
        return len(self.of.get(connection.id, ()))

    def tell(self, name: bytes, message: Sequence[Reply]) -> int:
        """Hand `message` to everybody who listens to `name`; how many that are."""
        listeners = self.listeners.get(name)
        if not listeners:
            return 0
        pushes = Pushes((message,))
        for connection in listeners.values():
            connection.push(pushes)
        return len(listeners)


class PubSub:
    """Attends to the commands of this module, and hands messages over.

    Args:
        settings: the bounds.
        send: sends a frame to a node; False when it surely did not leave.
        origin: a random positive number, drawn for this process.
        disconnect: closes subscribers that may have missed messages, for the given reason.
    """

    def __init__(
        self,
        settings: RouterSettings,
        send: Callable[[NodeId, object], bool],
        origin: int,
        disconnect: Callable[[Sequence[int], str], None],
    ) -> None:
        self._settings = settings
        self._disconnect = disconnect
        self.broadcast = Broadcast(origin, send, lambda: bool(self._size), self._on_gap, settings.timeout_ms)
        self._pubsub = _Names("")
        self._patterns = _Names("p")
        self._shards = _Names("s")
        self._compiled: dict[bytes, Pattern] = {}
        self._size = 0
        self._pattern_bytes = 0
        self.unmatched = 0
        """Messages of other nodes that were not compared with the patterns here, because that would have taken too long."""
        self._commands: dict[str, Callable[[Connection, tuple[bytes, ...]], Reply]] = {
            "subscribe": lambda connection, names: self._subscribe(self._pubsub, connection, names),
            "psubscribe": lambda connection, names: self._subscribe(self._patterns, connection, names),
            "ssubscribe": lambda connection, names: self._subscribe(self._shards, connection, names),
            "unsubscribe": lambda connection, names: self._unsubscribe(self._pubsub, connection, names),
            "punsubscribe": lambda connection, names: self._unsubscribe(self._patterns, connection, names),
            "sunsubscribe": lambda connection, names: self._unsubscribe(self._shards, connection, names),
            "publish": lambda connection, args: self._publish(Publish(args[0], args[1])),
            "spublish": lambda connection, args: self._publish(Publish(args[0], args[1], True)),
        }
        self.names = frozenset(self._commands)
        """The commands that are known here."""
        self.handlers: dict[str, Handler] = {
            "pubsub|channels": lambda connection, args: self._list(self._pubsub, connection, args),
            "pubsub|numpat": lambda connection, args: self.patterns,
            "pubsub|numsub": lambda connection, args: self._count_listeners(self._pubsub, args),
            "pubsub|shardchannels": lambda connection, args: self._list(self._shards, connection, args),
            "pubsub|shardnumsub": lambda connection, args: self._count_listeners(self._shards, args),
        }
        """What executes PUBSUB."""

    @property
    def channels(self) -> int:
        """How many channels somebody listens to here."""
        return len(self._pubsub.listeners)

    @property
    def patterns(self) -> int:
        """The same for patterns."""
        return len(self._patterns.listeners)

    def execute(self, connection: Connection, command: ConnectionCommand) -> Reply:
        """Execute `command` for `connection`.

        Raises:
            CommandError: the answer is an error.
        """
        return self._commands[command.name](connection, command.args)

    # Subscribing.

    def _subscribe(self, names: _Names, connection: Connection, wanted: tuple[bytes, ...]) -> Reply:
        longest = MAX_PATTERN_BYTES if names is self._patterns else MAX_KEY_BYTES
        if max(map(len, wanted)) > longest:
            fail(f"the name of a channel has at most {MAX_KEY_BYTES} bytes, a pattern {MAX_PATTERN_BYTES}")
        if names is self._patterns and sum(map(len, wanted)) > PATTERNS_AT_ONCE_BYTES:
            fail(
                f"the patterns of one request have at most {PATTERNS_AT_ONCE_BYTES} bytes together; subscribe to fewer at a time"
            )
        if not self._is_fair(names, connection, len(wanted), sum(map(len, wanted))):
            fail("the subscriptions of this connection would take more than they leave to all others", "OVERLOADED")
        told: list[list[Reply]] = []
        for name in wanted:
            if names.add(connection, name):
                self._size += self._weight(names, 1, len(name))
                if names is self._patterns and name not in self._compiled:
                    self._compiled[name] = Pattern(name)
                    self._pattern_bytes += len(name)
            told.append([f"{names.word}subscribe".encode(), name, self._count(names, connection)])
        connection.subscribed = True
        return Pushes(told)

    def _unsubscribe(self, names: _Names, connection: Connection, wanted: tuple[bytes, ...]) -> Reply:
        word = f"{names.word}unsubscribe".encode()
        told: list[list[Reply]] = []
        for name in wanted or tuple(names.of.get(connection.id, ())):
            self._remove(names, connection, name)
            told.append([word, name, self._count(names, connection)])
        self._note(connection)
        return Pushes(told or [[word, None, self._count(names, connection)]])

    def _remove(self, names: _Names, connection: Connection, name: bytes) -> None:
        if names.remove(connection, name):
            self._size -= self._weight(names, 1, len(name))
            if names is self._patterns and name not in names.listeners:
                del self._compiled[name]
                self._pattern_bytes -= len(name)

    def _weight(self, names: _Names, count: int, size: int) -> int:
        """The bytes that so many subscriptions take, about, to names of `size` bytes together."""
        return count * SUBSCRIPTION_BYTES + size * (PATTERN_WEIGHT if names is self._patterns else 1)

    def _is_fair(self, names: _Names, connection: Connection, count: int, size: int) -> bool:
        """Whether `connection` may listen to so many more names, of `size` bytes together."""
        kinds = (self._pubsub, self._patterns, self._shards)
        own = sum(self._weight(each, each.count(connection), each.sizes[connection.id]) for each in kinds)
        if not within_quota(
            own + self._weight(names, count, size), self._size - own, self._settings.max_subscription_bytes
        ):
            return False
        own = self._patterns.sizes[connection.id]  # others may listen to the same
        return names is not self._patterns or within_quota(
            own + size, max(self._pattern_bytes - own, 0), MOST_PATTERN_BYTES
        )

    def _count(self, names: _Names, connection: Connection) -> int:
        """What a confirmation tells: channels and patterns together, or shard channels."""
        if names is self._shards:
            return names.count(connection)
        return self._pubsub.count(connection) + self._patterns.count(connection)

    def _note(self, connection: Connection) -> None:
        connection.subscribed = any(names.count(connection) for names in (self._pubsub, self._patterns, self._shards))

    def forget(self, connection: Connection) -> None:
        """The connection is gone, or is reset: it listens to nothing."""
        if connection.subscribed:
            for names in (self._pubsub, self._patterns, self._shards):
                for name in tuple(names.of.get(connection.id, ())):
                    self._remove(names, connection, name)
            connection.subscribed = False

    def counts(self, connection: Connection) -> tuple[int, int, int]:
        """To how many channels, patterns and shard channels it listens."""
        return self._pubsub.count(connection), self._patterns.count(connection), self._shards.count(connection)

    # Publishing.

    def _publish(self, frame: Publish) -> int:
        # nobody listens to it by name, and patterns would be compared with all of it
        if len(frame.channel) > MAX_KEY_BYTES:
            fail(f"the name of a channel has at most {MAX_KEY_BYTES} bytes, a pattern {MAX_PATTERN_BYTES}")
        size = len(frame.channel) + len(frame.message)
        if size > self._settings.max_entry_bytes:
            fail(f"the message has {size} bytes; max_entry_bytes is {self._settings.max_entry_bytes}")
        if not frame.shard and self._too_costly(frame.channel):
            fail("the channel cannot be compared with as many patterns as are subscribed to here", "OVERLOADED")
        reached = self.deliver(frame)
        self.broadcast.publish(frame.channel, frame.message, frame.shard)
        return reached

    def received(self, node: NodeId, frame: Publish) -> None:
        """Take a message or a marker from another node."""
        if self.broadcast.received(node, frame):
            self.deliver(frame)

    def _on_gap(self, reason: str) -> None:
        self._disconnect(sorted({*self._pubsub.of, *self._patterns.of, *self._shards.of}), reason)

    def deliver(self, frame: Publish) -> int:
        """Hand a message to the subscribers at this node; how many times it was."""
        channel, message = frame.channel, frame.message
        if frame.shard:
            return self._shards.tell(channel, (b"smessage", channel, message))
        reached = self._pubsub.tell(channel, (b"message", channel, message))
        if self._too_costly(channel):
            self.unmatched += 1
            self._disconnect(
                sorted(self._patterns.of), "a channel's name was too long to be compared with all patterns"
            )
            return reached
        for name, pattern in self._compiled.items():
            if pattern.matches(channel):
                reached += self._patterns.tell(name, (b"pmessage", name, channel, message))
        return reached

    def _too_costly(self, channel: bytes) -> bool:
        """Whether comparing `channel` with all patterns might hold up everything else for long."""
        # The quotas' reserve may exceed the budget, and that must not stop others from publishing.
        return min(self._pattern_bytes, MOST_PATTERN_BYTES) * (len(channel) + 1) > MATCHING_STEPS

    # PUBSUB

    def _list(self, names: _Names, connection: Connection, args: Sequence[bytes]) -> Reply:
        if len(args) > 1:
            shown = connection.command.partition(b"|")[2]
            fail(f"unknown subcommand or wrong number of arguments for '{printable(shown[:128])}'. Try PUBSUB HELP.")
        if args and len(args[0]) > MAX_PATTERN_BYTES:
            fail(f"a pattern has at most {MAX_PATTERN_BYTES} bytes")
        pattern = Pattern(args[0]) if args else None
        return [name for name in names.listeners if pattern is None or pattern.matches(name)]

    def _count_listeners(self, names: _Names, channels: Sequence[bytes]) -> Reply:
        return [item for name in channels for item in (name, len(names.listeners.get(name, ())))]
