"""Turns a node's settings into the options of a command."""

from collections.abc import Callable, Container
from dataclasses import MISSING, fields
from pathlib import Path
from typing import Any, Final, Literal, get_args, get_origin

import click

from raftkv.server.config.settings import (
    Address,
    Contacts,
    Limits,
    NodeSettings,
    PathOrUrl,
    Tuning,
    UserField,
    flag,
    user_fields,
)
from raftkv.server.config.settings_file import Kind, key_of, kind_of
from raftkv_cli.config.node_types import AddressType, ContactsType, MembersType, NameType
from raftkv_cli.config.options import ListSetting, Setting
from raftkv_cli.config.value_types import ExplainedRange, Milliseconds, PathOrUrlType, Size, UserPath

_OWNERS: Final = (NodeSettings, Limits, Tuning)
_HELP_FOR_OPERATORS: Final = {
    "cluster": "The nodes to contact: the name and the peer address of each member.",
    "join": "In place of --cluster, a host name that lists all nodes, with their peer port.",
}
"""For a command that uses a node's setting to reach the nodes."""


def type_of(field: UserField) -> click.ParamType[Any]:
    """Return the click type that parses a field's values."""
    if get_origin(field.type) is Literal:
        return click.Choice(get_args(field.type), case_sensitive=False)
    if field.about.if_too_low:
        return ExplainedRange(field.about.minimum, field.about.maximum, field.about.if_too_low)
    if field.type is int:
        number = {Kind.DURATION: Milliseconds, Kind.SIZE: Size}.get(kind_of(field), click.IntRange)
        return number(field.about.minimum, field.about.maximum)
    types: dict[object, click.ParamType[Any]] = {
        str: click.STRING if field.name.endswith("_events") else NameType(),
        PathOrUrl: PathOrUrlType(),
        bool: click.BOOL,
        Path: UserPath(file_okay=False) if field.name.endswith("_dir") else UserPath(dir_okay=False),
        bytes: UserPath(dir_okay=False),
        Address: AddressType(),
        Contacts: ContactsType(),
        dict[str, Address]: MembersType(),
    }
    return types[field.type]


def node_options[Function: Callable[..., Any]](
    *, per_node: bool, required_label: str = "required", only: Container[str] | None = None
) -> Callable[[Function], Function]:
    """Return a decorator that adds an option for each user-settable node setting.

    Args:
        per_node: Whether to include the settings that differ per node, such as its name, addresses and peers.
        required_label: See `Setting`.
        only: The names of the settings, for a command that takes just these.
    """

    def decorate(function: Function) -> Function:
        for owner in reversed(_OWNERS):
            defaults = {one.name: one.default for one in fields(owner)}
            for field in reversed([one for one in user_fields(owner) if per_node or not one.about.per_node]):
                if only is not None and field.name not in only:
                    continue
                default = defaults[field.name]
                option = flag(key_of(field))
                decorator = click.option(
                    f"{option}/--no-{option[2:]}" if field.type is bool else option,
                    cls=ListSetting if field.type == dict[str, Address] else Setting,
                    type=type_of(field),
                    show_default=default not in (None, False),
                    help=_HELP_FOR_OPERATORS.get(field.name, field.about.help) if only else field.about.help,
                    required_label=required_label,
                    **({"required": True} if default is MISSING else {"default": default}),
                )
                function = decorator(function)
        return function

    return decorate
