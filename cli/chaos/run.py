"""One chaos run: start a cluster, inject faults while clients record a history, heal, and check the results.

No process, mount or proxy outlives the run. A run that does not finish has failed. A failed run keeps the nodes' logs
and data and the history in its directory. The seed determines the faults but not their timing, so repeating a seed
gives a different run.
"""

from __future__ import annotations

import contextlib
import time
from collections import Counter
from collections.abc import Iterable
from functools import partial
from itertools import pairwise
from pathlib import Path

from msgspec import Struct
from msgspec.structs import replace

from raftkv.client.direct import DirectConnection, Unreachable
from raftkv.errors import RaftkvError, ReplyError
from raftkv.sim.checkers.linearizability import Call
from raftkv.testing.fault_proxy import Links
from raftkv_cli.chaos import fsync_fault
from raftkv_cli.chaos.applications.workload import Applications
from raftkv_cli.chaos.checker import (
    FAILED_FSYNC,
    Evidence,
    LogEvent,
    check_evidence,
    errors_in_log,
    misreported_corruption,
    recoveries,
)
from raftkv_cli.chaos.disk_full import SmallDisk
from raftkv_cli.chaos.history import Keys, RecordingClient, RecordingClients, write_history
from raftkv_cli.chaos.nemesis import Action, Kind, Nemesis, draw
from raftkv_cli.chaos.nodes import Members
from raftkv_cli.devcluster.processes import HOST, Nodes, Ports, plan
from raftkv_cli.devcluster.writers import Writers
from raftkv_cli.polling import WaitTimeout, wait_until

START_SECONDS = 60.0
SETTLE_SECONDS = 45.0
"""How long a healed cluster may take until all nodes answer and have the same state."""
WRITERS = 2
READ_BATCH = 200
NODE_OPTIONS = ("--compact-entries", "3000", "--log-format", "json")
"""Compact often, so that nodes that were down or lost their state need snapshots."""
HISTORY_FILE = "history.jsonl"
_OLD_NAMES: dict[str, str] = {
    Kind.ONE_WAY: "cut one way",
    Kind.BRIDGE: "cut all but a bridge",
    Kind.RESETS: "reset storm",
    Kind.CORRUPT_LOG: "rot log",
}
"""The names that these faults had in release 0.1.0, which `Report.actions` and `Report.in_vain` still use."""


class Settings(Struct, frozen=True, kw_only=True):
    """The parameters of a run."""

    seed: int
    seconds: float = 20.0
    nodes: int = 3
    clients: int = 8
    min_rate: float = 50.0


class Report(Struct, frozen=True, kw_only=True):
    """The result of a run.

    Attributes:
        faults: The number of injected faults, by kind.
        no_target: The number of faults that found no target, by kind.
        actions, in_vain: `faults` and `no_target` under the field and kind names of release 0.1.0.
        recoveries: How often nodes recovered from disk faults, by method.
        operations: The operations of the recording clients, by outcome.
        application_faults: The number of faults of lock holders, watchers and workers, by kind.
        applications: How much of their work was checked.
        findings: The reasons why the run failed.
        stuck: The operations that could not be linearized.
    """

    seed: int
    ok: bool
    seconds: float
    faults: dict[str, int]
    no_target: dict[str, int]
    actions: dict[str, int]
    recoveries: dict[str, int]
    in_vain: dict[str, int]
    skipped: list[str]
    operations: dict[str, int]
    operations_per_second: float
    unique_writes: int
    longest_gap_ms: float
    settled_ms: float | None
    findings: list[str]
    stuck: list[str]
    directory: str | None
    application_faults: dict[str, int]
    applications: dict[str, int]


class Run:
    """One chaos run.

    Args:
        settings: The parameters of the run.
        directory: An existing, empty directory for the nodes and, if the run fails, its history.
        actions: The faults to inject. By default they are drawn from the seed.
    """

    def __init__(self, settings: Settings, directory: Path, actions: Iterable[Action] | None = None) -> None:
        self.settings = settings
        self.directory = directory
        self.node_findings: list[str] = []
        self.history: list[Call] = []
        self._ports = Ports.free(settings.nodes)
        self._names = [f"n{number}" for number in range(1, settings.nodes + 1)]
        self._disk = SmallDisk(directory / self._names[-1])
        self._links = Links({name: f"{HOST}:{port}" for name, port in zip(self._names, self._ports.peer, strict=True)})
        self._actions = actions
        self._clients: RecordingClients | None = None
        self._writers: Writers | None = None
        self._nemesis: Nemesis | None = None
        self._applications: Applications | None = None
        self._fault_seconds = 0.0
        self._answered = 0
        self._found: dict[str, list[bytes | None]] = {}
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
            for spec in plan(self.directory, self._ports, NODE_OPTIONS)
        ]  # fmt: skip
        with Nodes(specs) as nodes:
            members = Members(nodes)
            try:
                self._inject_faults(members)
                self._settle(members)
                self._stop(members)
            except (WaitTimeout, Unreachable, RaftkvError) as error:
                self.node_findings.append(f"the run did not finish: {error}")
            finally:  # also on an interrupt
                members.check_exits()
                self.node_findings += members.deaths
            self._read_logs(nodes)

    # The phases.

    def _inject_faults(self, members: Members) -> None:
        """Start the nodes and clients, inject faults, and heal."""
        settings = self.settings
        for name in members.names:
            members.start(name)
        wait_until("a first leader", members.leader, START_SECONDS)
        addresses = [spec.client for spec in members.nodes.specs]
        self._clients = RecordingClients(addresses, settings.clients, Keys())
        self._writers = Writers(addresses, WRITERS)
        self._nemesis = nemesis = Nemesis(members, self._links, self._disk, members.names[-1])
        kinds = list(Kind)
        if self._disk.problem is not None:
            kinds.remove(Kind.FILL_DISK)
            self._skipped.append(f"{Kind.FILL_DISK}: {self._disk.problem}")
        no_strace = fsync_fault.unsupported_reason()
        if no_strace is not None:
            kinds.remove(Kind.FAIL_FSYNC)
            self._skipped.append(f"{Kind.FAIL_FSYNC}: {no_strace}")
        self._applications = applications = Applications(addresses, self.directory / "applications", settings.seed)
        with applications, self._clients as clients, self._writers, members.killed_if_interrupted():
            began = time.monotonic()
            nemesis.run(draw(settings.seed, kinds) if self._actions is None else self._actions, settings.seconds)
            self._answered, self._fault_seconds = clients.succeeded, time.monotonic() - began
            applications.heal()
            nemesis.heal()
            self.node_findings += [
                f"the link from {one} to {other} was not healed" for one, other in self._links.impaired
            ]
            before = clients.succeeded
            wait_until(
                "operations after everything was healed",
                lambda: clients.succeeded > before + settings.clients,
                SETTLE_SECONDS,
            )
            applications.finish(SETTLE_SECONDS)

    def _settle(self, members: Members) -> None:
        """Wait until all nodes answer and have the same state, then read every recorded key through every node."""
        began = time.monotonic()
        for name in members.names:
            wait_until(f"{name} to answer a write and a read", partial(_answers, members, name), SETTLE_SECONDS)
        wait_until("equal digests on all nodes", lambda: have_equal_states(members), SETTLE_SECONDS)
        self._settled_ms = (time.monotonic() - began) * 1000
        if self._clients is None or self._writers is None:
            raise ValueError("nothing was recorded")
        self.history = self._clients.history()
        keys = sorted({call.operation[1] for call in self.history})
        unique = sorted(self._writers.acknowledged())
        for spec in members.nodes.specs:
            self.history += _read_all(spec.name, spec.client, keys)
            for start in range(0, len(unique), READ_BATCH):
                part = unique[start : start + READ_BATCH]
                with DirectConnection(spec.client, timeout_s=SETTLE_SECONDS) as connection:
                    answers = connection.pipeline([("GET", key) for key in part])
                for key, answer in zip(part, answers, strict=True):
                    self._found.setdefault(key, []).append(answer if isinstance(answer, bytes) else None)

    def _stop(self, members: Members) -> None:
        for name in members.up:
            members.ask_to_stop(name)
        for name in members.names:
            wait_until(f"{name} to stop", partial(members.has_stopped, name), SETTLE_SECONDS)

    def _read_logs(self, nodes: Nodes) -> None:
        done, corruptions = (
            (Counter[Kind](), {}) if self._nemesis is None else (self._nemesis.counts, self._nemesis.corruptions)
        )
        for spec in nodes.specs:
            log = nodes.log_path(spec.name)
            self.node_findings += errors_in_log(spec.name, log, lambda event: is_provoked(event, done))
            self.node_findings += misreported_corruption(spec.name, log, corruptions.get(spec.name, []))
            self._recoveries += recoveries(log)

    # The report.

    def _report(self) -> Report:
        clients, writers, nemesis, applications = self._clients, self._writers, self._nemesis, self._applications
        if clients is not None and not self.history:
            self.history = clients.history()
        acknowledged = {} if writers is None else writers.acknowledged()
        seconds = max(self._fault_seconds, 0.001)
        result = check_evidence(
            Evidence(
                answered=self._answered,
                seconds=seconds,
                min_rate=self.settings.min_rate,
                history=self.history,
                unexpected_replies=[] if clients is None else clients.unexpected_replies,
                acknowledged=acknowledged,
                found=self._found,
                nodes=self.node_findings + ([] if writers is None else writers.failures()),
            )
        )
        findings = result.findings + (applications.findings if applications else [])
        ok = not findings
        if not ok:
            write_history(self.directory / HISTORY_FILE, self.history)
        faults = _by_name(nemesis.counts if nemesis else {})
        no_target = _by_name(nemesis.no_target if nemesis else {})
        return Report(
            seed=self.settings.seed,
            ok=ok,
            seconds=round(self._fault_seconds, 1),
            faults=faults,
            no_target=no_target,
            actions=_with_old_names(faults),
            recoveries=dict(sorted(self._recoveries.items())),
            in_vain=_with_old_names(no_target),
            skipped=self._skipped
            + [f"{reason} ({count})" for reason, count in (nemesis.skipped if nemesis else {}).items()],
            operations=dict(sorted((clients.counts if clients else Counter()).items())),
            operations_per_second=round(self._answered / seconds, 1),
            unique_writes=len(acknowledged),
            longest_gap_ms=round(self._longest_gap_ms()),
            settled_ms=None if self._settled_ms is None else round(self._settled_ms),
            findings=findings,
            stuck=result.stuck,
            directory=None if ok else str(self.directory),
            application_faults=dict(sorted(applications.faults.items())) if applications else {},
            applications=applications.counts if applications else {},
        )

    def _longest_gap_ms(self) -> float:
        """Return the longest gap between two acknowledged writes of any clients."""
        times = [call.end for call in self.history if call.end is not None and call.operation[0] != "GET"]
        if self._writers is not None:
            times += [moment for writer in self._writers.writers for moment in writer.times]
        return max(((later - earlier) * 1000 for earlier, later in pairwise(sorted(times))), default=0.0)


def is_provoked(event: LogEvent, done: Counter[Kind]) -> bool:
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


def _by_name(counts: Counter[Kind] | dict[Kind, int]) -> dict[str, int]:
    return {str(kind): counts[kind] for kind in Kind if counts.get(kind)}


def _with_old_names(counts: dict[str, int]) -> dict[str, int]:
    return {_OLD_NAMES.get(name, name): count for name, count in counts.items()}


def _answers(members: Members, name: str) -> bool:
    try:
        with DirectConnection(members.nodes.spec(name).client, timeout_s=5.0) as connection:
            key, value = f"settled:{name}", str(time.monotonic_ns())
            return connection.call("SET", key, value) == b"OK" and connection.call("GET", key) == value.encode()
    except (Unreachable, ReplyError):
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


def _read_all(name: str, address: str, keys: list[str]) -> list[Call]:
    """Read each key through one node, so that any lost write shows up in the history."""
    reader = RecordingClient(f"reader of {name}", [address], Keys())
    with contextlib.closing(reader):
        for start in range(0, len(keys), READ_BATCH):
            operations = [("GET", key) for key in keys[start : start + READ_BATCH]]
            if not reader.perform(operations, SETTLE_SECONDS):
                raise Unreachable(f"{name} cannot be reached for the final reads")
    if len(reader.calls) != len(keys):
        raise Unreachable(f"{name} did not answer {len(keys) - len(reader.calls)} of {len(keys)} final reads")
    return reader.calls
