"""The types of the options that name nodes and their addresses. They load the node's settings, which clients do not need."""

from collections.abc import Mapping

import click

from raftkv.errors import InvalidSettings
from raftkv.server.config.settings import Address, Contacts, check_name, initial_members, parse_cluster
from raftkv.server.config.settings_file import shortened
from raftkv.support.text.toml import dotted_members
from raftkv_cli.config.options import source_name


class AddressType(click.ParamType[Address]):
    """A HOST:PORT address."""

    name = "host:port"

    def convert(self, value: object, param: click.Parameter | None, ctx: click.Context | None) -> Address:
        return value if isinstance(value, Address) else Address.parse(str(value), what=source_name(ctx, param))


class ContactsType(click.ParamType[Contacts]):
    """One or more HOST:PORT addresses."""

    name = "host:port,…"

    def convert(self, value: object, param: click.Parameter | None, ctx: click.Context | None) -> Contacts:
        return Contacts.parse(str(value), what=source_name(ctx, param))


class NameType(click.ParamType[str]):
    """The name of a node or a cluster."""

    name = "name"

    def convert(self, value: object, param: click.Parameter | None, ctx: click.Context | None) -> str:
        check_name(str(value), what=source_name(ctx, param))
        return str(value)


class MembersType(click.ParamType[dict[str, Address]]):
    """The initial members: NAME=HOST:PORT,… as text, or a table of ``NAME = "HOST:PORT"`` in a file."""

    name = "name=host:port,…"

    def convert(self, value: object, param: click.Parameter | None, ctx: click.Context | None) -> dict[str, Address]:
        what = source_name(ctx, param)
        if not isinstance(value, Mapping):
            return parse_cluster(str(value), what=what)
        addresses: dict[str, str] = {}
        for name, address in dotted_members(value):
            if name in addresses:
                raise InvalidSettings(f"{what} names {shortened(name)} twice; every node has one name")
            if not isinstance(address, str | Address):
                raise InvalidSettings(
                    f'{what} has no address for {shortened(name)}; write {shortened(name)} = "HOST:PORT"'
                )
            addresses[name] = str(address)
        return initial_members(addresses, what=what)
