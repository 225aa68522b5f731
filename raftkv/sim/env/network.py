"""A simulated network: connections like those of `server.peers.peer_transport`, over links that delay, lose and partition.

It guarantees exactly what the real transport guarantees:

- Each process dials every other. Messages from A to B travel on the connection that A dialed.
- The messages of one stream arrive in order and without gaps until the connection breaks. Control messages overtake
  bulk messages.
- A peer counts as connected while both directions are open to the same process of that peer. The two ends may notice a
  break at very different times.
- No message of an older process arrives once a newer process of that node has connected.
- Two processes connect only if `codec.meeting` lets both go on. One that should stop runs on, as if it never heard.
- A peer that is not a member is a *guest*: it is dialed only while its own connection is open.

A cut link delivers nothing. Messages wait at the cut and arrive when it heals, unless the connection has timed out by
then. A dead machine is silent, whereas a dead process resets its connections.

In addition, messages that the sender marks as *unreliable* are randomly lost, duplicated and reordered, even across
reconnections. These are the Raft core's messages, which must not rely on any guarantee of the transport.

`_Link` mirrors the real transport's bookkeeping for one peer.
"""

import random
from collections import Counter
from collections.abc import Callable, Collection
from functools import partial
from typing import Protocol

from msgspec import Struct

from raftkv.codec.frames import Stream
from raftkv.codec.meeting import Action, Side, meet
from raftkv.raft.types import NodeId
from raftkv.sim.env.clock import Schedule

REDIAL_US = (5_000, 500_000)
SILENCE_US = (3_000_000, 6_000_000)
"""How long it takes to notice that a silent connection is dead."""


class Endpoint(Protocol):
    """The callbacks of a process that is attached to the network."""

    def deliver(self, sender: NodeId, data: bytes) -> None:
        """Handle `data` from `sender`."""

    def peer_connected(self, node: NodeId) -> None:
        """Handle that both directions to `node` are now open."""

    def peer_disconnected(self, node: NodeId) -> None:
        """Handle that a direction to `node` has broken."""


class NetworkFaults(Struct, frozen=True, kw_only=True):
    """Probabilities of message faults, and delays in microseconds. The first three affect only unreliable messages."""

    loss: float = 0.0
    duplication: float = 0.0
    reordering: float = 0.0
    refusal: float = 0.0
    """The probability that `send` refuses a message, as with a full queue."""
    delay_us: tuple[int, int] = (100, 1_000)
    slow_delay_us: tuple[int, int] = (5_000, 60_000)
    bytes_per_ms: int = 0
    """The bandwidth of each stream of a connection; 0 means unlimited."""


NO_FAULTS = NetworkFaults()


class _Connection:
    """A one-way connection from `dialer` to `acceptor`."""

    def __init__(self, dialer: _Process, acceptor: _Process) -> None:
        self.dialer = dialer
        self.acceptor = acceptor
        self.dead = False
        """Whether the connection has broken and delivers nothing more."""
        self.arrival_us: dict[Stream, int] = {}
        self.held: list[bytes] = []
        """Messages that wait at a cut link."""


class _Link:
    """One process's connections to and from a peer."""

    def __init__(self) -> None:
        self.outgoing: _Connection | None = None
        self.incoming: _Connection | None = None
        self.newest: _Process | None = None
        self.connected = False
        self.dialing = False
        self.guest = False


class _Process:
    """A running process of a node."""

    def __init__(self, node: NodeId, boot: int, endpoint: Endpoint, side: Callable[[], Side]) -> None:
        self.side = side
        self.node = node
        self.boot = boot
        self.endpoint = endpoint
        self.links: dict[NodeId, _Link] = {}


class SimNetwork:
    """Carries bytes between the nodes `names`."""

    def __init__(
        self, schedule: Schedule, rng: random.Random, names: tuple[NodeId, ...], faults: NetworkFaults = NO_FAULTS
    ) -> None:
        self.faults = faults
        self.fired: Counter[str] = Counter()
        self.overtakes: Callable[[], None] = lambda: None
        """Called when a control message is sent that will arrive before a bulk message in flight."""
        self._schedule = schedule
        self._rng = rng
        self._names = names
        self._processes: dict[NodeId, _Process] = {}
        self._cut: dict[tuple[NodeId, NodeId], int] = {}
        self._cuts = 0

    # Processes

    def attach(self, node: NodeId, boot: int, endpoint: Endpoint, side: Callable[[], Side] | None = None) -> None:
        """Let a new process of `node` listen and dial. `boot` must increase with each process of the node."""
        process = _Process(node, boot, endpoint, side or (lambda: Side(node, b"")))
        self._processes[node] = process
        for peer in self._names:
            if peer != node:
                process.links[peer] = _Link()
                self._dial_soon(process, peer, (100, 5_000))

    def detach(self, node: NodeId, *, silent: bool) -> None:
        """Remove the process of `node`. With `silent`, its machine has died too, and peers notice only by timeout."""
        process = self._processes.pop(node, None)
        if process is None:
            return
        for link in process.links.values():
            for connection in (link.outgoing, link.incoming):
                if connection is not None:
                    connection.dead = True
                    self._notify_other_end(connection, process, silent=silent)

    def _notify_other_end(self, connection: _Connection, gone: _Process, *, silent: bool) -> None:
        other = connection.acceptor if connection.dialer is gone else connection.dialer
        cut = self.is_cut(gone.node, other.node)
        delay = self._rng.randint(*SILENCE_US) if silent or cut else self._delay()
        self._schedule.after(delay, lambda: self._notice(connection, other))

    def set_peers(self, node: NodeId, peers: Collection[NodeId]) -> None:
        """Set the members that `node` keeps dialing. All other nodes become its guests."""
        process = self._processes[node]
        for peer, link in process.links.items():
            if peer not in peers:
                link.guest = True
            elif link.guest:
                self.seek(node, peer)

    def seek(self, node: NodeId, peer: NodeId) -> None:
        """Make `node` dial `peer`, even if that is not a member."""
        process = self._processes[node]
        link = process.links[peer]
        link.guest = False
        if link.outgoing is None:
            self._dial_soon(process, peer)

    # Links

    def cut(self, sender: NodeId, receiver: NodeId, *, reset: bool = False) -> None:
        """Block all traffic from `sender` to `receiver`. With `reset`, both ends notice at once, not by timeout."""
        self._cuts += 1
        number = self._cuts
        self._cut[sender, receiver] = number
        self.fired["cut"] += 1
        for one, other in ((sender, receiver), (receiver, sender)):
            delay = self._delay() if reset else self._rng.randint(*SILENCE_US)
            self._schedule.after(delay, partial(self._time_out, sender, receiver, number, one, other))

    def _time_out(self, sender: NodeId, receiver: NodeId, number: int, one: NodeId, other: NodeId) -> None:
        if self._cut.get((sender, receiver)) == number:
            self.break_connection(one, other)

    def heal_link(self, sender: NodeId, receiver: NodeId) -> None:
        """Heal a cut link, and deliver the messages that waited at it."""
        if self._cut.pop((sender, receiver), None) is None:
            return
        process = self._processes.get(sender)
        connection = process.links[receiver].outgoing if process is not None else None
        if connection is not None and connection.held:
            self._schedule.after(self._delay(), lambda: self._release(connection))

    def _release(self, connection: _Connection) -> None:
        """Deliver the messages that waited at a cut, in order."""
        while (
            connection.held
            and self._may_arrive(connection)
            and not self.is_cut(connection.dialer.node, connection.acceptor.node)
        ):
            connection.acceptor.endpoint.deliver(connection.dialer.node, connection.held.pop(0))

    def heal(self) -> None:
        """Heal all links."""
        for sender, receiver in list(self._cut):
            self.heal_link(sender, receiver)

    def is_cut(self, sender: NodeId, receiver: NodeId) -> bool:
        """Return whether traffic from `sender` to `receiver` is blocked."""
        return (sender, receiver) in self._cut

    def break_connection(self, sender: NodeId, receiver: NodeId) -> None:
        """Break the connection from `sender` to `receiver`, losing messages in flight. Each end notices separately."""
        process = self._processes.get(sender)
        connection = process.links[receiver].outgoing if process is not None else None
        if connection is None or connection.dead:
            return
        self.fired["break"] += 1
        connection.dead = True
        for end in (connection.dialer, connection.acceptor):
            late = self._rng.random() < 0.1
            delay = self._rng.randint(20_000, 1_000_000) if late else self._delay()
            self._schedule.after(delay, lambda end=end: self._notice(connection, end))  # type: ignore[misc]

    # Connection setup and teardown

    def _dial_soon(self, process: _Process, peer: NodeId, delay_us: tuple[int, int] = REDIAL_US) -> None:
        link = process.links[peer]
        if not link.dialing:
            link.dialing = True
            self._schedule.after(self._rng.randint(*delay_us), lambda: self._dial(process, peer))

    def _dial(self, process: _Process, peer: NodeId) -> None:
        link = process.links[peer]
        link.dialing = False
        if not self._runs(process) or link.outgoing is not None or (link.guest and link.incoming is None):
            return
        target = self._processes.get(peer)
        if target is None or self.is_cut(process.node, peer) or self.is_cut(peer, process.node):
            self._dial_soon(process, peer)
            return
        link.dialing = True
        self._schedule.after(2 * self._delay(), lambda: self._accept(_Connection(process, target)))

    def _accept(self, connection: _Connection) -> None:
        dialer, acceptor = connection.dialer, connection.acceptor
        link = dialer.links[acceptor.node]
        accepting = acceptor.links[dialer.node]
        newer = (
            accepting.newest is not None
            and dialer.boot < accepting.newest.boot
            and (accepting.outgoing is not None or accepting.incoming is not None)
        )
        cut = self.is_cut(dialer.node, acceptor.node) or self.is_cut(acceptor.node, dialer.node)
        if not self._runs(dialer) or not self._runs(acceptor) or newer or cut or self._refuse(dialer, acceptor):
            link.dialing = False
            if self._runs(dialer):
                self._dial_soon(dialer, acceptor.node)
            return
        self._schedule.after(self._delay(), lambda: self._welcome(connection))
        self._register_process(acceptor, accepting, dialer)
        before, accepting.incoming = accepting.incoming, connection
        if before is not None:
            self._down(acceptor, accepting, dialer.node)
            before.dead = True
            self._notice_later(before, before.dialer)
        if accepting.outgoing is None:
            self._dial_soon(acceptor, dialer.node, (100, 1_000))
        self._update(acceptor, accepting, dialer.node)

    def _refuse(self, dialer: _Process, acceptor: _Process) -> bool:
        one, other = dialer.side(), acceptor.side()
        refused = {meet(one, other).action, meet(other, one).action} != {Action.GO_ON}
        if refused:
            self.fired["handshake refused"] += 1
        return refused

    def _welcome(self, connection: _Connection) -> None:
        dialer, acceptor = connection.dialer, connection.acceptor
        link = dialer.links[acceptor.node]
        link.dialing = False
        if not self._runs(dialer):
            return
        if connection.dead or self.is_cut(acceptor.node, dialer.node):
            connection.dead = True
            self._notice_later(connection, acceptor)
            self._dial_soon(dialer, acceptor.node)
            return
        self._register_process(dialer, link, acceptor)
        link.outgoing = connection
        self._update(dialer, link, acceptor.node)

    def _register_process(self, process: _Process, link: _Link, other: _Process) -> None:
        """Record `other` as the newest process of its node, and close the connections to any earlier one."""
        before, link.newest = link.newest, other
        if before is not None and before is not other:
            for connection in (link.outgoing, link.incoming):
                if connection is not None:
                    connection.dead = True
                    self._notice(connection, process)

    def _notice_later(self, connection: _Connection, end: _Process) -> None:
        self._schedule.after(self._delay(), lambda: self._notice(connection, end))

    def _notice(self, connection: _Connection, end: _Process) -> None:
        """Let one end notice that the connection has broken."""
        if not self._runs(end):
            return
        other = connection.acceptor if end is connection.dialer else connection.dialer
        link = end.links[other.node]
        if link.outgoing is connection:
            link.outgoing = None
            self._dial_soon(end, other.node)
        elif link.incoming is connection:
            link.incoming = None
        else:
            return
        self._update(end, link, other.node)

    def _update(self, process: _Process, link: _Link, peer: NodeId) -> None:
        if link.outgoing is None or link.incoming is None:
            self._down(process, link, peer)
        elif not link.connected:
            link.connected = True
            process.endpoint.peer_connected(peer)

    def _down(self, process: _Process, link: _Link, peer: NodeId) -> None:
        if link.connected:
            link.connected = False
            process.endpoint.peer_disconnected(peer)

    def _runs(self, process: _Process) -> bool:
        return self._processes.get(process.node) is process

    # Messages

    def send(self, sender: NodeId, receiver: NodeId, stream: Stream, data: bytes, *, unreliable: bool) -> bool:
        """Send `data`. Return False if it was certainly not sent.

        Args:
            stream: The stream within which the message keeps its order.
            unreliable: Whether the message may also be lost, duplicated or reordered.
        """
        process = self._processes.get(sender)
        link = process.links.get(receiver) if process is not None else None
        connection = link.outgoing if link is not None else None
        faults, rng = self.faults, self._rng
        if connection is None:
            return False
        if faults.refusal and rng.random() < faults.refusal:
            self.fired["refusal"] += 1
            return False
        if unreliable:
            if faults.loss and rng.random() < faults.loss:
                self.fired["loss"] += 1
                return True
            if faults.duplication and rng.random() < faults.duplication:
                self.fired["duplication"] += 1
                self._arrive_unordered(connection, data)
            if faults.reordering and rng.random() < faults.reordering:
                self.fired["reordering"] += 1
                self._arrive_unordered(connection, data)
                return True
        self._arrive_in_order(connection, stream, data)
        return True

    def _delay(self) -> int:
        return self._rng.randint(*self.faults.delay_us)

    def _arrive_in_order(self, connection: _Connection, stream: Stream, data: bytes) -> None:
        now_us = self._schedule.now_us
        at_us = max(now_us + self._delay(), connection.arrival_us.get(stream, 0))
        if self.faults.bytes_per_ms:
            at_us += 1_000 * len(data) // self.faults.bytes_per_ms
        if stream is Stream.CONTROL and connection.arrival_us.get(Stream.BULK, 0) > at_us:
            self.overtakes()
        connection.arrival_us[stream] = at_us

        def arrive() -> None:
            if not self._may_arrive(connection):
                return
            if connection.held or self.is_cut(connection.dialer.node, connection.acceptor.node):
                self.fired["held"] += 1
                connection.held.append(data)
                return
            connection.acceptor.endpoint.deliver(connection.dialer.node, data)

        self._schedule.after(at_us - now_us, arrive)

    def _may_arrive(self, connection: _Connection) -> bool:
        accepting = connection.acceptor
        return (
            not connection.dead
            and self._runs(accepting)
            and accepting.links[connection.dialer.node].incoming is connection
        )

    def _arrive_unordered(self, connection: _Connection, data: bytes) -> None:
        dialer, acceptor = connection.dialer, connection.acceptor

        def arrive() -> None:
            cut = self.is_cut(dialer.node, acceptor.node)
            if self._runs(acceptor) and not cut and acceptor.links[dialer.node].newest is dialer:
                acceptor.endpoint.deliver(dialer.node, data)

        self._schedule.after(self._rng.randint(*self.faults.slow_delay_us), arrive)
