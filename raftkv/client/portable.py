"""`Portable`: a description of a client that can be pickled, and from which any process can open an equal client."""

import os
import random
import socket
import time
from collections.abc import Hashable
from copy import copy
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, Self

from msgspec import structs

from raftkv.client.aio import AsyncClient, AsyncPool
from raftkv.client.client import Client
from raftkv.client.options import View
from raftkv.client.pool import Pool
from raftkv.client.protocol import ClientProtocol
from raftkv.client.url import Settings, parse_url
from raftkv.net.unix import connect_unix
from raftkv.support import hooks


@dataclass(frozen=True)
class Portable:
    """The addresses, login and options of a client.

    Attributes:
        settings: The addresses, login, database and timeout.
        view: The read consistency, acknowledgement level and load balancing.
        shared_socket: The socket of a shared node, which takes the place of the addresses.
    """

    settings: Settings
    view: View
    shared_socket: Path | None = None

    @classmethod
    def of_url(cls, url: str, password: str | None = None, shared_socket: Path | None = None) -> Self:
        """Describe the client of `url`. Raises `InvalidSettings` if the URL is malformed."""
        settings = parse_url(url, password=password)
        return cls(settings, View(spread=settings.spread), shared_socket)

    @classmethod
    def of_client(cls, client: Client[Any] | AsyncClient[Any]) -> Portable:
        """Describe `client`. Raises `InvalidRequest` for the client of a node that other processes cannot reach."""
        describe = getattr(client, "portable", None)  # a client that does not connect to its addresses
        base: Portable = cls(client._pool.core.settings, client._view) if describe is None else describe()
        return replace(base, settings=structs.replace(base.settings, timeout_s=client._timeout_s), view=client._view)

    @property
    def identity(self) -> Hashable:
        """Equal for all descriptions whose clients can share their connections."""
        tls = self.settings.tls
        files = tls and (tls.ca, tls.cert, tls.key, tls.names)
        return structs.replace(self.settings, tls=None, spread=None), files, self.shared_socket

    def open(self, *, blocking: bool = True, max_connections: int | None = None) -> Any:
        """Return a new `Client`, or an `AsyncClient`, that returns bytes. The caller closes it."""
        kind: Any = Client if blocking else AsyncClient
        client = kind.__new__(kind)
        core = ClientProtocol(self.settings, time.monotonic, random.Random(), os.urandom)
        client._pool = (Pool if blocking else AsyncPool)(core, max_connections or self.settings.max_connections)
        client._timeout_s, client._view, client._decode = self.settings.timeout_s, self.view, False
        if self.shared_socket is not None:
            client.connect_by(self._connect)
            client.portable = lambda: self
        hooks.current.client_created(client)
        return client

    def view_of(self, client: Client[bytes] | AsyncClient[bytes]) -> Any:
        """Return a view of `client` with the options described here."""
        view = copy(client)
        view._view = self.view
        return view

    def _connect(self, *_: object) -> socket.socket:
        path = self.shared_socket or Path()
        try:
            return connect_unix(path)
        except OSError as error:
            raise ConnectionRefusedError(f"no process runs the shared node at {path}") from error
