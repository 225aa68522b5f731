"""The slots of a command, by this release's command table. That takes long to import, so only a split loads it."""

from collections.abc import Sequence
from typing import Final

from raftkv.kv.command import Kind
from raftkv.kv.commands.table import keys_of, spec_of
from raftkv.kv.key_access import READ, KeyQuery
from raftkv.kv.replies import CommandError
from raftkv.support.slots import HOME_SLOT, routing_slot, slot_of

_TRANSACTIONS: Final = ("raftkv.exec", "raftkv.import")


def slots_of(args: Sequence[bytes], database: int) -> set[int]:
    """Return the slots that a command names. There are none if it concerns the node, or is unknown or malformed."""
    try:
        spec = spec_of(args)
        if spec.name in ("spublish", "ssubscribe"):
            return set(map(slot_of, keys_of(spec, args)))
        if database:
            return {HOME_SLOT}
        subcommand = b"".join(args[1:2]).lower()
        shown = next((one for one in spec.subcommands if one.name.encode() == subcommand), spec)
        keys = keys_of(shown, args)
        if spec.name in ("xread", "xreadgroup", *_TRANSACTIONS) and spec.find_keys is not None:
            keys = [found.start for found in spec.find_keys(KeyQuery(args, READ, b"", None))]
        slots = set(map(routing_slot, keys))
        if spec.name in _TRANSACTIONS and spec.members is not None:
            members = (one for one in spec.members(args) if one[0].lower().decode("latin-1") not in _TRANSACTIONS)
            return slots.union(*(slots_of(one, 0) for one in members))
    except CommandError:
        return set()
    is_coordination = spec.name.startswith("raftkv.") and spec.kind is not Kind.CONNECTION
    is_of_files = spec.name == "raftkv.index"  # only the file system pipelines it
    return slots or ({HOME_SLOT} if is_coordination or is_of_files else set())
