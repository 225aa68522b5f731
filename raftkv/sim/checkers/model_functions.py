"""The model of the one library that simulated clients load, call and flush (`sim.env.interpreter.LIBRARY`)."""

from collections.abc import Callable

from raftkv.kv.commands.functions import NO_FUNCTION, CallFunction, FlushLibraries, LoadLibraries
from raftkv.kv.replies import Reply
from raftkv.sim.env.interpreter import version_of

FunctionCommand = CallFunction | FlushLibraries | LoadLibraries


class LibraryModel:
    """The library on a server that never resets its variables. `put` sets a key, and `took_effect` records a reply."""

    def __init__(self, put: Callable[[bytes, bytes], None], took_effect: Callable[[bytes, Reply], None]) -> None:
        self._put = put
        self._took_effect = took_effect
        self.version: bytes | None = None
        self._last: bytes | None = None

    def apply(self, command: FunctionCommand) -> None:
        """Apply a committed command."""
        if isinstance(command, FlushLibraries):
            self.version = None
        elif isinstance(command, LoadLibraries):
            self.version, self._last = version_of(command.source or b""), None
            self._took_effect(self.version, b"simulated")
        elif self.version is None:
            self._took_effect(command.arguments[0], NO_FUNCTION)
        else:
            [tag] = command.arguments
            self._put(command.keys[0], tag)
            self._took_effect(tag, [self.version, self._last])
            self._last = tag


def is_after_reset(reply: Reply, modelled: Reply) -> bool:
    """Return whether `reply` is what the `modelled` call returns from a new instance of the library."""
    return isinstance(modelled, list) and reply == [modelled[0], None]
