"""What a server says about itself in INFO."""

import re
from collections.abc import Container
from typing import Final

from raftkv.admin.redis_import.source import Source

_NUMBER: Final = re.compile(r"[0-9]{1,20}")
_CALLS: Final = re.compile(r"calls=([1-9][0-9]{0,19})")


class ServerInfo:
    """The fields of a reply to INFO. A missing field is empty."""

    def __init__(self, reply: bytes) -> None:
        lines = (line.partition(":") for line in reply.decode(errors="replace").splitlines())
        self._fields = {name: value for name, _, value in lines}

    def __getitem__(self, name: str) -> str:
        return self._fields.get(name, "")

    def number(self, name: str) -> int:
        """Return a counter, or 0 if the field is not one."""
        return int(self[name]) if _NUMBER.fullmatch(self[name]) else 0

    def growth(self, name: str, earlier: ServerInfo) -> int:
        """Return by how much a counter has grown since `earlier`, or since it was reset."""
        now, before = self.number(name), earlier.number(name)
        return now - before if now >= before else now

    def calls(self, commands: Container[str]) -> dict[str, int]:
        """Return how often each of `commands` has run, if at all. A request that the server rejected has not run."""
        found = {}
        for field, value in self._fields.items():
            name = field.removeprefix("cmdstat_").lower()
            if name in commands and (count := _CALLS.match(value)):
                found[name] = int(count[1])
        return found

    def called_since(self, earlier: ServerInfo, commands: Container[str]) -> list[str]:
        """Return those of `commands` whose counts differ from the `earlier` ones."""
        changed = self.calls(commands).items() ^ earlier.calls(commands).items()
        return sorted({name.upper().replace("|", " ") for name, _ in changed})


def write_commands(source: Source) -> set[str]:
    """Return the source's commands that write, or none if it forbids COMMAND. INFO counts their calls in scripts too."""
    names = set()
    for command in source.optional("COMMAND") or ():
        subcommands = command[9] if len(command) > 9 else ()  # since Redis 7.0
        for name, _, flags, *_ in (command, *subcommands):
            if b"write" in flags:
                names.add(name.decode(errors="replace").lower())
    return names
