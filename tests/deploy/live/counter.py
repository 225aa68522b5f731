"""A client that increments one key without pause, and notices any write that fails, is lost or is applied twice."""

import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor

from raftkv.client import Client
from tests.deploy.live.sandbox import until


def connect(servers, credentials):
    """Return a client that uses the directory `credentials` from `raftkv init`."""
    password = (credentials / "password").read_text().strip()
    return Client(f"raftkvs://{servers}", password=password, tls_ca=str(credentials / "ca.crt"), timeout=30)


def fill(client):
    """Write 20 MB, so that backups and snapshots take more than one step."""
    for batch in range(20):
        client.mset({f"key:{batch}:{number}": bytes([number]) * 10_000 for number in range(100)})


class Counter:
    """Counts while its `with` block runs."""

    def __init__(self, client):
        self.value, self._longest_s = int(client.get("count") or 0), 0
        self._client, self._stop, self._pool = client, threading.Event(), ThreadPoolExecutor(1)

    def __enter__(self):
        self._counting = self._pool.submit(self._count)
        return self

    def __exit__(self, *_):
        self._stop.set()
        self._pool.shutdown()
        sys.stderr.write(f"counted to {self.value}; the slowest increment took {self._longest_s:.1f} s\n")
        self._counting.result()

    def _count(self):
        while not self._stop.wait(0.01):
            began = time.monotonic()
            assert self._client.incr("count") == self.value + 1
            self.value += 1
            self._longest_s = max(self._longest_s, time.monotonic() - began)

    def advances(self):
        """Wait for 100 more increments."""
        goal = self.value + 100
        until("the client to count", lambda: self.value >= goal or self._counting.done())
        assert not self._counting.done(), self._counting.exception()
