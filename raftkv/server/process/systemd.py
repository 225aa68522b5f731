"""Reports the node's state to systemd with the sd_notify protocol: datagrams to the socket that NOTIFY_SOCKET names.

`systemctl restart` returns at READY, and a rolling restart then stops the next node. So READY means what /readyz means:
the node has a leader, counts as a member and has caught up. One exception is a node of a new cluster that waits for
the other initial members or `raftkv bootstrap`. It has nothing to lose yet, and those may follow only after this command.
The other is a node of a suspended group, which the operator resumes once it runs. A node that ends
without an error reports READY too, because systemd would otherwise take the end for a failure and start it again.
"""

import asyncio
import contextlib
import os
import socket
import time
from typing import Final, Protocol

from raftkv.server.admin_port.http import Check
from raftkv.support.text.terminal import printable

STARTING_POLL_SECONDS: Final = 0.1
READY_POLL_SECONDS: Final = 2.0
BOOTSTRAP_GRACE_SECONDS: Final = 3.0
"""A node that has lost its directory also looks new. Within this time, it hears from the members that are running."""
_MAX_STATUS_CHARACTERS: Final = 1000
_PINGS_PER_WATCHDOG_PERIOD: Final = 4


class Observed(Protocol):
    """What the notifier needs of a `Server`."""

    @property
    def awaits_initial_members(self) -> bool:
        """Whether the node belongs to a cluster that has never formed, and cannot form yet."""

    def check_ready(self) -> Check:
        """Return the result of /readyz."""

    async def wait_until_stopping(self) -> None:
        """Return when the node begins to stop."""


class Notifier:
    """Sends notifications to `address`, a path or an abstract name that begins with @. Use it on the event loop.

    `watchdog_s` is the unit's WatchdogSec, or 0 if it has none.
    """

    def __init__(self, address: str, watchdog_s: float = 0.0) -> None:
        self._watchdog_s = watchdog_s
        self._address = "\0" + address[1:] if address.startswith("@") else address
        self._ready = self._stopping = False
        self._reloads = 0
        self._reload_failure = ""
        self._status = ""
        self._forming_since_s: float | None = None

    @classmethod
    def from_environment(cls) -> Notifier | None:
        """Return the notifier that systemd asks for, if any. Child processes do not inherit the request."""
        address = os.environ.pop("NOTIFY_SOCKET", "")
        period_us, watched = os.environ.pop("WATCHDOG_USEC", ""), os.environ.pop("WATCHDOG_PID", "")
        watchdog_s = int(period_us) / 1e6 if period_us.isdecimal() and watched in ("", str(os.getpid())) else 0.0
        return cls(address, watchdog_s) if address and hasattr(socket, "AF_UNIX") else None

    async def ping_watchdog(self) -> None:
        """Report that the event loop runs, until cancelled. A node without a quorum is alive: a restart would not help."""
        while self._watchdog_s:
            self._send("WATCHDOG=1")
            await asyncio.tasks.sleep(self._watchdog_s / _PINGS_PER_WATCHDOG_PERIOD)

    async def follow(self, node: Observed) -> None:
        """Report the state of `node` until it begins to stop."""
        while True:
            self.update(node, time.monotonic())
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(READY_POLL_SECONDS if self._ready else STARTING_POLL_SECONDS):
                    await node.wait_until_stopping()
                break
        self._stopping = True
        if self._ready:  # otherwise `stopped` may still have to complete the start
            self._send("STOPPING=1", "STATUS=the node is stopping")

    def stopped(self) -> None:
        """Report that the node is about to exit with 0, for example because it was removed while it was down."""
        if not self._ready:
            self._send("READY=1", "STATUS=the node has stopped before it could serve; its log has the reason")

    def update(self, node: Observed, now_s: float) -> None:
        """Send READY if it is due, and the status if it has changed."""
        check = node.check_ready()
        if not node.awaits_initial_members:
            self._forming_since_s = None
        elif self._forming_since_s is None:
            self._forming_since_s = now_s
        is_forming = self._forming_since_s is not None and now_s - self._forming_since_s >= BOOTSTRAP_GRACE_SECONDS
        status = ("serving" if check.ok else check.reason) + self._reload_failure
        line = f"STATUS={printable(status)[:_MAX_STATUS_CHARACTERS]}"
        if not self._ready and (check.ok or check.needs_resume or is_forming):
            self._ready = self._send("READY=1", line)
        elif status != self._status:
            self._send(line)
        self._status = status

    def reloading(self) -> None:
        """Report that a reload has begun."""
        self._reloads += 1
        if self._ready and not self._stopping:
            self._send("RELOADING=1", f"MONOTONIC_USEC={time.monotonic_ns() // 1000}")

    def reloaded(self, failure: str) -> None:
        """Report that a reload has ended. It never makes a starting node ready. The status shows any `failure`."""
        self._reloads -= 1
        self._reload_failure = failure and f"; the last reload failed: {failure}"
        if self._ready and not self._stopping and not self._reloads:
            self._send("READY=1")

    def _send(self, *lines: str) -> bool:
        """Send one datagram, and return whether that worked. A missing or busy receiver must not affect the node."""
        try:
            with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sender:
                sender.setblocking(False)
                sender.sendto("\n".join(lines).encode(errors="replace"), self._address)
        except OSError:
            return False
        return True
