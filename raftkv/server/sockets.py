"""What ports share about TCP: the options of sockets, where the system has them, and the addresses to listen at.

An option that a system lacks is left out: each only makes a failure noticed sooner or a queue shorter, and nothing relies on it.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import select
import socket
import sys
from collections.abc import Awaitable, Callable, Iterable, Iterator
from typing import Any, TypeVar

from raftkv.errors import CannotListen
from raftkv.net.addresses import await_addresses, enable_keepalive, is_numeric, resolved, set_option
from raftkv.server.settings import Address, flag

_LINUX_NOTSENT_LOWAT = 25  # from <linux/tcp.h>; Python's socket module has no name for it before 3.12

LOOKUP_SECONDS = 120.0
"""How long the lookup of an address to listen at may take."""

_Result = TypeVar("_Result")


async def resolve_own(addresses: Iterable[Address | None], stop: asyncio.Event) -> bool:
    """Look up the names in the addresses that a node will listen at, so that listening does not wait. False if `stop` is set first.

    A name that cannot be resolved is reported later, by `listen_at`.
    """
    names = {address.host for address in addresses if address is not None and not is_numeric(address.host)}
    if not names:
        return True
    lookups: asyncio.Future[Any] = asyncio.ensure_future(asyncio.gather(*map(resolved, names), return_exceptions=True))
    stopped: asyncio.Future[Any] = asyncio.ensure_future(stop.wait())
    try:
        await asyncio.wait([lookups, stopped], return_when=asyncio.FIRST_COMPLETED)
        return lookups.done()
    finally:
        lookups.cancel()
        stopped.cancel()
        await asyncio.gather(lookups, stopped, return_exceptions=True)


async def own_addresses(host: str) -> list[str]:
    """The addresses behind `host` at which this machine can listen; all of them if it can at none, and whoever listens hears why.

    localhost is often ::1 as well where IPv6 is switched off.
    """
    found = await await_addresses(host, LOOKUP_SECONDS)
    return [one for one in found if _is_own(one)] or found


def _is_own(host: str) -> bool:
    try:
        with socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET) as trial:
            trial.bind((host, 0))
    except OSError as error:
        return error.errno not in (errno.EADDRNOTAVAIL, errno.EAFNOSUPPORT)
    return True


async def listen_at(setting: str, address: Address, listen: Callable[[Address], Awaitable[object]]) -> None:
    """Have `listen` accept connections at `address`, which `setting` names.

    Raises:
        CannotListen: it cannot, with what to do.
    """
    try:
        await listen(address)
    except OSError as error:
        problem = f"cannot be used; choose an address of this machine ({error})"
        if error.errno == errno.EADDRINUSE:
            problem = "is in use: choose another, or stop what listens there"
        raise CannotListen(f"{flag(setting)} {address} {problem}") from error


async def check_free(setting: str, address: Address) -> None:
    """Look whether `address`, which `setting` names, is in use. What else may be wrong with it is found by who listens there.

    Raises:
        CannotListen: it is, with what to do.
    """

    async def bind(address: Address) -> None:
        for host in await await_addresses(address.host, LOOKUP_SECONDS):
            try:
                socket.create_server(
                    (host, address.port), family=socket.AF_INET6 if ":" in host else socket.AF_INET
                ).close()
            except OSError as error:
                if error.errno == errno.EADDRINUSE:
                    raise

    await listen_at(setting, address, bind)


def descriptors(server: asyncio.Server | None, connections: Iterable[asyncio.BaseTransport] = ()) -> list[int]:
    """The file descriptors of the ports of `server`, and of those of `connections` that are open."""
    found = [] if server is None else list(server.sockets)
    found += [one.get_extra_info("socket") for one in connections if not one.is_closing()]
    return [raw.fileno() for raw in found if raw is not None]


def ports_of(server: asyncio.Server) -> list[socket.socket]:
    """The ports of `server`, for `accept_all`; to be closed by the caller. None where the event loop waits in another way."""
    ports = (
        []
        if sys.platform == "win32"
        else [socket.fromfd(port.fileno(), port.family, port.type) for port in server.sockets]
    )
    for port in ports:
        port.setblocking(False)
    return ports


def accept_all(ports: Iterable[socket.socket], most: int) -> Iterator[socket.socket]:
    """The connections that wait at `ports`, at most `most` at each. uvloop accepts one in each iteration, and those of a busy node take
    long: a hundred clients who come together would wait for seconds."""
    for port in ports:
        with contextlib.suppress(OSError):  # nobody waits any more
            for _ in range(most):
                yield port.accept()[0]


def as_text(address: object) -> str:
    """The address of one end of a connection, as text."""
    if isinstance(address, tuple):
        return str(Address(address[0], address[1]))
    return str(address or "unknown")


def has_hung_up(transport: asyncio.BaseTransport) -> bool:
    """Whether the other side has ended the connection, or its end of it, as far as the system can say. Who reads notices it anyway."""
    raw = transport.get_extra_info("socket")
    if raw is None or transport.is_closing() or not hasattr(select, "poll"):
        return False
    poll = select.poll()
    poll.register(raw.fileno(), getattr(select, "POLLRDHUP", 0))
    return bool(poll.poll(0))


def _tcp_socket(transport: asyncio.BaseTransport) -> Any:
    raw = transport.get_extra_info("socket")
    return raw if raw is not None and raw.family in (socket.AF_INET, socket.AF_INET6) else None


def keep_alive(transport: asyncio.BaseTransport, idle_seconds: int) -> None:
    """Let TCP ask, after `idle_seconds` of silence and then a few times, whether the other machine is still there."""
    raw = _tcp_socket(transport)
    if raw is not None:
        enable_keepalive(raw, idle_seconds)


def send_promptly(transport: asyncio.BaseTransport, unsent_bytes: int, give_up_ms: int) -> None:
    """For a connection on which small messages must not wait behind large ones.

    Args:
        transport: a TCP connection.
        unsent_bytes: the system takes no more than about this many bytes that it cannot send yet; the rest can be overtaken.
        give_up_ms: what was sent and is not acknowledged for so long breaks the connection.
    """
    raw = _tcp_socket(transport)
    if raw is not None:
        set_option(raw, socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        lowat = _LINUX_NOTSENT_LOWAT if sys.platform == "linux" else getattr(socket, "TCP_NOTSENT_LOWAT", None)
        set_option(raw, socket.IPPROTO_TCP, lowat, unsent_bytes)
        set_option(raw, socket.IPPROTO_TCP, getattr(socket, "TCP_USER_TIMEOUT", None), give_up_ms)
