"""Points this process and its children at an S3 server on loopback."""

import os
from contextlib import contextmanager

from raftkv_bench.systems.s3_server import client_environment, running_s3


def use_only(port, monkeypatch):
    """Make the server at `port` the only one that this process and its children know."""
    wanted = client_environment(port, os.environ)
    for name in os.environ.keys() - wanted.keys():
        monkeypatch.delenv(name)
    for name, value in wanted.items() - os.environ.items():
        monkeypatch.setenv(name, value)


@contextmanager
def serving_s3(monkeypatch):
    """Run a server that keeps its objects in memory, and use it."""
    with running_s3() as server:
        use_only(server.server_port, monkeypatch)
        yield server


class Clock:
    """It advances only during the pauses between attempts."""

    slept_s = 0.0

    def monotonic(self):
        return 1000 + self.slept_s

    def sleep(self, seconds):
        self.slept_s += seconds + 1e-6


def pausing_clock(monkeypatch):
    """Return a `Clock` that times the retries of requests."""
    monkeypatch.setattr("raftkv.backup.stores.s3_requests.time", clock := Clock())
    monkeypatch.setattr("raftkv.backup.stores.s3_requests.polling", clock)
    return clock
