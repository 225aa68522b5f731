"""Reports the keys that a rewind cannot put back, because a split has since given them to another group."""

from collections.abc import Callable, Iterator
from typing import Final

from raftkv.backup.history.protocol import KeyChange, Selection
from raftkv.backup.history.selection import Matcher
from raftkv.kv.rows.encoding import TYPE_NAMES, Value
from raftkv.kv.shards.state import SHARDS_ROW, decode_state
from raftkv.kv.state.keyspace import Keyspace
from raftkv.support.slots import SLOTS, routing_slot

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

    def selected(state: Keyspace) -> Iterator[tuple[bytes, Value]]:
        for name, _ in state.scan(0):
            tick()
            key = state.space.key_of(name)
            slot = routing_slot(key)
            if slot in owned and slot not in slots and matcher.covers(0, key):
                value = state.value(key)
                if value is not None:
                    yield key, value

    past.select(0)
    if after is not None:
        after.select(0)
    for key, value in selected(past):
        if after is None or after.value(key) != value:
            yield _skipped(key, value)
    if after is not None:
        for key, value in selected(after):
            if past.value(key) is None:
                yield _skipped(key, value)


def _skipped(key: bytes, value: Value) -> KeyChange:
    return KeyChange(0, key, TYPE_NAMES[value.type], "skip", _REASON)
