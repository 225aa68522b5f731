"""The peer transport: TCP connections between the nodes of a cluster.

Every node dials every other, and sends only on the connection that it dialed. The exception is a *reader*, which may be
behind a firewall: its peers send on the connection that it dialed. Guarantees:

- No message is delivered before the handshake has authenticated the peer. A Raft message is delivered only if it names
  that peer and its incarnation as the sender.
- The host's `on_connected` and `on_disconnected` alternate for each node, starting with `on_connected`. A node is
  connected while both directions are open to the same process. Messages sent before `on_connected`, in either
  direction, may be lost. Later ones are not, while the connection lasts.
- Messages to one node on one stream arrive in order and without gaps until the connection breaks. The control stream
  overtakes the bulk stream.
- A newer process of a node replaces an older one, from which nothing more is delivered. An older process is refused
  while a newer one is connected. A newer one is refused too if it has another address and the connected process is
  still responding, because it must then be running on a copy of the data.
- Any node that authenticates may connect, member or not. The core decides which of its messages count, and may learn
  the newest membership from them. A non-member is a *guest*: it is dialed only while it is connected here.
- A node whose data comes from a second cluster with the same settings is refused (`codec.origin`).
- Send queues are bounded. When one is full, `send` returns False and queues nothing. The connection stays open, because
  the peer would take a close for a crash, and a slow node would then cause an election.

`send` does not guarantee delivery: queued messages are lost when the connection breaks. Messages queued between two
calls of `flush` leave in one write. The cluster secret authenticates the peers (`codec.handshake`), and encrypts the
messages (`peer_encryption`). With certificates, both sides first present one, and the handshake is encrypted too.
"""

import asyncio
import random
import secrets
from collections.abc import Callable, Mapping, Sequence, Set
from types import MappingProxyType
from typing import Final

from msgspec import structs

from raftkv.codec.handshake import (
    NONCE_BYTES,
    PROTOCOL_VERSION,
    Handshake,
    Hello,
)
from raftkv.codec.meeting import OTHER_CREATION, Action, Remedy, Side, explain, meet
from raftkv.codec.origin import Origin
from raftkv.codec.peer_messages import PeerMessage
from raftkv.kv.versions import MACHINE_VERSION
from raftkv.raft.types import Incarnation, NodeId
from raftkv.server.config.settings import Address
from raftkv.server.encryption.tls import NodeTls
from raftkv.server.network.sockets import as_text, descriptors, own_addresses
from raftkv.server.network.tls_port import TlsPort
from raftkv.server.peers.operator_requests import OperatorRequests
from raftkv.server.peers.peer_connection import (
    Connection,
    Incoming,
    NodeInfo,
)
from raftkv.server.peers.peer_host import PeerHost
from raftkv.server.peers.peer_link import DORMANT_RETRY_SECONDS, Link, advertised_address
from raftkv.server.peers.unrelated_peers import UnrelatedPeers
from raftkv.server.runtime.rlimit import max_other_connections
from raftkv.support.events import EventLogger, event_logger

MAX_UNAUTHENTICATED = 64
"""The limit on unauthenticated connections. Another one closes the oldest."""
MAX_GUESTS = 64
"""The limit on connected non-members: nodes that are joining, were removed, or know a newer membership."""
RECURRING_SECONDS = 60.0
"""A refusal is logged again only after it has not occurred for this long."""
MAX_LOGGED_REFUSALS = 1024

ConnectionWrapper = Callable[[Incoming], asyncio.Protocol]
NO_INCARNATIONS: Final[Mapping[NodeId, Incarnation]] = MappingProxyType({})


class PeerNetwork:
    """The connections of one node to all its peers. Use it only on the event loop's thread.

    Args:
        info: this node's fields in a handshake.
        secret: the cluster secret; empty if the settings allow running without one.
        host: the node, which answers the handshake's questions and gets the events.
        flush_soon: requests a call of `flush`. By default it is called in the event loop's next pass.
        greet: wraps each accepted connection in a protocol that sees its bytes first, so that the port can be shared.
            The wrapper must pass peer traffic on.
        tls: the node's TLS configuration, if it has one.
        other_secrets: returns the secrets that are as good as `secret` at present.
        needs_proof: refuse the peers that share only the empty secret.
        operator: serves an operator's requests. By default none is served.
        logs_refusals: False for a host that refuses every peer.
        rng: the source of the redial jitter.
        logger: defaults to the process's logger.
    """

    def __init__(
        self,
        info: NodeInfo,
        secret: bytes,
        host: PeerHost,
        *,
        flush_soon: Callable[[], None] | None = None,
        greet: ConnectionWrapper | None = None,
        tls: NodeTls | None = None,
        other_secrets: Callable[[], Sequence[bytes]] = tuple,
        needs_proof: bool = False,
        operator: OperatorRequests | None = None,
        logs_refusals: bool = True,
        rng: random.Random | None = None,
        logger: EventLogger | None = None,
    ) -> None:
        self.info = info
        self.tls = tls
        self.tls_port: TlsPort | None = None
        self.host = host
        self.operator = operator or OperatorRequests(info.node)
        self.has_secret = bool(secret)
        self.rng = rng or random.Random()
        self.events: EventLogger = logger or event_logger()
        self.unrelated = UnrelatedPeers(self.events)
        self.from_groups: dict[Incoming, None] = {}
        self.plain: dict[Connection, Hello] = {}
        """The open connections that are not encrypted, including those of other groups, with their peers."""
        self._is_closed = False
        self._logs_refusals = logs_refusals
        self._seldom: Set[NodeId] = frozenset()
        self.dormant_pause_s = 0.0
        """The pause between two dials of a dormant member that need not be found in time; otherwise 0."""
        self._logged_refusals: dict[str, float] = {}
        """When each last occurred."""
        self._ignored_epoch = 0
        """The restored epoch that this node has met while it had a leader. A later election does not change that."""
        self.refusals = 0
        """The number of connections refused by either side."""
        self.unsent = 0
        """The number of messages for which `send` returned False."""
        self._secret = secret
        self._other_secrets = other_secrets
        self._needs_proof = needs_proof
        self._links: dict[NodeId, Link] = {}
        self._unauthenticated: dict[Incoming, None] = {}
        self._server: asyncio.Server | None = None
        self._unflushed: dict[Connection, None] = {}
        self._flush_soon = flush_soon or self._flush_next
        self._greet = greet or (lambda connection: connection)
        self._last_warning = float("-inf")
        self.messages_dropped = 0
        """The number of pub/sub messages dropped because a send queue was too long."""
        self._last_drop = float("-inf")

    # The interface for the node.

    @property
    def is_listening(self) -> bool:
        """Whether the peer port has been opened."""
        return self._server is not None

    async def listen(self, address: Address) -> Address:
        """Accept peers at `address`, and return the bound address. Port 0 picks a free port.

        Raises:
            OSError: the address cannot be used.
        """

        def protocol() -> asyncio.Protocol:
            return self._greet(Incoming(self))

        if self.tls is not None:
            refusal = self.handshake(None).refuse("it requires TLS; give --tls-cert, --tls-key and --tls-ca")
            self.tls_port = TlsPort(self.tls, "peer", protocol, mutual=True, refusal=refusal, logger=self.events)
        self._server = await asyncio.get_running_loop().create_server(
            protocol if self.tls_port is None else self.tls_port.accept, await own_addresses(address.host), address.port
        )
        bound = self._server.sockets[0].getsockname()
        return Address(bound[0], bound[1])

    def set_peers(
        self, peers: Mapping[NodeId, Address], incarnations: Mapping[NodeId, Incarnation] = NO_INCARNATIONS
    ) -> None:
        """Keep connections to the members `peers`, whose `incarnations` are given where known. This node is ignored.

        A former member becomes a guest, because it may still lead until its removal is committed.
        """
        for node, link in self._links.items():
            link.guest = node not in peers
            if link.address != peers.get(node):
                link.wake()
        for node, address in sorted(peers.items()):
            if node == self.info.node:
                continue
            incarnation = incarnations.get(node, 0)
            current = self._links.get(node)
            if current is None:
                self._links[node] = Link(self, node, address, incarnation, guest=False)
            else:
                current.address, current.incarnation = address, incarnation

    def seek(self, node: NodeId, address: Address) -> None:
        """Dial `node` at `address`, which the known membership does not list, until the next `set_peers`."""
        link = self._links.get(node)
        if link is not None and not link.connected:
            link.address = address
            link.wake()
        elif link is None and node != self.info.node:
            self._links[node] = Link(self, node, address, 0, guest=False)

    def dial_seldom(self, nodes: Set[NodeId], never_create: bool = False) -> None:
        """Dial `nodes` seldom, and rarely if they `never_create` a cluster. Former ones are dialed at once."""
        self.dormant_pause_s = DORMANT_RETRY_SECONDS * len(nodes) * never_create
        for node in (self._seldom - nodes) & self._links.keys():
            self._links[node].wake()
        self._seldom = nodes

    def send(self, node: NodeId, value: PeerMessage) -> bool:
        """Queue `value` for `node`. Return False if it was definitely not sent: no connection, or a full queue."""
        link = self._links.get(node)
        connection = link.outgoing if link is not None else None
        if connection is None or connection.ended or not connection.queue(node, value):
            self.unsent += 1
            return False
        if not connection.paused:
            if not self._unflushed:
                self._flush_soon()
            self._unflushed[connection] = None
        return True

    def flush(self) -> None:
        """Write the queued messages, with one write for each peer."""
        unflushed, self._unflushed = self._unflushed, {}
        for connection in unflushed:
            connection.flush()

    def _flush_next(self) -> None:
        asyncio.get_running_loop().call_soon(self.flush)

    def dial_failure(self, node: NodeId) -> str:
        """Return why the last attempt to connect to `node` failed; empty if it did not."""
        link = self._links.get(node)
        return "" if link is None else link.dial_failure

    def connected(self, node: NodeId) -> Hello | None:
        """Return the `Hello` of the connected process of `node`, or None."""
        link = self._links.get(node)
        return link.hello if link is not None and link.connected else None

    def connected_addresses(self) -> dict[NodeId, Address]:
        """Return the addresses of the connected peers. Thread-safe."""
        return {node: link.address for node, link in self._links.copy().items() if link.connected}

    def unrelated_peers(self) -> dict[NodeId, str]:
        """Return the peers that are being refused because their data comes from a second cluster, with the reason."""
        return {node: reason for node, reason in self.unrelated.recent().items() if not self.connected(node)}

    def side(self) -> Side:
        """Return what `codec.meeting` needs to know of this node."""
        return self.handshake(None).own.side

    def disconnect_if_unfit(self, node: NodeId, unique_id: bytes = b"") -> None:
        """Disconnect `node` if its handshake would fail now. Its next handshake reports why.

        The cluster's machine version may have risen since, and a node that was empty may have received data.
        `unique_id` is the unique id that `node` has reported meanwhile.
        """
        link = self._links.get(node)
        if link is None or link.hello is None:
            return
        origin = Origin(unique_id or link.hello.origin.unique_id, link.hello.origin.incarnations)
        if reason := self.host.objection(node, link.hello.machine_version) or self._origin_objection(
            link.hello, origin
        ):
            for connection in (link.outgoing, link.incoming):
                if connection is not None:
                    connection.end(reason)

    def queued_bytes(self, node: NodeId) -> int:
        """Return the number of bytes queued for `node`."""
        link = self._links.get(node)
        return link.outgoing.sender.queued_bytes if link is not None and link.outgoing is not None else 0

    async def close(self) -> None:
        """Close all connections, without calling `on_disconnected`."""
        self._is_closed = True
        if self._server is not None:
            self._server.close()
        if self.tls_port is not None:
            self.tls_port.close()
        for connection in (*self._unauthenticated, *self.from_groups):
            connection.end("this node is stopping")
        links = list(self._links.values())
        self._links.clear()
        await asyncio.gather(*(link.close() for link in links))

    def descriptors(self) -> list[int]:
        """Return the file descriptors of the port and of all connections."""
        linked = {
            one for link in tuple(self._links.values()) for one in (link.outgoing, link.incoming) if one is not None
        }
        found = descriptors(
            self._server, [one.transport for one in (*linked, *tuple(self._unauthenticated), *tuple(self.from_groups))]
        )
        return found if self.tls_port is None else found + self.tls_port.descriptors()

    # The interface for connections and links.

    def handshake(self, dialed: NodeId | None) -> Handshake:
        """Create a handshake with a fresh nonce."""
        info, host = self.info, self.host
        own = Hello(
            PROTOCOL_VERSION,
            info.cluster_id,
            info.node,
            info.incarnation,
            info.boot,
            info.group,
            info.client_address,
            info.peer_address,
            secrets.token_bytes(NONCE_BYTES),
            cluster_name=info.cluster_name,
            epoch=info.epoch,
            first_cluster_id=info.first_cluster_id or info.cluster_id,
            machine_version=MACHINE_VERSION,
            origin=host.origin(),
            entries=host.entries(),
            sentinel_address=info.sentinel_address,
            has_leader=host.has_leader(),
            spares_leader=info.spares_leader,
            restore_phase=host.restore_phase(),
            is_sharded=host.is_sharded(),
            is_ephemeral=info.is_ephemeral,
            is_reader=info.is_reader,
            serves_readers=not info.is_reader,
        )
        return Handshake(
            own,
            self._secret,
            dialed,
            self.objection,
            host.on_foreign,
            other_secrets=self._other_secrets(),
            needs_proof=self._needs_proof,
            veto=host.veto,
            refer=host.refer,
        )

    def group_handshake(self) -> Handshake:
        """Create the handshake of a link to another group. It says nothing about this group's identity."""
        info, nonce = self.info, secrets.token_bytes(NONCE_BYTES)
        own = Hello(PROTOCOL_VERSION, b"", info.node, 0, 0, 0, info.client_address, info.peer_address, nonce)
        own = structs.replace(own, machine_version=MACHINE_VERSION, is_group_link=True)
        others = self._other_secrets()
        return Handshake(own, self._secret, "", lambda hello: None, other_secrets=others, needs_proof=self._needs_proof)

    def objection(self, hello: Hello) -> str | None:
        """Return a reason to refuse the process that sent `hello`, or None."""
        if (unrelated := self._origin_objection(hello, hello.origin)) is not None:
            return unrelated
        if (too_old := self.host.objection(hello.node, hello.machine_version)) is not None:
            return too_old
        link = self._links.get(hello.node)
        if link is not None:
            # A node of another cluster answers a dial without a cluster id, and refuses it after the proof. An empty
            # initial member needs that proof, even while a connection from its vanished predecessor has not timed out.
            is_foreign_answer = hello.is_inquiry and bool(hello.to)
            return None if is_foreign_answer else link.objection(hello)
        if hello.is_inquiry:
            return None
        if advertised_address(hello) is None:
            return f"node {hello.node} advertises {hello.peer_address!r}, which is not an address"
        if sum(one.guest for one in self._links.values()) >= MAX_GUESTS:
            return f"node {hello.node} is not a member, and {MAX_GUESTS} other non-members are connected"
        return None

    def _origin_objection(self, hello: Hello, origin: Origin) -> str | None:
        """Return a reason to refuse a peer with this node's cluster id, whose data now has `origin`, or None."""
        # Each health report leads here, so only a refusal collects all the facts.
        cluster_id = self.info.cluster_id
        own = Side(self.info.node, cluster_id, origin=self.host.origin())
        decision = meet(own, Side(hello.node, cluster_id, origin=origin))
        if decision.action is Action.GO_ON:
            return None
        peer = hello.side if origin == hello.origin else structs.replace(hello.side, origin=origin, entries=None)
        reason = explain(self.side(), peer, decision.remedy)
        if hello.node in self._links:
            self.unrelated.note(hello.node, reason)
        return reason

    def link(self, hello: Hello) -> Link | None:
        """Return the link to the sender of `hello`, creating a guest link if needed. None if its address is invalid."""
        link, address = self._links.get(hello.node), advertised_address(hello)
        if link is None and address is not None:
            link = self._links[hello.node] = Link(self, hello.node, address, 0, guest=True)
        return link

    def dial_back(self, hello: Hello) -> None:
        """Dial the node that has dialed this reader. It may be new, or have moved."""
        if (address := advertised_address(hello)) is not None:
            self.seek(hello.node, address)

    def may_back_off(self, node: NodeId) -> bool:
        """Return whether `node` may be dialed seldom. One of another cluster is reported only while it is met."""
        return node in self._seldom and node not in self.unrelated.recent()

    def is_occupied(self, address: Address) -> bool:
        """Return whether a connected peer listens at `address`."""
        return any(link.occupies(address) for link in self._links.values())

    def disconnected(self, link: Link) -> None:
        """Report to the host that a peer is no longer connected, and dial the other members at its address at once."""
        if self._is_closed:
            return
        for other in self._links.values():
            if other is not link and other.address == link.address:
                other.wake()
        self.host.on_disconnected(link.node)

    def guest_left(self, link: Link) -> None:
        """Remove the link of a guest that has disconnected."""
        if self._links.get(link.node) is link:
            del self._links[link.node]

    def refused(self, connection: Connection, reason: str) -> None:
        """Count a connection that either side refused, and log an incoming one. The dialer logs its own."""
        self.refusals += 1
        if connection.dialed and OTHER_CREATION in reason:
            self.unrelated.note(connection.dialed, reason)
        if connection.dialed is None and self._logs_refusals:
            address = as_text(connection.transport.get_extra_info("peername"))
            if self._is_new_refusal(f"{address.rpartition(':')[0]} {reason}"):
                self.events.warning("peer_refused", address=address, reason=reason, refusals=self.refusals)

    def misdirected(self, connection: Connection, hello: Hello) -> None:
        """Like `refused`, for a dial that was meant for another member. One warning stands for all its dialers."""
        name, link = hello.to, self._links.get(hello.to)
        if link is not None and (hello.node, hello.boot) == (self.info.node, self.info.boot):
            link.own_address = link.address
        self.refusals += 1
        reason = (
            f"node {name} was dialed, but this is node {self.info.node}: is an address wrong? If {name} had this "
            f"address and is gone for good, run: raftkv member remove {name}"
        )
        if not self.host.may_be_gone(name) and self._is_new_refusal(reason):
            address = as_text(connection.transport.get_extra_info("peername"))
            self.events.warning("peer_refused", address=address, reason=reason, refusals=self.refusals)

    def _is_new_refusal(self, key: str) -> bool:
        """Return whether to log a refusal: at most one a second, and none that keeps recurring."""
        now, logged = asyncio.get_running_loop().time(), self._logged_refusals
        if now - logged.get(key, float("-inf")) < RECURRING_SECONDS:
            logged[key] = now
            return False
        if now - self._last_warning < 1.0:
            return False
        if len(logged) >= MAX_LOGGED_REFUSALS:
            del logged[min(logged, key=logged.__getitem__)]
        self._last_warning = logged[key] = now
        return True

    def met_other_epoch(self, hello: Hello) -> None:
        """Handle an authenticated node that belongs to another epoch of this cluster."""
        if hello.spares_leader and hello.epoch == self._ignored_epoch:
            return
        own = self.side()
        action, remedy = meet(own, hello.side)
        if action is Action.JOIN:
            self.host.on_successor(hello)
        elif action is Action.STOP:
            self.host.on_superseded(explain(own, hello.side, remedy))
        elif remedy is Remedy.STOP_ONE:
            self._ignored_epoch = hello.epoch
            self.events.error("restore_ignored", peer=hello.node, reason=explain(own, hello.side, remedy))

    def message_dropped(self, node: NodeId) -> None:
        """Count a pub/sub message that was dropped for `node`, and log at most one a second."""
        self.messages_dropped += 1
        now = asyncio.get_running_loop().time()
        if now - self._last_drop >= 1.0:
            self._last_drop = now
            self.events.warning(
                "message_dropped", peer=node, queued_bytes=self.queued_bytes(node), dropped=self.messages_dropped
            )

    def handshake_started(self, connection: Incoming) -> None:
        self._unauthenticated[connection] = None
        if len(self._unauthenticated) > max_other_connections(MAX_UNAUTHENTICATED):
            next(iter(self._unauthenticated)).end("too many unauthenticated connections")

    def handshake_ended(self, connection: Incoming) -> None:
        self._unauthenticated.pop(connection, None)
