"""The event loop that sends a phase's requests: connections, redirects and timeouts.

Each client has a connection to each leader. It sends a batch of requests, and takes the next when all of them have
ended. A request waits for a leader and a connection until its timeout. It is sent again only after a redirect, so no
write is applied twice. Every request ends in exactly one call of `Phase.succeed` or `Phase.fail`.
"""

import select
import selectors
import time
from collections import deque
from concurrent.futures import Future, ThreadPoolExecutor
from typing import Final

import hiredis

from raftkv.client.url import Address
from raftkv.support.text.terminal import printable
from raftkv_bench.cluster_load.nodes import code, connect
from raftkv_bench.cluster_load.phases import Phase, Request
from raftkv_bench.cluster_load.routing import SILENT_S, Node, Routing
from raftkv_bench.connection import Connection
from raftkv_bench.polling import BenchmarkFailed
from raftkv_bench.resp import encode

TICK_S: Final = 0.01
"""The interval between checks of the routes and timeouts. A client pauses until the next one after an error."""
SLOW_S: Final = 0.1
"""A reply that takes longer makes the routing look for a new leader."""
FORMER_LEADER_S: Final = 1.0
"""How long a former leader that still answers questions may take for its last replies."""
RECONNECT_S: Final = 0.05
OPENING_THREADS: Final = 8
REFUSALS: Final = frozenset({
    "BUSY", "CLUSTERDOWN", "LOADING", "MASTERDOWN", "MISCONF", "NOAUTH", "NOPERM", "NOREPLICAS", "OOM",
    "OVERLOADED", "READONLY", "TRYAGAIN",
})  # fmt: skip
"""The errors after which a write is known to have had no effect."""
_ASKING: Final = Request(0, 0, encode(b"ASKING"), 0.0, None)
"""Precedes a request that follows an ASK redirect. It belongs to no phase."""


class NoConnections(BenchmarkFailed):
    """The clients cannot each have a connection."""


class _Client:
    """A client's connections, and the state of its batch."""

    def __init__(self) -> None:
        self.links: dict[Node, _Link] = {}
        self.waiting = 0
        self.has_failed = False


class _Link:
    """An open connection of `client` to `node`, and the requests that wait for its replies."""

    def __init__(self, client: _Client, node: Node, connection: Connection) -> None:
        self.client, self.node, self.connection = client, node, connection
        self.requests: deque[Request] = deque()
        self.active_at = 0.0
        self.is_blocked = False
        self.asking_error = ""


class Clients:
    """`count` clients. Call `close` at the end.

    Attributes:
        idle_s: The time that the loop has spent waiting for the servers.
    """

    def __init__(self, routing: Routing, count: int) -> None:
        self.idle_s = 0.0
        self._routing = routing
        self._timeout_s = routing.settings.timeout_s
        self._clients = [_Client() for _ in range(count)]
        self._selector = selectors.DefaultSelector()
        self._openers: dict[Node, ThreadPoolExecutor] = {}
        self._opening: dict[tuple[_Client, Node], Future[Connection]] = {}
        self._failures: dict[Node, tuple[float, str]] = {}
        """When and why a connection to each node last failed to open."""
        self._ready: deque[_Client] = deque()
        self._pausing: list[_Client] = []
        self._unsent: list[tuple[_Client, Request]] = []
        self._phase: Phase

    def close(self) -> None:
        """Close all connections."""
        for opener in self._openers.values():
            opener.shutdown(wait=False, cancel_futures=True)
        for future in self._opening.values():
            future.add_done_callback(_discard)
        for link in self._links():
            link.connection.socket.close()
        self._selector.close()

    def open(self, nodes: set[Node]) -> None:
        """Connect every client to each of `nodes`.

        Raises:
            NoConnections: A connection failed.
        """
        for node in nodes:
            for client in self._clients:
                self._start_opening(client, node, 0.0)
        while self._opening:
            time.sleep(0.002)
            self._finish_opening(0.0)
            for node, (_, why) in self._failures.items():
                raise NoConnections(f"cannot open {len(self._clients):,} connections to {node.address}: {why}")

    def run(self, phase: Phase) -> None:
        """Send the requests of `phase` until it has no more and all have ended, or until it is aborted."""
        self._phase = phase
        clients = self._clients[: phase.clients]
        for client in clients:
            client.waiting = 0
        ready = self._ready = deque(clients)
        self._pausing, next_tick = [], 0.0
        try:
            while not phase.is_aborted:
                now = time.perf_counter()
                if now >= next_tick:
                    self._tick(now)
                    next_tick = now + TICK_S
                while ready and (batch := phase.take(now := time.perf_counter())):
                    client = ready.popleft()
                    client.waiting, client.has_failed = len(batch), False
                    self._send(client, batch, now)
                if len(ready) == len(clients) and phase.is_exhausted:
                    return
                self._wait(min(next_tick, phase.next_due) if ready else next_tick)
        finally:
            self._abandon()

    def _wait(self, until: float) -> None:
        """Wait for the sockets, and process what they have."""
        if not (events := self._selector.select(0)):
            began = time.perf_counter()
            timeout_s = until - began
            if timeout_s > 0 and until == self._phase.next_due:
                # epoll rounds a timeout up to milliseconds, which would count as latency. select does not.
                select.select([self._selector], [], [], timeout_s)
                timeout_s = 0
            events = self._selector.select(timeout_s)
            self.idle_s += time.perf_counter() - began
        for key, mask in events:
            link = key.data
            if mask & selectors.EVENT_READ:
                self._receive(link)
            if mask & selectors.EVENT_WRITE and link.requests:
                self._flush(link, time.perf_counter())

    def _send(self, client: _Client, batch: list[Request], now: float) -> None:
        targets, used = self._routing.targets, []
        for request in batch:
            node = targets[request.slot] if request.importer is None else self._routing.use(request.importer)
            if node is None or (link := client.links.get(node)) is None:
                self._unsent.append((client, request))
                if node is not None:
                    self._start_opening(client, node, now)
                continue
            if request.importer is not None:
                link.requests.append(_ASKING)
                link.connection.unsent += _ASKING.data
            link.requests.append(request)
            link.connection.unsent += request.data
            if link not in used:
                used.append(link)
        for link in used:
            self._flush(link, now)

    def _flush(self, link: _Link, now: float) -> None:
        connection = link.connection
        try:
            connection.send()
        except OSError as error:
            self._drop(link, f"connection lost: {error}")
            return
        link.active_at = now
        if link.is_blocked != bool(connection.unsent):
            link.is_blocked = not link.is_blocked
            events = selectors.EVENT_READ | (selectors.EVENT_WRITE if link.is_blocked else 0)
            self._selector.modify(connection.socket, events, link)

    def _receive(self, link: _Link) -> None:
        try:
            replies = link.connection.replies()
        except OSError as error:
            self._drop(link, f"connection lost: {error}")
            return
        if len(replies) > len(link.requests):
            self._drop(link, "connection lost: the server sent a reply without a request")
            return
        now = link.active_at = time.perf_counter()
        client = link.client
        for reply in replies:
            request = link.requests.popleft()
            if request is _ASKING:
                link.asking_error = str(reply) if isinstance(reply, hiredis.ReplyError) else ""
            elif not isinstance(reply, hiredis.ReplyError):
                self._phase.succeed(request, reply, now)
                self._end(client)
            elif code(reply) not in ("MOVED", "ASK"):
                self._fail(client, request, str(reply), code(reply) in REFUSALS)
            elif request.importer is not None and link.asking_error:
                self._fail(client, request, link.asking_error, True)
            else:
                self._redirect(link, request, reply)

    def _redirect(self, link: _Link, request: Request, reply: hiredis.ReplyError) -> None:
        """Send `request` again at the next tick. MOVED changes the slot's route, and ASK only that of this request."""
        request.redirect, request.importer = str(reply), None
        self._unsent.append((link.client, request))
        named = request.redirect.rpartition(" ")[2]
        host, _, port = named.rpartition(":")
        if port.isdecimal() and len(port) <= 5 and 0 < int(port) < 65536:
            address = Address(printable(host.strip("[]")) or link.node.address.host, int(port))  # no host: the same one
            if code(reply) == "ASK":
                request.importer = address
            else:
                self._routing.redirect(request.slot, address)

    def _end(self, client: _Client) -> None:
        client.waiting -= 1
        if not client.waiting:
            (self._pausing if client.has_failed else self._ready).append(client)

    def _fail(self, client: _Client, request: Request, reason: str, is_definite: bool) -> None:
        self._phase.fail(request, reason, is_definite)
        client.has_failed = True
        self._end(client)

    def _drop(self, link: _Link, reason: str) -> None:
        """Close a connection. The outcome of its requests is unknown."""
        self._selector.unregister(link.connection.socket)
        link.connection.socket.close()
        del link.client.links[link.node]
        while link.requests:
            if (request := link.requests.popleft()) is not _ASKING:
                self._fail(link.client, request, reason, False)

    def _abandon(self) -> None:
        for link in self._links():
            if link.requests:
                self._drop(link, "interrupted")
        for client, request in self._unsent:
            self._fail(client, request, "interrupted", True)
        self._unsent = []

    def _links(self) -> list[_Link]:
        return [link for client in self._clients for link in client.links.values()]

    def _tick(self, now: float) -> None:
        if self._unsent or self._pausing:
            self._routing.hurry(now)
        self._ready += self._pausing
        self._pausing.clear()
        self._routing.refresh(now)
        self._finish_opening(now)
        self._check_links(now)
        self._send_again(now)
        self._phase.tick(now)

    def _check_links(self, now: float) -> None:
        for link in self._links():
            silent_s = now - link.active_at if link.requests else 0.0
            if silent_s > SLOW_S:
                self._routing.hurry(now)
            if silent_s > self._timeout_s:
                self._drop(link, f"timeout: no reply within {self._timeout_s:g} s")
            elif link.node not in self._routing.in_use:
                limit_s = SILENT_S if link.node.is_silent(now) else FORMER_LEADER_S
                if not link.requests or silent_s > limit_s:
                    self._drop(link, "timeout: no reply from the former leader")

    def _send_again(self, now: float) -> None:
        unsent, self._unsent = self._unsent, []
        batches: dict[_Client, list[Request]] = {}
        for client, request in unsent:
            node = self._routing.targets[request.slot]
            if now - request.began > self._timeout_s or (node is None and not self._phase.waits_for_leader):
                failure = self._failures.get(node) if node else None
                reason = request.redirect or f"unavailable: {failure[1] if failure else 'no leader can be reached'}"
                self._fail(client, request, reason, True)
            else:
                batches.setdefault(client, []).append(request)
        for client, batch in batches.items():
            self._send(client, batch, now)

    def _start_opening(self, client: _Client, node: Node, now: float) -> None:
        failure = self._failures.get(node)
        if (client, node) in self._opening or (failure and now - failure[0] < RECONNECT_S):
            return
        if node not in self._openers:  # one for each node, because a frozen node blocks its threads
            self._openers[node] = ThreadPoolExecutor(OPENING_THREADS, f"connect {node.address}")
        settings, has_map = self._routing.settings, node.view is not None and node.view.has_map
        self._opening[client, node] = self._openers[node].submit(connect, node.address, settings, settings.db, has_map)

    def _finish_opening(self, now: float) -> None:
        for (client, node), future in list(self._opening.items()):
            if not future.done():
                continue
            del self._opening[client, node]
            try:
                connection = future.result()
            except OSError as error:
                self._failures[node] = (now, str(error))
                continue
            connection.socket.setblocking(False)
            link = client.links[node] = _Link(client, node, connection)
            self._selector.register(connection.socket, selectors.EVENT_READ, link)


def _discard(future: Future[Connection]) -> None:
    if not future.cancelled() and future.exception() is None:
        future.result().socket.close()
