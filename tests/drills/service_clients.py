"""The programs that use a service through its host name for its whole life. Each keeps its first client, with the defaults."""

import itertools
import threading
import time
from collections import Counter
from http.client import HTTPException
from urllib.error import HTTPError

import redis

import raftkv
from tests.e2e.flag_service import call
from tests.waiting import wait_until

PAUSE_S = 0.02
HTTP_TIMEOUT_S = 10
"""It outlasts the timeout of the service's own calls, and ends a request whose machine is lost."""


class Writer:
    """Writes one number after another. A busy writer has a thread, and an idle one writes only in `wait_for_write`."""

    outages: tuple
    """The errors that an outage may cause. Any other error fails the drill."""

    def __init__(self, name, *, is_busy):
        self.name, self.is_busy, self.acknowledged, self.errors = name, is_busy, [], []
        self._numbers, self._last, self._thread = itertools.count(1), 0, threading.Thread(target=self._run, daemon=True)
        self._done = threading.Event()
        if is_busy:
            self._thread.start()

    def _run(self):
        while not self._done.wait(PAUSE_S):
            self._attempt()

    def stop(self):
        self._done.set()
        if self.is_busy:
            self._thread.join()

    def _attempt(self):
        number = self._last = next(self._numbers)
        try:
            self.write(number)
            self.acknowledged.append(number)
            self.read()
        except self.outages as error:
            self.errors.append(f"{time.strftime('%X')} {error!r}")

    def wait_for_write(self):
        """Wait until a write that begins after this call is acknowledged."""
        last = self._last

        def has_written():
            if self.is_busy:
                assert self._thread.is_alive(), f"{self.name} has met an unexpected error"
            else:
                self._attempt()
            return self.acknowledged and self.acknowledged[-1] > last

        wait_until(f"{self.name} to write", has_written)

    def check_writes(self):
        """Fail if an acknowledged write is missing. Return how often each number is stored."""
        acknowledged = set(self.acknowledged)
        stored = Counter(map(int, self.read_all()))
        assert not (lost := acknowledged - stored.keys()), f"{self.name} has lost the writes {sorted(lost)}"
        return stored


class ListWriter(Writer):
    def write(self, number):
        self._client.rpush(self.name, number)

    def read(self):
        self._client.llen(self.name)

    def read_all(self):
        return self._client.lrange(self.name, 0, -1)


class RaftkvWriter(ListWriter):
    outages = (raftkv.Unavailable, raftkv.Uncertain)

    def __init__(self, name, guide, *, is_busy):
        self._client = raftkv.connect(guide.raftkv_url())
        super().__init__(name, is_busy=is_busy)

    def check_writes(self):
        repeated = [number for number, count in super().check_writes().items() if count > 1]
        assert not repeated, f"the writes {repeated} of {self.name} were applied twice"


class RedisWriter(ListWriter):
    outages = (redis.RedisError,)

    def __init__(self, name, guide, *, is_busy):
        self._client = redis.Redis.from_url(guide.redis_url())
        super().__init__(name, is_busy=is_busy)


class FlagWriter(Writer):
    """Calls the web service, which writes through its embedded node."""

    outages = (OSError, HTTPException)

    def __init__(self, name, guide, *, is_busy):
        self._address = f"{guide.host}:8000"
        super().__init__(name, is_busy=is_busy)

    def _call(self, *request):
        try:
            return call(self._address, *request, timeout_s=HTTP_TIMEOUT_S)
        except HTTPError as error:
            if error.code != 503:
                raise AssertionError(f"the service answered {error.code}") from error
            raise

    def write(self, number):
        self._call(f"/flags/{number}?on=true", "PUT")

    def read(self):
        self._call("/censuses")

    def read_all(self):
        self.write(0)  # brings the instance's own copy up to date
        return self._call("/flags")
