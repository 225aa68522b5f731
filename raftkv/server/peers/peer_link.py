"""The link to one peer: which connections and which process count, and when the peer is dialed."""

import asyncio
import ipaddress
import random
import time
from collections import deque
from typing import Protocol

from raftkv.codec.handshake import (
    Hello,
)
from raftkv.errors import InvalidSettings
from raftkv.raft.types import Incarnation, NodeId
from raftkv.server.config.settings import Address
from raftkv.server.peers.peer_connection import CONNECT_SECONDS, SILENCE_SECONDS, Connection, ConnectionOwner, Outgoing
from raftkv.support.polling import wait_for_event

FIRST_RETRY_SECONDS = 0.02
LAST_RETRY_SECONDS = 0.25
"""The redial delay doubles from the first value to this one. It is cut short when the peer dials this node."""
OCCUPIED_RETRY_SECONDS = 15.0
"""The limit instead for a stopped member without a vote, while another node occupies its address."""
DORMANT_RETRY_SECONDS = 2.0
"""With the setting `voters`, the limit is this times the number of stopped members without a vote. However many a
deployment has left behind, they together cause less than one dial and name lookup a second."""
QUIET_SECONDS = 3.0
"""How long a new member without a vote may be unreachable before that is logged. It may be a reader that is about to
dial, or a former member in a log that this node is replaying."""
REMEMBERED_FAILURES = 8
"""How many reasons a link remembers having logged. The peer chooses some of them, so their number needs a limit."""

LINGER_SECONDS = 0.5
"""How long a stopping node waits for its queued messages to leave."""


def dial_interval_s(*, is_loopback: bool) -> float:
    """Return the longest time from the start of one dial to the start of the next, while a member is down.

    An empty or restored node may learn of its cluster by being dialed, so it listens for this long before it serves.
    On loopback a dial fails at once. Elsewhere it may first have to time out.
    """
    return LAST_RETRY_SECONDS + (0.0 if is_loopback else CONNECT_SECONDS)


class LinkOwner(ConnectionOwner, Protocol):
    """What a link needs of `peer_transport.PeerNetwork`, which documents these members."""

    rng: random.Random
    dormant_pause_s: float

    def may_back_off(self, node: NodeId) -> bool: ...
    def is_occupied(self, address: Address) -> bool: ...
    def disconnected(self, link: Link) -> None: ...
    def guest_left(self, link: Link) -> None: ...


class Link:
    """The state for one peer: both connections, its newest process, and the task that dials it.

    `incarnation` is the one that the membership lists, or 0 if unknown. `guest` is true for a non-member. Between a
    reader and a node that serves it, `outgoing` and `incoming` are one connection.
    """

    def __init__(
        self, network: LinkOwner, node: NodeId, address: Address, incarnation: Incarnation, guest: bool
    ) -> None:
        self.node = node
        self.address = address
        self.incarnation = incarnation
        self.guest = guest
        self.outgoing: Connection | None = None
        self.incoming: Connection | None = None
        self.hello: Hello | None = None
        self.connected = False
        self._network = network
        self._dial_now = asyncio.Event()
        self.dial_failure = ""
        self.waits_for_reader = False
        """Whether the peer is a reader, which is not dialed."""
        self.own_address: Address | None = None
        """The address at which a dial has reached this node itself."""
        self._logged_failures: deque[str] = deque(maxlen=REMEMBERED_FAILURES)
        self._created_s = time.monotonic()
        self._closed = False
        self._task = asyncio.get_running_loop().create_task(self._dial(), name=f"raftkv-dial-{node}")
        self._task.add_done_callback(_raise_failure)

    def objection(self, hello: Hello) -> str | None:
        """Return a reason to refuse the process that sent `hello`, or None."""
        current = self.hello
        if current is None or not (self.outgoing or self.incoming):
            return None
        if self.incarnation in (hello.incarnation, current.incarnation) and hello.incarnation != current.incarnation:
            if hello.incarnation == self.incarnation:
                return None  # the member replaces a node that merely has its name
            return f"the node {self.node} that is a member is connected; this one has another data directory"
        if hello.boot < current.boot:
            return f"a process of node {self.node} that was started later is connected"
        responds = (
            self.connected
            and self.incoming is not None
            and time.monotonic() - self.incoming.last_received_s < SILENCE_SECONDS
        )
        if hello.boot > current.boot and responds and hello.peer_address != current.peer_address == str(self.address):
            return (
                f"node {self.node} is connected from {current.peer_address}: "
                f"no copy of its data may take part from {hello.peer_address}"
            )
        return None

    def outgoing_opened(self, connection: Connection, hello: Hello) -> None:
        self._adopt_process(hello)
        self.outgoing = connection
        self.dial_failure = ""
        self._logged_failures.clear()
        self.own_address = None
        self._network.host.on_dialed(self.node)
        self._update_connected("")

    def incoming_opened(self, connection: Connection, hello: Hello) -> None:
        self._adopt_process(hello)
        before = self.incoming
        self.incoming = connection
        if before is not None:
            self._mark_disconnected("the other side dialed again")
            before.end("the other side dialed again")
        if self.outgoing is None:
            self._dial_now.set()
        self._update_connected("")

    def lost(self, connection: Connection) -> None:
        if self.outgoing is connection:
            self.outgoing = None
        elif self.incoming is not connection:
            return
        if self.incoming is connection:
            self.incoming = None
        self._update_connected(connection.reason)
        if self.waits_for_reader:
            self.wake()

    def wake(self) -> None:
        """End the pause between two dials."""
        self._dial_now.set()

    def occupies(self, address: Address) -> bool:
        """Return whether no other node can listen at `address` before this peer disconnects.

        A host name may move to another machine at any time.
        """
        if not self.connected or self.hello is None or self.address != address:
            return False
        try:
            ipaddress.ip_address(address.host)
        except ValueError:
            return False
        return self.hello.peer_address == str(address)

    def _adopt_process(self, hello: Hello) -> None:
        """Record `hello` as the peer's current process, and close the connections to any other."""
        current, self.hello = self.hello, hello
        if current is not None and (current.boot, current.incarnation) != (hello.boot, hello.incarnation):
            for connection in (self.outgoing, self.incoming):
                if connection is not None:
                    connection.end("another process of the node has connected")

    def _update_connected(self, reason: str) -> None:
        if self.outgoing is None or self.incoming is None or self.hello is None:
            self._mark_disconnected(reason)
        elif not self.connected:
            self.connected = True
            hello = self.hello
            self._network.events.info(
                "peer_connected", peer=self.node, address=str(self.address), incarnation=hello.incarnation
            )
            self._network.host.on_connected(self.node, hello)

    def _mark_disconnected(self, reason: str) -> None:
        if self.connected:
            self.connected = False
            self._network.events.info("peer_disconnected", peer=self.node, reason=reason)
            self._network.disconnected(self)

    @property
    def _other_address(self) -> Address:
        """The other address to try: the one that the peer advertises, in case it has moved."""
        advertised = advertised_address(self.hello) if self.incoming is not None and self.hello is not None else None
        return advertised or self.address

    async def _dial(self) -> None:
        """Redial the peer until `close` is called. A guest is dialed only while it is connected here."""
        pause = FIRST_RETRY_SECONDS
        address = self.address
        while not self._closed:
            if self.guest and self.incoming is None:
                self._network.guest_left(self)
                return
            self._dial_now.clear()
            if self.waits_for_reader or self._would_dial_itself:
                await self._dial_now.wait()
                address = self.address
                continue
            began_s = time.monotonic()
            connection = await self._use_connection(address)
            if connection.hello is not None:
                pause = FIRST_RETRY_SECONDS
            else:
                self._record_failure(address, connection.reason)
                address = self._other_address if address == self.address else self.address
            pause = min(pause, self._longest_pause_s(time.monotonic() - began_s))
            await wait_for_event(self._dial_now, pause * self._network.rng.uniform(0.5, 1.0))
            pause *= 2

    @property
    def _would_dial_itself(self) -> bool:
        """Whether the peer is listed at this node's own address. Any other host name may resolve differently later."""
        is_own = self.own_address == self.address and str(self.address) == self._network.info.peer_address
        return is_own and self.incoming is None

    def _longest_pause_s(self, dial_s: float) -> float:
        """Return the limit on the pause after a dial that took `dial_s`.

        An empty or restored node at a dormant peer's address must be dialed while it listens, or it serves as a second
        cluster. So the pause exceeds what `dial_interval_s` leaves only while no such node can start.
        """
        if not self._network.may_back_off(self.node) or self.incoming is not None:
            return LAST_RETRY_SECONDS
        if self._network.is_occupied(self.address):
            return OCCUPIED_RETRY_SECONDS
        spare_s = dial_interval_s(is_loopback=self.address.is_loopback) - LAST_RETRY_SECONDS - dial_s
        return max(LAST_RETRY_SECONDS, spare_s, self._network.dormant_pause_s)

    async def _use_connection(self, address: Address) -> Outgoing:
        """Dial `address`, and return the connection once it has ended."""
        connection = Outgoing(self._network, self)
        try:
            await self._connect(connection, address)
            if not self._closed:
                await connection.done.wait()
        finally:
            if not connection.ended and connection.transport is not None:
                connection.close()
        return connection

    async def _connect(self, connection: Outgoing, address: Address) -> None:
        await connection.connect(address)

    def _record_failure(self, address: Address, reason: str) -> None:
        """Log that the peer is unreachable, once for each reason until a dial succeeds. A reader needs only the voters.

        Reasons can alternate for ever: dials of a vanished machine either time out or find no route.
        """
        if self.waits_for_reader:
            return
        self.dial_failure, network = reason, self._network
        is_new = self.hello is None and time.monotonic() - self._created_s < QUIET_SECONDS
        is_expected = (is_new or network.info.is_reader) and not network.host.is_voter(self.node)
        is_expected = is_expected or network.host.may_be_gone(self.node)
        if reason not in self._logged_failures and not is_expected and address != self.own_address:
            self._logged_failures.append(reason)
            self._network.events.warning("peer_unreachable", peer=self.node, address=str(address), reason=reason)

    async def close(self) -> None:
        """Stop dialing and close both connections, waiting briefly for queued messages to leave."""
        outgoing = self.outgoing
        if outgoing is not None and outgoing is self.incoming:
            outgoing.close()
        elif self.incoming is not None:
            self.incoming.end("this node is stopping")
        # A library can swallow a cancellation, so set a flag as well.
        self._closed = True
        self._dial_now.set()
        self._task.cancel()
        await asyncio.wait([self._task])  # ignores the task's outcome
        if outgoing is not None:
            await wait_for_event(outgoing.gone, LINGER_SECONDS)
            if not outgoing.gone.is_set():
                outgoing.transport.abort()


def advertised_address(hello: Hello) -> Address | None:
    """Return the peer address that `hello` advertises, or None if it is invalid."""
    try:
        return Address.parse(hello.peer_address, what="a peer's address")
    except InvalidSettings:
        return None


def _raise_failure(task: asyncio.Task[None]) -> None:
    """Pass the exception of a failed task to the event loop's exception handler."""
    if not task.cancelled():
        error = task.exception()
        if error is not None:
            task.get_loop().call_exception_handler(
                {"message": f"task {task.get_name()} failed", "exception": error, "task": task}
            )
