"""Names a logged command. The log holds parsed commands, so synonyms such as DECR and INCRBY share a name."""

import re

from raftkv.kv.command import Command


def name_of(command: Command) -> str:
    """Return the name of `command`. A command about locks, leases or tasks is described, as in GRANT-LEASE."""
    return command.logged_name() or re.sub(r"(?<=[a-z])(?=[A-Z])", "-", type(command).__name__).upper()
