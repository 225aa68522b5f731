"""Reports the keys that a rewind cannot put back, because a split has since given them to another group."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Final

from raftkv.history.protocol import KeyChange, Selection
from raftkv.history.selection import Matcher
from raftkv.kv.encoding import TYPE_NAMES
from raftkv.kv.keyspace import Keyspace
from raftkv.kv.shards.state import SHARDS_ROW, decode_state
from raftkv.slots import SLOTS, routing_slot

_REASON: Final = "a split has moved it to another group; get its old value from `raftkv backup create --at`"


def moved_keys(
    selection: Selection, past: Keyspace, after: Keyspace | None, slots: range, tick: Callable[[], None]
) -> Iterator[KeyChange]:
    """Yield a skip for each selected key that the group owned in `past`, and that is not among its present `slots`.

    With `after`, the state after an undone write, only the keys that this write has changed count. Without it and without
    patterns, the request concerns only the group's present keys.
    """
    then, matcher = decode_state(past.source.get(SHARDS_ROW)), Matcher(selection)
    owned = range(SLOTS) if then is None else then.slots
    if owned == slots or not matcher.covers(0) or (after is None and not selection.patterns):
        return
    for keys in filter(None, (past, after)):
        keys.select(0)
    for keys, other in [(past, None)] if after is None else [(past, after), (after, past)]:
        for name, _ in keys.scan(0):
            tick()
            key = keys.space.key_of(name)
            if (slot := routing_slot(key)) in slots or slot not in owned or not matcher.covers(0, key):
                continue
            value, twin = keys.value(key), None if other is None else other.value(key)
            if value is not None and (twin is None or (keys is past and twin != value)):
                yield KeyChange(0, key, TYPE_NAMES[value.type], "skip", _REASON)
