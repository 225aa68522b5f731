"""How the backup's threads reach the node's event loop."""

from collections.abc import Callable
from concurrent.futures import Future
from contextlib import suppress
from typing import Final

from raftkv.errors import InvalidRequest, RaftkvError, Refused, Unavailable
from raftkv.server.runtime.runtime import EventLoopRuntime

_POLL_S: Final = 0.1


class LoopBridge:
    """All methods are thread-safe. Nothing is called once the node has halted."""

    def __init__(self, runtime: EventLoopRuntime) -> None:
        self._runtime = runtime
        self._is_closed = False

    def close(self) -> None:
        """End the threads that use this bridge, as a halt of the node would."""
        self._is_closed = True

    def is_stopping(self) -> bool:
        """Return whether the node has halted, or the bridge is closed."""
        return self._runtime.halted or self._is_closed

    def call_soon(self, call: Callable[[], None]) -> None:
        """Have `call` made on the event loop, without waiting for it."""
        self._runtime.call_from_thread(call)

    def stop_node(self, error: RaftkvError) -> None:
        """Have the node fail with `error`."""
        self._runtime.call_from_thread(self._runtime.fail, error)

    def on_loop[Result](self, call: Callable[[], Result]) -> Result:
        """Return the result of `call`, made on the event loop. Only a refusal is raised here; a failure of the store
        stops the node, as in any other read."""
        future: Future[Result] = Future()

        def run() -> None:
            if self._is_closed:  # the caller may have left, and would not release what the call takes
                return
            try:
                future.set_result(call())
            except (Refused, InvalidRequest) as error:
                future.set_exception(error)

        self.call_soon(run)
        while not self.is_stopping():
            with suppress(TimeoutError):
                return future.result(_POLL_S)
        raise Unavailable("the node is stopping")
