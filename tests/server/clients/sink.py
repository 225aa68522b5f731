"""A stand-in for the router in tests of the client port."""

from collections.abc import Callable, Sequence

from raftkv.kv.replies import Reply
from raftkv.node.router.connection import Connection
from raftkv.node.router.interfaces import RouterSettings, SingleRequest
from raftkv.node.router.overload.control import OverloadControl
from raftkv.node.router.overload.departures import ClientSocket
from raftkv.node.router.overload.reply_budget import ReplyBudget
from raftkv.node.router.overload.reply_window import ReplyWindow
from raftkv.node.router.transaction_state import ClientTransaction, TransactionTotals
from raftkv.server.clients.client_listener import ClientServer
from tests.server.journal import Journal


class Sink:
    """Records the submitted requests and answers them on demand. It uses the router's real backpressure accounting.

    `answer` computes the reply to a request at once. With None, requests wait until the test calls `release`.
    """

    def __init__(self, answer: Callable[[list[bytes]], Reply] | None = lambda request: request[-1]) -> None:
        self.server: ClientServer
        self.journal = Journal()
        self.connections: dict[int, Connection] = {}
        self.waiting: dict[int, list[list[bytes]]] = {}
        self.reply_budget = ReplyBudget(16 << 20)
        self.saturated = False
        self.popping = False
        self.held: set[int] = set()
        self._answer = answer
        self.configure(RouterSettings())

    def configure(self, settings: RouterSettings) -> None:
        self.overload = OverloadControl(settings, self.connections, (), lambda _: False, lambda _: None)
        self.departures = self.overload.departures

    def busy(self) -> bool:
        return self.saturated

    def open(self, connection_id: int, address: str, socket: ClientSocket) -> Connection:
        self.departures.opened(connection_id, socket)
        self.waiting[connection_id] = []
        self.journal.add(("open", connection_id))
        assert address.startswith(("127.0.0.1:", "in-process:0"))
        transaction = ClientTransaction(TransactionTotals())
        self.connections[connection_id] = Connection(connection_id, address, [], [], transaction, ReplyWindow(1))
        return self.connections[connection_id]

    def request_allowance(self, connection_id: int) -> int:
        return self.overload.request_allowance(self.connections[connection_id])

    def has_backlog(self) -> bool:
        return self.overload.has_backlog()

    def held_back(self, connection_id: int, now_ms: int) -> None:
        self.held.add(connection_id)

    def sheds(self, connection_id: int, name: bytes, size: int, now_ms: int, *, must_wait: bool) -> bool:
        return name == b"UNWANTED"

    def submit(self, connection_id: int, requests: list[list[bytes]], now_ms: int) -> None:
        assert now_ms == 42
        self.journal.add(("submit", connection_id, len(requests)))
        self.waiting[connection_id] += requests
        sizes = [sum(map(len, request)) for request in requests]
        self.overload.charge(self.connections[connection_id], sizes, sum(sizes))
        if self._answer is not None:
            self.release(connection_id, len(requests), self._answer)

    def submit_each(self, requests: Sequence[SingleRequest], now_ms: int) -> None:
        for connection_id, request in requests:
            self.submit(connection_id, [request], now_ms)

    def ended(self, connection_id: int) -> None:
        self.journal.add(("ended", connection_id))

    def output_full(self, connection_id: int) -> None:
        self.connections[connection_id].output_full = True

    def output_drained(self, connection_id: int) -> None:
        assert self.connections[connection_id].output_full
        self.connections[connection_id].output_full = False

    def must_deliver(self, connection_id: int) -> bool:
        return self.popping

    def closed(self, connection_id: int) -> None:
        self.overload.forget(self.connections[connection_id])
        self.connections[connection_id].close()
        self.journal.add(("closed", connection_id))

    def release(
        self, connection_id: int, count: int, answer: Callable[[list[bytes]], Reply], close: bool = False
    ) -> None:
        """Answer the connection's oldest `count` requests."""
        waiting, connection = self.waiting[connection_id], self.connections[connection_id]
        taken, waiting[:count] = waiting[:count], []
        if connection.closed:
            return
        for request in taken:
            connection.reply(answer(request))
        replies, size = connection.deliverable()
        self.overload.release(len(replies), size)
        self.server.reply(connection_id, replies, 2, close)

    @property
    def full_ones(self) -> set[int]:
        """The connections whose output is full."""
        return {number for number, connection in self.connections.items() if connection.output_full}

    @property
    def asked(self) -> int:
        """The number of requests submitted so far."""
        return sum(event[2] for event in self.journal.events if event[0] == "submit")
