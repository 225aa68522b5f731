"""The interface through which libraries use an embedded node, without importing it."""

from __future__ import annotations

from raftkv.client.aio import AsyncClient
from raftkv.client.client import Client


class EmbeddedNode:
    """The base class of `raftkv.Node`, which documents the properties."""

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
