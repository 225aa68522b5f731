"""The interface through which libraries use an embedded node, without importing it."""

from collections.abc import Callable, Hashable
from functools import cached_property
from typing import Any

from raftkv.client.aio import AsyncClient
from raftkv.client.client import Client
from raftkv.client.portable import Portable


class EmbeddedNode:
    """The base class of `raftkv.Node`, which documents the properties."""

    @property
    def name(self) -> str:
        """The node's name."""
        raise NotImplementedError

    @property
    def state(self) -> Any:
        """Direct read access to the node's local state."""
        raise NotImplementedError

    def portable(self) -> Portable:
        """Describe a client through which another process reaches the node."""
        raise NotImplementedError

    def when_started(self, callback: Callable[[], object]) -> None:
        """Call `callback` once: now if the node is running, and otherwise when it is next started."""
        raise NotImplementedError

    @property
    def running(self) -> bool:
        """Whether the node has been started and not closed."""
        raise NotImplementedError

    @property
    def client(self) -> Client[bytes]:
        """The node's blocking client."""
        raise NotImplementedError

    @property
    def async_client(self) -> AsyncClient[bytes]:
        """The node's client for the running event loop."""
        raise NotImplementedError

    @cached_property
    def _dict_tables(self) -> dict[Hashable, dict[str, Any]]:
        """By name and types, how this node's dicts have last reached their cache, so that a new one need not ask."""
        return {}

    def _overrides_interface(self) -> bool:
        """Return whether a program's subclass overrides a member of this interface, which nothing may then bypass."""
        return False

    def _for_own_threads(self) -> EmbeddedNode:
        return self


def for_own_threads[Source](source: Source) -> Source | EmbeddedNode:
    """Return what raftkv's background work uses in place of `source`, so that it keeps no node from stopping."""
    return source._for_own_threads() if isinstance(source, EmbeddedNode) else source
