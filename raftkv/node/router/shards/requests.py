"""The slots that a request declares. The state machine checks those that it really uses (`kv.shards.ownership`)."""

from collections.abc import Sequence
from typing import Final

from raftkv.kv.acl.targets import keys_in
from raftkv.kv.command import MAX_KEY_BYTES, Spec
from raftkv.kv.commands.table import SPECS, find_subcommand, keys_of
from raftkv.node.router.long_requests import MAX_INLINE_ARGUMENTS
from raftkv.support.slots import HOME_SLOT, routing_slot, slot_of

NATIVE: Final = frozenset(name for name in SPECS if name.startswith("raftkv."))
"""The commands that Redis lacks."""

SHARD_CHANNELS: Final = frozenset(name for name, spec in SPECS.items() if spec.key_flags == ("not_key",))
"""The commands that name shard channels in place of keys."""

ONE_KEY: Final = frozenset(
    spelling
    for name, spec in SPECS.items()
    if spec.first_key == spec.last_key == 1
    and not (spec.counted_keys or spec.keyword_keys or spec.unlocated_keys or name in NATIVE or name in SHARD_CHANNELS)
    for spelling in (name.encode(), name.upper().encode())
)
"""The Redis commands whose only key is their first argument, by their upper-case and lower-case names."""


def declared_slots(spec: Spec, request: Sequence[bytes], database: int) -> set[int]:
    """Return the slots of a request that has the right arity. What would take long to hash is left out."""
    if spec.name in SHARD_CHANNELS:
        return {slot_of(name) for name in keys_of(spec, request[:MAX_INLINE_ARGUMENTS]) if len(name) <= MAX_KEY_BYTES}
    if len(request) > MAX_INLINE_ARGUMENTS:
        return set()
    inner = find_subcommand(spec, request[1]) if spec.subcommands and len(request) > 1 else None
    keys = keys_in(spec, inner or spec, request, b"", None)
    return {HOME_SLOT if database else routing_slot(key.start) for key in keys if len(key.start) <= MAX_KEY_BYTES}
