"""The ``--server``, login, TLS and ``--timeout`` options, shared by all commands that contact a cluster, and the client
they open.

A command receives them all as one argument, `admin`.
"""

import functools
import os
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any, cast
from urllib.parse import parse_qs

import click
from click.core import ParameterSource

from raftkv import Unavailable, Uncertain
from raftkv.admin.cluster import Admin
from raftkv.admin.servers import CALL_TIMEOUT_S, SERVER_HINT, as_url, client_settings, in_database, with_socket
from raftkv.client import Client
from raftkv.client.direct import DirectConnection, Unreachable
from raftkv.client.url import DATABASES, LONGEST_TIMEOUT_S, UNIX_SCHEME, Address, Settings
from raftkv.errors import InvalidSettings, ReplyError
from raftkv.support.text.files import expand_path
from raftkv.tls.client import url_options
from raftkv.tls.contexts import new_context, present, trust
from raftkv_cli.config.default_server import development_nodes
from raftkv_cli.config.file import config_option
from raftkv_cli.config.login_options import login_options
from raftkv_cli.config.options import Setting, found_in, rank, source_name
from raftkv_cli.config.value_types import Seconds, UserPath
from raftkv_cli.hints import Connection, options_for, remember_connection, shell_word, used_password_file
from raftkv_cli.reporter import TerminalReporter

DEFAULT_SERVER = "127.0.0.1:7001"
_OPEN_S = 3600.0
"""How long --read-only may take to apply the log of a killed node."""
_PROBE_S = 0.2
"""How long the choice of a hint waits for a node. It is short, because the command's timeout has already passed."""


class ServersType(click.ParamType[str]):
    """A list of HOST:PORT addresses, a URL, or the data directory of an embedded node."""

    name = "host:port,…"

    def convert(self, value: object, param: click.Parameter | None, ctx: click.Context | None) -> str:
        if ctx is not None and ctx.params.get("read_only"):
            return str(value)
        try:
            servers = with_socket(str(value))
            client_settings(servers)
        except InvalidSettings as error:
            self.fail(str(error), param, ctx)
        return servers


def server_option[Function: Callable[..., Any]](function: Function) -> Function:
    """Add the --server, login, TLS and --config options to a command."""
    decorator = click.option(
        "--server",
        cls=Setting,
        type=ServersType(),
        default=DEFAULT_SERVER,
        show_default=True,
        show_envvar=True,
        metavar="HOST:PORT,…",
        help="Client addresses of the nodes (list all of them to allow failover), a raftkv:// or raftkvs:// URL, or "
        "an embedded node's data directory.",
    )
    return decorator(login_options(tls_options(_pass_admin(config_option(function)))))


read_only_option = click.option(
    "--read-only",
    is_flag=True,
    is_eager=True,
    help="Read the data directory of a stopped node, given as --server. This changes nothing, and needs no login.",
)
"""For a command with `server_option` that can work without writing."""


def _read_only_admin(context: click.Context) -> Admin:
    """Serve the directory in --server from this process, until the command ends."""
    from raftkv import Node

    if _is_default():
        raise click.UsageError("--read-only needs --server with the data directory of a stopped node")
    directory = expand_path(context.params["server"])
    connection = Connection(context.params, lambda db: f"--server {shell_word(directory)} --read-only")
    remember_connection(connection)
    return Admin(
        context.with_resource(Node(directory, read_only=True, timeout=_OPEN_S)).url, TerminalReporter(connection)
    )


def _pass_admin[Function: Callable[..., Any]](function: Function) -> Function:
    """Turn the argument `server` into `admin`.

    Add the configured password, and the other development nodes if no node listens at the default address.
    """

    @functools.wraps(function)
    def merged(*args: Any, server: str, read_only: bool = False, **rest: Any) -> Any:
        if read_only:
            return function(*args, admin=_read_only_admin(click.get_current_context()), **rest)
        if _is_default() and _first_listening(Admin(server)) is None:
            server = with_failover(Admin(server)).servers
        context = click.get_current_context()
        if context.params["user"] and not client_settings(server).password:
            server = _with_configured_login(server) or server
        connection = Connection(context.params, functools.cache(functools.partial(_hint_options, context, server)))
        remember_connection(connection)
        return function(*args, admin=Admin(server, TerminalReporter(connection)), **rest)

    return cast("Function", merged)


def _with_configured_login(server: str) -> str | None:
    """Return `server` with the password of the URL in RAFTKV_SERVER or the settings file, or None if that has none.

    A hint's --server replaces that URL, and cannot show its password. The password goes only to the same nodes, for the
    same user, and with TLS if the URL has it.
    """
    url = str(os.environ.get("RAFTKV_SERVER") or found_in(click.get_current_context()).values.get("server", ""))
    if "@" not in url:
        return None
    try:
        configured, wanted = client_settings(url), client_settings(server)
    except InvalidSettings:
        return None
    is_same = (configured.addresses, configured.username) == (wanted.addresses, wanted.username)
    if not is_same or not configured.password or (configured.tls is not None and wanted.tls is None):
        return None
    login = url.partition("://")[2].rpartition("@")[0]
    scheme, _, rest = as_url(server).partition("://")
    return f"{scheme}://{login}@{rest.rpartition('@')[2]}"


def _hint_options(context: click.Context, server: str, db: int | None) -> str:
    """Return the options that repeat the connection of the command of `context`, whatever the variables say."""
    with context.scope(cleanup=False):
        settings, file = client_settings(server), found_in(context).file
        password_file = used_password_file()
        has_configured_login = bool(settings.password and _with_configured_login(server))
        server = with_failover(Admin(server)).servers
    if db is not None and db != settings.db:
        server = in_database(server, db)
    names_user = settings.username != "default" or context.params["user"] or has_configured_login
    options = options_for(server, settings.username if names_user else None, password_file)
    overrides_file = (
        "RAFTKV_CONFIG" in os.environ and context.get_parameter_source("config") is ParameterSource.COMMANDLINE
    )
    if file is not None and (has_configured_login or overrides_file):
        options += f" --config {shell_word(file)}"
    return options


def with_failover(admin: Admin) -> Admin:
    """Return `admin`, or if the user named no nodes, all nodes of the development cluster."""
    nodes = development_nodes(admin.settings) if _is_default() else []
    return admin.at(*nodes) if nodes else admin


def _is_default() -> bool:
    return click.get_current_context().get_parameter_source("server") is ParameterSource.DEFAULT


def database_option[Function: Callable[..., Any]](function: Function) -> Function:
    """Add --db to a command, below `server_option`, and merge its value into the `admin` argument."""

    @functools.wraps(function)
    def merged(*args: Any, admin: Admin, db: int | None, **rest: Any) -> Any:
        if db is not None:
            admin = Admin(in_database(admin.servers, db), admin.reporter)
        return function(*args, admin=admin, **rest)

    text = "The database.  [default: 0, or the URL's]"
    return cast("Function", click.option("--db", type=click.IntRange(0, DATABASES - 1), metavar="N", help=text)(merged))


def tls_options[Function: Callable[..., Any]](function: Function) -> Function:
    """Add the TLS options to a command, and merge their values into its `server` argument."""

    @functools.wraps(function)
    def merged(
        *args: Any, server: str, tls_ca: Path | None, tls_cert: Path | None, tls_key: Path | None, **rest: Any
    ) -> Any:
        return function(*args, server=_with_tls(server, tls_ca, tls_cert, tls_key), **rest)

    for option, text in (
        ("--tls-key", "The private key of --tls-cert."),
        ("--tls-cert", "Connect with TLS, and present this client certificate."),
        ("--tls-ca", "Connect with TLS, and trust the CAs in this file."),
    ):
        click.option(option, cls=Setting, type=UserPath(dir_okay=False), default=None, show_envvar=True, help=text)(
            merged
        )
    return cast("Function", merged)


def _with_tls(servers: str, ca: Path | None, cert: Path | None, key: Path | None) -> str:
    """Return `servers` as a TLS URL that names these files, or unchanged if there are none or it is a socket.

    A file in the URL stays if the URL comes from a source that takes precedence.

    Raises:
        InvalidSettings: A file is unusable.
    """
    in_url = parse_qs(servers.partition("?")[2])
    ca, cert, key = (
        None if name in in_url and rank("server") < rank(name) else path
        for name, path in (("tls_ca", ca), ("tls_cert", cert), ("tls_key", key))
    )
    if not (options := url_options(ca, cert, key)) or servers.startswith(UNIX_SCHEME):
        return servers
    ctx = click.get_current_context()
    names = {one.name: source_name(ctx, one) for one in ctx.command.params}
    trial = [new_context(server_side=False)]  # load the files here, so that an error names the option
    if ca is not None:
        trust(trial, ca, what=names["tls_ca"])
    if cert is not None and key is not None:
        present(trial, cert, key, what=(names["tls_cert"], names["tls_key"]))
    rest = as_url(servers).partition("://")[2]
    return f"raftkvs://{rest}{'&' if '?' in rest else '?'}{options}"


timeout_option = click.option(
    "--timeout",
    type=Seconds(0, LONGEST_TIMEOUT_S, min_open=True),
    metavar="SECONDS",
    help=f"Time limit for a request, including retries.  [default: {CALL_TIMEOUT_S:g}, or the URL's timeout]",
)


@contextmanager
def with_hint(admin: Admin) -> Iterator[None]:
    """Add a hint to an `Unavailable` error, depending on whether any node of `admin` is listening."""
    try:
        yield
    except Unavailable as error:
        address = _first_listening(admin)
        if address is None:
            raise Unavailable(f"{error}; {_hint_without_node(admin)}") from error
        if _rejects_connections(address, admin.settings):  # `status` would be rejected too
            raise
        raise Unavailable(f"{error}; {admin.status_advice()}") from error


def _hint_without_node(admin: Admin) -> str:
    if not admin.settings.addresses[0].is_socket:
        return SERVER_HINT
    context = click.get_current_context(silent=True)
    if context is not None and "read_only" in context.params:
        return "start the program that embeds the node, or add --read-only to read the data of a stopped node"
    return "start the program that embeds the node, or give the node's client address as --server"


def _first_listening(admin: Admin) -> Address | None:
    for address in admin.settings.addresses:
        with suppress(Unreachable), DirectConnection(str(address), timeout_s=1.0):
            return address
    return None


def _rejects_connections(address: Address, settings: Settings) -> bool:
    """Return whether TLS fails at `address`, or the node refuses even a PING, as a TLS port does to a plain client."""
    try:
        with DirectConnection(str(address), timeout_s=_PROBE_S, tls=settings.tls) as connection:
            connection.call("PING")
    except Unreachable as error:
        return error.is_tls_failure or error.is_peer_port
    except ReplyError as error:
        return error.code == "ERR"
    return False


@contextmanager
def open_client(admin: Admin, timeout_s: float | None) -> Iterator[Client[bytes]]:
    """Open a client of `admin` for the duration of one command.

    Raises:
        Uncertain: The user interrupted the command, so its outcome is unknown.
    """
    if timeout_s is None and "timeout=" not in admin.servers:  # the default starts once one name has been resolved
        next(admin.resolved_addresses())
    with with_hint(admin), admin.client(timeout_s=timeout_s) as client:
        try:
            yield client
        except KeyboardInterrupt as error:
            raise Uncertain("the command was interrupted") from error
