"""Resolves host names, connects to the first address that answers, and detects dead peers with TCP keepalive."""

from __future__ import annotations

import asyncio
import contextlib
import ipaddress
import socket
import time
from collections.abc import Awaitable, Callable
from typing import Any, TypeVar

from raftkv.net.resolver import RESOLVER
from raftkv.net.resolver import numeric_host as numeric_host

_KEEP_IDLE = getattr(socket, "TCP_KEEPIDLE", getattr(socket, "TCP_KEEPALIVE", None))

_Result = TypeVar("_Result")


def is_name(host: str) -> bool:
    """Return whether `host` can be looked up. An empty or overlong label would make a lookup raise `UnicodeError`."""
    try:
        host.encode("idna")
    except UnicodeError:
        return False
    return True


def is_numeric(host: str) -> bool:
    """Return whether `host` is an IP address, which needs no lookup."""
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return False
    return True


async def resolved(host: str) -> list[str]:
    """Return the numeric addresses of `host`, however long the lookup takes. Safe to cancel.

    Raises:
        OSError: the name is unknown.
    """
    if is_numeric(host):
        return [str(ipaddress.ip_address(host))]
    lookup = RESOLVER.look_up(host)
    await lookup.wait()
    return lookup.result()


def _last_known(host: str, error: OSError) -> list[str]:
    """Return the last known addresses of `host` after a lookup failed or timed out with `error`. Raise if there are
    none."""
    known = RESOLVER.last_known(host)
    if known:
        return known
    if isinstance(error, TimeoutError):
        raise TimeoutError(f"the lookup of the name {host} has not finished yet") from None
    raise error


def addresses_of(host: str, seconds: float) -> list[str]:
    """Return the current addresses of `host`, or the last known ones if the lookup is slow. Blocks at most `seconds`.

    Raises:
        OSError: no address is known. A running lookup continues, and a later call gets its result.
    """
    if is_numeric(host) and "%" not in host:  # an IPv6 zone name still needs a lookup
        return [host]
    patience_s = RESOLVER.patience_s(host, seconds)
    lookup = RESOLVER.look_up(host)
    try:
        return lookup.result() if lookup.done.wait(patience_s) else _last_known(host, TimeoutError())
    except socket.gaierror as error:
        return _last_known(host, error)


async def await_addresses(host: str, seconds: float) -> list[str]:
    """`addresses_of` for asyncio."""
    try:
        async with asyncio.timeout(RESOLVER.patience_s(host, seconds)):
            return await resolved(host)
    except (TimeoutError, socket.gaierror) as error:
        return _last_known(host, error)


def connect(host: str, port: int, seconds: float) -> socket.socket:
    """Connect to the first address of `host` that accepts. This is the blocking form of `reach`.

    Raises:
        OSError: no address accepts a connection. The error is that of the last one.
    """
    end_s = time.monotonic() + seconds
    addresses = addresses_of(host, seconds)
    error: OSError = TimeoutError("timed out") if addresses else OSError(f"{host} has no address")
    for number, address in enumerate(addresses):
        left_s = end_s - time.monotonic()
        if left_s <= 0:
            break
        try:
            return socket.create_connection((address, port), timeout=left_s / (len(addresses) - number))
        except OSError as failed:
            error = failed
    raise error


async def reach(host: str, port: int, seconds: float, dial: Callable[[str, int], Awaitable[_Result]]) -> _Result:
    """Return the result of `dial` for the first address of `host` that accepts a connection.

    The lookup and the addresses share `seconds`, because a name may have an address, often IPv6, that never answers. If
    the lookup is slow, the last known addresses are dialed. If there are none, this attempt fails, and a later one gets
    the result of the lookup.

    Raises:
        OSError: no address accepts a connection. The error is that of the last one.
    """
    loop = asyncio.get_running_loop()
    end = loop.time() + seconds
    addresses = await await_addresses(host, seconds)
    error = OSError(f"{host} has no address")
    for number, address in enumerate(addresses):
        try:
            async with asyncio.timeout((end - loop.time()) / (len(addresses) - number)):
                return await dial(address, port)
        except OSError as failed:  # includes TimeoutError
            error = failed
    raise error


def set_option(connection: Any, level: int, option: int | None, value: int) -> None:
    """Set a socket option if the system supports it. Callers must not depend on it for correctness."""
    if option is not None:
        with contextlib.suppress(OSError):
            connection.setsockopt(level, option, value)


def enable_keepalive(connection: Any, idle_seconds: int, sent_seconds: int | None = None) -> None:
    """Enable TCP keepalive probes after `idle_seconds` of silence.

    TCP does not probe while sent data is unacknowledged. With `sent_seconds`, the connection also breaks if that lasts
    so long. Omit it if the other side may legitimately stop reading.
    """
    if sent_seconds is not None:
        set_option(connection, socket.IPPROTO_TCP, getattr(socket, "TCP_USER_TIMEOUT", None), sent_seconds * 1000)
    set_option(connection, socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    set_option(connection, socket.IPPROTO_TCP, _KEEP_IDLE, idle_seconds)
    set_option(connection, socket.IPPROTO_TCP, getattr(socket, "TCP_KEEPINTVL", None), max(idle_seconds // 3, 1))
    set_option(connection, socket.IPPROTO_TCP, getattr(socket, "TCP_KEEPCNT", None), 3)
