"""The codes with which a node's reply advises a command, so that the command line can add its connection options.

A code is ``run raftkv COMMAND``, followed by a node's name if the command takes one. It is part of the message, because
clients rely on a reply's first word, and it reads as plain advice in a client that does not know it. The words around
it mean nothing. A code never changes: nodes of other releases send it, and it may be part of a machine rule.
"""

import re
from collections.abc import Callable
from enum import Enum


class Advice(Enum):
    """The commands that a node may advise."""

    HISTORY = "history"
    MEMBER_DEMOTE = "member demote"
    MEMBER_REPLACE = "member replace"
    SHARD_ENABLE = "shard enable"
    SHARD_RESUME = "shard resume"

    def code(self, *arguments: str) -> str:
        """Return the words to put into a message."""
        return " ".join(("run raftkv", self.value, *arguments))


def expand_advice(text: str, command_line: Callable[[Advice, tuple[str, ...]], str]) -> str:
    """Return `text` with each advised command replaced by what `command_line` returns for it and its arguments."""
    for advice in Advice:
        name = r" ([\w.-]*\w)" if advice in (Advice.MEMBER_DEMOTE, Advice.MEMBER_REPLACE) else r"\b"
        for found in reversed(list(re.finditer(advice.code() + name, text))):
            text = f"{text[: found.start()]}run `{command_line(advice, found.groups())}`{text[found.end() :]}"
    return text
