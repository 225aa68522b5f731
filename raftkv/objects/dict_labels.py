"""`Labels`: the table of a dict's index. It maps each hash field to its labels, and each label to its fields."""

from bisect import bisect_left
from collections.abc import Collection, Hashable, Iterator
from contextlib import suppress
from functools import cmp_to_key
from itertools import repeat
from operator import lt
from typing import Any

from raftkv.errors import InvalidArguments
from raftkv.objects.dict_keys import to_key


class Labels:
    """The labels of the fields that have one. Equal labels share one object, which saves memory."""

    def __init__(self) -> None:
        self._of_field: dict[bytes, Any] = {}
        self._groups: dict[Any, bytes | set[bytes]] = {}
        """By label: its only field, or its fields."""
        self._order: list[Any] | None = None
        """The labels in strictly ascending order. None until `between` needs it, and after a label that does not fit."""

    def fields(self, label: Hashable) -> Collection[bytes]:
        """Return the fields that have `label`."""
        group = self._groups.get(label)
        return () if group is None else (group,) if isinstance(group, bytes) else group

    def counts(self) -> dict[Any, int]:
        """Return the number of fields for each label."""
        return {label: 1 if isinstance(group, bytes) else len(group) for label, group in self._groups.items()}

    def between(self, start: Any, stop: Any, reverse: bool) -> Iterator[tuple[bytes, Any]]:
        """Yield the fields with ``start <= label < stop`` and their labels, in the order of those. None is no bound."""
        if self._order is None:
            self._order = self._sorted()
        order = self._order
        try:
            first = 0 if start is None else bisect_left(order, start)
            end = len(order) if stop is None else bisect_left(order, stop)
        except TypeError as error:
            raise InvalidArguments(f"start and stop must be comparable with the labels: {error}") from None
        for position in reversed(range(first, end)) if reverse else range(first, end):
            yield from zip(self.fields(order[position]), repeat(order[position]))

    def _sorted(self) -> list[Any]:
        """`sorted` raises no error for NaN or for sets, so the result is checked."""
        with suppress(TypeError):
            if _ascends(order := sorted(self._groups)):
                return order
        return sorted(self._groups, key=cmp_to_key(self._compare))

    def _compare(self, one: Any, other: Any) -> int:
        with suppress(TypeError):
            if one < other or other < one:
                return -1 if one < other else 1
        first, second = (f"{label!r:.100} of {to_key(min(self.fields(label)))!r:.100}" for label in (one, other))
        raise InvalidArguments(f"range() needs labels that have an order, but {first} and {second} have none")

    def put(self, field: bytes, label: Hashable) -> None:
        """Give `field` the `label`, or with None remove it."""
        old = self._of_field.get(field)
        if old is not None:
            if label is not None and label == old:
                return
            del self._of_field[field]
            self._remove(field, old)
        if label is not None:
            self._of_field[field] = self._of_field[next(iter(others))] if (others := self.fields(label)) else label
            self._add(field, label)

    def _remove(self, field: bytes, label: Any) -> None:
        group = self._groups[label]
        if not isinstance(group, bytes) and len(group) > 1:
            group.remove(field)
            return
        del self._groups[label]
        if self._order is not None:
            del self._order[bisect_left(self._order, label)]

    def _add(self, field: bytes, label: Any) -> None:
        group = self._groups.get(label)
        if group is None:
            self._groups[label] = field
            self._insert_in_order(label)
        elif isinstance(group, bytes):
            self._groups[label] = {group, field}
        else:
            group.add(field)

    def _insert_in_order(self, label: Any) -> None:
        order, self._order = self._order, None
        if order is not None:
            with suppress(TypeError):
                order.insert(position := bisect_left(order, label), label)
                if _ascends(order[max(position - 1, 0) : position + 2]):
                    self._order = order


class ManyLabels(Labels):
    """Like `Labels`, but `put` takes a frozenset of labels."""

    def between(self, start: Any, stop: Any, reverse: bool) -> Iterator[tuple[bytes, Any]]:
        """Yield each field only once, with the first of its labels between the bounds."""
        seen = set()
        for field, label in super().between(start, stop, reverse):
            if field not in seen:
                seen.add(field)
                yield field, label

    def put(self, field: bytes, label: Any) -> None:
        """Give `field` each label in the set `label`, and no other."""
        old, new = frozenset(self._of_field.pop(field, ())), label or frozenset()
        for one in old - new:
            self._remove(field, one)
        for one in new - old:
            self._add(field, one)
        if new:
            self._of_field[field] = tuple(new)  # a set takes four times the memory


def _ascends(labels: list[Any]) -> bool:
    return all(map(lt, labels, labels[1:], strict=False))
