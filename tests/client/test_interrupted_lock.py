"""An exception from a signal handler leaves the lock of a client's pool free for other threads."""

import threading

import pytest

from raftkv.testing import Cluster


class InterruptedLock(type(threading.RLock())):
    """Raises once it has been taken for the time `countdown`, as a handler does that runs just before the block."""

    countdown = 0

    def __enter__(self):
        self.acquire()
        if threading.current_thread() is threading.main_thread():
            self.countdown -= 1
            if self.countdown == 0:
                raise KeyboardInterrupt


def test_an_interrupt_at_each_use_of_the_lock_releases_it():
    with Cluster(1) as cluster:
        client = cluster.client
        client.set("k", 1)
        lock = client._pool.lock = InterruptedLock()
        for use in range(1, 5):
            lock.countdown = use
            with pytest.raises(KeyboardInterrupt):
                client.get("k")
            assert not lock._is_owned()
            assert client.get("k") == b"1"
