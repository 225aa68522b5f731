"""Two commands that exist only in tests and need machine version 2: NEWSET key and NEWGET key."""

from typing import ClassVar

from raftkv.kv.command import Read, Write
from raftkv.kv.command_codec import decoders_by_version
from raftkv.kv.commands import families, table
from raftkv.kv.commands.declaration import build_spec
from raftkv.kv.commands.strings import Get, Set
from raftkv.node.router.frontend import pipeline_batching


class NewSet(Write, frozen=True, array_like=True, gc=False, tag=9000):
    """Sets the key to "new"."""

    since_version: ClassVar[int] = 2
    key: bytes

    def apply(self, changes):
        return Set(self.key, b"new").apply(changes)


class NewGet(Read, frozen=True, array_like=True, gc=False, tag=9001):
    """Reads the key."""

    since_version: ClassVar[int] = 2
    key: bytes

    def read(self, keys):
        return Get(self.key).read(keys)


def add_newer_commands(patch):
    """Register NEWSET and NEWGET."""
    specs = [
        build_spec(name, 2, flags, lambda args, kind=kind: kind(args[1]), "A command of version 2", "string")
        for name, kind, flags in (("newset", NewSet, "write"), ("newget", NewGet, "readonly"))
    ]
    add_commands(patch, specs, (NewSet, NewGet))


def add_commands(patch, specs, commands):
    """Put commands into the tables, as listing their family in `kv.commands.families` would."""
    for spec in specs:
        patch.setitem(table._BY_SPELLING, spec.name.upper().encode(), spec)
        patch.setitem(pipeline_batching.SIMPLE_COMMANDS, spec.name.upper().encode(), spec)
    for module, classes in ((families, "COMMANDS"), (table, "_CLASSES")):
        patch.setattr(module, classes, (*getattr(module, classes), *commands))
        patch.setattr(module, "_decoders", decoders_by_version(getattr(module, classes)))
