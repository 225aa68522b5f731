"""Pub/sub: this node's subscriptions, and the delivery of published messages to them.

The node that receives a PUBLISH delivers the message to its own subscribers and sends it to every connected peer, which
delivers it to its own. Messages are not in the log, so one that cannot be sent, or has no subscriber, is lost.
broadcast.py sends the messages and detects gaps. After a gap this node disconnects its subscribers, which is how
a Redis client learns of a loss.

Invariants:

- Each subscriber gets one publisher's messages in order: peer connections preserve it, and so does the backlog
  (backlog.py).
- A message is delivered after the entries that its publisher's node had applied, and their messages (held.py).
- A client that is subscribed to a channel by name and by patterns gets one message for each, the name first.
- The memory of subscriptions is limited by a per-client quota (overload/quotas.py). The server limits a subscriber's
  unread output.
- Replies and errors are those of Redis 7.0.15. PUBLISH and PUBSUB count the subscribers of the whole cluster
  (peers.py).

Shard channels (SSUBSCRIBE, SPUBLISH) are a separate namespace, as in Redis without cluster mode.

In a sharded cluster all of this holds within a group, except that PUBSUB counts per node, because cluster clients add
the counts. One node relays each message to the other groups, at most once. Shard channels stay in their slot's group.
"""

import re
from collections.abc import Callable, Sequence
from itertools import groupby
from operator import attrgetter
from typing import Final

from raftkv.codec.peer_messages import Namespace, Publish
from raftkv.kv.algorithms.glob import Pattern
from raftkv.kv.batch import ScriptMessage
from raftkv.kv.command import ConnectionCommand
from raftkv.kv.commands.functions import CountLibraries
from raftkv.kv.commands.scripting import CountScripts
from raftkv.kv.commands.table import check_subcommand, spec_of
from raftkv.kv.limits.size_limits import MAX_CHANNEL_BYTES
from raftkv.kv.replies import CommandError, Failure, Pushes, Reply, fail
from raftkv.node.router.connection import Connection, PendingRequests
from raftkv.node.router.feature import Feature, Verdict, help_lines
from raftkv.node.router.interfaces import ReplicaInterface, RouterSettings
from raftkv.node.router.overload.control import REFUSED
from raftkv.node.router.overload.quotas import describe_quota, within_quota
from raftkv.node.router.pubsub.backlog import Message, MessageBacklog
from raftkv.node.router.pubsub.broadcast import Broadcast
from raftkv.node.router.pubsub.census import MATCHING_STEPS, MAX_PATTERN_BYTES, SUBCOMMANDS, Census
from raftkv.node.router.pubsub.held import HeldMessages
from raftkv.node.router.pubsub.peers import SubscriberExchange
from raftkv.node.router.pubsub.subscriptions import Subscriptions
from raftkv.raft.types import Index, NodeId
from raftkv.support.slots import slot_of

SUBSCRIPTION_BYTES: Final = 512
"""The approximate memory of a subscription beyond its name."""

PATTERNS_AT_ONCE_BYTES: Final = 64 << 10
"""The total size of the patterns in one request. Compiling takes up to 10 microseconds per byte."""

PATTERN_WEIGHT: Final = 16
"""The most memory that one byte of a pattern takes when compiled."""

MOST_PATTERN_BYTES: Final = MATCHING_STEPS >> 8
"""The total size of all distinct patterns, chosen so that a 255-byte channel name can be matched against them all."""

PUBLISHING: Final = frozenset(("publish", "spublish"))
"""The pub/sub commands that have exactly one reply, and so may be part of a transaction."""

SUBSCRIBING: Final = frozenset(("subscribe", "psubscribe", "ssubscribe", "unsubscribe", "punsubscribe", "sunsubscribe"))
"""The commands whose replies wait until the peers count the change."""

_ALLOWED: Final = SUBSCRIBING | {"ping", "quit", "reset"}
"""The commands that a subscribed RESP2 connection may send. Other replies would look like messages."""


_COPIED_SHIFT: Final = 10
_MATCHING_SHIFT: Final = 11
"""One step of the backlog's budget copies 2**10 bytes of a message, or makes 2**11 steps of pattern matching."""

_NO_INDEX: Final = 1 << 62
"""An index that no member has, so that `lacking` lists all other members."""

_EVENTS: Final = b"__key"
"""How the channels of keyspace notifications begin."""


def _may_match_events(pattern: bytes) -> bool:
    literal = re.split(rb"[*?[\\]", pattern, maxsplit=1)[0]
    return literal.startswith(_EVENTS) or _EVENTS.startswith(literal)


def _refusal_in_context(args: Sequence[bytes]) -> Failure | None:
    """Return the error for a known command that a subscribed RESP2 connection may not send, otherwise None."""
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


class PubSub(Feature):
    """Executes the pub/sub commands and delivers messages.

    Args:
        replica: knows the members and the state.
        settings: the limits.
        send: sends a message to a peer; returns False if it certainly was not sent.
        origin: a random positive number that identifies this process.
        disconnect: closes the connection with the given id.
        wake: asks for a flush soon.
    """

    peer_messages = (Publish,)

    def __init__(
        self,
        replica: ReplicaInterface,
        settings: RouterSettings,
        send: Callable[[NodeId, object], bool],
        origin: int,
        disconnect: Callable[[int], None],
        wake: Callable[[], None],
    ) -> None:
        self._settings = settings
        self._replica = replica
        self._disconnect_one = disconnect
        self._wake = wake
        self.subscribers_closed = 0
        self.on_subscribers_closed: Callable[[int, str], None] = lambda count, reason: None
        """Called when subscribers were closed because they may have missed messages."""
        self.broadcast = Broadcast(origin, send, self._on_gap, settings.timeout_ms)
        self.backlog = MessageBacklog(self._deliver_counted, self._on_gap)
        self.held = HeldMessages(settings.timeout_ms, self._on_gap)
        self._channels = Subscriptions(Namespace.CHANNEL, "")
        self._patterns = Subscriptions(Namespace.PATTERN, "p")
        self._shards = Subscriptions(Namespace.SHARD, "s")
        local = {names.namespace: names.listeners for names in (self._channels, self._patterns, self._shards)}
        self.exchange = SubscriberExchange(local, send, self.broadcast)
        self._census = Census(local, self.exchange.remote, lambda: replica.machine.shards is not None)
        self.relay: Callable[[bytes, bytes], None] = lambda channel, message: None
        """Sends a message to the other groups."""
        self._compiled: dict[bytes, Pattern] = {}
        self._size = 0
        self._pattern_bytes = 0
        self.unmatched = 0
        """Messages from peers that were not matched against the patterns, because that would have taken too long."""
        self._commands: dict[str, Callable[[Connection, tuple[bytes, ...]], Reply]] = {
            "subscribe": lambda connection, names: self._subscribe(self._channels, connection, names),
            "psubscribe": lambda connection, names: self._subscribe(self._patterns, connection, names),
            "ssubscribe": lambda connection, names: self._subscribe(self._shards, connection, names),
            "unsubscribe": lambda connection, names: self._unsubscribe(self._channels, connection, names),
            "punsubscribe": lambda connection, names: self._unsubscribe(self._patterns, connection, names),
            "sunsubscribe": lambda connection, names: self._unsubscribe(self._shards, connection, names),
            "publish": lambda connection, args: self._publish(Publish(args[0], args[1])),
            "spublish": lambda connection, args: self._publish(Publish(args[0], args[1], True)),
        }
        self.names = frozenset(self._commands)
        """The commands that `execute` knows."""
        self.handlers = {
            f"pubsub|{name}": lambda connection, args: self._census.answer(connection.command.partition(b"|")[2], args)
            for name in SUBCOMMANDS
        }
        """The handlers of the PUBSUB subcommands."""

    @property
    def channels(self) -> int:
        """The number of channels with subscribers on this node."""
        return len(self._channels.listeners)

    @property
    def patterns(self) -> int:
        """The number of patterns with subscribers on this node."""
        return len(self._patterns.listeners)

    @property
    def dropped(self) -> int:
        """The number of messages that were not sent to a peer, or not matched against the patterns."""
        return self.broadcast.dropped + self.unmatched

    @property
    def all_patterns(self) -> int:
        """The number of patterns that a PUBLISH is matched against, including those of the peers."""
        return len(self._compiled) + sum(len(peer.patterns) for peer in self.exchange.remote())

    def has_audience(self) -> bool:
        """Return whether a client of any node is subscribed to anything."""
        return bool(self._size) or any(any(peer.counts.values()) for peer in self.exchange.remote())

    def admit(self, connection: Connection, pending: PendingRequests, refusal: Failure | None, now_ms: int) -> Verdict:
        """Refuse a request that a subscribed RESP2 connection may not make."""
        if connection.protocol != 2 or connection.transaction.items is not None:
            return Verdict.PROCEED
        request = pending.requests[pending.position]
        failure = refusal if request is REFUSED else _refusal_in_context(request)
        if failure is None:
            return Verdict.PROCEED
        connection.reply(failure)
        return Verdict.REFUSED

    def execute(self, connection: Connection, command: ConnectionCommand) -> Reply:
        """Execute `command` for `connection`.

        Raises:
            CommandError: the reply is an error.
        """
        return self._commands[command.name](connection, command.args)

    def confirm(self, connection: Connection, reply: Reply, now_ms: int) -> None:
        """Give the `reply` to one of `SUBSCRIBING`, once the peers count the change."""
        self.exchange.confirm(connection, reply, now_ms)

    # Events.

    def connection_closed(self, connection: Connection) -> None:
        self.forget(connection)

    def peer_connected(self, node: NodeId) -> None:
        self.broadcast.peer_connected(node)
        self.exchange.peer_connected(node)

    def peer_disconnected(self, node: NodeId) -> None:
        self.broadcast.peer_disconnected(node)
        self.exchange.peer_disconnected(node)

    def peer_heard(self, node: NodeId) -> None:
        """Note that `node` is alive."""
        self.broadcast.peer_heard(node)

    def tick(self, now_ms: int) -> None:
        self.broadcast.tick(now_ms, self._replica.lacking(_NO_INDEX), self._replica.majority)
        self.exchange.tick(now_ms)
        self.held.tick(self._replica.applied_index, now_ms, computing=self._replica.computing)

    def snapshot_installed(self) -> None:
        """Disconnect the subscribers that the skipped entries may have had messages for."""
        replica = self._replica
        if replica.machine.notification_flags:
            self.notifications_missed()
        if replica.ready_to_serve and (replica.machine.read(CountScripts()) or replica.machine.read(CountLibraries())):
            self._on_gap("a snapshot skipped the messages of some scripts")

    def resume(self) -> None:
        """Renew the budget of `backlog` for a new loop iteration, and deliver more of it."""
        if self.held.frames:
            self._release(self._replica.applied_index)
        self.backlog.resume()
        if self.backlog.parts:
            self._wake()

    # Subscribing.

    def _subscribe(self, names: Subscriptions, connection: Connection, wanted: tuple[bytes, ...]) -> Reply:
        longest = MAX_PATTERN_BYTES if names is self._patterns else MAX_CHANNEL_BYTES
        if max(map(len, wanted)) > longest:
            fail(f"the name of a channel has at most {MAX_CHANNEL_BYTES} bytes, a pattern {MAX_PATTERN_BYTES}")
        if names is self._patterns and sum(map(len, wanted)) > PATTERNS_AT_ONCE_BYTES:
            fail(
                f"the patterns of one request have at most {PATTERNS_AT_ONCE_BYTES} bytes together; "
                "subscribe to fewer at a time"
            )
        if not self._within_quota(names, connection, len(wanted), sum(map(len, wanted))):
            patterns = f", or {MOST_PATTERN_BYTES} bytes of patterns" if names is self._patterns else ""
            quota = describe_quota(self._settings.max_subscription_bytes, f"all subscriptions{patterns}")
            fail(f"the subscriptions exceed {quota}", "OVERLOADED")
        confirmations: list[list[Reply]] = []
        for name in wanted:
            if names.add(connection, name):
                self.exchange.changed(names.namespace, name)
                self._size += self._memory(names, 1, len(name))
                if names is self._patterns and name not in self._compiled:
                    self._compiled[name] = Pattern(name)
                    self._pattern_bytes += len(name)
            confirmations.append([f"{names.prefix}subscribe".encode(), name, self._count(names, connection)])
        connection.subscribed = True
        self.exchange.flush()
        return Pushes(confirmations)

    def _unsubscribe(self, names: Subscriptions, connection: Connection, wanted: tuple[bytes, ...]) -> Reply:
        kind = f"{names.prefix}unsubscribe".encode()
        confirmations: list[list[Reply]] = []
        for name in wanted or tuple(names.of.get(connection.id, ())):
            self._remove(names, connection, name)
            confirmations.append([kind, name, self._count(names, connection)])
        self._update_subscribed(connection)
        self.exchange.flush()
        return Pushes(confirmations or [[kind, None, self._count(names, connection)]])

    def _remove(self, names: Subscriptions, connection: Connection, name: bytes) -> None:
        if names.remove(connection, name):
            self.exchange.changed(names.namespace, name)
            self._size -= self._memory(names, 1, len(name))
            if names is self._patterns and name not in names.listeners:
                del self._compiled[name]
                self._pattern_bytes -= len(name)
            if not self._size:
                self.backlog.clear()
                self.held.clear()

    def _memory(self, names: Subscriptions, count: int, size: int) -> int:
        """Estimate the memory of `count` subscriptions whose names have `size` bytes in total."""
        return count * SUBSCRIPTION_BYTES + size * (PATTERN_WEIGHT if names is self._patterns else 1)

    def _within_quota(self, names: Subscriptions, connection: Connection, count: int, size: int) -> bool:
        """Return whether `connection` may add `count` subscriptions whose names have `size` bytes in total."""
        kinds = (self._channels, self._patterns, self._shards)
        own = sum(self._memory(each, each.count(connection), each.sizes[connection.id]) for each in kinds)
        if not within_quota(
            own + self._memory(names, count, size), self._size - own, self._settings.max_subscription_bytes
        ):
            return False
        own = self._patterns.sizes[connection.id]  # other clients may share these patterns
        return names is not self._patterns or within_quota(
            own + size, max(self._pattern_bytes - own, 0), MOST_PATTERN_BYTES
        )

    def _count(self, names: Subscriptions, connection: Connection) -> int:
        """Return the count for a confirmation: channels plus patterns, or shard channels."""
        if names is self._shards:
            return names.count(connection)
        return self._channels.count(connection) + self._patterns.count(connection)

    def _update_subscribed(self, connection: Connection) -> None:
        connection.subscribed = any(names.count(connection) for names in (self._channels, self._patterns, self._shards))

    def forget(self, connection: Connection) -> None:
        """Remove all subscriptions of a connection that is closed or reset."""
        if connection.subscribed:
            for names in (self._channels, self._patterns, self._shards):
                for name in tuple(names.of.get(connection.id, ())):
                    self._remove(names, connection, name)
            connection.subscribed = False
            self.exchange.flush()

    def counts(self, connection: Connection) -> tuple[int, int, int]:
        """Return the connection's numbers of channels, patterns and shard channels."""
        return self._channels.count(connection), self._patterns.count(connection), self._shards.count(connection)

    def names_of(self, connection: Connection) -> list[tuple[bytes, bool]]:
        """Return the connection's subscriptions, each with whether it is a pattern."""
        spaces = (self._channels, self._patterns, self._shards)
        return [(name, space is self._patterns) for space in spaces for name in space.of.get(connection.id, ())]

    # Publishing.

    def _publish(self, frame: Publish) -> int:
        # No client can subscribe to so long a name, and matching it against patterns would be slow.
        if len(frame.channel) > MAX_CHANNEL_BYTES:
            fail(f"the name of a channel has at most {MAX_CHANNEL_BYTES} bytes, a pattern {MAX_PATTERN_BYTES}")
        size = len(frame.channel) + len(frame.message)
        if size > self._settings.max_entry_bytes:
            fail(f"the message has {size} bytes; max_entry_bytes is {self._settings.max_entry_bytes}")
        if not frame.shard and self._too_costly(frame.channel):
            limit = f"its length times theirs may be at most {MATCHING_STEPS}"
            fail(f"the channel name is too long to match against all subscribed patterns: {limit}", "OVERLOADED")
        reached = self.deliver(frame)
        self.broadcast.publish(frame.channel, frame.message, frame.shard, self._replica.applied_index)
        if not frame.shard and self._replica.machine.shards is not None:
            self.relay(frame.channel, frame.message)
        return reached + self._census.remote_deliveries(frame.channel, frame.shard)

    def relayed(self, channel: bytes, message: bytes) -> None:
        """Publish another group's message in this group."""
        self.deliver(Publish(channel, message))
        self.broadcast.publish(channel, message, False, self._replica.applied_index)
        self._wake()

    def keep_slots(self, slots: range) -> None:
        """Disconnect the subscribers of shard channels outside `slots`, so that they subscribe at the new owner."""
        for channel, listeners in self._shards.listeners.items():
            if slot_of(channel) not in slots:
                for connection in listeners.values():
                    connection.close_soon()

    def received(self, node: NodeId, message: Publish, now_ms: int) -> None:
        """Handle a peer's message, marker, subscriber report or acknowledgement."""
        if message.report is not None or message.acknowledged is not None:
            self.exchange.received(node, message)
        elif self.broadcast.received(node, message) and self._size:
            if self.held.frames or message.applied > self._replica.applied_index:
                self.held.add(message)
            else:
                self.deliver(message)

    def _release(self, applied: Index) -> None:
        """Deliver the held messages that need no entry after `applied`."""
        for shard, some in groupby(self.held.release(applied), attrgetter("shard")):
            if self._size:
                self.backlog.add(list(map(attrgetter("channel", "message"), some)), shard=shard)

    def _disconnect(self, connection_ids: Sequence[int], reason: str) -> None:
        """Close subscribers that may have missed messages."""
        for connection_id in connection_ids:
            self._disconnect_one(connection_id)
        if connection_ids:
            self.subscribers_closed += len(connection_ids)
            self.on_subscribers_closed(len(connection_ids), reason)

    def _on_gap(self, reason: str) -> None:
        self._disconnect(sorted({*self._channels.of, *self._patterns.of, *self._shards.of}), reason)

    def notifications_missed(self) -> None:
        """Disconnect the clients that may be subscribed to keyspace notifications, because entries were skipped."""
        listening = {
            *(number for name, its in self._channels.listeners.items() if name.startswith(_EVENTS) for number in its),
            *(number for name, its in self._patterns.listeners.items() if _may_match_events(name) for number in its),
        }
        self._disconnect(sorted(listening), "a snapshot skipped the keyspace notifications of some entries")

    def deliver_from_scripts(self, messages: Sequence[ScriptMessage]) -> None:
        """Deliver the messages of an applied entry's scripts. Every node does so, to its own subscribers.

        Only the leader that proposed the entry relays them, because its successor cannot know whether it did.
        """
        replica, machine = self._replica, self._replica.machine
        if machine.shards is not None and replica.leader == replica.node and machine.applied_term == replica.term:
            for message in messages:
                if not message.shard:
                    self.relay(message.channel, message.text)
        for shard, some in groupby(messages, attrgetter("shard")):
            self.deliver_many(list(map(attrgetter("channel", "text"), some)), shard=shard)

    def deliver_many(self, messages: Sequence[Message], *, shard: bool = False) -> None:
        """Push any number of messages to this node's subscribers. What exceeds this iteration's budget goes to `backlog`."""
        if self.held.frames:  # `messages` may be those of the newest entry
            self._release(self._replica.applied_index - 1)
        if self._size:
            self.backlog.add(messages, shard=shard)

    def deliver(self, frame: Publish) -> int:
        """Push a message to this node's subscribers after the backlog, and return the number of deliveries."""
        if not self.backlog.parts:
            return self._deliver_now(frame.channel, frame.message, frame.shard)
        self.backlog.add_published(frame.channel, frame.message, shard=frame.shard)
        return self._count_local(frame.channel, frame.shard)

    def _deliver_counted(self, channel: bytes, message: bytes, shard: bool) -> int:
        """Deliver a message, and return the steps that this took."""
        matching = len(self._compiled) + (self._pattern_bytes * len(channel) >> _MATCHING_SHIFT)
        reached = self._deliver_now(channel, message, shard)
        return 1 + matching + reached * (1 + (len(channel) + len(message) >> _COPIED_SHIFT))

    def _deliver_now(self, channel: bytes, message: bytes, shard: bool) -> int:
        if shard:
            return self._shards.notify(channel, (b"smessage", channel, message))
        reached = self._channels.notify(channel, (b"message", channel, message))
        if self._too_costly(channel):
            self.unmatched += 1
            self._disconnect(
                sorted(self._patterns.of), "a channel's name was too long to be compared with all patterns"
            )
            return reached
        for name, pattern in self._compiled.items():
            if pattern.matches(channel):
                reached += self._patterns.notify(name, (b"pmessage", name, channel, message))
        return reached

    def count_subscribers(self, channel: bytes, shard: bool) -> int:
        """Return how many deliveries a message would have in the cluster. Another thread may call this."""
        return self._census.remote_deliveries(channel, shard) + self._count_local(channel, shard)

    def _count_local(self, channel: bytes, shard: bool) -> int:
        if shard:
            return len(self._shards.listeners.get(channel, ()))
        patterns = [] if self._too_costly(channel) else list(self._compiled.items())
        matching = [self._patterns.listeners.get(name, ()) for name, pattern in patterns if pattern.matches(channel)]
        return len(self._channels.listeners.get(channel, ())) + sum(map(len, matching))

    def inspect(self, request: Sequence[bytes]) -> Reply:
        """Answer a script's PUBSUB request, or raise `CommandError`. Another thread may call this."""
        spec = spec_of(request)
        if check_subcommand(spec, request).name == "help":
            return help_lines(spec)
        return self._census.answer(request[1], request[2:])

    def _too_costly(self, channel: bytes) -> bool:
        """Return whether matching `channel` against all patterns could stall the event loop."""
        # The quotas' reserve may exceed the budget, and that must not stop others from publishing.
        return min(self._pattern_bytes, MOST_PATTERN_BYTES) * (len(channel) + 1) > MATCHING_STEPS
