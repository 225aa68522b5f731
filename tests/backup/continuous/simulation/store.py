"""The simulated location. A request takes effect at some moment between its start and its reply.

Failures arrive as the `Location` interface raises them. tests/backup checks that each real store keeps to that.
"""

import errno
from collections import Counter

from tests.backup.continuous.model import Bucket, Directory

FAULTS = ("error", "lost reply", "torn", "delay", "hang", "kill", "freeze")
_ERRORS = (errno.EACCES, errno.EIO, errno.EBUSY, errno.ENOSPC, errno.ETIMEDOUT, errno.ECONNRESET)


class Store(Bucket):
    """`root` answers at once and without faults, for the checker. `connect` gives a node's view.

    Attributes:
        is_atomic: as in a bucket, an upload is invisible until it is complete.
        refuses: called with the kind and the path of each request.
        loses_next: a kind, and part of a path. The next such request is never answered.
    """

    def __init__(self, scheduler, trace):
        super().__init__()
        self._scheduler, self._rng, self._trace = scheduler, scheduler.rng, trace
        self.is_atomic = self._rng.random() < 0.4
        self.faults = self._rng.sample(FAULTS, self._rng.randint(1, len(FAULTS)))
        self.fault_rate = 0.0
        self.upload_s = 0.0
        self.may_delete = True
        self.refuses = lambda kind, path: False
        self.loses_next = None
        self.on_delete = lambda path: None
        self.counts = Counter()

    def connect(self, *where, **options):
        return RemoteDirectory(self, str(self.root))

    def request(self, kind, path, effect, tear=None):
        rng = self._rng
        if self.loses_next and kind == self.loses_next[0] and self.loses_next[1] in path:
            self.loses_next = None
            self._scheduler.sleep(None)
        fault = rng.choice(self.faults) if rng.random() < self.fault_rate else None
        if self.fault_rate and "hang" in self.faults and path.endswith("data.bin") and rng.random() < 0.3:
            fault = "hang"  # these long requests are too few for the common rate
        self.counts[fault or "answered"] += 1
        self._travel(fault)
        if fault == "error" or self.refuses(kind, path) or (kind == "delete" and not self.may_delete):
            self._fail(kind, path)
        if tear is not None:
            if not self.is_atomic:
                tear()
                self._trace(f"begin {path}")
            self._scheduler.sleep(self.upload_s)
            self._travel(fault)
        if fault == "torn":
            self._fail(kind, path)
        self._trace(f"{kind} {path}")
        result = effect()
        self._travel(fault)
        if fault == "lost reply":
            self._fail(kind, path)
        return result

    def _travel(self, fault):
        """Let time pass. A fault of timing strikes in any stage of its request."""
        scheduler, rng = self._scheduler, self._rng
        seconds = rng.uniform(0.001, 0.02)
        if fault is not None and rng.random() < 0.5:
            self._trace(f"fault: {fault}")
            if fault == "kill":
                scheduler.process.is_alive = False
            elif fault == "freeze":
                scheduler.process.frozen_until_s = scheduler.now_s + rng.uniform(0, 8)
            elif fault == "delay":
                seconds = rng.uniform(0, 8)
            elif fault == "hang":
                seconds = None
        scheduler.sleep(seconds)

    def _fail(self, kind, path):
        self._trace(f"failed: {kind} {path}")
        code = self._rng.choice(_ERRORS)
        raise OSError(code, errno.errorcode[code])


class RemoteDirectory(Directory):
    def child(self, name):
        return RemoteDirectory(self._bucket, self._prefix + name)

    def _below(self):
        return self._bucket.request("list", self._prefix, super()._below)

    def get(self, name, *limit, **options):
        get = super().get
        return self._bucket.request("get", self._prefix + name, lambda: get(name, *limit, **options))

    def put(self, name, data):
        store, path, put = self._bucket, self._prefix + name, super().put

        def tear():
            store.files[path] = data[: len(data) // 2 * (len(store.files) % 2)]

        store.request("put", path, lambda: put(name, data), tear)

    def delete(self, name):
        store, path = self._bucket, self._prefix + name

        def delete():
            if path in store.files:
                store.on_delete(path)
                del store.files[path]

        store.request("delete", path, delete)
