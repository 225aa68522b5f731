"""Databases in the model: a key of database n > 0 is the key ``name@n`` of the model's single keyspace."""

from typing import Any

from msgspec import structs

from raftkv.kv.command import Read, Write
from raftkv.kv.commands.generic import Delete
from raftkv.kv.commands.in_database import BlockingIn, ReadIn, WriteIn
from raftkv.kv.commands.task_enqueue import EnqueueTask


def qualified(key: bytes, database: int) -> bytes:
    """Return the model's name for `key` in `database`."""
    return b"%b@%d" % (key, database) if database else key


def split(name: bytes) -> tuple[bytes, int]:
    """Return the key and the database that the model's `name` stands for."""
    key, _, database = name.partition(b"@")
    return key, int(database or 0)


def flattened(logged: Read | Write) -> tuple[Read | Write, int]:
    """Return the command inside `logged` with the model's name for its key, and its database."""
    if not isinstance(logged, ReadIn | WriteIn | BlockingIn):
        return logged, 0
    command: Any = logged.command
    if isinstance(command, Delete):  # its last key is a tag
        key, tag = command.keys
        command = Delete((qualified(key, logged.database), tag))
    elif hasattr(command, "key") and not isinstance(command, EnqueueTask):  # its key is that of a limit
        command = structs.replace(command, key=qualified(command.key, logged.database))
    return command, logged.database
