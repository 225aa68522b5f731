"""Clients that add keys to one replicated set, and read it, at every node that listens."""

from raftkv.client.direct import DirectConnection
from raftkv.errors import RaftkvError
from tests.server_sim import log
from tests.server_sim.world.scheduler import SCHEDULER, Fiber

TIMEOUT_S = 6
"""It outlasts a node's own wait for a leader, so a request is there at the moment when the node begins to serve."""
LONGEST_PAUSE_S = {"busy": 0.8, "quiet": 4.0, "idle": None}
"""By load. In an idle cluster, each node gets one read after its start."""


class Clients:
    def __init__(self, process, ledger, checker, rng):
        self._process, self._ledger, self._checker, self._rng = process, ledger, checker, rng
        self.load = "quiet"

    def visit(self, host):
        """Use the node for as long as its present process runs."""
        process = host.process

        def work():
            while host.process is process:
                pause_s = LONGEST_PAUSE_S[self.load]
                (self.write if pause_s and self._rng.random() < 0.5 else self.read)(host)
                if not pause_s:
                    return
                SCHEDULER.block(pause_s * self._rng.random())

        Fiber(self._process, work)

    def write(self, host):
        """Return whether the node has acknowledged a new key."""
        key, process = self._ledger.new_key(), host.process
        if self._ask(host, "SADD", "keys", key) is None or host.process is not process:
            return False
        self._checker.acknowledged(host, key)
        return True

    def read(self, host):
        """Return whether the node has answered a read."""
        required, process = self._ledger.requirement(), host.process
        if (keys := self._ask(host, "SMEMBERS", "keys")) is None or host.process is not process:
            return False
        self._checker.read(host, {key.decode() for key in keys}, required)
        return True

    def _ask(self, host, *words):
        name = host.name
        try:
            with DirectConnection(str(host.client), timeout_s=TIMEOUT_S) as connection:
                reply = connection.call(*words)
        except RaftkvError as error:
            log.note("client", f"{' '.join(words)} at {name} fails: {str(error)[:100]}")
            return None
        log.note("client", f"{' '.join(words)} at {name}: {f'{len(reply)} keys' if words[0] == 'SMEMBERS' else 'OK'}")
        return reply
