"""Finds out whether `migrate_state` looks for a stored enum value in a set or dict of members.

Such a value must hash as its plain value, for a dict from old values to new ones. A member hashes as its name, so
``value in {Status.DONE}`` is false, and no code of the value runs that could notice. The hook is therefore run again for
each place that has hashed such a value, and gets the member's hash there.
"""

from __future__ import annotations

import sys
from collections import Counter
from enum import Enum
from types import CodeType

Site = tuple[CodeType, int]
"""An instruction of the hook, or of what it calls."""


class MemberLookups:
    """What one run of a hook does with enum values. At the site `probed`, they hash as their members.

    Attributes:
        hashed: The sites at which the member's hash would have been another.
        matches: How often each site has found a value equal to its member.
    """

    def __init__(self, probed: Site | None = None) -> None:
        self._probed = probed
        self.hashed: set[Site] = set()
        self.matches: Counter[Site] = Counter()

    def choose_hash(self, member: Enum, plain_hash: int) -> int:
        """Return the hash of the value of `member`. Call it from `__hash__`."""
        if hash(member) == plain_hash:
            return plain_hash
        self.hashed.add(site := _site())
        return hash(member) if site == self._probed else plain_hash

    def note_match(self) -> None:
        """Note that a value was found equal to its member. Call it from `__eq__`."""
        self.matches[_site()] += 1


def _site() -> Site:
    frame = sys._getframe(3)  # the caller of `__hash__` or `__eq__`
    return frame.f_code, frame.f_lasti
