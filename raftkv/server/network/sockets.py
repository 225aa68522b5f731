"""TCP helpers that the client, peer and admin ports share: binding, accepting and socket options.

An option that the system lacks is skipped. The options only detect failures sooner or shorten queues, so correctness
does not depend on them.
"""

import asyncio
import contextlib
import errno
import select
import socket
import sys
from collections.abc import Awaitable, Callable, Iterable, Iterator
from typing import Any

from raftkv.errors import CannotListen
from raftkv.net.addresses import await_addresses, enable_keepalive, is_numeric, listen_hosts, resolved, set_option
from raftkv.server.config.settings import Address, flag

_LINUX_NOTSENT_LOWAT = 25  # from <linux/tcp.h>; a Python that was built with old headers lacks it

LOOKUP_SECONDS = 120.0
"""The timeout for resolving an address to listen at."""


def is_from_another_machine(transport: asyncio.BaseTransport) -> bool:
    """Return whether an accepted connection has crossed a network. A local one has the address that it has dialed."""
    ours, theirs = transport.get_extra_info("sockname"), transport.get_extra_info("peername")
    if not isinstance(ours, tuple) or Address(*ours[:2]).is_loopback:  # a Unix socket has no tuple
        return False
    return not theirs or not (theirs[0] == ours[0] or Address(*theirs[:2]).is_loopback)


async def resolve_own(addresses: Iterable[Address | None], stop: asyncio.Event) -> bool:
    """Resolve the host names that a node will listen at, so that listening does not wait. False if `stop` is set first.

    A name that cannot be resolved is reported later, by `listen_at`.
    """
    hosts = {host for address in addresses if address is not None for host in listen_hosts(address.host)}
    names = {host for host in hosts if not is_numeric(host)}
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
    """Return the addresses of `host` that this machine can bind.

    For example, localhost often includes ::1 even where IPv6 is disabled. If none can be bound, all are returned, so
    that the caller's bind reports the error.
    """
    found = [address for one in listen_hosts(host) for address in await await_addresses(one, LOOKUP_SECONDS)]
    return [one for one in found if _is_own(one)] or found


def _is_own(host: str) -> bool:
    try:
        with socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET) as trial:
            trial.bind((host, 0))
    except OSError as error:
        return error.errno not in (errno.EADDRNOTAVAIL, errno.EAFNOSUPPORT)
    return True


async def listen_at(setting: str, address: Address, listen: Callable[[Address], Awaitable[object]]) -> None:
    """Call `listen` with `address`, which is the value of `setting`.

    Raises:
        CannotListen: listening failed. The message names the setting and the remedy.
    """
    try:
        await listen(address)
    except OSError as error:
        problem = f"cannot be used; choose an address of this machine ({error})"
        if error.errno == errno.EADDRINUSE:
            problem = "is in use: choose another, or stop what listens there"
        raise CannotListen(f"{flag(setting)} {address} {problem}") from error


async def check_free(setting: str, address: Address, *, is_strict: bool = False) -> None:
    """Check that `address`, the value of `setting`, is not in use. Unless `is_strict`, `listen_at` reports the rest.

    Raises:
        CannotListen: the check has failed.
    """

    async def bind(address: Address) -> None:
        for host in await own_addresses(address.host):
            try:
                socket.create_server(
                    (host, address.port), family=socket.AF_INET6 if ":" in host else socket.AF_INET
                ).close()
            except OSError as error:
                if is_strict or error.errno == errno.EADDRINUSE:
                    raise

    await listen_at(setting, address, bind)


def descriptors(server: asyncio.Server | None, connections: Iterable[asyncio.BaseTransport] = ()) -> list[int]:
    """Return the file descriptors of the listening sockets of `server` and of the open `connections`."""
    found = [] if server is None else list(server.sockets)
    found += [one.get_extra_info("socket") for one in connections if not one.is_closing()]
    return [raw.fileno() for raw in found if raw is not None]


def ports_of(server: asyncio.Server) -> list[socket.socket]:
    """Duplicate the listening sockets for `accept_all`, except on Windows. The caller closes them."""
    ports = (
        []
        if sys.platform == "win32"
        else [socket.fromfd(port.fileno(), port.family, port.type) for port in server.sockets]
    )
    for port in ports:
        port.setblocking(False)
    return ports


def accept_all(ports: Iterable[socket.socket], limit: int) -> Iterator[socket.socket]:
    """Accept and yield the pending connections at `ports`, at most `limit` from each.

    uvloop accepts only one per pass of the event loop. On a busy node, 100 clients that connect at once would wait for
    seconds.
    """
    for port in ports:
        with contextlib.suppress(OSError):  # no connection is pending
            for _ in range(limit):
                yield port.accept()[0]


def as_text(address: object) -> str:
    """Format a socket address."""
    if isinstance(address, tuple):
        return str(Address(address[0], address[1]))
    return str(address or "unknown")


def has_hung_up(transport: asyncio.BaseTransport) -> bool:
    """Return whether the other side has closed or half-closed the connection, without reading. False if unknown."""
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
    """Enable TCP keepalive probes after `idle_seconds` of silence."""
    raw = _tcp_socket(transport)
    if raw is not None:
        enable_keepalive(raw, idle_seconds)


def limit_unsent_bytes(transport: asyncio.BaseTransport, unsent_bytes: int, give_up_ms: int) -> None:
    """Configure a connection on which small messages must not queue behind large ones.

    Args:
        transport: a TCP connection.
        unsent_bytes: the approximate limit on unsent bytes in the kernel. Data that is held back can be overtaken.
        give_up_ms: close the connection if sent data stays unacknowledged for this long.
    """
    raw = _tcp_socket(transport)
    if raw is not None:
        set_option(raw, socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        lowat = _LINUX_NOTSENT_LOWAT if sys.platform == "linux" else getattr(socket, "TCP_NOTSENT_LOWAT", None)
        set_option(raw, socket.IPPROTO_TCP, lowat, unsent_bytes)
        set_option(raw, socket.IPPROTO_TCP, getattr(socket, "TCP_USER_TIMEOUT", None), give_up_ms)
