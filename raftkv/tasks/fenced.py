"""Delays the exit of a worker whose node is fenced. An early restart would fence the successor before it serves.

The worker asks the store itself, because its node may have failed to start, or may run in another process.
"""

import threading
import time
from collections.abc import Callable
from contextlib import suppress
from typing import Final

from raftkv.backup.continuous.successor import highest_claim_serves, longest_wait_s
from raftkv.backup.stores.location import disconnect, locate
from raftkv.errors import RaftkvError
from raftkv.support.events import event_logger

_SEARCH_EVERY_S: Final = 0.5
_POLL_S: Final = 0.05
_events: Final = event_logger("raftkv.worker")


def wait_for_successor(backup_to: str, own_start_s: float, must_stop: Callable[[], bool]) -> None:
    """Wait until the instance that has taken over `backup_to` serves, for at most `longest_wait_s`."""
    limit_s = longest_wait_s(own_start_s)
    end_s = time.monotonic() + limit_s
    _events.info("successor_awaited", seconds=round(limit_s))
    ended = threading.Event()
    # A thread, so that a store that hangs delays neither the limit nor a signal.
    search = threading.Thread(target=_search, args=(backup_to, ended), name="raftkv-successor", daemon=True)
    search.start()
    while search.is_alive() and not must_stop():
        if time.monotonic() >= end_s:
            _events.warning("successor_missing", reason="the instance that fenced this one does not serve yet")
            break
        search.join(_POLL_S)
    ended.set()


def _search(backup_to: str, ended: threading.Event) -> None:
    root = None
    while not ended.wait(_SEARCH_EVERY_S):
        with suppress(RaftkvError):
            root = root or locate(backup_to)
            if highest_claim_serves(root):
                break
    disconnect(root)
