"""Keeps a client's login from becoming the cluster's password, because nodes and clients share `password_file`.

The setting always holds the password of the user that `user` or the URL in `server` names, and otherwise of the default
user. A node gives it to the default user, and a restart with the previous file does not undo that.

It also refuses a secret in a variable that a node does not read, if the node would then run without that protection.
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

import click
from click.core import ParameterSource

from raftkv.errors import InvalidSettings, RaftkvError, Unreadable
from raftkv.server.config.settings_file import named_user
from raftkv.support.text.passwords import read_password
from raftkv_cli.config.options import PREFIX, found_in, source_name

if TYPE_CHECKING:
    from raftkv.kv.acl.users import UserTable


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


def check_secret_variables(ctx: click.Context, data_dir: Path | None, *, joins: bool = False) -> None:
    """Raise `InvalidSettings` for a variable such as RAFTKV_PASSWORD, if the node lacks what it was meant to give.

    The arguments are those of `check_password_source`.
    """
    for name, loss in (
        ("password", "would serve clients without a login"),
        ("secret", "would have no cluster secret"),
        ("second_secret", "would have no second secret"),
        ("backup_key", "would not encrypt its backups"),
    ):
        variable = PREFIX + name.upper()
        if not os.environ.get(variable) or ctx.params[f"{name}_file"] is not None:
            continue
        if name == "password" and (ctx.params["tls_auth_clients"] or not _is_known_to_be_open(data_dir, joins=joins)):
            continue
        if name != "backup_key" or ctx.params["backup_to"] is not None:
            raise InvalidSettings(
                f"a node does not read {variable}, and {loss}; put the value into a file and name that in "
                f"{variable}_FILE, or unset {variable}"
            )


def _is_known_to_be_open(data_dir: Path | None, *, joins: bool) -> bool:
    """Return whether the default user may do everything without a password. A cluster or a backup may bring one."""
    from raftkv.kv.acl.users import DEFAULT, OPEN_DEFAULT
    from raftkv.storage.identity import IDENTITY_PATHS
    from raftkv.storage.restore_marks import RESTORED_PATH

    def has(name: str) -> bool:
        return data_dir is not None and os.path.exists(data_dir / name)

    try:
        table = _saved_users(data_dir)
    except RaftkvError:
        return False
    if table is None:
        return not has(RESTORED_PATH) and (not joins or any(map(has, IDENTITY_PATHS)))
    return all(user == OPEN_DEFAULT for user in table.users if user.name == DEFAULT)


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
    from raftkv.kv.acl.users import DEFAULT, password_hash

    try:
        table = _saved_users(data_dir)
    except RaftkvError:  # the node reports the damage
        return False, True, None
    if table is None:
        return False, False, None
    hashed = password_hash(password.encode())
    owners = [user.name for user in table.users if hashed in user.passwords]
    owner = owners[0].decode(errors="replace") if owners and DEFAULT not in owners else None
    return hashed in table.summary.password_files, True, owner


def _saved_users(data_dir: Path | None) -> UserTable | None:
    """Return the users that the node knew in its last run, if any. Raises `RaftkvError` if their file is unusable."""
    # Imported here so that the other commands start without loading the server.
    import msgspec

    from raftkv.node.router.users.directory import KnownUsers
    from raftkv.storage import users_file
    from raftkv.storage.disk import OsDisk

    try:
        if data_dir is None or not data_dir.is_dir():
            return None
        encoded = users_file.load(OsDisk(data_dir), users_file.USERS_PATH)
        return None if encoded is None else msgspec.msgpack.decode(encoded, type=KnownUsers).table
    except (OSError, msgspec.DecodeError) as error:
        raise Unreadable(f"cannot read the users in {data_dir}: {error}") from error
