"""`NodePages`: the metrics of a running node, and the documents behind its live page.

The names of locks and queues are users' data. They appear only in /coordination and in one metric, and only for a
request that `may_see_names` accepts. Everything else is open, so that probes and scrapes need no login.
"""

import time
from typing import Final

from msgspec import structs

from raftkv.kv.acl.check import denial
from raftkv.kv.acl.users import DEFAULT
from raftkv.kv.replies import CommandError
from raftkv.server.admin_port.http import Login
from raftkv.server.config.settings import TICK_MS, NodeSettings
from raftkv.server.monitoring import history
from raftkv.server.monitoring.inventory import TASK_STATES, Inventory
from raftkv.server.monitoring.members import Members, silent_voters
from raftkv.server.monitoring.node_metrics import inventory_metrics, member_lags, node_metrics, tls_metrics
from raftkv.server.runtime.monotonic import monotonic_ms
from raftkv.server.runtime.runtime import EventLoopRuntime
from raftkv.server.wiring import NodeIo

_EQUIVALENT_REQUESTS: Final = ([b"raftkv.task.counts"], [b"raftkv.lock.holders", b""])
"""The first needs read access to all keys."""


class NodePages:
    """Implements `http.Details` for the node of `io`. The constructor starts taking samples for the live page."""

    def __init__(self, io: NodeIo, settings: NodeSettings, runtime: EventLoopRuntime) -> None:
        self._tls = settings.tls
        self._is_on_loopback = settings.admin is None or settings.admin.is_loopback
        self._io = io
        self._started_s = time.time()
        self._inventory = Inventory(io.node.replica, io.state, runtime, io.data_dir)
        self._history = history.History(io.node.router.statistics, monotonic_ms())
        io.wal_writer.recent_fsyncs = self._history.fsyncs
        self._members = Members(io.node.health, settings.tuning.heartbeat_ticks * TICK_MS)
        runtime.repeat(history.INTERVAL_MS, "live page", self._sample)

    def _sample(self) -> None:
        now_ms = monotonic_ms()
        self._history.sample(now_ms)
        self._members.observe(self._io.node.replica.raft.view.nodes, now_ms)

    def may_see_names(self, login: Login | None) -> bool:
        """Return whether a request with `login` may see the names of locks and queues.

        Its user needs the commands that show the same, for all names. A wrong password is audited like a failed AUTH.
        """
        access = self._io.node.router.access
        if access.directory.lagging:
            return False
        if not access.restricted:  # in protected mode, other machines must not see them either
            return self._is_on_loopback or not self._io.clients.is_protected
        if login is None:
            user = None if access.needs_login else access.user(DEFAULT)
        else:
            try:
                user = access.authenticate(login.user, login.password, login.address)
            except CommandError:
                return False
        return user is not None and not any(denial(user, request) for request in _EQUIVALENT_REQUESTS)

    async def metrics(self, login: Login | None) -> bytes:
        """Return the metrics that `StatusReporter.metrics` lacks, in the Prometheus text format."""
        from raftkv.server.admin_port.metrics import render

        await self._inventory.refresh()
        counted = inventory_metrics(self._inventory, with_names=self.may_see_names(login))
        metrics = [*node_metrics(self._io, self._started_s), *tls_metrics(self._tls), *counted]
        return render(metrics, self._io.reporter.group)

    async def overview(self) -> object:
        """Return what the live page shows to anyone. Times are monotonic; `now_ms` relates them to the present."""
        await self._inventory.refresh()
        await self._inventory.refresh_keys()
        io, found = self._io, self._inventory.coordination
        replica, status = io.node.replica, self._members.shown(io.reporter.status(), monotonic_ms())
        silent = silent_voters(status)
        return {
            "node": replica.node,
            "now_ms": monotonic_ms(),
            "status": status,
            "voters": len(status.voters),
            "voters_counting": len(status.counting_voters) - silent,
            "failures_tolerated": status.failures_tolerated - silent,
            "lags": member_lags(status, replica),
            "shortages": self._members.shortages(status),
            "clients": io.clients.connected,
            "log_bytes": io.wal_writer.size_bytes,
            "disk": self._inventory.disk,
            "keys": self._inventory.keys,
            "ages_ms": self._inventory.ages_ms(),
            "quota_bytes": replica.space.quota_bytes,
            "quota_used_bytes": replica.space.quota_used_bytes,
            "samples": list(self._history.samples),
            "role_changes": [
                {"at_ms": at_ms, "term": change.term, "leader": change.leader}
                for at_ms, change in replica.statistics.role_changes
            ],
            "task_states": TASK_STATES,
            "coordination": None if found is None else structs.replace(found, locks=[], queues=[]),
            "names_need_login": not self.may_see_names(None),
        }

    async def coordination(self) -> object:
        """Return the locks and queues with their names, or None while the node has no state."""
        await self._inventory.refresh()
        return self._inventory.coordination
