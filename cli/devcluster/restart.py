"""Restarting the nodes of a development cluster: one after the other, while the cluster serves, or all at the same time.

In a rolling restart a node is stopped only while all others are up and have caught up, and never while it leads.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Collection
from pathlib import Path
from typing import Final

from raftkv.errors import Refused, Unavailable, Uncertain
from raftkv_cli.commands.member import leaders_view
from raftkv_cli.commands.member_plan import LONGEST_LAG
from raftkv_cli.commands.status import ClusterStatus, ask
from raftkv_cli.devcluster.connection import ErrorReply, Unreachable
from raftkv_cli.devcluster.registry import ask_to_restart, read_state
from raftkv_cli.polling import Found, WaitedInVain, wait_until

STEP_SECONDS: Final = 60.0
"""How long a node may take until it has caught up again."""
READY_SECONDS: Final = 5.0
"""How long nodes may take to be seen by their leader before anything is done."""


class Restart:
    """Restarts the nodes that `raftkv cluster start` runs below `data_dir`.

    Args:
        data_dir: of the cluster.
        tell: is told what is done.

    Raises:
        InvalidSettings: no cluster was started there.
    """

    def __init__(self, data_dir: Path, tell: Callable[[str], None]) -> None:
        self._data_dir = data_dir
        self._tell = tell
        self._nodes = {node.name for node in read_state(data_dir)}
        self._servers = ",".join(node.client for node in read_state(data_dir))
        self._begun = False

    def rolling(self) -> None:
        """The followers first, then the leader, after it has handed over.

        Raises:
            Refused: a node is missing; nothing was done.
            Uncertain: a node did not come back in time. Those after it are left as they are.
        """
        seen = self._wait("all nodes to be up", self._complete)
        left = self._members(seen)
        self._processes(seen, left)
        while left:
            seen = self._wait("all nodes to be up", self._complete)
            followers = sorted(left - {seen.leader})
            if followers:
                self._restart(seen, followers[:1])
                left.remove(followers[0])
            else:
                self._hand_over(seen)

    def at_once(self) -> None:
        """All at the same time: nothing is served until a majority is back.

        Raises:
            Refused: a node is missing; nothing was done.
            Uncertain: they did not come back in time.
        """
        seen = self._wait("all nodes to be up", self._complete)
        self._restart(seen, sorted(self._members(seen)))

    def _members(self, seen: ClusterStatus) -> set[str]:
        """The nodes below the directory that belong to the cluster: one that was removed does not run."""
        return self._nodes.intersection(node.name for node in seen.nodes)

    def _processes(self, seen: ClusterStatus, names: Collection[str]) -> dict[str, int]:
        """The process of each of the nodes `names`.

        Raises:
            Refused: `cluster start` has not started one of them, so it would not start it again.
        """
        pids = {name: seen.node(name).pid or 0 for name in names}
        ours = {node.name: node.pid for node in read_state(self._data_dir)}
        strangers = [f"{name} (pid {pid})" for name, pid in sorted(pids.items()) if ours[name] != pid]
        if len(strangers) == len(self._nodes):
            raise Refused(
                f"what runs at {self._servers} is not what `raftkv cluster start` runs below {self._data_dir}: is that another cluster, on "
                "the same ports?"
            )
        if strangers:
            raise Refused(
                f"{', '.join(strangers)} was started by hand, so `raftkv cluster start` would not start it again: stop it, then that "
                "command too, and start the cluster anew"
            )
        return pids

    def _restart(self, before: ClusterStatus, names: list[str]) -> None:
        """Restart the nodes `names`, and wait until they have what was committed when all of them were back."""
        begun = time.monotonic()
        pids = self._processes(before, names)
        self._begun = True
        for name, pid in pids.items():
            ask_to_restart(self._data_dir, name, pid)
        listed = ", ".join(names)

        def back() -> int | None:
            seen = self._complete()
            if seen is None or any(seen.node(name).pid == pid for name, pid in pids.items()):
                return None
            return seen.node(seen.leader or "").committed

        def caught_up() -> bool:
            seen = self._complete()
            return seen is not None and all((seen.node(name).applied or 0) >= target for name in names)

        target = self._wait(f"{listed} to be back", back)
        self._wait(f"{listed} to catch up", caught_up)
        self._tell(f"restarted: {listed}; up to date after {time.monotonic() - begun:.1f} s")

    def _hand_over(self, seen: ClusterStatus) -> None:
        leader = seen.node(seen.leader or "")

        def other() -> str | None:
            now = self._complete()
            return now.leader if now is not None and now.leader != leader.name else None

        ask(leader.client or "", "RAFTKV.TRANSFER")
        self._tell(f"{leader.name} has handed over to {self._wait(f'another node than {leader.name} to lead', other)}")

    def _complete(self) -> ClusterStatus | None:
        """The cluster as its leader sees it, if it has one and all nodes are well and keep up."""
        try:
            seen = leaders_view(self._servers)
        except (Unavailable, Unreachable, ErrorReply):
            return None
        well = {
            node.name for node in seen.nodes if node.role in ("leader", "follower") and (node.lag or 0) <= LONGEST_LAG
        }
        voters = {
            node.name for node in seen.nodes if node.membership == "voter"
        }  # those that run elsewhere are counted on, too
        return seen if well >= self._members(seen) | voters else None

    def _wait(self, what: str, probe: Callable[[], Found | None]) -> Found:
        try:
            return wait_until(what, probe, STEP_SECONDS if self._begun else READY_SECONDS)
        except WaitedInVain as error:
            text = f"{error}; `raftkv status --server {self._servers}` shows how they are"
            raise (Uncertain if self._begun else Refused)(text) from error
