"""Sources: the embedded node, client or URL through which an object reaches its cluster.

Every replicated object, machine, coordination class, task application and file system has a `Resolver`, which turns its
source into a client. Invariants:

- Objects that were given the same URL share one client, which is closed when the last of them is gone.
- A resolver can be pickled. The copy reaches the same cluster, as the same user, with the same options of the client.
"""

import asyncio
import os
import weakref
from collections import deque
from collections.abc import Hashable
from dataclasses import replace
from typing import Any, Final

from raftkv.client.aio import AsyncClient
from raftkv.client.channel import is_closed, pool_of
from raftkv.client.client import Client
from raftkv.client.embedded import EmbeddedNode, for_own_threads
from raftkv.client.loop_end import at_loop_end
from raftkv.client.portable import Portable
from raftkv.client.protocol import CLOSED
from raftkv.client.url import parse_url
from raftkv.errors import InvalidSettings, Unavailable
from raftkv.support import hooks

type Source = EmbeddedNode | Client[bytes] | Client[str] | str
"""What a blocking object accepts."""
type AsyncSource = EmbeddedNode | AsyncClient[bytes] | AsyncClient[str] | str
"""What an asyncio object accepts."""


class _SharedClient:
    """Owns a client. It closes the client when it is collected, or at the end of its event loop."""

    def __init__(self, client: Client[bytes] | AsyncClient[bytes]) -> None:
        self.client = client
        if isinstance(client, Client):
            weakref.finalize(self, client.close).atexit = False
        else:
            self._closer = at_loop_end(client.close)


_shared: Final[weakref.WeakValueDictionary[Hashable, _SharedClient]] = weakref.WeakValueDictionary()
_recently_unpickled: Final[deque[_SharedClient]] = deque(maxlen=8)
"""Keeps clients open between the jobs of a process pool, each of which unpickles its own copy of an object."""


class Resolver:
    """Turns a source into a client.

    Args:
        source: An embedded node, a client, a URL, or the resolver of another object.
        owner: The name of the user's class, for error messages.
        blocking: Whether the owner needs a blocking client instead of one for asyncio.

    Raises:
        InvalidSettings: `source` is none of those, or is a client of the other kind.
    """

    is_of_node = False
    """Whether the source is an embedded node, or was one before it was pickled."""

    def __init__(self, source: object, owner: str, *, blocking: bool = True) -> None:
        self.source: Any = source.source if isinstance(source, Resolver) else source
        self.node = self.source if isinstance(self.source, EmbeddedNode) else None
        """The source, if it is an embedded node."""
        self.is_of_node = source.is_of_node if isinstance(source, Resolver) else self.node is not None
        self._blocking = blocking
        self._is_client = isinstance(self.source, Client if blocking else AsyncClient)
        self._opened: tuple[object, _SharedClient, Any] | None = None
        """The event loop for which a client was opened, its owner, and the view of it that this resolver uses."""
        if isinstance(self.source, str):
            check_url(self.source, owner, blocking=blocking)
        elif isinstance(self.source, os.PathLike):
            raise InvalidSettings(_needs_a_node(owner, blocking))
        elif self.node is None and not self._is_client and not isinstance(self.source, Portable):
            raise InvalidSettings(_wrong_source(owner, type(self.source).__name__, blocking))

    def client(self) -> Any:
        """Return the source's client. A restarted node has a new one, and a stopped node raises `Unavailable`."""
        if self._is_client:
            return self.source
        if self.node is not None:
            return self.node.client if self._blocking else self.node.async_client
        loop, opened = self._loop(), self._opened
        if opened is None or opened[0] is not loop:
            portable = portable_of(self.source)
            key = portable.identity, loop
            shared = _shared.get(key) or _shared.setdefault(key, _SharedClient(portable.open(blocking=self._blocking)))
            if self._blocking and portable is self.source and shared not in _recently_unpickled:
                _recently_unpickled.append(shared)
            opened = self._opened = loop, shared, portable.view_of(shared.client)
        return opened[2]

    def _loop(self) -> asyncio.AbstractEventLoop | None:
        return None if self._blocking else asyncio.get_running_loop()

    @property
    def closed(self) -> bool:
        """Whether the source can never serve again. A stopped node may be started again."""
        return self.node is None and is_closed(self.client())

    def check(self) -> None:
        """Raise `Unavailable` if the client is closed or the node is stopped, which is no outage to wait out."""
        if is_closed(self.client()):
            raise Unavailable(CLOSED)

    @property
    def identity(self) -> Hashable:
        """Equal for all resolvers that use the same connections."""
        return for_own_threads(self.node) or pool_of(self.client()), self._loop()

    def __getstate__(self) -> dict[str, Any]:
        source = self.source if isinstance(self.source, str) else portable_of(self.source)
        source = hooks.current.redirected(source) or source
        return vars(self) | {"source": source, "node": None, "_is_client": False, "_opened": None}


def check_url(text: str, owner: str, *, blocking: bool = True) -> None:
    """Raise `InvalidSettings` unless `text` is a valid URL. The message allows for a path, as `shelve.open` takes."""
    try:
        parse_url(text)
    except InvalidSettings:
        if "://" in text:
            raise
        raise InvalidSettings(_needs_a_node(owner, blocking)) from None


def portable_of(source: Source | AsyncSource | Portable) -> Portable:
    """Return what stands for `source` in another process.

    Raises:
        InvalidRequest: `source` is a node that other processes cannot reach, or the client of such a node.
    """
    if isinstance(source, Portable):
        return source
    if isinstance(source, str):
        return Portable.of_url(source)
    if isinstance(source, EmbeddedNode):
        portable = source.portable()
        return replace(portable, view=replace(portable.view, reads="local"))
    return Portable.of_client(source)


def _needs_a_node(owner: str, blocking: bool) -> str:
    """Return the message for a path, or for an address without a scheme. It quotes neither: that may be a password."""
    return (
        f"{owner} needs a raftkv.Node, a client, or a URL with a scheme, such as raftkv://host:7001. "
        "To keep the data in a directory, open a node there:\n"
        f'    {"with" if blocking else "async with"} raftkv.Node("data") as node:\n'
        f"        {'Machine.replicated' if owner == 'Machine' else owner}(node, ...)"
    )


def _wrong_source(owner: str, found: str, blocking: bool) -> str:
    if blocking:
        advice = f"; with asyncio, use raftkv.aio.{owner}" if found.startswith("Async") and owner != "Machine" else ""
        return f"{owner} needs a client from raftkv.connect, a raftkv.Node or a URL, not a {found}{advice}"
    return (
        f"raftkv.aio.{owner} needs a client from raftkv.connect_async, a raftkv.Node or a URL, not a {found}; "
        f"without asyncio, use raftkv.{owner}"
    )
