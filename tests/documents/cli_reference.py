"""Generates the command line reference from the click commands. Hidden aliases are left out."""

import collections
import inspect
import re
import textwrap

import click

from raftkv_cli.main import main
from tests.documents.markdown import link_pages, table

_HEAD = """# Command line

`raftkv help COMMAND` prints the same text. Options that are [settings](settings.md) can come from the environment
or [a file](../operations/configuration.md) too.

Options follow the command's name, and every word after `--` is data. If an option that takes one value is repeated, the
last value is used, with a warning. Tables fit a terminal; in a pipe or file they have every column and one line per row.

Several `--cluster` options add up, and may overlap. A second `--config` is refused, and so is a second `--db` for a
command that writes or exports. `-h` shows the help, so name a host with `--server`. Write `--` before the program that
`lock` or `elect` runs, as in `raftkv lock nightly -- backup.sh -h db`.

Without `--server`, a command uses 127.0.0.1:7001, or another node of the development cluster if that node is down. If
you give a password, the command fails over only to running nodes that `raftkv cluster start` has recorded, so that the
password cannot reach a stranger's port. The command looks for that record in `./raftkv-data`, in
`RAFTKV_DEVELOPMENT_DATA_DIR`, or in the `data_dir` under `[development]` of the settings file.

When `raftkv` suggests a next command, the suggestion repeats your `--server`, user, password file and TLS files, so you
can paste it into another shell. A suggestion never contains a password. If you have no password file, set
`RAFTKV_PASSWORD` in that shell. A command that a node's log suggests lacks these options, so add them yourself.
"""
_COMMON_FROM = 3
_MAX_REPEATED_CHARACTERS = 60


def commands(command=main, path="raftkv"):
    """Yield the path and the object of `command` and of each visible command below it."""
    yield path, command
    if isinstance(command, click.Group):
        context = _context_of(command)
        for name in command.list_commands(context):
            child = command.get_command(context, name)
            if not child.hidden:
                yield from commands(child, f"{path} {name}")


def _description(command):
    lines = []
    text = inspect.cleandoc(command.help or "").partition("\f")[0]
    for paragraph in filter(None, [*text.split("\n\n"), *(command.epilog or "").split("\n\n")]):
        first, _, rest = paragraph.strip("\n").partition("\n")
        if first.strip() in ("\b", r"\b"):  # click's mark for preformatted text
            lines += ["```text", textwrap.dedent(rest), "```", ""]
        else:
            lines += [link_pages(inspect.cleandoc(paragraph)), ""]
    return lines


def _spell_ranges(text):
    """Replace click's notation for ranges, such as 1<=x<=9, with words."""
    text = re.sub(r"(-?[\d.]+)<=x<=([\d.]+)", r"\1 to \2", text)
    return text.replace("x>=", "at least ").replace("x>", "above ").replace("<", r"\<")


def _rows(command):
    context = _context_of(command)
    records = [param.get_help_record(context) for param in command.params if isinstance(param, click.Option)]
    return [(f"`{names}`", _spell_ranges(text)) for names, text in filter(None, records)]


def _common_rows(found):
    """Return the options that several commands, not all of one group, have with the same description."""
    users = collections.defaultdict(list)
    for path, command in found.items():
        for row in _rows(command):
            users[row].append(path.split()[1:2])
    by_name = {}
    for row, groups in sorted(users.items(), key=lambda item: -len(item[1])):
        if len(groups) >= _COMMON_FROM and any(group != groups[0] for group in groups):
            by_name.setdefault(re.search(r"--[\w-]+", row[0])[0], row)
    return sorted(by_name.values())


def _link(path):
    return f"[`{path}`](#{path.replace(' ', '-')})"


def _own_rows(found, common):
    """Return each command's options that are not common. A long description appears once, and is then linked to."""
    rows = {path: [] for path in found}
    first_paths = {}
    for path, command in found.items():
        for names, text in _rows(command):
            if (names, text) in common:
                continue
            first = first_paths.setdefault((names, text), path)
            is_linked = first != path and len(text) > _MAX_REPEATED_CHARACTERS
            rows[path].append((names, f"As in {_link(first)}." if is_linked else text))
    return rows


def _section(path, command, rows, common):
    context = _context_of(command)
    usage = " ".join([path, *command.collect_usage_pieces(context)])
    if getattr(command, "invoke_without_command", False):  # older versions of click omit the brackets
        usage = usage.replace(" COMMAND ", " [COMMAND] ")
    options = table(("option", "description"), rows) if rows else []
    shared = [re.search(r"--[\w-]+", row[0])[0] for row in _rows(command) if row in common]
    if shared:
        options += [
            *textwrap.wrap(f"[Common options](#common-options): `{'`, `'.join(shared)}`.", 120, break_on_hyphens=False),
            "",
        ]
    level = "###" if path.count(" ") > 1 else "##"
    return [f"{level} {path}", "", "```text", usage, "```", "", *_description(command), *options]


def render():
    """Return the page."""
    found = dict(commands())
    overview = [
        (_link(path), command.get_short_help_str(200)) for path, command in found.items() if path.count(" ") == 1
    ]
    lines = [_HEAD, *table(("command", "purpose"), overview)]
    common = _common_rows(found)
    lines += ["## Common options", "", "Each command below lists those that it takes.", ""]
    lines += table(("option", "description"), common)
    for path, rows in _own_rows(found, common).items():
        lines += _section(path, found[path], rows, common)
    return "\n".join(lines)


def _context_of(command):
    """click keeps the help option of a command's first context, so that must have the real names."""
    return click.Context(command, help_option_names=main.context_settings["help_option_names"])
