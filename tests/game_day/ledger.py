"""The application: it writes all day as a user of its own, and remembers which writes the cluster must hold."""

import itertools
import threading
from contextlib import contextmanager, suppress

import raftkv
from raftkv.support.polling import polling_thread
from tests.game_day.machines import Finding
from tests.waiting import DEADLINE_SECONDS

USER = "shop"
"""The user that "Add users" creates."""
WRITE_EVERY_SECONDS = 0.25


class Ledger:
    """`keys` are the acknowledged writes. `undone` are those that a restore or a recovery was meant to drop."""

    def __init__(self, day):
        self._day, self._client = day, None
        self._lock, self._numbers = threading.RLock(), itertools.count(1)
        self.keys, self.undone = [], set()

    @contextmanager
    def writing(self):
        try:
            with polling_thread(self._write_in_background, WRITE_EVERY_SECONDS, "ledger"):
                yield
        finally:
            if self._client:
                self._client.close()

    def _write_in_background(self):
        if self._lock.acquire(blocking=False):
            with suppress(raftkv.RaftkvError):  # a write that is not acknowledged may be there or not
                self.write(timeout_s=2)
            self._lock.release()

    def write(self, timeout_s=DEADLINE_SECONDS):
        """Write a new key, and return it."""
        with self._lock:
            self._client = self._client or raftkv.connect(self._day.url(USER))
            key = f"{USER}:{next(self._numbers)}"
            self._client.execute("SET", key, key, timeout=timeout_s)
            self.keys.append(key)
            return key

    def position(self):
        """Return the index of the last entry that the leader has applied."""
        return max(member.applied for member in self._day.members().values())

    def pause(self):
        """Stop writing, so that the game day knows exactly which writes a backup or a survivor has."""
        self._lock.acquire()

    def resume(self):
        self._lock.release()

    def go_back_to(self, keys):
        self.undone = (self.undone | set(self.keys)) - set(keys)
        self.keys = list(keys)

    def compare(self, url, keys, place):
        """Check that the nodes at `url` have `keys`, and no write that was undone."""
        asked = [*keys, *self.undone]
        with raftkv.connect(url, timeout=DEADLINE_SECONDS, decode_responses=True) as client:
            found = set(client.mget(asked))
        if lost := [key for key in keys if key not in found]:
            raise Finding(f"{place} lacks {len(lost)} of {len(keys)} acknowledged writes, such as {lost[-1]}")
        if returned := self.undone & found:
            raise Finding(f"{place} has {len(returned)} writes that were undone, such as {min(returned)}")
