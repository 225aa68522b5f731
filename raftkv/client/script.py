"""The callables that `register_script` returns. They send a script's SHA1, and its source only if the cluster lacks it.

A NOSCRIPT error from inside the script must not cause a second run. The node's own error is recognized by its text.
"""

from collections.abc import Callable, Iterable
from typing import Any

from raftkv.client.command import Key, Value, encode, listed
from raftkv.errors import ReplyError


class Script:
    """A Lua script of a `Client`. Call it with ``keys`` and ``args``."""

    def __init__(self, execute: Callable[..., Any], source: Key) -> None:
        import hashlib  # it loads OpenSSL, which would slow the start of every client

        self._execute = execute
        self.source = encode(source)
        self.sha = hashlib.sha1(self.source, usedforsecurity=False).hexdigest()

    def __call__(self, keys: Key | Iterable[Key] = (), args: Key | Iterable[Value] = ()) -> Any:
        """Run the script and return its result."""
        arguments = _arguments(keys, args)
        try:
            return self._execute("EVALSHA", self.sha, *arguments)
        except ReplyError as error:
            if not _is_missing(error):
                raise
        return self._execute("EVAL", self.source, *arguments)


class AsyncScript(Script):
    """A Lua script of an `AsyncClient`. Call it with ``keys`` and ``args``, and await the result."""

    async def __call__(self, keys: Key | Iterable[Key] = (), args: Key | Iterable[Value] = ()) -> Any:
        """Run the script and return its result."""
        arguments = _arguments(keys, args)
        try:
            return await self._execute("EVALSHA", self.sha, *arguments)
        except ReplyError as error:
            if not _is_missing(error):
                raise
        return await self._execute("EVAL", self.source, *arguments)


def _arguments(keys: Key | Iterable[Key], args: Key | Iterable[Value]) -> list[Value]:
    names = listed(keys)
    return [len(names), *names, *listed(args)]


def _is_missing(error: ReplyError) -> bool:
    return error.code == "NOSCRIPT" and "No matching script" in str(error)
