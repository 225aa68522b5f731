"""The phases of every chaos run: start a cluster, inject faults while clients work, heal, and check the nodes.

No process, mount or proxy outlives the run. A run that does not finish has failed. A failed run keeps the nodes' logs
and data in its directory. The seed determines the faults but not their timing, so repeating a seed gives a different
run. The clients and the check of their history are left to a subclass for each workload.
"""

import time
from abc import ABC, abstractmethod
from collections import Counter
from collections.abc import Callable, Iterable, Mapping
from functools import partial
from pathlib import Path
from typing import Protocol

from msgspec import Struct
from msgspec.structs import replace

from raftkv.client.direct import DirectConnection, Unreachable
from raftkv.errors import RaftkvError, ReplyError
from raftkv.testing.fault_proxy import Links
from raftkv_cli.chaos import fsync_fault
from raftkv_cli.chaos.checker import FAILED_FSYNC, LogEvent, errors_in_log, misreported_corruption, recoveries
from raftkv_cli.chaos.disk_full import SmallDisk
from raftkv_cli.chaos.exhaustion import descriptor_problem
from raftkv_cli.chaos.nemesis import Action, Change, Fault, Kind, Nemesis, draw
from raftkv_cli.chaos.nodes import Members
from raftkv_cli.devcluster.processes import HOST, Nodes, Ports, plan
from raftkv_cli.polling import WaitTimeout, wait_until

START_SECONDS = 60.0
SETTLE_SECONDS = 45.0
"""How long a healed cluster may take until all nodes answer and have the same state."""


class Settings(Struct, frozen=True, kw_only=True):
    """The parameters of a run."""

    seed: int
    seconds: float = 20.0
    nodes: int = 3
    clients: int = 8
    min_rate: float = 50.0


class _Result(Protocol):
    @property
    def ok(self) -> bool: ...


class Phases[Report: _Result](ABC):
    """One chaos run.

    Args:
        settings: The parameters of the run.
        directory: An existing, empty directory for the nodes and the history.
        actions: The faults to inject, or None to draw them from the seed.
        node_options: Further options of `raftkv node`, which must select JSON logs.
    """

    def __init__(
        self, settings: Settings, directory: Path, actions: Iterable[Action] | None, node_options: tuple[str, ...]
    ) -> None:
        self.settings = settings
        self.directory = directory
        self.node_findings: list[str] = []
        self._node_options = node_options
        self._ports = Ports.free(settings.nodes)
        self._names = [f"n{number}" for number in range(1, settings.nodes + 1)]
        self._disk = SmallDisk(directory / self._names[-1])
        self._links = Links({name: f"{HOST}:{port}" for name, port in zip(self._names, self._ports.peer, strict=True)})
        self._actions = actions
        self._nemesis: Nemesis | None = None
        self._fault_seconds = 0.0
        self._answered = 0
        self._settled_ms: float | None = None
        self._skipped: list[str] = []
        self._recoveries: Counter[str] = Counter()

    def run(self) -> Report:
        """Perform the run and check its results."""
        with self._disk:
            with self._links:
                self._run_cluster()
            self.node_findings += [f"the links failed: {error}" for error in self._links.errors]
            report = self._report()
            if not report.ok:
                self._disk.keep(self.directory / f"{self._names[-1]}-data")
        return report

    def _run_cluster(self) -> None:
        specs = [
            replace(spec, advertised_peer=self._links.addresses[spec.name])
            for spec in plan(self.directory, self._ports, self._node_options)
        ]  # fmt: skip
        with Nodes(specs) as nodes:
            members = Members(nodes)
            try:
                for name in members.names:
                    members.start(name)
                wait_until("a first leader", members.leader, START_SECONDS)
                self._work(members)
                self._settle(members)
                self._read_back(members)
                self._stop(members)
            except (WaitTimeout, Unreachable, RaftkvError) as error:
                self.node_findings.append(f"the run did not finish: {error}")
            finally:  # also on an interrupt
                members.check_exits()
                self.node_findings += members.deaths
            self._read_logs(nodes)

    # What a workload supplies.

    @abstractmethod
    def _work(self, members: Members) -> None:
        """Call `_inject_faults` and then `_heal`, while the clients run."""

    @abstractmethod
    def _read_back(self, members: Members) -> None:
        """Read what the clients wrote, from the healed cluster."""

    @abstractmethod
    def _report(self) -> Report:
        """Check the history. The run may have ended in any phase."""

    def _draw(self, kinds: list[Kind]) -> Iterable[Action]:
        """Return the faults of the seed, given the `kinds` that this machine allows."""
        return draw(self.settings.seed, kinds)

    def _must_wait(self) -> bool:
        """Return whether the next fault must wait for the clients."""
        return False

    def _injected(self, fault: Fault) -> None:  # noqa: B027
        """Take note of a fault, if the workload's history has a place for it."""

    # The phases.

    def _inject_faults(self, members: Members, succeeded: Callable[[], int]) -> Nemesis:
        """Run the fault phase. `succeeded` returns the number of operations that have been answered so far."""
        self._nemesis = nemesis = Nemesis(members, self._links, self._disk, members.names[-1], self._injected)
        problems = {
            Kind.FILL_DISK: self._disk.problem,
            Kind.FAIL_FSYNC: fsync_fault.unsupported_reason(),
            Kind.TAKE_DESCRIPTORS: descriptor_problem(),
        }
        self._skipped += [f"{kind}: {problem}" for kind, problem in problems.items() if problem is not None]
        kinds = [kind for kind in Kind if problems.get(kind) is None]
        began = time.monotonic()
        actions = self._draw(kinds) if self._actions is None else self._actions
        nemesis.run(actions, self.settings.seconds, self._must_wait)
        self._answered, self._fault_seconds = succeeded(), time.monotonic() - began
        return nemesis

    def _heal(self, members: Members, nemesis: Nemesis, succeeded: Callable[[], int]) -> None:
        """Undo all faults, and wait until the clients get answers again."""
        nemesis.heal()
        self.node_findings += [f"the link from {one} to {other} was not healed" for one, other in self._links.impaired]
        self.node_findings += [f"{name} did not become a voter again" for name in members.changing]
        enough = succeeded() + self.settings.clients
        wait_until("operations after everything was healed", lambda: succeeded() > enough, SETTLE_SECONDS)

    def _settle(self, members: Members) -> None:
        """Wait until all nodes answer and have the same state."""
        began = time.monotonic()
        for name in members.names:
            wait_until(f"{name} to answer a write and a read", partial(_answers, members, name), SETTLE_SECONDS)
        wait_until("equal digests on all nodes", lambda: have_equal_states(members), SETTLE_SECONDS)
        self._settled_ms = (time.monotonic() - began) * 1000

    def _stop(self, members: Members) -> None:
        for name in members.up:
            members.ask_to_stop(name)
        for name in members.names:
            wait_until(f"{name} to stop", partial(members.has_stopped, name), SETTLE_SECONDS)

    def _read_logs(self, nodes: Nodes) -> None:
        done, corruptions = (
            (Counter[Fault](), {}) if self._nemesis is None else (self._nemesis.counts, self._nemesis.corruptions)
        )
        for spec in nodes.specs:
            log = nodes.log_path(spec.name)
            self.node_findings += errors_in_log(spec.name, log, lambda event: is_provoked(event, done))
            self.node_findings += misreported_corruption(spec.name, log, corruptions.get(spec.name, []))
            self._recoveries += recoveries(log)

    def _skipped_faults(self) -> list[str]:
        """Return why faults were not injected."""
        without_target = self._nemesis.skipped if self._nemesis else Counter()
        return self._skipped + [f"{reason} ({count})" for reason, count in without_target.items()]


def is_provoked(event: LogEvent, done: Counter[Fault]) -> bool:
    """Return whether a logged error is the expected reaction to one of the faults in `done`."""
    match event.event:
        case "store_disk_full":
            return done[Kind.FILL_DISK] > 0
        case "history_failed":
            return done[Kind.FILL_DISK] > 0 and "No space left on device" in event.reason
        case "log_corrupt":
            return done[Kind.CORRUPT_LOG] > 0
        case "node_failed":
            return done[Kind.FAIL_FSYNC] > 0 and event.kind == "StorageError" and FAILED_FSYNC in event.reason
    return False


def by_name(counts: Mapping[Fault, int]) -> dict[str, int]:
    """Return the `counts` that are not zero, in a fixed order."""
    faults: list[Fault] = [*Kind, *Change]
    return {str(fault): counts[fault] for fault in faults if counts.get(fault)}


def _answers(members: Members, name: str) -> bool:
    try:
        with DirectConnection(members.nodes.spec(name).client, timeout_s=5.0) as connection:
            key, value = f"settled:{name}", str(time.monotonic_ns())
            return connection.call("SET", key, value) == b"OK" and connection.call("GET", key) == value.encode()
    except Unreachable, ReplyError:
        return False


def have_equal_states(members: Members) -> bool:
    """Return whether all nodes report the same applied index and digest. No client may be writing."""
    held = set()
    for name in members.names:
        status = members.status(name, timeout_s=5.0)
        if status is None or status.leader is None:
            return False
        node = status.node(name)
        held.add((node.applied, node.digest, node.role in ("leader", "follower")))
    [(applied, digest, serving), *others] = held
    return applied is not None and digest is not None and serving and not others
