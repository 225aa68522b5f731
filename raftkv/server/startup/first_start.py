"""Lets a founder's first wait for an existing cluster (`founding`) pass while the server's modules are imported.

Meanwhile the kernel queues the connections to the peer port. If none arrives in the whole wait, no member can have
dialed. After any connection or error, the server listens and reports as usual. This module must stay quick to import.
"""

from __future__ import annotations

import copy
import socket
import sys
import threading
import time
from collections.abc import Callable
from contextlib import ExitStack, suppress
from importlib import import_module

from raftkv.errors import StorageError
from raftkv.events import event_logger
from raftkv.net.loopback import HOST
from raftkv.server.settings import NodeSettings
from raftkv.storage.disk import LOCK_PATH, OsDisk

_SHORTEST_WAIT_SECONDS = 0.001


def import_while_listening(settings: NodeSettings, server: str, *others: str) -> NodeSettings:
    """Import the named modules during a founder's wait, if that is safe. Return the settings to start with."""
    # Another thread may fork meanwhile, and its child would keep the port and the directory's lock.
    if server in sys.modules or threading.active_count() > 1:
        return settings
    return listen_while(lambda: [import_module(name) for name in (server, *others)], settings)


def listen_while(load: Callable[[], object], settings: NodeSettings) -> NodeSettings:
    """Call `load` while listening, if this is a founder's first start on loopback. Return the settings to start with."""
    is_founder = settings.cluster == {settings.name: settings.peer} and settings.join is None
    if not is_founder or settings.peer.host != HOST or not settings.peer.port or settings.injected.new_peer_address:
        return settings
    with suppress(OSError, StorageError), ExitStack() as stack:
        if settings.data_dir is not None:
            disk = OsDisk(settings.data_dir)
            if disk.list(""):
                return settings
            # Another process with the same directory must find that in use, not the port.
            stack.callback(disk.lock(LOCK_PATH).release)
        return _listen(load, settings)
    return settings


def _listen(load: Callable[[], object], settings: NodeSettings) -> NodeSettings:
    try:
        listener = socket.create_server((HOST, settings.peer.port))
    except OSError:
        if not settings.default_ports:
            raise
        from raftkv.server.startup.default_ports import on_free_ports

        # Move now: a node that started at the same moment will release the port briefly before it serves.
        return _as_undialed(on_free_ports(settings, event_logger().bind(node=settings.name)))
    with listener:
        began_s = time.monotonic()
        load()
        from raftkv.server.startup.founding import listen_seconds

        listener.settimeout(max(began_s + listen_seconds(settings) - time.monotonic(), _SHORTEST_WAIT_SECONDS))
        try:
            listener.accept()[0].close()
        except TimeoutError:
            return _as_undialed(settings)
    return settings


def _as_undialed(settings: NodeSettings) -> NodeSettings:
    # `dataclasses.replace` would create a second `tls`, which a reload through the original would not reach.
    undialed = copy.copy(settings)
    object.__setattr__(undialed, "undialed", True)
    return undialed
