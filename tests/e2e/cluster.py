"""A cluster of real `raftkv node` processes for tests, with real files, sockets and signals. Every wait has a timeout.

It adds queries to the CLI's process management: which node leads, whether the nodes agree, and what a Redis client
sees.
"""

from __future__ import annotations

import signal
import sys
from collections.abc import Callable
from pathlib import Path
from types import TracebackType

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from raftkv.admin.cluster import Admin
from raftkv.client.direct import DirectConnection, Unreachable
from raftkv.codec.status import ClusterStatus
from raftkv.errors import ReplyError
from raftkv_cli.devcluster.processes import NodeProcess, Nodes, Ports, plan
from raftkv_cli.polling import Result
from tests.e2e.forked_nodes import start_node
from tests.waiting import DEADLINE_SECONDS, wait_until

LOG_LINES = 60


class Cluster:
    """Nodes n1, n2, … with their data under `directory`. As a context manager, it kills all processes on exit."""

    def __init__(self, directory: Path, count: int = 3, extra: tuple[str, ...] = ()) -> None:
        self.nodes = Nodes(plan(directory, Ports.free(count), extra))
        self.names = [spec.name for spec in self.nodes.specs]

    def __enter__(self) -> Cluster:
        for name in self.names:
            self.start(name)
        self.wait_for_leader()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if sys.platform != "win32":
            for name in self.running():
                self.process(name).signal(signal.SIGCONT)
        self.nodes.__exit__(kind, error, trace)

    def start(self, name: str) -> NodeProcess:
        """Start the node `name` without waiting for it. It is forked with its code loaded; `nodes.start` runs a new interpreter."""
        return start_node(self.nodes, name)

    def process(self, name: str) -> NodeProcess:
        """Return the latest process of the node `name`."""
        return self.nodes.running[name]

    def running(self) -> list[str]:
        """Return the nodes that are running."""
        return [name for name, process in self.nodes.running.items() if process.exit_code is None]

    def kill(self, *names: str) -> None:
        """Send SIGKILL to all the nodes `names`, then wait until they are gone."""
        for name in names:
            self.process(name).signal(signal.SIGKILL)
        for name in names:
            self.process(name).kill()

    def address(self, name: str) -> str:
        """Return the client address of the node `name`."""
        return self.nodes.spec(name).client

    def data_dir(self, name: str) -> Path:
        """Return the data directory of the node `name`."""
        return Path(self.nodes.spec(name).data_dir)

    def log(self, name: str) -> str:
        """Return the log output of the node `name`, over all of its restarts."""
        path = self.nodes.log_path(name)
        return path.read_text(errors="replace") if path.exists() else ""

    def logs(self) -> str:
        """Return the last log lines of every node, for the report of a failed test."""
        parts = []
        for name in self.names:
            process = self.nodes.running.get(name)
            state = "never started" if process is None else f"pid {process.pid}, exit code {process.exit_code}"
            parts += [f"--- {name} ({state})", *self.log(name).splitlines()[-LOG_LINES:]]
        return "\n".join(parts)

    def wait(self, what: str, probe: Callable[[], Result | None], timeout_s: float = DEADLINE_SECONDS) -> Result:
        """Return the first truthy result of `probe`. On timeout, fail with a message that names `what`."""
        return wait_until(what, probe, timeout_s)

    def connect(self, name: str, *, timeout_s: float = DEADLINE_SECONDS) -> DirectConnection:
        """Open a direct connection to the node `name`."""
        return DirectConnection(self.address(name), timeout_s=timeout_s)

    def redis(self, name: str, *, protocol: int = 2) -> redis.Redis:
        """Return a redis-py client of the node `name`, with retries disabled."""
        host, _, port = self.address(name).rpartition(":")
        return redis.Redis(
            host=host,
            port=int(port),
            protocol=protocol,
            socket_timeout=DEADLINE_SECONDS,
            retry=Retry(NoBackoff(), 0),
            decode_responses=True,
        )

    def status(self, name: str | None = None) -> ClusterStatus | None:
        """Return the status from the node `name`, or from any running node. Return None if there is no answer."""
        try:
            return Admin(self.address(name) if name else ",".join(map(self.address, self.running()))).status(
                timeout_s=5.0
            )
        except Unreachable, ReplyError:
            return None

    def wait_for_leader(self, *, but_not: str | None = None) -> str:
        """Wait until a running node is the leader and accepts writes, and return its name."""

        def probe() -> str | None:
            told = [status.leader for status in map(self.status, self.running()) if status is not None]
            leader = next((leader for leader in told if leader in self.running() and leader != but_not), None)
            return leader if leader is not None and self._takes_writes(leader) else None

        return self.wait("a leader that takes writes" + (f", other than {but_not}" if but_not else ""), probe)

    def _takes_writes(self, name: str) -> bool:
        try:
            with self.connect(name) as connection:
                return connection.call("SET", "probe", "1") == b"OK"
        except Unreachable, ReplyError:
            return False

    def followers(self) -> list[str]:
        """Return the running nodes other than the leader."""
        leader = self.wait_for_leader()
        return [name for name in self.running() if name != leader]

    def wait_until_equal(self) -> None:
        """Wait until all nodes report the same applied index and digest. No client may be writing."""

        def equal() -> bool:
            status = self.status()
            if status is None or status.leader is None:
                return False
            held = set()
            for name in [node.name for node in status.nodes]:
                told = self.status(name)  # ask the node itself: another node's view of it may be stale
                if told is None or told.node(name).role == "fenced":
                    return False
                held.add((told.node(name).applied, told.node(name).digest))
            return len(held) == 1 and (None, None) not in held

        self.wait("all nodes to hold the same state", equal)

    def wait_for_roles(self, **roles: str) -> None:
        """Wait until the leader's members have exactly these roles, and no membership change is in progress."""

        def reached() -> bool:
            status = self.status(self.wait_for_leader())
            if status is None or status.changing:
                return False
            return {node.name: node.membership for node in status.nodes} == roles

        self.wait(f"the members to be {roles}", reached)

    def wait_until_settled(self) -> None:
        """Wait for a leader, the end of all membership changes and promotions, and equal states on all nodes."""

        def is_stable() -> bool:
            status = self.status(self.wait_for_leader())
            return bool(status and not status.changing and all(node.membership != "learner" for node in status.nodes))

        self.wait("the membership to be stable", is_stable)
        self.wait_until_equal()

    def wait_for_log(self, name: str, text: str) -> None:
        """Wait until the node `name` has logged `text`, in this run or an earlier one."""
        self.wait(f"{name} to log {text!r}", lambda: text in self.log(name))

    def wait_for_exit(self, name: str) -> int:
        """Wait until the node `name` ends, and return its exit code."""
        return self.process(name).wait(DEADLINE_SECONDS)

    def read_locally(self, name: str, key: str) -> bytes | None:
        """Return the value of `key` from the node's local state, which may be stale."""
        with self.connect(name) as connection:
            connection.call("READONLY")
            answer = connection.call("GET", key)
        return answer if isinstance(answer, bytes) else None
