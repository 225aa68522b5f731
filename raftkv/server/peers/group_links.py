"""The connections on which this node sends to the nodes of other groups. `PeerNetwork` accepts theirs.

A link goes to a peer port, with the cluster secret and TLS. It is dialed for its first message, and closed when idle.
A message is sent at most once: whatever is queued when a link fails is dropped. Queues are bounded, and relayed pub/sub
messages cannot delay the others.
"""

import asyncio
from collections.abc import Callable
from typing import Final

from raftkv.codec.frames import Stream
from raftkv.codec.group_messages import GroupMessage, Relay, encode_group_message
from raftkv.codec.handshake import KIND_GROUP_MESSAGE, Hello
from raftkv.errors import InvalidSettings
from raftkv.server.config.settings import Address
from raftkv.server.peers.peer_connection import MAX_PUBSUB_BACKLOG_BYTES, Dialed
from raftkv.server.peers.peer_transport import PeerNetwork
from raftkv.support.polling import wait_for_event

IDLE_SECONDS: Final = 60.0
REDIAL_SECONDS: Final = 0.05
"""How long messages to an address are dropped after its link has failed."""
MAX_RELAY_QUEUE_BYTES: Final = 8 << 20
"""Relayed messages are dropped while more than this is queued on their link."""
SMALL_RELAY_BYTES: Final = 64 << 10
"""Larger ones are also dropped while all links together hold more than `MAX_PUBSUB_BACKLOG_BYTES`."""


class _GroupLink(Dialed):
    dialed = ""
    is_group_link = True
    was_used = True

    def opened(self, hello: Hello) -> None:
        self.flush()


class GroupLinks:
    """The links of one node. `on_failed` gets the address of each link that broke or could not be opened."""

    def __init__(self, network: PeerNetwork, on_failed: Callable[[str], None]) -> None:
        self._network = network
        self._on_failed = on_failed
        self._links: dict[str, tuple[_GroupLink, asyncio.Task[None]]] = {}
        self._failures: dict[str, str] = {}
        self._closed = False

    def send(self, address: str, message: GroupMessage) -> bool:
        """Queue `message` for the node at the peer address `address`. Return False if it was definitely not sent."""
        if self._closed:
            return False
        loop = asyncio.get_running_loop()
        if address not in self._links:
            link = _GroupLink(self._network)
            self._links[address] = link, loop.create_task(self._run(address, link), name="raftkv-group-link")
        link = self._links[address][0]
        if link.ended or (isinstance(message, Relay) and self._is_congested(link, message)):
            return False
        link.was_used = True
        if link.hello is not None and not link.sender:
            loop.call_soon(link.flush)
        stream = Stream.BULK if isinstance(message, Relay) else Stream.CONTROL
        return link.sender.queue(KIND_GROUP_MESSAGE, stream, encode_group_message(message))

    def connected_addresses(self) -> dict[str, Address]:
        """Return the addresses of the open links, by a description of their nodes. Thread-safe."""
        return {
            f"{hello.node} at {address}": Address.parse(address, what="the address of a node in another group")
            for address, (link, _) in self._links.copy().items()
            if (hello := link.hello) is not None and not link.ended
        }

    def _is_congested(self, link: _GroupLink, relay: Relay) -> bool:
        return link.sender.queued_bytes > MAX_RELAY_QUEUE_BYTES or (
            len(relay.message) > SMALL_RELAY_BYTES
            and sum(one.sender.queued_bytes for one, _ in self._links.values()) > MAX_PUBSUB_BACKLOG_BYTES
        )

    async def _run(self, address: str, link: _GroupLink) -> None:
        try:
            await link.connect(Address.parse(address, what="the address of a node in another group"))
        except InvalidSettings as error:
            link.ended, link.reason = True, str(error)
        while not link.ended and (link.was_used or link.sender):
            link.was_used = False
            await wait_for_event(link.done, IDLE_SECONDS)
        if link.hello is not None:
            self._failures.pop(address, None)
        elif self._failures.get(address) != link.reason:
            self._failures[address] = link.reason
            self._network.events.warning("group_unreachable", address=address, reason=link.reason)
        if link.ended:
            await asyncio.tasks.sleep(REDIAL_SECONDS)
            self._on_failed(address)
        link.end("the link is idle")
        del self._links[address]

    async def close(self) -> None:
        """Close all links."""
        self._closed = True
        for link, task in self._links.values():
            task.cancel()
            if link.transport is not None:
                link.end("this node is stopping")
            link.ended = True
        await asyncio.gather(*(task for _, task in self._links.values()), return_exceptions=True)
