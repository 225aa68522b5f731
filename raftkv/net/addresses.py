"""Names of hosts, the addresses behind them, and whether a machine is still there, for whoever connects."""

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
    """Whether a system can look for `host`. A part that is empty or too long makes a lookup raise what nobody expects of it."""
    try:
        host.encode("idna")
    except UnicodeError:
        return False
    return True


def is_numeric(host: str) -> bool:
    """Whether `host` is an IP address, which needs no lookup."""
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return False
    return True


async def resolved(host: str) -> list[str]:
    """The numeric addresses of `host`, which may be one, however long the lookup takes. The caller may be cancelled.

    Raises:
        OSError: the name is not known.
    """
    if is_numeric(host):
        return [str(ipaddress.ip_address(host))]
    lookup = RESOLVER.look_up(host)
    await lookup.wait()
    return lookup.result()


def _last_known(host: str, error: OSError) -> list[str]:
    """The addresses to dial when the lookup of `host` failed with `error`, or is still running (a `TimeoutError`)."""
    known = RESOLVER.last_known(host)
    if known:
        return known
    if isinstance(error, TimeoutError):
        raise TimeoutError(f"the lookup of the name {host} has not finished yet") from None
    raise error


def addresses_of(host: str, seconds: float) -> list[str]:
    """The addresses at which to dial `host`: the current ones, or the last known ones if the lookup is slow. Blocks at most `seconds`.

    Raises:
        OSError: no address is known. A lookup that is still running goes on, and a later call gets its result.
    """
    if is_numeric(host) and "%" not in host:  # the system translates the name of a zone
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
    """A connection to the first address of `host` that accepts one: `reach` for threads.

    Raises:
        OSError: no address accepts a connection; this is the error of the last one.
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
    """The result of `dial` for the first address of `host` that accepts a connection.

    The lookup and the addresses share `seconds`, because a name may have an address, often of IPv6, that never answers. If the lookup is
    slow, the last known addresses are dialed. If there are none, this attempt fails, and a later one gets the result of the lookup.

    Raises:
        OSError: no address accepts a connection; this is the error of the last one.
    """
    loop = asyncio.get_running_loop()
    end = loop.time() + seconds
    addresses = await await_addresses(host, seconds)
    error = OSError(f"{host} has no address")
    for number, address in enumerate(addresses):
        try:
            async with asyncio.timeout((end - loop.time()) / (len(addresses) - number)):
                return await dial(address, port)
        except OSError as failed:  # TimeoutError is one
            error = failed
    raise error


def set_option(connection: Any, level: int, option: int | None, value: int) -> None:
    """Set an option of a socket, if the system has it: each only makes a failure noticed sooner, and nothing relies on it."""
    if option is not None:
        with contextlib.suppress(OSError):
            connection.setsockopt(level, option, value)


def enable_keepalive(connection: Any, idle_seconds: int, sent_seconds: int | None = None) -> None:
    """Let TCP ask, after `idle_seconds` of silence and then a few times, whether the other machine is still there. It does not ask while
    something that was sent is on its way: with `sent_seconds` the connection breaks when that has not been taken for so long. They are not
    for who sends to others that may take their time."""
    if sent_seconds is not None:
        set_option(connection, socket.IPPROTO_TCP, getattr(socket, "TCP_USER_TIMEOUT", None), sent_seconds * 1000)
    set_option(connection, socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    set_option(connection, socket.IPPROTO_TCP, _KEEP_IDLE, idle_seconds)
    set_option(connection, socket.IPPROTO_TCP, getattr(socket, "TCP_KEEPINTVL", None), max(idle_seconds // 3, 1))
    set_option(connection, socket.IPPROTO_TCP, getattr(socket, "TCP_KEEPCNT", None), 3)
