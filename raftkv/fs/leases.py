"""Leases on content. A blob that no entry names has a TTL, so the cluster removes it unless a client extends that.

A blob has `TTL_MS` left when it is uploaded to, and when it loses its last reference. A reader therefore needs no write
to open a file: it only has to look at its blobs more often than that. Renewal never gives a TTL to a blob without one.
"""

import threading
import time
import weakref
from collections import defaultdict
from collections.abc import Iterable
from contextlib import suppress

from raftkv.errors import RaftkvError
from raftkv.fs.layout import blob_key
from raftkv.fs.store import Store, Words
from raftkv.support import polling
from raftkv.support.forks import per_process

TTL_MS = 30_000
"""All clients must agree on this."""
_RENEWALS_PER_TTL = 4
_CHECKS_PER_TTL = 30
_BATCH = 500


def expire(key: bytes) -> Words:
    """Return the command that gives `key` a full TTL."""
    return b"PEXPIRE", key, b"%d" % TTL_MS


class ContentLease:
    """Keeps `blobs` from expiring until it is released or collected, or its process ends."""

    def __init__(self, store: Store, blobs: Iterable[bytes]) -> None:
        self.store = store
        self.keys = [*map(blob_key, blobs)]
        self.renewed_s = time.monotonic()
        self.keep()

    def keep(self) -> None:
        """Have this process renew the lease. A forked child renews only the leases for which it calls this."""
        if self.keys:
            _renewer().add(self)

    def release(self) -> None:
        """Stop renewing. It takes no lock, so a finaliser may call it."""
        self.keys = []


class _Renewer:
    """One thread that renews all leases of the process, and ends when there are none."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._leases = weakref.WeakSet[ContentLease]()
        self._running = False

    def add(self, lease: ContentLease) -> None:
        with self._lock:
            self._leases.add(lease)
            if not self._running:
                with suppress(RuntimeError):  # the interpreter is shutting down
                    threading.Thread(target=self._run, name="raftkv-fs-leases", daemon=True).start()
                    self._running = True

    def _run(self) -> None:
        while self._renew_due():
            polling.sleep(TTL_MS / 1000 / _CHECKS_PER_TTL)

    def _renew_due(self) -> bool:
        """Renew the leases that are due, and return whether there are any leases."""
        now_s = time.monotonic()
        with self._lock:
            leases = [lease for lease in self._leases if lease.keys]
            self._running = bool(leases)
        due = defaultdict(list)
        for lease in leases:
            if now_s - lease.renewed_s >= TTL_MS / 1000 / _RENEWALS_PER_TTL:
                due[lease.store].append(lease)
        for store, batch in due.items():
            with suppress(RaftkvError):  # tried again at the next check
                _extend(store, [*{key for lease in batch for key in lease.keys}])
                for lease in batch:
                    lease.renewed_s = now_s
        return bool(leases)


def _extend(store: Store, keys: list[bytes]) -> None:
    left_ms = store.read((b"PTTL", key) for key in keys)
    commands = [(*expire(key), b"GT") for key, ttl_ms in zip(keys, left_ms, strict=True) if ttl_ms >= 0]
    for start in range(0, len(commands), _BATCH):
        store.write(commands[start : start + _BATCH])


_renewer = per_process(_Renewer)
