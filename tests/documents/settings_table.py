"""Generates the settings reference from the options of the command line."""

import click

from raftkv_cli.config.options import AddressType, MembersType, NameType, Setting, as_text, settings_of
from raftkv_cli.main import main
from tests.documents.markdown import table

_HEAD = """# Settings

The setting `data_dir` is the option `--data-dir`, the variable `RAFTKV_DATA_DIR`, and the key `data_dir` in a file; see
[Configuration](../operations/configuration.md). `raftkv.Node` takes the numeric settings as keyword arguments.
"""


def render() -> str:
    """Return the page."""
    rows = [(_name(each), _default(each), _values(each), _description(each)) for each in settings_of(main).values()]
    return "\n".join([_HEAD, *table(("setting", "default", "values", "description"), rows)])


def _description(setting: Setting) -> str:
    """Return the help text, or both if a node and the client commands use the setting differently."""
    of_node = settings_of(main.commands["node"]).get(setting.key, setting).help
    return (setting.help or "") if of_node == setting.help else f"{of_node} In client commands: {setting.help}"


def _name(setting: Setting) -> str:
    return "`[{}]` `{}`".format(*setting.key.split(".")) if "." in setting.key else f"`{setting.key}`"


def _default(setting: Setting) -> str:
    if setting.required:
        return "required"
    default = setting.default
    return "" if default is None else f"`{as_text(default)}`"


def _values(setting: Setting) -> str:
    kind = setting.type
    if isinstance(kind, click.IntRange):
        return f"{kind.min:,} to {kind.max:,}"
    if isinstance(kind, click.Choice):
        return ", ".join(f"`{choice}`" for choice in kind.choices)
    if isinstance(kind, click.types.BoolParamType):
        return "`true`, `false`"
    if isinstance(kind, AddressType):
        return "`HOST:PORT`"
    if isinstance(kind, MembersType):
        return "`NAME=HOST:PORT,…`; a table in a file"
    if isinstance(kind, NameType):
        return "letters, digits, `.`, `_`, `-`"
    return "a path" if isinstance(kind, click.Path) else f"`{setting.metavar or kind.name.upper()}`"
