"""Restarts the nodes of a development cluster, either one at a time without downtime or all at once.

A rolling restart stops a node only while all other nodes are up and caught up, and never while it is the leader.
"""

import time
from collections.abc import Callable, Collection
from pathlib import Path
from typing import Final

from raftkv.admin.cluster import MAX_CAUGHT_UP_LAG, Admin
from raftkv.client.direct import Unreachable
from raftkv.codec.status import ClusterStatus
from raftkv.errors import Refused, ReplyError, Unavailable, Uncertain
from raftkv_cli.devcluster.registry import ask_to_restart, ask_to_revive, cluster_command, is_supervised, read_state
from raftkv_cli.polling import Result, WaitTimeout, wait_until

STEP_SECONDS: Final = 60.0
"""How long a restarted node may take to catch up."""
READY_SECONDS: Final = 5.0
"""How long to wait for the cluster to be healthy before the first restart."""


class Restart:
    """Restarts the nodes that `raftkv cluster start` runs under `data_dir`.

    Args:
        data_dir: The cluster's directory.
        report: Receives progress messages.

    Raises:
        InvalidSettings: No cluster was started in `data_dir`.
    """

    def __init__(self, data_dir: Path, report: Callable[[str], None]) -> None:
        self._data_dir = data_dir
        self._report = report
        self._nodes = {node.name for node in read_state(data_dir)}
        self._servers = ",".join(node.client for node in read_state(data_dir))
        self._connection_options = next((node.connection_options for node in read_state(data_dir)), str)
        self._with_login = next((node.with_login for node in read_state(data_dir)), str)
        self._begun = False

    def rolling(self) -> None:
        """Restart the followers one at a time, then transfer leadership and restart the old leader.

        Raises:
            Refused: The cluster is not running, or a node is unhealthy; nothing was restarted.
            Uncertain: A node did not come back in time. The remaining nodes were not restarted.
        """
        self._revive()
        for servers in self._groups():
            self._servers = servers
            self._roll_group()

    def _roll_group(self) -> None:
        seen = self._wait("all nodes to be up", self._healthy_status)
        left = self._members(seen)
        self._processes(seen, left)
        while left:
            seen = self._wait("all nodes to be up", self._healthy_status)
            followers = sorted(left - {seen.leader})
            if followers:
                self._restart(seen, followers[:1])
                left.remove(followers[0])
            else:
                self._transfer_leadership(seen)

    def at_once(self) -> None:
        """Restart all nodes of a group at once. It is unavailable until a majority is back.

        Raises:
            Refused: The cluster is not running, or a node is unhealthy; nothing was restarted.
            Uncertain: The nodes did not come back in time.
        """
        self._revive()
        for servers in self._groups():
            self._servers = servers
            seen = self._wait("all nodes to be up", self._healthy_status)
            self._restart(seen, sorted(self._members(seen)))

    def _groups(self) -> list[str]:
        """Return the addresses of the local nodes of each group. An unsharded cluster is one group."""
        seen, local = self._wait("all nodes to be up", self._healthy_status), read_state(self._data_dir)
        if seen.shards is None:
            return [self._servers]
        peers = [{node.peer for node in group.nodes} for group in seen.shards.groups]
        clients = ([node.client for node in local if node.peer in members] for members in peers)
        return [",".join(addresses) for addresses in clients if addresses]

    def _revive(self) -> None:
        """Have the nodes that have died started again."""
        if not is_supervised(self._data_dir):
            if (seen := self._healthy_status()) is not None:
                self._processes(seen, self._members(seen))
            raise Refused(f"the cluster is not running; start it with `{cluster_command('start', self._data_dir)}`")
        if started := ask_to_revive(self._data_dir, READY_SECONDS):
            self._begun = True
            self._report(f"started: {', '.join(started)}")

    def _members(self, seen: ClusterStatus) -> set[str]:
        """Return the local nodes that are still members. A removed node is not running."""
        return self._nodes.intersection(node.name for node in seen.nodes)

    def _processes(self, seen: ClusterStatus, names: Collection[str]) -> dict[str, int]:
        """Return the process id of each node in `names`.

        Raises:
            Refused: One of them was not started by `cluster start`, which therefore would not restart it.
        """
        pids = {name: seen.node(name).pid or 0 for name in names}
        ours = {node.name: node.pid for node in read_state(self._data_dir)}
        unmanaged = [f"{name} (pid {pid})" for name, pid in sorted(pids.items()) if ours[name] != pid]
        if len(unmanaged) == len(self._nodes):
            raise Refused(
                f"the nodes at {self._servers} are not those that `raftkv cluster start` runs in {self._data_dir}; is "
                "another cluster using the same ports?"
            )
        if unmanaged:
            raise Refused(
                f"{', '.join(unmanaged)} was started by hand, so `raftkv cluster start` would not restart it; stop "
                "it, then restart `raftkv cluster start`"
            )
        return pids

    def _restart(self, before: ClusterStatus, names: list[str]) -> None:
        """Restart the nodes `names`, and wait until they have applied what was committed when they were all back."""
        begun = time.monotonic()
        pids = self._processes(before, names)
        self._begun = True
        for name, pid in pids.items():
            ask_to_restart(self._data_dir, name, pid)
        listed = ", ".join(names)

        def back() -> int | None:
            seen = self._healthy_status()
            if seen is None or any(seen.node(name).pid == pid for name, pid in pids.items()):
                return None
            return seen.node(seen.leader or "").committed

        def caught_up() -> bool:
            seen = self._healthy_status()
            return seen is not None and all((seen.node(name).applied or 0) >= target for name in names)

        target = self._wait(f"{listed} to be back", back)
        self._wait(f"{listed} to catch up", caught_up)
        self._report(f"restarted: {listed}; up to date after {time.monotonic() - begun:.1f} s")

    def _transfer_leadership(self, seen: ClusterStatus) -> None:
        leader = seen.node(seen.leader or "")

        def other() -> str | None:
            now = self._healthy_status()
            return now.leader if now is not None and now.leader != leader.name else None

        Admin(self._with_login(leader.client or "")).change("RAFTKV.TRANSFER")
        self._report(
            f"{leader.name} transferred leadership to {self._wait(f'a leader other than {leader.name}', other)}"
        )

    def _healthy_status(self) -> ClusterStatus | None:
        """Return the leader's status if there is a leader and all nodes are healthy and caught up; otherwise None."""
        try:
            seen = Admin(self._with_login(self._servers)).leader_status()
        except Unavailable, Unreachable, ReplyError:
            return None
        healthy = {
            node.name
            for node in seen.nodes
            if node.role in ("leader", "follower") and (node.lag or 0) <= MAX_CAUGHT_UP_LAG
        }
        voters = {
            node.name for node in seen.nodes if node.membership == "voter"
        }  # includes voters on other machines, which the quorum needs too
        return seen if healthy >= self._members(seen) | voters else None

    def _wait(self, what: str, probe: Callable[[], Result | None]) -> Result:
        try:
            return wait_until(what, probe, STEP_SECONDS if self._begun else READY_SECONDS)
        except WaitTimeout as error:
            text = f"{error}; check the nodes with `raftkv status {self._connection_options(self._servers)}`"
            raise (Uncertain if self._begun else Refused)(text) from error
