"""Divides MGET, DEL, UNLINK and EXISTS by slot, and combines the replies. The parts are not atomic together."""

from collections.abc import Sequence
from typing import Any

from raftkv.client.command import AnyCommand, Command, Divisible
from raftkv.client.replies import as_is
from raftkv.client.retry import convert_reply
from raftkv.errors import RaftkvError, Uncertain, UnderReplicated
from raftkv.support.slots import routing_slot


def parts_of(command: AnyCommand) -> list[AnyCommand]:
    """Return a command for each slot of `command`, or itself if it cannot or need not be divided."""
    if not isinstance(command, Divisible):
        return [command]
    by_slot: dict[int, list[bytes]] = {}
    for key in command.args[1:]:
        by_slot.setdefault(routing_slot(key), []).append(key)
    parts: list[AnyCommand] = [Command((command.args[0], *keys), command.kind, as_is) for keys in by_slot.values()]
    return parts if len(parts) > 1 else [command]


def combine(command: AnyCommand, parts: Sequence[AnyCommand], outcomes: Sequence[Any]) -> Any:
    """Return the result or the error of `command`, given those of its `parts`."""
    if len(parts) == 1:
        return outcomes[0]
    errors = [one for one in outcomes if isinstance(one, RaftkvError)]
    if failures := [one for one in errors if not isinstance(one, UnderReplicated)]:
        if command.kind.harmless or (len(failures) == len(parts) and all(one.definite for one in failures)):
            return failures[0]
        return Uncertain(f"{command.name} failed in {len(failures)} of {len(parts)} slots; repeat it: {failures[0]}")
    if errors:
        return errors[0]
    if command.name != "MGET":
        return sum(outcomes)
    values = {
        key: value
        for part, reply in zip(parts, outcomes, strict=True)
        for key, value in zip(part.args[1:], reply, strict=True)
    }
    return convert_reply(command, [values[key] for key in command.args[1:]])


def may_run_late(commands: Sequence[AnyCommand], position: int, database: int) -> bool:
    """Return whether the command at `position` can be divided and sent after the later `commands`, with equal results."""
    from raftkv.client.shards.keys import slots_of

    command = commands[position]
    if len(parts_of(command)) == 1:
        return False
    own = slots_of(command.args, database)
    later = (one for one in commands[position + 1 :] if not (one.kind.harmless and command.kind.harmless))
    return all((slots := slots_of(one.args, database)) and own.isdisjoint(slots) for one in later)
