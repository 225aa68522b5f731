"""Whether a Redis may have evicted keys during a run. It does no I/O.

A missing key proves a loss only if eviction is ruled out. That takes `evicted_keys` from before and after, on every
master. The counter starts again at a restart and at CONFIG RESETSTAT, and a master that has died cannot be asked. Then
only a configuration that forbids eviction rules it out.
"""

from collections.abc import Callable

from raftkv.client.url import Address
from raftkv_bench.cluster_load.info import Memory


class Evictions:
    """The evictions on the nodes of one cluster."""

    def __init__(self) -> None:
        self._latest: dict[Address, Memory] = {}
        self._masters: set[Address] = set()
        self._unreadable: set[Address] = set()
        self._has_begun = False
        self._evicted = self._gap = ""

    def begin(self) -> None:
        """Count from now on."""
        self._has_begun = True

    def observe(self, address: Address, now: Memory | None, is_master: bool) -> None:
        """Record a node's latest answer. `now` is None if it has not answered INFO."""
        was_master = address in self._masters
        (self._masters.add if is_master else self._masters.discard)(address)
        if now is None or now.evicted is None:
            if is_master:
                self._unreadable.add(address)
            return
        self._unreadable.discard(address)
        before, self._latest[address] = self._latest.get(address), now
        if not self._has_begun:
            return
        # A replica evicts only with `replica-ignore-maxmemory no`, so only a rise of its counter raises a doubt.
        has_led = is_master or was_master
        if before is None:
            if has_led and now.evicted:
                self._gap = f"{address} has evicted keys at an unknown time"
            return
        baseline = before.evicted or 0
        has_fallen = now.evicted < baseline or any(
            new < old for new, old in zip(now.totals, before.totals, strict=True)
        )
        if has_fallen or now.process != before.process:
            baseline = 0
            if has_led and (before.may_evict or now.may_evict):
                self._gap = f"{address} may evict keys, and its count of evictions was reset"
        if now.evicted > baseline:
            self._evicted = f"{address} has evicted keys at its maxmemory"

    def doubt(self, has_answered: Callable[[Address], bool]) -> str | None:
        """Return why a missing key may have been evicted, or None if that is ruled out.

        Args:
            has_answered: Whether a node has answered since the key was found to be missing.
        """
        if self._evicted or self._gap:
            return self._evicted or self._gap
        if self._unreadable:
            return f"eviction cannot be ruled out without INFO on {min(self._unreadable)}"
        for address in sorted(self._masters):
            if self._latest[address].may_evict and not has_answered(address):
                return f"{address} may evict keys, and its count of evictions cannot be read"
        return None
