"""A command that fails after half of its work."""

from raftkv.kv.commands import strings
from raftkv.kv.replies import Reply
from raftkv.kv.state.keyspace import Changes


def buggy(self: strings.IncrementBy, changes: Changes) -> Reply:
    """A command with a bug, after half of its work."""
    changes.put_string(b"half", b"done")
    raise ZeroDivisionError
