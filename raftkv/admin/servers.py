"""The text that names the nodes of a cluster: ``host:port,…``, or a URL that may also have a login and options."""

import os
import time
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from urllib.parse import unquote

from raftkv.client.url import DEFAULT_TIMEOUT_S, UNIX_SCHEME, Address, Settings, in_url, parse_url, socket_url
from raftkv.net.addresses import is_numeric
from raftkv.net.resolver import GRACE_SECONDS, RESOLVER
from raftkv.net.unix import SOCKET_NAME, client_socket_in
from raftkv.support.text.files import expand_path

SERVER_HINT = (
    "is a node running there? Set the address, or an embedded node's data directory, with --server or RAFTKV_SERVER"
)
CALL_TIMEOUT_S = DEFAULT_TIMEOUT_S + 1
"""The default timeout of a call. It is longer than a node's own timeout, so that the node's error arrives first."""
LOOKUP_S = 30.0
"""How long a command waits for slow name lookups. It runs once, so it has no cached addresses to fall back on."""


def as_url(servers: str) -> str:
    """Return `servers` as a URL."""
    return servers if "://" in servers else "raftkv://" + ",".join(place.strip() for place in servers.split(","))


def with_socket(servers: str) -> str:
    """Return the URL of the socket if `servers` is a data directory or a socket. Otherwise return `servers`.

    A plain name is a host, unless a node has its socket in a directory of that name, or has its data there and no such
    host exists.
    """
    if "://" in servers or not servers or "\0" in servers:
        return servers
    path = expand_path(servers).absolute()
    is_path = servers.startswith(("/", ".", "~/")) or ("/" in servers and os.path.exists(path))
    if is_path and path.name == SOCKET_NAME and not os.path.isdir(path):
        return socket_url(path)
    if is_path or os.path.exists(client_socket_in(path)) or (_has_data(path) and not _is_host(servers)):
        return socket_url(client_socket_in(path))
    return servers


def _has_data(directory: Path) -> bool:
    if not os.path.isdir(directory):
        return False
    from raftkv.storage.identity import IDENTITY_PATHS  # slow to import, and rarely needed

    return any(os.path.exists(directory / name) for name in IDENTITY_PATHS)


def _is_host(name: str) -> bool:
    lookup = RESOLVER.look_up(name)
    with suppress(OSError, UnicodeError):
        return lookup.done.wait(LOOKUP_S) and bool(lookup.result())
    return False


def in_database(servers: str, db: int) -> str:
    """Return `servers` with the database `db`."""
    return f"{as_url(servers)}{'&' if '?' in servers else '?'}db={db}"


def names_database(servers: str) -> bool:
    """Return whether `servers` names a database. Its settings have database 0 whether or not it does."""
    location, _, options = as_url(servers).partition("://")[2].rpartition("@")[2].partition("?")
    has_path = not servers.startswith(UNIX_SCHEME) and location.partition("/")[2] != ""
    return has_path or any(option.startswith("db=") for option in options.split("&"))


def is_client_port(address: str | None) -> bool:
    """Return whether a status has an address to connect to. A node that is embedded without one reports port 0."""
    return bool(address) and not str(address).endswith(":0")


def at_node(servers: str, address: str) -> str:
    """Return `servers` with its nodes replaced by `address`, which may be a list. Credentials and options are kept."""
    if "://" not in servers:
        return address
    scheme, _, rest = servers.partition("://")
    location, question, options = rest.partition("?")
    credentials, at, nodes = location.rpartition("@")
    if scheme == UNIX_SCHEME:
        if address == in_url(unquote(nodes, errors="surrogateescape")):
            return servers
        scheme, nodes = "raftkv", ""
    _, slash, path = nodes.partition("/")
    return f"{scheme}://{credentials}{at}{address}{slash}{path}{question}{options}"


def url_of(servers: str) -> str:
    """Return the URL for `servers`, which is ``host:port,…`` or a URL.

    By default only other groups are discovered, because a command ends before its client could use other nodes.
    """
    url = as_url(servers)
    for option, value in (("discover", "groups"), ("timeout", f"{CALL_TIMEOUT_S:g}")):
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
    """Yield `addresses` in order, but postpone those whose names are slow to resolve until their lookups finish.

    A name leads to the first node that accepts a connection, which may be unable to serve. So if a name lists several
    nodes, their own addresses follow at the end.
    """
    names = [address.host for address in addresses if not (address.is_socket or is_numeric(address.host))]
    lookups = {name: RESOLVER.look_up(name) for name in names}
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
    for address in addresses:
        hosts = RESOLVER.last_known(address.host)
        if len(hosts) > len({":" in host for host in hosts}):  # one machine may have an address of each IP version
            yield from (Address(host, address.port) for host in hosts)
