"""Counts what a rewind has done or would do, and marks the finished items of a saved plan."""

from collections import Counter
from collections.abc import Mapping
from itertools import takewhile
from typing import Final, cast

from msgspec.structs import asdict

from raftkv.admin.history.fetch import Spool
from raftkv.admin.history.saved import SavedPlan
from raftkv.backup.history.protocol import (
    EXPIRED,
    REMOVED,
    REPLACE_ADVICE,
    Elements,
    Found,
    KeyChange,
    Strings,
)

SHOWN: Final = 50
"""How many changes of each sort `rewind` prints, and how many keys of one write `history` does, without --json."""
_CHANGING: Final = "create", "replace", "delete"
FINAL_REASONS: Final = EXPIRED, REMOVED
NO_ELEMENTS: Final = Elements()


class Outcomes:
    """The outcome of each item of `plan`, or unless `applied`, what it would be. A subclass may also list them."""

    def __init__(self, plan: Spool, *, applied: bool) -> None:
        self.moments = cast("list[Found]", [*takewhile(lambda item: isinstance(item, Found), plan)])
        """One for each group."""
        self.found = self.moments[0]
        self.groups = [found.group for found in self.moments if found.group]
        self.applied = applied
        self.is_complete = True
        """Whether everything that was added is back."""
        self._changed: list[KeyChange] = []
        self._kept_removals = False
        self.saved = plan if applied and isinstance(plan, SavedPlan) else None
        """The file in which the progress is marked."""
        self._counts = Counter(dict.fromkeys(("create", "replace", "delete", "keep", "skip", "left"), 0))
        self._elements = Counter(asdict(NO_ELEMENTS))

    def begin(self, number: int) -> None:
        """Note that a step of a list is about to be sent."""
        if self.saved:
            self.saved.begin(number)

    def was_begun(self, number: int) -> bool:
        """Return whether an earlier run may have sent that step."""
        return self.saved is not None and self.saved.was_begun(number)

    def finish(self, number: int) -> None:
        """Note that an item is not to be repeated. One with a problem is, so that it is reported again."""
        if self.saved:
            self.saved.finish(number)

    def add_strings(self, number: int, strings: Strings, problems: Mapping[bytes, str]) -> None:
        """Finish `strings`, of which those with `problems` were not created."""
        if not problems:
            self.finish(number)
        listed = strings.keys if self._lists_created_keys() else [*problems]
        self._counts["create"] += len(strings.keys) - len(listed)
        for key in listed:
            self.add(None, KeyChange(strings.database, key, "string", "create"), problems.get(key, ""))

    def add(self, number: int | None, change: KeyChange, problem: str) -> None:
        """Add `change`, which was not made if it has a `problem`. `number` is its item, if it has one of its own."""
        if number is not None and not (problem or change.elements.left) and change.reason in ("", *FINAL_REASONS):
            self.finish(number)
        action, reason = "left" if problem else change.action, problem or change.reason
        elements = NO_ELEMENTS if problem else change.elements
        if elements != NO_ELEMENTS:
            self._elements.update(asdict(elements))
        if elements.kept and (action == "keep" or change.kind not in ("list", "stream")):
            self._kept_removals = True
        if action == "keep":
            self._counts[action] += not elements.kept
            return
        if elements.left:
            reason = f"some elements have been written since; {REPLACE_ADVICE}"
        self._counts[action] += 1
        if action in _CHANGING and len(self._changed) < SHOWN:
            self._changed.append(change)
        self.is_complete &= reason in ("", *FINAL_REASONS)
        self._list(action, change, elements, reason)

    @property
    def has_changes(self) -> bool:
        """Whether anything is created, replaced or deleted."""
        return any(self._counts[action] for action in _CHANGING)

    def changed_keys(self) -> list[KeyChange]:
        """Return every key that is created, replaced or deleted, or none if there are more than `SHOWN`."""
        count = sum(self._counts[action] for action in _CHANGING)
        return self._changed if count == len(self._changed) else []

    def _lists_created_keys(self) -> bool:
        """Return whether each further string that is created must be added by itself, and not only counted."""
        return len(self._changed) < SHOWN

    def _list(self, action: str, change: KeyChange, elements: Elements, reason: str) -> None:
        """Receive a change that has been counted. `reason` says why all or part of it was not made."""
