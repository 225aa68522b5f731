"""Compares the effects of calls in this process with those that the journal records.

A caller appends a *receipt*, with the effects of all calls that have none yet, before it reports an outcome. Invariants:

- The first receipt for a call decides what it did. A process in which it did something else stops.
- Another result alone is harmless if the state is the same afterwards.
- A receipt that contradicts an earlier one is ignored whole. Its writer stops at the earlier one and so reports nothing.
"""

from collections import OrderedDict
from typing import Final

from raftkv.objects.machine.digests import difference
from raftkv.objects.machine.records import Applied, Effect

_KEPT: Final = 1_024
"""Confirmed calls that a process remembers, to recognise receipts that contradict them."""
_SAVED: Final = 16
"""Confirmed calls that a snapshot has."""


class Outcomes:
    """The effects of the latest calls in this process, starting with the `calls` of a snapshot."""

    def __init__(self, calls: list[Applied]) -> None:
        self._open = {call.id: call for call in calls if not call.confirmed}
        self._confirmed = OrderedDict((call.id, call) for call in calls if call.confirmed)
        self.other_result: str | None = None
        """Describes a call that returned another result here, if no comparison of the state has followed it."""

    @property
    def all_confirmed(self) -> bool:
        """Whether the journal has a receipt for every call."""
        return not self._open

    def add(self, call_id: bytes, command: str, effect: Effect) -> None:
        """Note the effect of a call that this process has just applied."""
        self._open[call_id] = Applied(call_id, command, effect, confirmed=False)

    def receipt(self, call_id: bytes) -> dict[bytes, Effect]:
        """Return the receipt that would confirm the call `call_id`. It is empty if none is needed."""
        return {call.id: call.effect for call in self._open.values()} if call_id in self._open else {}

    def confirm(self, receipt: dict[bytes, Effect]) -> str | None:
        """Apply a receipt. Return how this process differs from it, if it does."""
        for call_id, effect in receipt.items():
            known = self._confirmed.get(call_id)
            if known is not None and (_difference(known, effect) or _other_result(known, effect)):
                return None
        found = None
        for call_id, effect in receipt.items():
            if (call := self._open.pop(call_id, None)) is not None:
                found = found or _difference(call, effect)
                earlier = None if _have_states(call.effect, effect) else self.other_result
                self.other_result = earlier or _other_result(call, effect)
                self._confirmed[call_id] = Applied(call_id, call.command, effect, confirmed=True)
        while len(self._confirmed) > _KEPT:
            self._confirmed.popitem(last=False)
        return found

    def to_save(self) -> list[Applied]:
        """Return the calls that belong into a snapshot."""
        return [*list(self._confirmed.values())[-_SAVED:], *self._open.values()]


def _have_states(ours: Effect, recorded: Effect) -> bool:
    return ours.state is not None and recorded.state is not None and ours.generation == recorded.generation


def _other_result(call: Applied, recorded: Effect) -> str | None:
    if _have_states(call.effect, recorded) or not difference(call.effect.result, recorded.result):
        return None
    return f"a call of {call.command} returns another result in this program than when it was made"


def _difference(call: Applied, recorded: Effect) -> str | None:
    ours = call.effect
    if ours.raised != recorded.raised:
        here, there = ("raises", "succeeded") if ours.raised else ("succeeds", "raised")
        return f"a call of {call.command} {here} in this program, but it {there} when it was made"
    path = difference(ours.state or {}, recorded.state or {}) if _have_states(ours, recorded) else None
    after = f"after a call of {call.command}" if call.command else "after the same calls"
    return path and f"{after}, the field {path} differs from what other programs had"
