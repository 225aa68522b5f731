"""Fuzzes the settings file, as the CLI reads it."""

from collections.abc import Mapping
from pathlib import Path

import click

from raftkv.errors import InvalidSettings
from raftkv.server.config.settings import Address
from raftkv.support.text.toml import parse_toml
from raftkv_cli.config.file_check import checked
from raftkv_cli.config.node_types import AddressType, ContactsType, MembersType
from raftkv_cli.config.options import Setting, as_text, found_in, settings_of
from raftkv_cli.main import main
from tests.cli.config.settings import WHOLE, Value, toml
from tests.fuzz.checks import bounded, expect
from tests.fuzz.target import Target

_FILE = Path("/no such place/raftkv.toml")
_KNOWN = settings_of(main)
_NO_PATH_HAS_IT = "\0"


def run(data: bytes) -> None:
    """Check that a file is either refused with a readable message, or yields valid values that survive a round trip."""
    try:
        document = bounded(
            data, lambda: parse_toml(data, _FILE), steps=2_000 + 60 * len(data), peak_bytes=100_000 + 2_000 * len(data)
        )
    except InvalidSettings as error:
        expect(
            len(str(error)) <= 400 and str(error).isprintable(),
            "an error is far longer than what it is about, or no line",
        )
        return
    values, problems = read(document)
    expect(len(problems) <= 2_000 + 30 * len(data), "problems are far longer than what they are about")
    expect(all(line.isprintable() for line in problems.splitlines()), "a problem is not fit for a terminal")
    for key, value in values.items():
        check(_KNOWN[key], value, said(document, key))
    again, refused = read(parse_toml(toml({key: plain(value) for key, value in values.items()}).encode(), _FILE))
    expect(not refused and again == values, f"{values} became {again} ({refused})")
    expect(bool(problems) or len(values) == len(list(leaves(document))), "something was neither taken nor refused")


def read(document: Mapping[str, object]) -> tuple[dict[str, object], str]:
    """Return the valid values, and the error messages about the others."""
    ctx = click.Context(main.commands["status"], parent=click.Context(main))
    found = found_in(ctx)
    found.collects, found.file = True, _FILE
    return checked(document, _FILE, _KNOWN, ctx), "\n".join(found.problems)


def said(document: Mapping[str, object], key: str) -> object:
    """Return the file's raw value for the setting `key`."""
    table, dot, name = key.partition(".")
    inner = document[table]
    return inner[name] if dot and isinstance(inner, Mapping) else inner


def leaves(document: Mapping[str, object]) -> list[str]:
    """Return the file's keys as dotted setting names."""
    flat: list[str] = []
    for key, value in document.items():
        flat += [f"{key}.{name}" for name in value] if isinstance(value, Mapping) and key not in _KNOWN else [key]
    return flat


def plain(value: object) -> Value:
    """Convert a setting's value to its TOML form."""
    if isinstance(value, Mapping):
        return {str(name): str(address) for name, address in value.items()}
    return value if isinstance(value, int) else str(value)


def check(setting: Setting, value: object, written: object) -> None:
    """Check that `value` is valid for `setting` and equals what was `written`."""
    kind = setting.type
    if isinstance(kind, click.IntRange):
        expect(type(written) is int and value == written, f"{written!r} is no number")
        expect(
            isinstance(value, int) and int(kind.min or 0) <= value <= int(kind.max or 0),
            f"{value} is out of its bounds",
        )
    elif isinstance(kind, click.types.BoolParamType):
        expect(type(written) is bool and value is written, f"{written!r} is neither true nor false")
    elif isinstance(kind, MembersType):
        expect(
            isinstance(value, dict) and isinstance(written, dict) and value.keys() == written.keys(),
            "members come and go",
        )
        expect(
            isinstance(value, dict) and 1 <= len(set(value.values())) == len(value) <= 7,
            "members are too many, or not apart",
        )
    elif isinstance(kind, AddressType | ContactsType):
        expect(isinstance(value, Address) and Address.parse(str(written), what="it") == value, "it is another address")
    elif isinstance(kind, click.Path):
        expect(isinstance(written, str) and value == _FILE.parent / written, "a path is not beside its file")
        expect(_NO_PATH_HAS_IT not in as_text(value), "it is no path")
    elif isinstance(kind, click.Choice):
        expect(value in kind.choices, "it is no choice")
        expect(isinstance(written, str) and value == written.casefold(), "it is another choice")
    else:
        expect(value == written and isinstance(value, str), "it is something else")


def seeds() -> list[bytes]:
    """Return a complete file, files with a single setting, and invalid files."""
    whole = toml({**WHOLE, "server": "a:1,b:2", "development.nodes": 3, "development.data_dir": "here"})
    texts = [
        whole, "", "# nothing\n", 'name = "n1" # one\r\nclient = \'[::1]:80\'\r\n',
        "compact_entries = 1_000\ncompact_bytes = 0x10\n",
        'compact_entries = "9"', "compact_entries = true", "insecure = 1", "name = [1, 2.5, 2026-01-01, {a = 1}]",
        "compact_entrys = 1",
        "name = " + "[" * 400 + "]" * 400, "name" + ".a" * 400 + " = 1", 'data_dir = "a\\u0000b"', 'log_level = "loud"',
        '[cluster]\nn1 = "h:1"\n"n 2" = 5\nlog_level = "info"\n', "[[cluster]]\n[development]\nnodes = 8\n",
        "name = 1\nname = 2",
        "cluster = {n1 = 'h:1', n2 = 'h:1'}\ndevelopment = {base_port = 9000}\n",
    ]  # fmt: skip
    return [text.encode() for text in texts] + [b'name = "\xff"', b"\xef\xbb\xbfname = 'n1'"]


TARGET = Target("settings", run, seeds)
