"""The ``--server`` and ``--timeout`` options, shared by all commands that contact a cluster, and the client they
open."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import Any, TypeVar

import click

from raftkv import Unavailable, Uncertain, connect
from raftkv.client import Client
from raftkv.client.direct import DirectConnection, Unreachable
from raftkv.client.url import DEFAULT_TIMEOUT_S, LONGEST_TIMEOUT_S, Address, Settings, parse_url
from raftkv.errors import InvalidSettings
from raftkv.net.addresses import is_numeric
from raftkv.net.resolver import GRACE_SECONDS, RESOLVER
from raftkv_cli.config.file import config_option
from raftkv_cli.config.options import Setting
from raftkv_cli.config.value_types import Seconds

DEFAULT_SERVER = "127.0.0.1:7001"
SERVER_HINT = "is a node running there? Set the address with --server or RAFTKV_SERVER"
STATUS_HINT = "`raftkv status` shows which nodes are unreachable"
CALL_TIMEOUT_S = DEFAULT_TIMEOUT_S + 1
"""The default timeout of a call. It is longer than a node's own timeout, so that the node's error arrives first."""
LOOKUP_S = 30.0
"""How long a command waits for slow name lookups. It runs once, so it has no cached addresses to fall back on."""

_Function = TypeVar("_Function", bound=Callable[..., Any])


class ServersType(click.ParamType[str]):
    """A list of HOST:PORT addresses, or a raftkv:// URL."""

    name = "host:port,…"

    def convert(self, value: object, param: click.Parameter | None, ctx: click.Context | None) -> str:
        try:
            client_settings(str(value))
        except InvalidSettings as error:
            self.fail(str(error), param, ctx)
        return str(value)


def server_option(function: _Function) -> _Function:
    """Add the --server and --config options to a command."""
    decorator = click.option(
        "--server",
        cls=Setting,
        type=ServersType(),
        default=DEFAULT_SERVER,
        show_default=True,
        show_envvar=True,
        metavar="HOST:PORT,…",
        help="Client addresses of the nodes (list all of them to allow failover), or a raftkv:// URL.",
    )
    return decorator(config_option(function))


timeout_option = click.option(
    "--timeout",
    type=Seconds(0, LONGEST_TIMEOUT_S, min_open=True),
    metavar="SECONDS",
    help=f"Time limit for a request, including retries.  [default: {CALL_TIMEOUT_S:g}, or the URL's timeout]",
)


def url_of(servers: str) -> str:
    """Return the URL for `servers`, which is ``host:port,…`` or a URL.

    Discovery is off unless the URL enables it, because a command ends before its client could use other nodes.
    """
    url = servers if "://" in servers else "raftkv://" + ",".join(place.strip() for place in servers.split(","))
    for option, value in (("discover", "no"), ("timeout", f"{CALL_TIMEOUT_S:g}")):
        if f"{option}=" not in url:
            url += f"{'&' if '?' in url else '?'}{option}={value}"
    return url


def client_settings(servers: str, timeout_s: float | None = None) -> Settings:
    """Return the client settings for `servers`, which is ``host:port,…`` or a URL.

    Raises:
        InvalidSettings: `servers` is malformed.
    """
    return parse_url(url_of(servers), timeout_s=timeout_s)


def in_resolution_order(addresses: Sequence[Address]) -> Iterator[Address]:
    """Yield `addresses` in order, but postpone those whose names are slow to resolve until their lookups finish."""
    lookups = {address.host: RESOLVER.look_up(address.host) for address in addresses if not is_numeric(address.host)}
    waiting, started_s = list(addresses), time.monotonic()
    while waiting and (elapsed_s := time.monotonic() - started_s) < LOOKUP_S:
        candidates = waiting if elapsed_s >= GRACE_SECONDS else waiting[:1]
        ready = next((one for one in candidates if one.host not in lookups or lookups[one.host].done.is_set()), None)
        if ready is None:
            lookups[waiting[0].host].done.wait(0.05)
        else:
            waiting.remove(ready)
            yield ready
    yield from waiting


@contextmanager
def with_hint(servers: str) -> Iterator[None]:
    """Add a hint to an `Unavailable` error, depending on whether any node is listening at `servers`."""
    try:
        yield
    except Unavailable as error:
        raise Unavailable(f"{error}; {STATUS_HINT if _any_node_listens(servers) else SERVER_HINT}") from error


def _any_node_listens(servers: str) -> bool:
    for address in client_settings(servers).addresses:
        with suppress(Unreachable), DirectConnection(str(address), timeout_s=1.0):
            return True
    return False


@contextmanager
def open_client(servers: str, timeout_s: float | None) -> Iterator[Client[bytes]]:
    """Open a client of `servers` for the duration of one command.

    Raises:
        InvalidSettings: `servers` is malformed.
        Uncertain: The user interrupted the command, so its outcome is unknown.
    """
    if timeout_s is None and "timeout=" not in servers:  # the default timeout starts once one name has been resolved
        next(in_resolution_order(client_settings(servers).addresses))
    with with_hint(servers), connect(url_of(servers), timeout=timeout_s) as client:
        try:
            yield client
        except KeyboardInterrupt as error:
            raise Uncertain("the command was interrupted") from error
