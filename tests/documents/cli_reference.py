"""Generates the command line reference from the click commands. Hidden aliases are left out."""

import inspect
import re
import textwrap

import click

from raftkv_cli.main import main
from tests.documents.markdown import link_pages, table

_HEAD = """# Command line

Every command also prints its help with `--help`. Options that are [settings](settings.md) can come from the environment
or [a file](../operations/configuration.md) too.
"""


def commands(command=main, path="raftkv"):
    """Yield the path and the object of `command` and of each visible command below it."""
    yield path, command
    if isinstance(command, click.Group):
        context = click.Context(command)
        for name in command.list_commands(context):
            child = command.get_command(context, name)
            if not child.hidden:
                yield from commands(child, f"{path} {name}")


def _description(command):
    lines = []
    for paragraph in inspect.cleandoc(command.help or "").partition("\f")[0].split("\n\n"):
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


def _section(path, command):
    context = click.Context(command)
    usage = " ".join([path, *command.collect_usage_pieces(context)])
    if getattr(command, "invoke_without_command", False):  # older versions of click omit the brackets
        usage = usage.replace(" COMMAND ", " [COMMAND] ")
    records = [param.get_help_record(context) for param in command.params if isinstance(param, click.Option)]
    rows = [(f"`{names}`", _spell_ranges(text)) for names, text in filter(None, records)]
    options = table(("option", "description"), rows) if rows else []
    level = "###" if path.count(" ") > 1 else "##"
    return [f"{level} {path}", "", "```text", usage, "```", "", *_description(command), *options]


def render():
    """Return the page."""
    found = dict(commands())
    overview = [
        (f"[`{path}`](#{path.replace(' ', '-')})", command.get_short_help_str(200))
        for path, command in found.items()
        if path.count(" ") == 1
    ]
    lines = [_HEAD, *table(("command", "purpose"), overview)]
    for path, command in found.items():
        lines += _section(path, command)
    return "\n".join(lines)
