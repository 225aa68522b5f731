"""`raftkv node`: options, environment and a settings file become settings, and the server runs with them.

The options are made from the fields of `NodeSettings`, `Limits` and `Tuning` that users may set. A secret is given as a file that holds
it, never as a value: a value would be seen by whoever lists processes or their environment, and be copied with a settings file.
"""

from __future__ import annotations

import sys
from collections.abc import Callable
from dataclasses import MISSING, fields
from pathlib import Path
from typing import Any, Final, Literal, TypeVar, get_args, get_origin

import click

from raftkv.errors import InvalidSettings
from raftkv.server.settings import Address, Limits, NodeSettings, Tuning, UserField, flag, user_fields
from raftkv_cli.config.file import config_option
from raftkv_cli.config.options import (
    AddressType,
    MembersType,
    NameType,
    Setting,
    SettingsCommand,
    called,
    found_in,
    unknown_variables,
)

MAX_SECRET_BYTES = 4096
_OWNERS: Final = (NodeSettings, Limits, Tuning)
_Function = TypeVar("_Function", bound=Callable[..., Any])


def read_secret(path: Path | None, *, what: str = "--secret-file") -> bytes | None:
    """The secret in `path`, without the newline that an editor leaves at its end.

    Args:
        path: where it is, if anywhere.
        what: the name of the setting, for the error.

    Raises:
        InvalidSettings: the file cannot be read or is no secret.
    """
    if path is None:
        return None
    try:
        with path.open("rb") as file:
            secret = file.read(MAX_SECRET_BYTES + 1).strip()
    except OSError as error:
        raise InvalidSettings(f"{what} {path} cannot be read: {error.strerror}") from error
    if len(secret) > MAX_SECRET_BYTES:
        raise InvalidSettings(f"{what} {path} holds more than {MAX_SECRET_BYTES} bytes; a secret is one line")
    return secret


def _given_as(field: UserField) -> str:
    """The name under which users give a field: a secret is given as the file that holds it."""
    return f"{field.name}_file" if field.type is bytes else field.name


def _type_of(field: UserField) -> click.ParamType[Any]:
    """How the values of a field are read."""
    if get_origin(field.type) is Literal:
        return click.Choice(get_args(field.type))
    if field.type is int:
        return click.IntRange(field.about.least, field.about.most)
    types: dict[object, click.ParamType[Any]] = {
        str: NameType(),
        bool: click.BOOL,
        Path: click.Path(file_okay=False, path_type=Path),
        bytes: click.Path(dir_okay=False, path_type=Path),
        Address: AddressType(),
        dict[str, Address]: MembersType(),
    }
    return types[field.type]


def node_options(*, per_node: bool) -> Callable[[_Function], _Function]:
    """Gives a command the options for what users may set of a node.

    Args:
        placing: also for where the node is and who is beside it.
    """

    def decorate(function: _Function) -> _Function:
        for owner in reversed(_OWNERS):
            defaults = {one.name: one.default for one in fields(owner)}
            for field in reversed([one for one in user_fields(owner) if per_node or not one.about.per_node]):
                default = defaults[field.name]
                option = flag(_given_as(field))
                decorator = click.option(
                    f"{option}/--no-{option[2:]}" if field.type is bool else option,
                    cls=Setting,
                    type=_type_of(field),
                    show_default=default not in (None, False),
                    help=field.about.help,
                    **({"required": True} if default is MISSING else {"default": default}),
                )
                function = decorator(function)
        return function

    return decorate


def settings_from(ctx: click.Context, *, stop_at_end_of_input: bool = False) -> NodeSettings:
    """The settings that a command with all `node_options` was given.

    Raises:
        InvalidSettings: with all that is wrong, as far as it can be told: whether settings fit each other is known when each of them
            can be used.
    """
    found_in(ctx).raise_problems()
    options = {one.name: one for one in ctx.command.params}

    def call(name: str) -> str:
        return called(ctx, options[name])

    def given(owner: type) -> dict[str, Any]:
        values = {field.name: ctx.params[_given_as(field)] for field in user_fields(owner)}
        secrets = [field for field in user_fields(owner) if field.type is bytes]
        return values | {field.name: read_secret(values[field.name], what=call(_given_as(field))) for field in secrets}

    return NodeSettings(
        **given(NodeSettings),
        limits=Limits(**given(Limits)),
        tuning=Tuning(**given(Tuning)),
        stop_at_end_of_input=stop_at_end_of_input,
        called=call,
    )


@click.command(cls=SettingsCommand)
@config_option
@node_options(per_node=True)
@click.option(
    "--stop-at-end-of-input", is_flag=True, hidden=True
)  # for a process that starts nodes: see raftkv.server.process.stdin_watch
@click.pass_context
def node(ctx: click.Context, /, stop_at_end_of_input: bool, **given: object) -> None:
    """Run one node until SIGTERM or Ctrl-C.

    On a polite stop a leader hands over first. Each setting can be given as an option, as an environment variable or in the file of
    --config, by names that correspond: --log-level, RAFTKV_LOG_LEVEL, log_level. The option counts most and the file least. `raftkv
    config check` takes the same options and says whether a node could run with them; `raftkv config show` says where each value comes
    from.
    """
    settings = settings_from(ctx, stop_at_end_of_input=stop_at_end_of_input)
    _warn_of_unknown_variables(ctx, settings)
    # Here, so that the other commands start without loading a database.
    from raftkv.server.process.main import run

    sys.exit(run(settings))


def _warn_of_unknown_variables(ctx: click.Context, settings: NodeSettings) -> None:
    """Log the variables that look like settings and are none: no reason not to run, but perhaps somebody believes that they count."""
    if unknown := unknown_variables(ctx):
        import structlog

        from raftkv.server.process.logging import configure_logging

        configure_logging(settings)
        events = structlog.get_logger("raftkv").bind(node=settings.name)
        for variable, meant in unknown:
            events.warning("variable_unknown", variable=variable, meant=meant)
