"""Parse a client URL such as ``raftkv://h1:7001,h2:7001?timeout=5`` into validated settings.

``raftkvs://`` means TLS. ``redis://`` and ``rediss://`` are synonyms. ``raftkv+unix:///PATH`` names a Unix socket,
and so does a percent-encoded path in place of a host. Error messages never include text that may be a password.
"""

import re
from ipaddress import IPv6Address
from pathlib import Path
from typing import Final
from urllib.parse import SplitResult, parse_qsl, quote, unquote, urlsplit

from msgspec import Struct

from raftkv.client.address import Address as Address  # public under this path
from raftkv.client.load_balancing import Policy, policy_of
from raftkv.errors import InvalidArguments, InvalidSettings
from raftkv.net.addresses import is_name, is_numeric
from raftkv.support.text.units import parse_duration_ms
from raftkv.tls.client import ClientTls, FilePath

DEFAULT_PORT: Final = 7001
DATABASES: Final = 16
DEFAULT_TIMEOUT_S: Final = 5.0
DEFAULT_CONNECTIONS: Final = 16
LONGEST_TIMEOUT_S: Final = 86_400.0

_TLS_SCHEMES: Final = ("raftkvs", "rediss")
UNIX_SCHEME: Final = "raftkv+unix"
_SCHEMES: Final = ("raftkv", "redis", UNIX_SCHEME, *_TLS_SCHEMES)
_TLS_OPTIONS: Final = {"tls_ca": "ssl_ca_certs", "tls_cert": "ssl_certfile", "tls_key": "ssl_keyfile"}
"""The options that name TLS files, with their synonyms from redis-py."""
_ESCAPED_ZONE: Final = re.compile(r"%25(?=.)")
"""The escaped percent sign before the zone of an IPv6 address (RFC 6874)."""


class Settings(Struct, frozen=True, kw_only=True):
    """The settings of a client.

    Raises:
        InvalidSettings: A value is out of range.
    """

    addresses: tuple[Address, ...]
    timeout_s: float = DEFAULT_TIMEOUT_S
    max_connections: int = DEFAULT_CONNECTIONS
    db: int = 0
    username: str = "default"
    password: str | None = None
    spread: Policy | None = None
    discover: bool = True
    tls: ClientTls | None = None
    discover_groups: bool = False
    """Whether to use the addresses in a slot map even without `discover`."""

    def __post_init__(self) -> None:
        check_timeout(self.timeout_s)
        if self.max_connections < 1:
            raise InvalidSettings(f"max_connections is {self.max_connections}; it must be at least 1")
        if not self.addresses:
            raise InvalidSettings("the URL names no node; write raftkv://host:port")

    def __rich_repr__(self) -> list[tuple[str, object]]:
        shown = {name: getattr(self, name) for name in self.__struct_fields__}
        return [*(shown | {"password": self.password and "(redacted)"}).items()]

    def __repr__(self) -> str:
        return f"Settings({', '.join(f'{name}={value!r}' for name, value in self.__rich_repr__())})"


def check_timeout(timeout_s: float) -> float:
    """Return `timeout_s`. Raise `InvalidSettings` unless it is positive and at most one day."""
    try:
        in_range = 0 < timeout_s <= LONGEST_TIMEOUT_S
    except TypeError:
        raise InvalidArguments(f"timeout has type {type(timeout_s).__name__}; it must be a number of seconds") from None
    if not in_range:
        raise InvalidSettings(
            f"timeout is {timeout_s}; it must be more than 0 and at most {LONGEST_TIMEOUT_S:g} seconds"
        )
    return timeout_s


def parse_url(
    url: str,
    *,
    timeout_s: float | None = None,
    max_connections: int | None = None,
    db: int | None = None,
    username: str | None = None,
    password: str | None = None,
    tls_ca: FilePath | None = None,
    tls_cert: FilePath | None = None,
    tls_key: FilePath | None = None,
) -> Settings:
    """Parse `url`. Arguments other than None override the URL's options.

    Args:
        url: ``raftkv://[user:password@]host[:port][,host[:port]…][/db][?option=value&…]``. The options are ``timeout``
            (seconds), ``max_connections``, ``spread`` (a policy) and ``discover`` (yes, no or groups). A ``raftkvs://`` URL
            also has ``tls_ca``, ``tls_cert``, ``tls_key`` and ``tls_names`` (see `Client`). A Unix socket is
            ``raftkv+unix://[user:password@]/path[?option=value&…]``, where the database is the option ``db``.
        timeout_s: Seconds allowed per call.
        max_connections: The pool size.
        db: The database.
        username, password: The login.
        tls_ca, tls_cert, tls_key: See `ClientTls`.

    Raises:
        InvalidSettings: The URL is malformed. The message says how.
    """
    parts = _split(url)
    if parts.scheme == UNIX_SCHEME:
        parts = _with_socket_as_node(parts)
    if not parts.netloc or parts.fragment:
        raise InvalidSettings(
            f"the URL {'names no node' if not parts.netloc else 'has a fragment after #'}; write raftkv://host:port"
        )
    credentials, _, nodes = parts.netloc.rpartition("@")
    nodes = nodes.replace("%5B", "[").replace("%5D", "]")
    if "@" in credentials and "," in credentials:
        raise InvalidSettings(
            "the URL has credentials in two places; they come once, before the first node (write @ in them as %40)"
        )
    username, password = _login(credentials, username, password)
    options = dict(parse_qsl(parts.query, keep_blank_values=True))
    url_timeout_s = _number("timeout", options.pop("timeout", None), DEFAULT_TIMEOUT_S)
    url_connections = int(_number("max_connections", options.pop("max_connections", None), DEFAULT_CONNECTIONS))
    spread = policy_of(options.pop("spread", "leader"))
    discover = options.pop("discover", "yes")
    if discover not in ("yes", "no", "groups"):
        raise InvalidSettings(f"discover in the URL is {discover!r}; it must be yes or no, or groups")
    database = _database(parts.path, options.pop("db", None), db)
    addresses = tuple(_address(node) for node in nodes.split(",") if node)
    tls = _tls(parts.scheme, options, (tls_ca, tls_cert, tls_key), addresses)
    if options:
        raise InvalidSettings(
            f"the URL has the option {min(options)!r}; the valid options are timeout, max_connections, spread, "
            "discover, db, tls_ca, tls_cert, tls_key and tls_names"
        )
    if tls is not None and any(address.is_socket for address in addresses):
        raise InvalidSettings("a Unix socket has no TLS; leave out the TLS options")
    return Settings(
        addresses=addresses,
        timeout_s=url_timeout_s if timeout_s is None else timeout_s,
        max_connections=url_connections if max_connections is None else max_connections,
        db=database,
        username=username,
        password=password,
        spread=spread,
        discover=discover == "yes",
        discover_groups=discover == "groups",
        tls=tls,
    )


def host_names(addresses: tuple[Address, ...]) -> tuple[str, ...]:
    """Return the hosts of `addresses` that are names."""
    return tuple(dict.fromkeys(one.host for one in addresses if not (one.is_socket or is_numeric(one.host))))


def socket_url(path: Path) -> str:
    """Return the URL of the Unix socket at the absolute `path`."""
    return f"{UNIX_SCHEME}://{quote(bytes(path))}"


def in_url(address: str) -> str:
    """Return an address as a URL lists it among its nodes."""
    return quote(address, safe="", errors="surrogateescape") if address.startswith("/") else address


def _with_socket_as_node(parts: SplitResult) -> SplitResult:
    """Rewrite a ``raftkv+unix`` URL, so that its path is its only node."""
    if parts.netloc.rpartition("@")[2] or not parts.path.strip("/"):
        raise InvalidSettings(f"the URL names no socket; write {UNIX_SCHEME}:///absolute/path, as node.url does")
    path = unquote(parts.path, errors="surrogateescape")
    return parts._replace(netloc=parts.netloc + in_url(path), path="")


def _split(url: str) -> SplitResult:
    """Split `url`, and check its scheme and that its credentials are in their place."""
    if not isinstance(url, str):
        raise InvalidArguments(f"url has type {type(url).__name__}; it must be a string such as 'raftkv://host:7001'")
    try:
        # Recent Python patch releases reject an IPv6 address that follows another host, so hide the brackets.
        parts = urlsplit(url.replace("[", "%5B").replace("]", "%5D"))
    except ValueError as error:
        # The original message quotes the URL, including any password.
        reason = "it has a character that changes under Unicode normalisation" if "@" in str(error) else error
        raise InvalidSettings(
            f"the URL that ends in {url.rpartition('@')[2][:80]!r} cannot be read: {reason}"
        ) from None
    if parts.scheme not in _SCHEMES:
        begins = f"begins with {parts.scheme!r}" if parts.scheme else "has no scheme"
        raise InvalidSettings(
            f"the URL {begins}; it must begin with raftkv:// or redis://, or raftkvs:// or rediss:// for TLS"
        )
    if "@" in parts.path + parts.query + parts.fragment:  # the text before it may be part of a password
        raise InvalidSettings("the URL has an @ after /, ? or #; write these in a user or password as %2F, %3F and %23")
    return parts


def _database(path: str, option: str | None, argument: int | None) -> int:
    """Return the database that `argument` names, or else the URL's option ``db``, or else its path."""
    numbers = {str(number): number for number in range(DATABASES)}
    named = (path.removeprefix("/") or "0") if option is None else option
    if named not in numbers:
        raise InvalidSettings(f"the URL asks for database {named[:80]!r}; it must be from 0 to {DATABASES - 1}")
    if argument is not None and str(argument) not in numbers:
        raise InvalidSettings(f"db is {argument!r}; it must be from 0 to {DATABASES - 1}")
    return numbers[named if argument is None else str(argument)]


def _login(credentials: str, username: str | None, password: str | None) -> tuple[str, str | None]:
    """Return the user and the password from the arguments, or else from the URL's `credentials`."""
    if not isinstance(username, str | None) or not isinstance(password, str | None):
        raise InvalidSettings("username and password must be strings")
    url_user, _, url_password = credentials.partition(":")
    if password is None and (credentials or username):
        password = unquote(url_password, errors="surrogateescape")
    return username or unquote(url_user, errors="surrogateescape") or "default", password


def _tls(
    scheme: str, options: dict[str, str], arguments: tuple[FilePath | None, ...], addresses: tuple[Address, ...]
) -> ClientTls | None:
    """Remove the TLS options from `options`, and return the TLS settings that they and `arguments` give."""
    files: dict[str, FilePath | None] = {}
    for (name, synonym), argument in zip(_TLS_OPTIONS.items(), arguments, strict=True):
        in_url = options.pop(name, options.pop(synonym, None))
        files[name] = in_url if argument is None else argument
    names = options.pop("tls_names", None)
    if scheme in _TLS_SCHEMES:
        named = addresses if names is None else tuple(_address(name) for name in names.split(",") if name)
        return ClientTls.of(files["tls_ca"], files["tls_cert"], files["tls_key"], host_names(named))
    if given := [name for name, value in (files | {"tls_names": names}).items() if value is not None]:
        advice = "leave it out" if scheme == UNIX_SCHEME else f"write {scheme}s://"
        raise InvalidSettings(f"{given[0]} is given, but {scheme}:// does not use TLS; {advice}")
    return None


def _number(name: str, text: str | None, default: float) -> float:
    if text is None:
        return default
    try:
        has_unit = name == "timeout" and text[:1] in "0123456789." and text[-1:].isalpha()
        number = float(parse_duration_ms(text) / 1000 if has_unit else text)
        if name == "max_connections":
            number = int(text)
    except ValueError as error:
        raise InvalidSettings(f"{name} in the URL is {text!r}; it must be a number") from error
    return number


def _address(node: str) -> Address:
    if node.upper().startswith("%2F"):
        if "\0" in (path := unquote(node, errors="surrogateescape")):
            raise InvalidSettings("the URL names a socket whose path has a NUL byte")
        return Address(path, 0)
    host, colon, port = node.rpartition(":")
    if node.endswith("]") or not colon:  # no port
        if typo := re.fullmatch(r"(?:((?:[0-9]+\.){3}[0-9]+)\.)?([1-9][0-9]{0,4})", node):
            raise InvalidSettings(f"{node!r} is not a host; write host:port, as in {typo[1] or '127.0.0.1'}:{typo[2]}")
        host, port = node, str(DEFAULT_PORT)
    if not port.isascii() or not port.isdigit() or len(port) > 5 or not 0 < int(port) < 65536:
        raise InvalidSettings(f"the URL names the node {node!r}; its port must be from 1 to 65535")
    bracketed = host.startswith("[") and host.endswith("]")
    host = _ESCAPED_ZONE.sub("%", host[1:-1]) if bracketed else host
    if not host:
        raise InvalidSettings(f"the URL names the node {node!r}, which has no host")
    if not (
        _is_ipv6(host) if bracketed else all(character not in "[]:" and not character.isspace() for character in host)
    ):
        raise InvalidSettings(f"the URL names the node {node!r}; write host:port, and an IPv6 address in brackets")
    if not bracketed and not is_name(host):
        raise InvalidSettings(
            f"the URL names the node {node!r}, whose host name is invalid: a label is empty or too long"
        )
    return Address(host, int(port))


def _is_ipv6(host: str) -> bool:
    try:
        IPv6Address(host)
    except ValueError:
        return False
    return True
