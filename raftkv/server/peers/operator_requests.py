"""Dispatches an operator's requests on the peer port (`codec.operator_requests`) to the parts of the node."""

from collections.abc import Awaitable, Callable
from typing import Any, TypeVar

from raftkv import __version__
from raftkv.codec.operator_requests import Failed, Reply, Request, decode_operator_message
from raftkv.errors import InvalidRequest, ProtocolError, RaftkvError, Unavailable

_Request = TypeVar("_Request", bound=Request)


class OperatorRequests:
    """The requests that the node `name` serves in its present phase."""

    def __init__(self, name: str) -> None:
        self._name = name
        self._handlers: dict[type, tuple[Callable[[Any], Awaitable[Reply]], bool]] = {}

    def register(
        self, kind: type[_Request], handler: Callable[[_Request], Awaitable[Reply]], *, needs_secret: bool = True
    ) -> None:
        """Serve requests of `kind`. `handler` runs on the event loop, and is cancelled if the connection ends.

        Without `needs_secret`, a node that has no secret serves anyone whom it would let join.
        """
        self._handlers[kind] = handler, needs_secret

    async def answer(self, data: bytes, *, has_secret: bool) -> Reply:
        """Return the reply to the request in `data`. `has_secret` says that its sender has proved the cluster secret."""
        try:
            request = decode_operator_message(data)
        except ProtocolError as error:
            advice = f"{self._name} runs release {__version__}; use the raftkv command of that release"
            return Failed(ProtocolError.__name__, f"{advice} ({error})")
        try:
            if type(request) not in self._handlers:
                raise Unavailable(f"{self._name} cannot serve this request in its present state")
            handler, needs_secret = self._handlers[type(request)]
            if needs_secret and not has_secret:
                raise InvalidRequest(
                    f"{self._name} serves this request only to a holder of the cluster secret; give secret_file to the "
                    "nodes and to this command"
                )
            return await handler(request)
        except RaftkvError as error:
            return Failed(type(error).__name__, str(error))
