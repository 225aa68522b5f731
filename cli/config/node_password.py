"""Keeps a client's login from becoming the cluster's password, because nodes and clients share `password_file`.

The setting always holds the password of the user that `user` or the URL in `server` names, and otherwise of the default
user. A node gives it to the default user, and a restart with the previous file does not undo that.
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import click
from click.core import ParameterSource

from raftkv.errors import InvalidSettings, RaftkvError
from raftkv.server.settings_file import named_user
from raftkv.text.passwords import read_password
from raftkv_cli.config.options import PREFIX, found_in, source_name


def check_password_source(ctx: click.Context, data_dir: Path | None, *, joins: bool = False) -> None:
    """Refuse a password file that may be meant for a client, unless the cluster has applied it already.

    Args:
        ctx: The context of a command that has the node settings.
        data_dir: The node's data directory.
        joins: Whether the node belongs to a running cluster even if its directory is empty.

    Raises:
        InvalidSettings: The file is unusable, or starting with it could replace the password by accident.
    """
    path, source = ctx.params["password_file"], ctx.get_parameter_source("password_file")
    if path is None or source is ParameterSource.COMMANDLINE:
        return
    found, from_variable = found_in(ctx), source is ParameterSource.ENVIRONMENT
    what = source_name(ctx, next(one for one in ctx.command.params if one.name == "password_file"))
    password = read_password(path, what=what)
    is_applied, has_password, owner = _history(data_dir, password)
    if is_applied:
        return
    advice = "Remove the client's settings, or give the default user's password with --password-file"
    user, where = next(_named_users(ctx, also_variables=from_variable), ("default", ""))
    if user != "default":
        raise InvalidSettings(
            f"{what} is the password of the user that {where} names, but a node would give it to the default user. "
            + advice
        )
    if owner is not None:
        raise InvalidSettings(
            f"{what} is the password of the user {owner!r}, but a node would give it to the default user. {advice}"
        )
    overridden = found.values.get("password_file") if from_variable else None
    if isinstance(overridden, Path) and (has_password or joins):
        with suppress(InvalidSettings):
            if read_password(overridden, what=what) == password:
                return
        raise InvalidSettings(
            f"{what} overrides password_file in {found.file}, and would replace the cluster's password. {advice}"
        )


def ignored_password(ctx: click.Context) -> str | None:
    """Return a warning if the variable with a client's password could be taken for the node's."""
    password, path = os.environ.get(f"{PREFIX}PASSWORD"), ctx.params["password_file"]
    with suppress(InvalidSettings):
        if not password or (path is not None and read_password(path, what="") == password):
            return None
    return f"{PREFIX}PASSWORD only logs clients in; a node takes its password from --password-file"


def _named_users(ctx: click.Context, *, also_variables: bool) -> Iterator[tuple[str, str]]:
    """Yield the users that the client settings name, each with the setting, in order of precedence."""
    found, keys = found_in(ctx), ("user", "server")
    given = [(key, os.environ.get(PREFIX + key.upper()), PREFIX + key.upper()) for key in keys if also_variables]
    given += [(key, str(found.values.get(key, "")), f"{key} in {found.file}") for key in keys]
    for key, value, where in given:
        if user := named_user(key, value or ""):
            yield user, where


def _history(data_dir: Path | None, password: str) -> tuple[bool, bool, str | None]:
    """Return whether the node has seen a file with `password` applied, whether it knows any users, and a user who has
    that password if the default user does not."""
    # Imported here so that the other commands start without loading the server.
    import msgspec

    from raftkv.kv.acl.users import DEFAULT, password_hash
    from raftkv.router.users.directory import KnownUsers
    from raftkv.storage import users_file
    from raftkv.storage.disk import OsDisk

    try:
        if data_dir is None or not data_dir.is_dir():
            return False, False, None
        encoded = users_file.load(OsDisk(data_dir), users_file.USERS_PATH)
        if encoded is None:
            return False, False, None
        table = msgspec.msgpack.decode(encoded, type=KnownUsers).table
    except (RaftkvError, OSError, msgspec.DecodeError):  # the node reports the damage
        return False, True, None
    hashed = password_hash(password.encode())
    owners = [user.name for user in table.users if hashed in user.passwords]
    owner = owners[0].decode(errors="replace") if owners and DEFAULT not in owners else None
    return hashed in table.summary.password_files, True, owner
