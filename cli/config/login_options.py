"""The options that say as whom a command logs in. They become part of its `server` argument."""

import functools
from collections.abc import Callable
from pathlib import Path
from typing import Any, cast
from urllib.parse import quote, unquote

import click

from raftkv.support.text.passwords import read_password
from raftkv_cli.config.options import Setting, rank, source_name
from raftkv_cli.config.value_types import UserPath
from raftkv_cli.hints import remember_password_file


def login_options[Function: Callable[..., Any]](function: Function) -> Function:
    """Add --user, --password-file and --password to a command."""

    @functools.wraps(function)
    def merged(
        *args: Any, server: str, user: str | None, password: str | None, password_file: Path | None, **rest: Any
    ) -> Any:
        return function(*args, server=_with_login(server, user, password, password_file), **rest)

    click.option(
        "--password",
        envvar="RAFTKV_PASSWORD",
        show_envvar=True,
        help="The password. Other users of this machine can see a command line, so prefer the variable or a file.",
    )(merged)
    click.option(
        "--password-file",
        cls=Setting,
        default=None,
        type=UserPath(dir_okay=False),
        show_envvar=True,
        help="Log in with the password in this file.",
    )(merged)
    click.option(
        "--user",
        cls=Setting,
        default=None,
        show_envvar=True,
        metavar="NAME",
        help="Log in as this user, not as default.",
    )(merged)
    return cast("Function", merged)


def _with_login(servers: str, user: str | None, password: str | None, file: Path | None) -> str:
    """Return `servers` as a URL with the login. Of two sources of a value, an option beats a variable and a file.

    Raises:
        InvalidSettings: The password file is unusable.
    """
    if user is None and password is None and file is None:
        return servers
    ctx = click.get_current_context()

    scheme, _, rest = (servers if "://" in servers else "raftkv://" + servers.replace(" ", "")).partition("://")
    credentials, _, nodes = rest.rpartition("@")
    url_user, colon, url_password = credentials.partition(":")
    given = {"server": bool(colon), "password": password is not None, "password_file": file is not None}
    best = min((rank(name) for name in given if given[name]), default=0)
    if len(tied := [name for name in given if given[name] and rank(name) == best]) > 1:
        click.echo(f"warning: {' and '.join(tied)} each give a password; {tied[-1]} is used", err=True)
    if url_user and (user is None or rank("server") < rank("user")):
        user = unquote(url_user)
    if tied[-1:] == ["server"]:
        password = unquote(url_password)
    elif file is not None and tied[-1] == "password_file":
        option = next(one for one in ctx.command.params if one.name == "password_file")
        password = read_password(file, what=source_name(ctx, option))
        remember_password_file(file)
    login = (quote(part or "", safe="", errors="surrogateescape") for part in (user, password))
    return f"{scheme}://{':'.join(login)}@{nodes}"
