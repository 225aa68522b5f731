"""Faults that use up a running node's resources: its file descriptors, and the memory for its replies."""

import socket
import sys
from collections.abc import Callable
from contextlib import ExitStack, suppress

from raftkv.client.replies import encode_request
from raftkv.server.config.settings import Address
from raftkv_cli.devcluster.processes import NodeProcess

PAUSED_READERS = 12
_KEY = b"chaos:paused-readers"
_REQUESTS = encode_request([b"SET", _KEY, bytes(16 << 10)]) + encode_request([b"MGET", *[_KEY] * 1_000])
"""A reply of 16 MiB from little data. Together, the readers ask for three times the default reply budget."""


def descriptor_problem() -> str | None:
    """Return why this machine cannot take away a process's descriptors, or None."""
    return None if sys.platform == "linux" else "it needs Linux"


def take_descriptors(process: NodeProcess) -> Callable[[], None]:
    """Leave `process` its open descriptors, and no new one. Return a function that undoes this."""
    if sys.platform != "linux":
        raise OSError(descriptor_problem())
    import resource

    soft, hard = resource.prlimit(process.pid, resource.RLIMIT_NOFILE)
    resource.prlimit(process.pid, resource.RLIMIT_NOFILE, (3, hard))

    def give_back() -> None:
        if process.exit_code is None:
            with suppress(ProcessLookupError):
                resource.prlimit(process.pid, resource.RLIMIT_NOFILE, (soft, hard))

    return give_back


def pause_readers(address: str) -> Callable[[], None]:
    """Have clients ask for long replies and read none. Return a function that disconnects them. Raises `OSError`."""
    target = Address.parse(address, what="the node's address")
    with ExitStack() as readers:
        for _ in range(PAUSED_READERS):
            readers.enter_context(socket.create_connection((target.host, target.port), 1.0)).sendall(_REQUESTS)
        return readers.pop_all().close
