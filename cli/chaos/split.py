"""One split of a real cluster, with a kill at one of its steps.

The kill follows the step's log event within a few milliseconds. The split may then succeed or be aborted. Either way,
the history of plain clients must be linearizable, and raftkv's own clients must count without a gap or an error.
"""

import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

import raftkv
from raftkv.client import Client
from raftkv.client.direct import DirectConnection, Unreachable
from raftkv.errors import RaftkvError, ReplyError
from raftkv.sim.checkers.linearizability import Call
from raftkv.support.polling import poll
from raftkv.support.slots import SLOTS
from raftkv_cli.chaos.checker import check_history, errors_in_log, read_log
from raftkv_cli.chaos.history import Keys, RecordingClients, write_history
from raftkv_cli.chaos.nodes import Members
from raftkv_cli.chaos.phases import SETTLE_SECONDS, START_SECONDS, have_equal_states
from raftkv_cli.chaos.run import HISTORY_FILE, NODE_OPTIONS
from raftkv_cli.devcluster.processes import Nodes, Ports, plan
from raftkv_cli.polling import WaitTimeout, wait_until

STEPS: Final = {
    "cut": ("parent", "split", "pending"),
    "fork": ("child", "node_forking", ""),
    "claim": ("child", "role_changed", "leader"),
    "release": ("parent", "split", "released"),
    "open": ("child", "split", "opened"),
    "sweep": ("parent", "split", "opened"),
}
"""For each step: the group that logs it, the event, and the event's outcome or role."""
VICTIMS: Final = ("parent", "child", "all")

_GROUP_NODES: Final = 3
_CLIENTS: Final = 4
_STORED_KEYS: Final = 10_000
"""Enough for the sweep to take several entries."""
_COUNTERS: Final = ("{a}moves", "{b}stays")
_OPERATIONS: Final = 100
"""How many operations must succeed before the split, and after it."""
_POLL_SECONDS: Final = 0.001


class SplitReport(Struct, kw_only=True):
    """The result of a run, which has passed if there are no `findings`. `outcome` is opened or aborted."""

    step: str
    victim: str
    outcome: str = "unknown"
    operations: int = 0
    increments: int = 0
    findings: list[str] = []
    directory: str | None = None


class SplitRun:
    """Kills `victim` at `step`, and starts it again after `down_s`. The split is aborted after `pause_s`."""

    def __init__(self, directory: Path, step: str, victim: str, down_s: float, pause_s: float) -> None:
        self._directory, self._down_s, self._pause_s = directory, down_s, pause_s
        self._report = SplitReport(step=step, victim=victim)
        specs = plan(directory, Ports.free(2 * _GROUP_NODES), NODE_OPTIONS)
        standbys = [replace(one, joins=specs[0].peer, extra=(*one.extra, "--standby")) for one in specs[_GROUP_NODES:]]
        self._parent, self._child = Members(Nodes(specs[:_GROUP_NODES])), Members(Nodes(standbys))
        self._groups = {"parent": self._parent, "child": self._child}
        self._addresses = [spec.client for spec in specs]
        self._history: list[Call] = []

    def run(self) -> SplitReport:
        """Perform the run and check its results."""
        report = self._report
        with self._parent.nodes, self._child.nodes:
            try:
                self._split()
            except (WaitTimeout, Unreachable, RaftkvError) as error:
                report.findings.append(f"the run did not finish: {error}")
            for group in self._serving():
                group.check_exits()
                report.findings += group.deaths
        for group in self._groups.values():
            for name in group.names:
                report.findings += errors_in_log(name, group.nodes.log_path(name), lambda event: False)
        report.findings += check_history(self._history)[0]
        if report.findings:
            write_history(self._directory / HISTORY_FILE, self._history)
            report.directory = str(self._directory)
        return report

    def _serving(self) -> list[Members]:
        """Return the groups whose nodes must be running. Those of an aborted split stop by themselves."""
        return [self._parent] if self._report.outcome == "aborted" else [self._parent, self._child]

    def _connect(self) -> Client[bytes]:
        return raftkv.connect("raftkv://" + ",".join(self._addresses[:_GROUP_NODES]), timeout=SETTLE_SECONDS)

    def _split(self) -> None:
        self._start()
        wait_until("the standbys to join", self._have_joined, START_SECONDS)
        self._request("ENABLE")
        stored = {f"stored:{number}": b"%d" % number for number in range(_STORED_KEYS)}
        with self._connect() as client:
            wait_until("sharding to be enabled", client.shards, START_SECONDS)
            pipeline = client.pipeline()
            for key, value in stored.items():
                pipeline.add("SET", key, value)
            pipeline.execute()
        with self._counting(stored), RecordingClients(self._addresses, _CLIENTS, Keys(), sharded=True) as clients:
            wait_until("operations before the split", lambda: clients.succeeded > _OPERATIONS, START_SECONDS)
            self._split_and_kill()
            time.sleep(self._down_s)
            self._start()
            self._report.outcome = wait_until("the split and the sweep to end", self._outcome, SETTLE_SECONDS)
            goal = clients.succeeded + _OPERATIONS
            wait_until("operations after the split", lambda: clients.succeeded > goal, SETTLE_SECONDS)
        self._history, self._report.operations = clients.history(), clients.succeeded
        self._report.findings += clients.unexpected_replies
        self._read_back(stored)
        wait_until("equal digests in each group", lambda: all(map(have_equal_states, self._serving())), SETTLE_SECONDS)

    def _start(self) -> None:
        for group in self._groups.values():
            for name in group.names:
                group.start(name)

    def _have_joined(self) -> bool:
        status = self._parent.status(self._parent.names[0])
        return status is not None and sum(bool(node.applied) for node in status.nodes) == len(self._addresses)

    def _request(self, *words: str) -> str:
        """Send RAFTKV.SHARD to the parent's leader, and return the leader's name."""

        def probe() -> str | None:
            if (leader := self._parent.leader()) is None:
                return None
            try:
                with DirectConnection(self._parent.nodes.spec(leader).client, timeout_s=START_SECONDS) as connection:
                    connection.call("RAFTKV.SHARD", *words)
            except ReplyError as error:
                if error.code != "CLUSTERDOWN":
                    raise
                return None
            return leader

        return wait_until(f"RAFTKV.SHARD {words[0]} to be accepted", probe, START_SECONDS)

    def _split_and_kill(self) -> None:
        side, event, detail = STEPS[self._report.step]
        group = self._groups[side]
        offsets = {name: group.log_offset(name) for name in group.names}

        def reached() -> str | None:
            for name, offset in offsets.items():
                for _, logged in read_log(group.nodes.log_path(name), offset):
                    if logged is not None and logged.event == event and detail in (logged.outcome, logged.role):
                        return name
            return None

        pause_ms = str(round(self._pause_s * 1000))
        leader = self._request("SPLIT", str(SLOTS // 2), str(SLOTS - 1), pause_ms, *self._child.names)
        if (first := poll(reached, SETTLE_SECONDS, _POLL_SECONDS)) is None:
            raise WaitTimeout(f"the split did not reach the step {self._report.step}")
        match self._report.victim:
            case "parent":
                self._parent.kill(leader)
            case "child":
                self._child.kill(first if group is self._child else self._child.names[0])
            case _:
                self._parent.kill(*self._parent.names)
                self._child.kill(*self._child.names)

    def _outcome(self) -> str | None:
        """Return the outcome once all nodes that are to serve agree on it, and have swept."""
        outcomes = set()
        for group in self._groups.values():
            for status in map(group.status, group.names):
                shards = None if status is None else status.shards
                if shards is None or shards.split is None or shards.swept is not None:
                    return None
                outcomes.add(shards.split.outcome)
            if outcomes == {"aborted"}:
                return "aborted"
        return "opened" if outcomes == {"opened"} else None

    @contextmanager
    def _counting(self, stored: dict[str, bytes]) -> Iterator[None]:
        """Count through raftkv's client meanwhile, and then add the counters to `stored`."""
        done = threading.Event()

        def count(key: str) -> int:
            total = 0
            with self._connect() as client:
                while not (total and done.is_set()):
                    if (reply := client.incr(key)) != total + 1:
                        self._report.findings.append(f"{key} went from {total} to {reply}")
                    total = reply
            stored[key] = b"%d" % total
            return total

        with ThreadPoolExecutor() as pool:
            totals = pool.map(count, _COUNTERS)
            try:
                yield
            finally:
                done.set()
            self._report.increments = sum(totals)

    def _read_back(self, stored: dict[str, bytes]) -> None:
        """Check the `stored` values and the number of keys, and end the history with a read of each of its keys."""
        recorded, began = sorted({call.operation[1] for call in self._history}), time.monotonic()
        with self._connect() as client:
            pipeline = client.pipeline()
            for key in (*stored, *recorded):
                pipeline.add("GET", key)
            found = dict(zip((*stored, *recorded), pipeline.execute(), strict=True))
            count = client.dbsize()
        self._history += [Call(began, time.monotonic(), ("GET", key), found[key], "last reader") for key in recorded]
        if lost := [key for key, value in stored.items() if found[key] != value]:
            self._report.findings.append(f"{len(lost)} acknowledged writes are lost, such as that of {lost[0]}")
        if count != (expected := sum(value is not None for value in found.values())):
            self._report.findings.append(f"the groups count {count} keys instead of {expected}")
