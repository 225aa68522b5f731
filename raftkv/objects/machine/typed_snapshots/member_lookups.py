"""Finds out whether `migrate_state` looks for a plain value in a set or dict of originals, or the reverse.

The originals are enum members, UUIDs, Decimals, dates and the like. A value must hash as its plain form, for a dict from
old values to new ones. So ``value in {Status.DONE}`` is false, and no code of the value runs that could notice. The hook
is therefore run again for each place that has hashed such a value, and gets the original's hash there.
"""

from __future__ import annotations

import sys
from collections import Counter
from types import CodeType

Site = tuple[CodeType, int]
"""An instruction of the hook, or of what it calls."""


class MemberLookups:
    """What one run of a hook does with such values. At the site `probed`, they hash as their originals.

    Attributes:
        hashed: The sites at which the original's hash would have been another.
        matches: How often each site has found a value equal to its original.
    """

    def __init__(self, probed: Site | None = None) -> None:
        self._probed = probed
        self.hashed: set[Site] = set()
        self.matches: Counter[Site] = Counter()

    def __deepcopy__(self, memo: object) -> MemberLookups:
        """A hook's copies of the values report to the same run."""
        return self

    def choose_hash(self, original: object, plain_hash: int) -> int:
        """Return the hash of the plain form of `original`. Call it from `__hash__`."""
        try:
            original_hash = hash(original)
        except TypeError:  # no set can hold it
            return plain_hash
        if original_hash == plain_hash:
            return plain_hash
        self.hashed.add(site := _site())
        return original_hash if site == self._probed else plain_hash

    def note_match(self) -> None:
        """Note that a value was found equal to its original. Call it from `__eq__`."""
        self.matches[_site()] += 1


def _site() -> Site:
    frame = sys._getframe(3)  # the caller of `__hash__` or `__eq__`
    return frame.f_code, frame.f_lasti
