"""Keeps a rewind from filling the quota, at which the cluster would refuse the application's writes too."""

import math
import time
from collections import deque
from typing import Final

import msgspec

from raftkv.client import Client
from raftkv.client.command import Command, Kind
from raftkv.client.replies import as_is
from raftkv.codec.status import ClusterStatus
from raftkv.errors import Busy, ReplyError

WAIT_S = 15.0
"""How long to wait for the node to reclaim the space of deleted data."""

_RESERVED_SHARE: Final = 64
"""Deleted data counts as used until the node compacts it, at 95% of the quota. So a rewind must be able to get there."""
_POLL_S: Final = 0.1
_UNMEASURED_S: Final = 1.5
"""A node measures its state periodically, so its figure may lack the writes of this long."""


class Quota:
    """The space that a rewind may use. It leaves a 64th of the quota, or half of what was free if that is less.

    There is no limit if the node has no quota, or does not report it to this user. With the `clients` of several
    groups, the fullest one sets the limit.
    """

    def __init__(self, *clients: Client[bytes]) -> None:
        self._clients = clients
        self._recent: deque[tuple[float, int]] = deque()
        self._next_poll_s = 0.0
        self._quota_bytes = math.inf
        self._free_bytes = 0.0
        self._reserved_bytes = 0.0

    @property
    def batch_bytes(self) -> float:
        """The size from which a batch should be sent."""
        self._usable_bytes()
        return self._quota_bytes / _RESERVED_SHARE

    def wait_for(self, size: int) -> bool:
        """Return whether `size` more bytes fit, or do so within `WAIT_S`."""
        end_s = time.monotonic() + WAIT_S
        while size and size > self._usable_bytes():
            if time.monotonic() >= end_s:
                return False
            time.sleep(_POLL_S)
        return True

    def take(self, size: int) -> None:
        """Account for a write of `size` bytes. Raise `Busy` if it does not fit."""
        if not self.wait_for(size):
            raise Busy("the rest would fill the quota; raise quota_bytes, or delete data and wait for its compaction")
        if self._free_bytes < math.inf:
            self._recent.append((time.monotonic(), size))

    def _usable_bytes(self) -> float:
        if self._free_bytes < math.inf and (now_s := time.monotonic()) >= self._next_poll_s:
            self._next_poll_s = now_s + _POLL_S
            self._poll()
            while self._recent and self._recent[0][0] < now_s - _UNMEASURED_S:
                self._recent.popleft()
        return self._free_bytes - self._reserved_bytes - sum(size for _, size in self._recent)

    def _poll(self) -> None:
        if not (spaces := [*filter(None, map(_space_of, self._clients))]):
            self._free_bytes = math.inf
            return
        self._free_bytes, quota = min(spaces)
        self._quota_bytes = quota
        self._reserved_bytes = max(self._reserved_bytes, min(quota / _RESERVED_SHARE, self._free_bytes / 2))


def _space_of(client: Client[bytes]) -> tuple[int, int] | None:
    """Return the free bytes and the quota of the node of `client`, if it reports them."""
    try:
        status = client.run(Command((b"RAFTKV.STATUS",), Kind.NODE, as_is))
    except ReplyError:
        return None
    report = msgspec.json.decode(status, type=ClusterStatus).report
    if report is None or report.quota_used_bytes is None:
        return None
    return report.settings["quota_bytes"] - report.quota_used_bytes, report.settings["quota_bytes"]
