"""Estimates a group's keys and bytes by slot, and finds the boundary that halves them."""

from collections.abc import Sequence
from itertools import accumulate
from typing import Final

from raftkv.admin.cluster import Admin
from raftkv.admin.shards.groups import FoundGroup
from raftkv.admin.shards.steps import STEP_TIMEOUT_S, document_in
from raftkv.client.direct import DirectConnection
from raftkv.client.url import DATABASES
from raftkv.errors import RaftkvError
from raftkv.kv.shards.usage import UsagePage
from raftkv.support.slots import HOME_SLOT, SLOTS

NEGLIGIBLE_BYTES: Final = 10_000
"""A group with less data counts as empty, since its few keys say nothing about the later ones."""
_MAX_PAGES: Final = 200
"""Of each database. That is up to 200,000 keys; the rest is extrapolated."""
_TOLERANCE: Final = 0.02
"""Boundaries that differ by less than this part of the data are equally good."""


class Usage:
    """The estimated `keys` and `sizes` in bytes of each slot."""

    def __init__(self, keys: Sequence[float], sizes: Sequence[float]) -> None:
        self._keys, self._bytes = [0, *accumulate(keys)], [0, *accumulate(sizes)]

    def keys_in(self, slots: range = range(SLOTS)) -> int:
        """Return the number of keys in `slots`."""
        return round(self._keys[slots.stop] - self._keys[slots.start])

    def bytes_in(self, slots: range = range(SLOTS)) -> int:
        """Return the size of `slots`."""
        return round(self._bytes[slots.stop] - self._bytes[slots.start])

    def half_of(self, owned: range) -> range | None:
        """Return the end of `owned` that may move and is closest to half of the data; None if there is no data.

        Among equally good ones, it is the one closest to half of the slots, so that future keys are spread too.
        """
        ends = [end for at in range(1, len(owned)) for end in (owned[at:], owned[:at]) if HOME_SLOT not in end]
        if not ends or (total := self.bytes_in(owned)) < NEGLIGIBLE_BYTES:
            return None
        errors = {end: abs(self.bytes_in(end) / total - 0.5) for end in ends}
        limit = min(errors.values()) + _TOLERANCE
        return min((end for end in ends if errors[end] <= limit), key=lambda end: abs(2 * len(end) - len(owned)))


def measure(admin: Admin, group: FoundGroup) -> Usage | str:
    """Return the usage of `group` according to its leader, or why it is not known."""
    keys, sizes = [0.0] * SLOTS, [0.0] * SLOTS
    address = group.status.node(group.leader).client if group.status and group.leader else None
    if not address:
        return group.problem or f"the leader of group {group.name} is unreachable"
    parts = [*map(str, range(DATABASES)), "COORDINATION"] if group.owns_any([HOME_SLOT]) else ["0"]
    try:
        with admin.open_connection(address, timeout_s=STEP_TIMEOUT_S) as connection:
            for part in parts:
                pages = _pages(connection, part)
                scale = 1 / (pages[-1].fraction or 1)
                for slot, (count, size) in (item for page in pages for item in page.slots.items()):
                    keys[slot] += scale * count
                    sizes[slot] += scale * size
    except RaftkvError as error:
        return str(error)
    return Usage(keys, sizes)


def _pages(connection: DirectConnection, part: str) -> list[UsagePage]:
    pages: list[UsagePage] = []
    while not pages or (pages[-1].cursor and len(pages) < _MAX_PAGES):
        reply = connection.call("RAFTKV.SHARD", "USAGE", part, pages[-1].cursor if pages else "")
        pages.append(document_in(reply, UsagePage))
    return pages
