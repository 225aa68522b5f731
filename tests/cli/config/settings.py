"""Helpers for the settings tests: all settings, sample values, and their forms as option, variable and file key."""

import json
import os
from collections.abc import Iterator, Mapping
from pathlib import Path
from unittest import mock

import click
from click.core import ParameterSource

from raftkv_cli.config.node_types import AddressType, ContactsType, MembersType, NameType
from raftkv_cli.config.options import PREFIX, Setting, as_text
from raftkv_cli.config.server_option import ServersType
from raftkv_cli.main import main

Value = str | int | bool | dict[str, str]
"""A setting's value in TOML."""


WHOLE: dict[str, Value] = {
    "name": "n1", "data_dir": "/no such place/data", "client": "127.0.0.1:7001", "peer": "127.0.0.1:7101", "admin": "127.0.0.1:7201",
    "advertise_client": "a:1", "advertise_peer": "b:2", "cluster_name": "c", "cluster": {"n1": "b:2", "n2": "127.0.0.1:7102"},
    "secret_file": "secret", "second_secret_file": "secret", "insecure": True, "log_format": "json", "log_level": "debug", "max_connections": 11,
    "max_output_bytes": 20_000_000, "max_bytes_in_flight": 30_000_000, "request_timeout_ms": 400, "election_timeout_ms": 500,
    "compact_entries": 9, "compact_bytes": 99, "snapshot_bytes_per_second": 7_000_000,
    "leader_priority": 20, "leader_moves_after_ms": 2_000, "remove_member_after_ms": 6_000, "min_voters": 5, "max_machine_version": 10,
    "initial_cluster_state": "existing", "restored": True, "trust_copy": "copy-1f0c93ab",
}  # fmt: skip
"""Node settings that differ from their defaults, if they have another value."""


def commands(
    command: click.Command = main, path: tuple[str, ...] = ()
) -> Iterator[tuple[tuple[str, ...], click.Command]]:
    """Yield every command with its path of names."""
    if isinstance(command, click.Group):
        for name, one in command.commands.items():
            yield from commands(one, (*path, name))
    yield path, command


EVERY = [(path, one) for path, command in commands() for one in command.params if isinstance(one, Setting)]
"""Every setting of every command."""
NAMES = [" ".join([*path, setting.opts[0]]) for path, setting in EVERY]


def some_values(setting: Setting) -> list[Value]:
    """Return distinct sample values for `setting`. For a range, the first and last are its bounds."""
    kind = setting.type
    if isinstance(kind, click.IntRange) and kind.min is not None and kind.max is not None:
        return [kind.min, kind.min + 1, kind.max - 1, kind.max] if kind.min < kind.max else [kind.min]
    if isinstance(kind, click.Choice):
        return [str(choice) for choice in kind.choices]
    if isinstance(kind, click.types.BoolParamType):
        return [False, True]
    if isinstance(kind, MembersType):
        return [{"n1": "h:1"}, {"n1": "h:1", "n2": "[::1]:65535"}]
    if isinstance(kind, AddressType | ContactsType):
        return ["127.0.0.1:1", "[::1]:65535", "db-1.example:7001"]
    if isinstance(kind, NameType):
        return ["n", "a-name_of.63" + "-" * 51]
    if isinstance(kind, ServersType):
        return ["127.0.0.1:1,[::1]:2", "db-1.example", "raftkv://u:p@h1:7001,h2?timeout=2"]
    return ["/no such place/a", "/no such place/b"]


def toml(values: Mapping[str, Value]) -> str:
    """Return a settings file that contains `values`, which are indexed by setting key."""
    plain = [(key, value) for key, value in values.items() if not isinstance(value, dict) and "." not in key]
    tables: dict[str, list[tuple[str, Value]]] = {
        key: list(value.items()) for key, value in values.items() if isinstance(value, dict)
    }
    for key, value in values.items():
        table, dot, name = key.partition(".")
        if dot:
            tables.setdefault(table, []).append((name, value))
    lines = [f"{key} = {_literal(value)}" for key, value in plain]
    for table, inner in tables.items():
        lines += ["", f"[{table}]", *(f"{json.dumps(name)} = {_literal(value)}" for name, value in inner)]
    return "\n".join([*lines, ""])


def _literal(value: Value) -> str:
    return str(value).lower() if isinstance(value, bool) else json.dumps(value, ensure_ascii=False)


def parsed(
    path: tuple[str, ...],
    *options: str,
    environment: Mapping[str, str] | None = None,
    file: Path | None = None,
) -> click.Context:
    """Parse the arguments of the command at `path` without running it. Only `environment` sets RAFTKV_* variables."""
    kept = {name: value for name, value in os.environ.items() if not name.startswith(PREFIX)}
    config = [] if file is None else ["--config", str(file)]
    with mock.patch.dict(os.environ, kept | dict(environment or {}), clear=True):
        ctx = click.Context(main, info_name="raftkv")
        for name in path[:-1]:
            group = ctx.command
            ctx = (
                click.Context(group.commands[name], parent=ctx, info_name=name)
                if isinstance(group, click.Group)
                else ctx
            )
        last = ctx.command.commands[path[-1]] if isinstance(ctx.command, click.Group) else ctx.command
        needed = [one for one in last.params if isinstance(one, click.Argument) and one.required]
        words = [_sample(one.type) for one in needed]
        for one in last.params:
            if type(one) is click.Option and one.required:
                words += [one.opts[0], "h:1" if isinstance(one.type, AddressType) else _sample(one.type)]
        return last.make_context(path[-1], [*config, *options, *words], parent=ctx)


def _sample(kind: click.ParamType) -> str:
    """Return a valid value for a required argument."""
    if isinstance(kind, click.Choice):
        return str(kind.choices[0])
    return __file__ if isinstance(kind, click.Path) and kind.exists else "word"


def told(ctx: click.Context, setting: Setting) -> tuple[str | None, ParameterSource | None]:
    """Return the value of `setting` in command-line form, and its source."""
    value = ctx.params[str(setting.name)]
    return None if value is None else as_text(value), ctx.get_parameter_source(str(setting.name))
