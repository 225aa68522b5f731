"""Generates the table of the commands that can occur in the log, from their classes."""

import inspect

from raftkv.kv.commands.table import _CLASSES
from tests.documents.markdown import table

_HEAD = """# Command tags

The log stores a command as a msgpack array of its tag and these fields. [State format](format-state.md#commands-and-replies)
has the rules and the codes, and each class has the types of its fields. *Version* is the first machine version that has the command.
"""


def render():
    """Return the page."""
    rows = map(_row, sorted(_CLASSES, key=lambda command: command.__struct_config__.tag))
    return "\n".join([_HEAD, *table(("tag", "class", "version", "fields", "meaning"), rows)])


def _row(command):
    return (
        str(command.__struct_config__.tag),
        f"[`{command.__name__}`](../../{command.__module__.replace('.', '/')}.py)",
        str(command.since_version),
        ", ".join(f"`{name}`" for name in command.__struct_fields__),
        inspect.getdoc(command),
    )
