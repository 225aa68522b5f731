"""The node processes of a chaos run: which are running, which faults are active, and whether any exited unexpectedly.

A node should be down only because it was stopped here, or removed from the cluster. Any other exit is recorded in
`deaths`, and the node then counts as down. A node that is asked to stop must exit with code 0 within `STOP_SECONDS`. A
node whose fsync failed must exit with code 1 within the same time, because its writes may not be durable and it must not
continue as if they were.
"""

import random
import shutil
import signal
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from msgspec.structs import replace

from raftkv.admin.cluster import Admin
from raftkv.client.direct import Unreachable
from raftkv.codec.status import ClusterStatus
from raftkv.errors import InvalidSettings, ReplyError, StorageError
from raftkv_cli.chaos import exhaustion
from raftkv_cli.chaos.corruption import Flip, can_corrupt, corrupt, has_uncertain_tail
from raftkv_cli.chaos.fsync_fault import FailingFsync
from raftkv_cli.devcluster.processes import STOP_SECONDS, NodeProcess, Nodes

STATUS_SECONDS = 0.5
"""How long to wait for a node's status before asking another node."""


class Members:
    """Controls and observes the nodes of one cluster."""

    def __init__(self, nodes: Nodes) -> None:
        if sys.platform == "win32":
            raise InvalidSettings("Windows has no SIGSTOP: chaos needs Linux")
        self.nodes = nodes
        self.names = [spec.name for spec in nodes.specs]
        self.down: set[str] = set()
        self.deaths: list[str] = []
        """Findings about processes that exited unexpectedly, too late, or with the wrong code."""
        self._paused: dict[str, NodeProcess] = {}
        self._stopping: dict[str, float] = {}
        self._failing: dict[str, FailingFsync] = {}
        self._must_end: dict[str, float] = {}
        """The deadline by which each node with a failed fsync must have exited."""
        self.unharmed: set[str] = set()
        """The nodes that made no fsync call during their latest fsync fault."""
        self.without_descriptors: set[str] = set()
        self.changing: set[str] = set()
        """The nodes that are being removed or replaced, and do not vote again yet."""
        self.leaving: set[str] = set()
        """The nodes that may learn of their removal, and then exit with code 0."""

    def check_exits(self) -> None:
        """Record any processes that have exited unexpectedly."""
        for name, process in self.nodes.running.items():
            if process.exit_code is not None and not (
                name in self.down or name in self._stopping or name in self._failing
            ):
                if name not in self.leaving or process.exit_code != 0:
                    self.deaths.append(
                        f"{name} (pid {process.pid}) exited unexpectedly with exit code {process.exit_code}"
                    )
                self.down.add(name)

    @property
    def up(self) -> list[str]:
        """The running nodes that have no active process fault."""
        self.check_exits()
        hit = self.down | self._paused.keys() | self._stopping.keys() | self._failing.keys() | self.changing
        return [name for name in self.names if name not in hit | self.without_descriptors]

    def start(self, name: str) -> None:
        """Start a node, unless it is running."""
        if name in self.down or name not in self.nodes.running:
            self.nodes.start(name)
            self.down.discard(name)

    def kill(self, *names: str) -> None:
        """Send SIGKILL to all the nodes `names`, then wait until they are gone."""
        self.check_exits()
        alive = [name for name in names if name not in self.down]
        for name in alive:
            self.nodes.running[name].signal(signal.SIGKILL)
        for name in alive:
            self.nodes.running[name].kill()
            self.down.add(name)
            self._paused.pop(name, None)
            self._stopping.pop(name, None)
            self._end_fsync_fault(name)

    @contextmanager
    def killed_if_interrupted(self) -> Iterator[None]:
        """Kill all nodes on an interrupt or exit, because clients waiting on a hung node would delay the exit."""
        try:
            yield
        except KeyboardInterrupt, SystemExit:
            self.kill(*self.names)
            raise

    def pause(self, name: str) -> None:
        """Pause a node with SIGSTOP."""
        self._paused[name] = self.nodes.running[name]
        self._paused[name].signal(signal.SIGSTOP)

    def resume(self, name: str) -> None:
        """Resume a node with SIGCONT, if it is still paused."""
        process = self._paused.pop(name, None)
        if process is not None:
            process.signal(signal.SIGCONT)

    def take_descriptors(self, name: str) -> Callable[[], None]:
        """See `exhaustion.take_descriptors`."""
        return exhaustion.take_descriptors(self.nodes.running[name])

    def pause_readers(self, name: str) -> Callable[[], None]:
        """See `exhaustion.pause_readers`."""
        return exhaustion.pause_readers(self.nodes.spec(name).client)

    def ask_to_stop(self, name: str) -> None:
        """Send SIGTERM to a node. Poll `has_stopped` for the result."""
        self._stopping[name] = time.monotonic() + STOP_SECONDS
        self.nodes.running[name].ask_to_stop()

    def has_stopped(self, name: str) -> bool:
        """Return whether a node that was asked to stop is gone.

        One that is overdue is killed and recorded in `deaths`.
        """
        deadline = self._stopping.get(name)
        if deadline is None:  # it was killed in the meantime
            return True
        process = self.nodes.running[name]
        code = process.exit_code
        if code is None and time.monotonic() < deadline:
            return False
        if code is None:
            self.deaths.append(
                f"{name} (pid {process.pid}) was asked to stop and was still running after {STOP_SECONDS:g} s"
            )
            process.kill()
        elif code != 0:
            self.deaths.append(f"{name} (pid {process.pid}) was asked to stop and ended with exit code {code}")
        del self._stopping[name]
        self.down.add(name)
        return True

    def lose_state(self, name: str) -> None:
        """Delete the state store of a stopped node, keeping its log."""
        if name not in self.down:
            raise ValueError(f"{name} is not down")
        shutil.rmtree(Path(self.nodes.spec(name).data_dir) / "state", ignore_errors=True)

    def wipe(self, name: str, joins: str) -> None:
        """Delete all data of a stopped node, and make it join through the node `joins` from now on."""
        if name not in self.down:
            raise ValueError(f"{name} is not down")
        spec = self.nodes.spec(name)
        for path in Path(spec.data_dir).iterdir():  # the directory itself may be a mount point
            if path.is_dir():
                shutil.rmtree(path)
            else:
                path.unlink()
        self.nodes.specs[self.names.index(name)] = replace(spec, joins=self.peer_address(joins))

    # Disks.

    def fail_fsync(self, name: str) -> None:
        """Make every fsync of the node fail, until `has_failed` ends the fault."""
        process = self.nodes.running[name]
        self.unharmed.discard(name)
        self._failing[name] = FailingFsync(process.pid, self.nodes.log_path(name).with_suffix(f".strace-{process.pid}"))

    def has_failed(self, name: str) -> bool:
        """Try to end an fsync fault. Return True once the node has exited, or if it made no fsync call.

        A node that keeps running after a failed fsync is killed and recorded in `deaths`.
        """
        fault = self._failing.get(name)
        if fault is None:  # it was killed in the meantime
            return True
        process = self.nodes.running[name]
        if process.exit_code is not None or not fault.failed:
            fault.end()
        code = process.exit_code
        if code is None and not fault.failed:
            self.unharmed.add(name)
            self._end_fsync_fault(name)
            return True
        deadline = self._must_end.setdefault(name, time.monotonic() + STOP_SECONDS)
        if code is None and time.monotonic() < deadline:
            return False
        if code is None:
            self.deaths.append(
                f"{name} (pid {process.pid}) kept running for {STOP_SECONDS:g} s after an fsync failed: see "
                f"{fault.record}"
            )
            process.kill()
        elif code != 1 or not fault.failed:
            self.deaths.append(
                f"{name} (pid {process.pid}) ended with exit code {code} during an fsync fault: see {fault.record}"
            )
        self.down.add(name)
        self._end_fsync_fault(name)
        return True

    def _end_fsync_fault(self, name: str) -> None:
        fault = self._failing.pop(name, None)
        if fault is not None:
            fault.end()
        self._must_end.pop(name, None)

    def can_corrupt(self, name: str) -> bool:
        """Return whether the node's log has an entry that can be corrupted."""
        try:
            return can_corrupt(Path(self.nodes.spec(name).data_dir))
        except StorageError:  # the log changed while it was being read; the caller retries
            return False

    def corrupt(self, name: str, rng: random.Random) -> Flip | None:
        """Corrupt one byte in the log of a stopped node. Return its location, or None if no entry is suitable.

        Raises:
            StorageError: The log is unreadable.
        """
        if name not in self.down:
            raise ValueError(f"{name} is not down")
        return corrupt(Path(self.nodes.spec(name).data_dir), rng)

    # Observation.

    def peer_address(self, name: str) -> str:
        """Return the address that the other nodes dial to reach `name`."""
        spec = self.nodes.spec(name)
        return spec.advertised_peer or spec.peer

    def log_offset(self, name: str) -> int:
        """Return the size in bytes of the node's event log, over all of its restarts."""
        return self.nodes.log_path(name).stat().st_size

    def status(self, name: str, timeout_s: float = STATUS_SECONDS) -> ClusterStatus | None:
        """Return the status from the current process of `name`, or None if it does not answer or is not a member."""
        try:
            status = Admin(self.nodes.spec(name).client).status(timeout_s=timeout_s)
        except Unreachable, ReplyError:
            return None
        pid = self.nodes.running[name].pid
        return status if any(node.name == name and node.pid == pid for node in status.nodes) else None

    def leader(self) -> str | None:
        """Return the leader of the newest term known to any node that is up."""
        known = [status for status in map(self.status, self.up) if status is not None and status.leader is not None]
        return max(known, key=lambda status: status.term).leader if known else None

    def serves(self, name: str) -> bool:
        """Return whether a node reports itself as leader or follower, and so is not rebuilding its state."""
        status = self.status(name)
        return status is not None and status.node(name).role in ("leader", "follower")

    def is_intact(self, name: str) -> bool:
        """Return whether a node is serving and has every entry that it may have acknowledged."""
        try:
            return (
                name not in self.changing
                and self.serves(name)
                and not has_uncertain_tail(Path(self.nodes.spec(name).data_dir))
            )
        except StorageError:  # the manifest was being replaced
            return False
