"""Generates the settings reference from the options of the command line."""

from fnmatch import fnmatchcase

import click

from raftkv_cli.config.node_types import AddressType, MembersType, NameType
from raftkv_cli.config.options import Setting, as_text, settings_of
from raftkv_cli.config.value_types import Milliseconds, Size
from raftkv_cli.main import main
from tests.documents.markdown import table

_HEAD = """# Settings

The setting `data_dir` is the option `--data-dir`, the variable `RAFTKV_DATA_DIR`, and the key `data_dir` in a file; see
[Configuration](../operations/configuration.md). Durations and sizes take units, such as `"24 h"` or `"1 GiB"`.

[`raftkv.Node`](api-node.md) takes most settings as keyword arguments: the numeric ones, in milliseconds
and bytes, and others such as `emulate_redis` and `backup_to`.

A [standalone node](cli.md#raftkv-node) has defaults for the settings that are marked as required.
"""

_TOPICS = {
    "Node and addresses": "name data_dir client peer admin sentinel advertise_*",
    "Membership": "cluster* initial_cluster_state join standby voters restored trust_copy remove_* min_voters max_machine_version",
    "Elections": "election_* leader_*",
    "Security": "*secret_file password_file insecure tls_*",
    "Redis clients": "emulate_redis notify_keyspace_events followers_as_masters script_*",
    "Load": "max_* request_timeout_ms",
    "Disk": "compact_* quota_bytes snapshot_*",
    "Backups and history": "backup_* restore_if_empty take_over history_*",
    "Logging": "log_*",
    "Client commands": "server user",
    "The development cluster": "development.*",
}
"""A setting belongs to the first topic that has a pattern for it."""
_UNITS = {
    Milliseconds: {"d": 86_400_000, "h": 3_600_000, "s": 1000, "ms": 1},
    Size: {"TiB": 1 << 40, "GiB": 1 << 30, "MiB": 1 << 20, "KiB": 1 << 10, "B": 1},
}


def render() -> str:
    """Return the page."""
    lines, settings = [_HEAD], settings_of(main).values()
    for topic in _TOPICS:
        chosen = [setting for setting in settings if _topic(setting) == topic]
        rows = [(_name(each), _default(each), _values(each), _description(each)) for each in chosen]
        lines += [f"## {topic}", "", *table(("setting", "default", "values", "description"), rows)]
    return "\n".join(lines)


def _topic(setting: Setting) -> str:
    for topic, patterns in _TOPICS.items():
        if any(fnmatchcase(setting.key, pattern) for pattern in patterns.split()):
            return topic
    raise LookupError(f"add the setting {setting.key} to a topic in {__file__}")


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
    if default is None:
        return ""
    text = _with_unit(default, setting.type) if type(setting.type) in _UNITS else as_text(default)
    return f"`{text}`"


def _with_unit(number: int, kind: Milliseconds | Size) -> str:
    """Return `number` in the largest unit that divides it, in a form that the setting accepts."""
    if number == 0:
        return "0"
    unit, size = next((unit, size) for unit, size in _UNITS[type(kind)].items() if number % size == 0)
    text = f"{number // size} {unit}"
    assert kind.parse(text) == number
    return "24 h" if text == "1 d" else text


def _values(setting: Setting) -> str:
    kind = setting.type
    if type(kind) in _UNITS:
        return f"{_with_unit(kind.min, kind)} to {_with_unit(kind.max, kind)}"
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
