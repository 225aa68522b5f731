"""Notices that the embedding program keeps the GIL from its node, warns once, and gives up leadership.

Beside a CPU-bound thread, each system call of the node costs a switch interval. A leader passes that delay on to the
requests of all members. It transfers leadership only while they send it some, and ever more rarely, because its
successor may be starved too.
"""

from __future__ import annotations

import sys
import time
from collections import deque
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from raftkv.errors import InvalidRequest, Refused
from raftkv.raft import Role
from raftkv.support import polling

if TYPE_CHECKING:
    from raftkv.node.peer_events import PeerEvents
    from raftkv.node.replica.replica import Replica

PROBE_MS: Final = 500
WINDOW_PROBES: Final = 10
_STARVED_PROBES: Final = 6
"""On a busy machine, probes miss a thread that is itself waiting for a core."""
_FIRST_PAUSE_PROBES: Final = 120
_MAX_PAUSE_PROBES: Final = 7_200
_HARMLESS_WAIT_S: Final = 0.002
_MIN_CPU_S: Final = 0.001


def waits_for_gil() -> bool:
    """Release the GIL, and return whether another thread kept it for a whole switch interval.

    A busy machine delays this thread too, but then the process uses no CPU time meanwhile.
    """
    began_s, cpu_s = time.perf_counter(), time.process_time()
    polling.sleep(0.0002)
    waited_s = time.perf_counter() - began_s
    return waited_s >= max(sys.getswitchinterval(), _HARMLESS_WAIT_S) and time.process_time() - cpu_s >= _MIN_CPU_S


class StarvationMonitor:
    """Probes the GIL on the node's event loop."""

    def __init__(self, replica: Replica, peers: PeerEvents) -> None:
        self._replica, self._peers = replica, peers
        self._waits: deque[bool] = deque(maxlen=WINDOW_PROBES)
        self._warned = False
        self._forwarded = 0
        self._paused_probes = 0
        self._next_pause_probes = _FIRST_PAUSE_PROBES

    def probe(self) -> None:
        """Probe once. Call it every `PROBE_MS`."""
        self._waits.append(waits_for_gil())
        self._paused_probes -= 1
        delays_others, self._forwarded = self._peers.forwarded != self._forwarded, self._peers.forwarded
        if sum(self._waits) < _STARVED_PROBES:
            return
        if not self._warned:
            self._warned = True
            self._replica.events.warning(
                "node_starved",
                advice="a CPU-bound thread of this program holds the GIL and slows the node; move that work to a "
                "process pool, run `raftkv node` separately, or call sys.setswitchinterval(0.0005)",
            )
        if delays_others and self._paused_probes <= 0 and self._replica.raft.role is Role.LEADER:
            with suppress(Refused, InvalidRequest):  # no other voter can lead now
                self._replica.transfer_leadership(None)
                self._paused_probes = self._next_pause_probes
                self._next_pause_probes = min(2 * self._paused_probes, _MAX_PAUSE_PROBES)
