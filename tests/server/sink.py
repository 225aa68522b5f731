"""What stands for the router in tests of the client port."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from raftkv.kv.replies import Reply
from raftkv.router.interfaces import SingleRequest
from raftkv.server.client_listener import ClientServer
from tests.server.journal import Journal


class Sink:
    """Stands for the router: notes what is asked, and answers at once, later, or never.

    `answer` makes the reply to a request; None says that it is answered only when the test calls `release`.
    """

    def __init__(self, answer: Callable[[list[bytes]], Reply] | None = lambda request: request[-1]) -> None:
        self.server: ClientServer
        self.journal = Journal()
        self.waiting: dict[int, list[list[bytes]]] = {}
        self.full_ones: set[int] = set()
        self.much_to_do = False
        self.popping = False
        self._answer = answer

    def busy(self) -> bool:
        return self.much_to_do

    def open(self, connection_id: int, address: str) -> None:
        self.waiting[connection_id] = []
        self.journal.add(("open", connection_id))
        assert address.startswith(("127.0.0.1:", "unknown"))

    def sheds(self, connection_id: int, name: bytes, size: int, now_ms: int) -> bool:
        return name == b"UNWANTED"

    def submit(self, connection_id: int, requests: list[list[bytes]], now_ms: int) -> None:
        assert now_ms == 42
        self.journal.add(("submit", connection_id, len(requests)))
        self.waiting[connection_id] += requests
        if self._answer is not None:
            self.release(connection_id, len(requests), self._answer)

    def submit_each(self, asked: Sequence[SingleRequest], now_ms: int) -> None:
        for connection_id, request in asked:
            self.submit(connection_id, [request], now_ms)

    def ended(self, connection_id: int) -> None:
        self.journal.add(("ended", connection_id))

    def output_full(self, connection_id: int) -> None:
        self.full_ones.add(connection_id)

    def output_drained(self, connection_id: int) -> None:
        self.full_ones.remove(connection_id)

    def must_deliver(self, connection_id: int) -> bool:
        return self.popping

    def closed(self, connection_id: int) -> None:
        self.journal.add(("closed", connection_id))

    def release(
        self, connection_id: int, count: int, answer: Callable[[list[bytes]], Reply], close: bool = False
    ) -> None:
        waiting = self.waiting[connection_id]
        taken, waiting[:count] = waiting[:count], []
        self.server.reply(connection_id, [answer(request) for request in taken], 2, close)

    @property
    def asked(self) -> int:
        return sum(event[2] for event in self.journal.events if event[0] == "submit")
