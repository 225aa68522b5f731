"""A chaos run of the list-append workload.

The clients write the history to a file in the run's directory. The verdict comes from reading that file again, so it is
the verdict of `raftkv chaos check`, and its line numbers are those of the file.
"""

from collections.abc import Iterable
from contextlib import closing
from pathlib import Path

from msgspec import Struct

from raftkv.admin.cluster import Admin
from raftkv_cli.chaos.append.checker import check
from raftkv_cli.chaos.append.clients import AppendClients
from raftkv_cli.chaos.append.explanation import Anomaly
from raftkv_cli.chaos.append.history import read_transactions
from raftkv_cli.chaos.append.recorder import Recorder
from raftkv_cli.chaos.checker import read_log
from raftkv_cli.chaos.history import history_lines
from raftkv_cli.chaos.membership import leader_status
from raftkv_cli.chaos.nemesis import Action, Fault, Kind, with_changes
from raftkv_cli.chaos.nodes import Members
from raftkv_cli.chaos.phases import SETTLE_SECONDS, START_SECONDS, Phases, Settings, by_name
from raftkv_cli.polling import wait_until

NODE_OPTIONS = ("--compact-entries", "300", "--request-timeout-ms", "1000", "--log-format", "json")
"""A node that is away for a few seconds needs a snapshot. A stalled request gets its error before the client gives up, so
that the error's promise is checked."""
HISTORY_FILE = "history.edn"
MIN_RATE = 5.0
"""The default for `Settings.min_rate`. These clients pause, and a transaction takes several round trips."""
COMMITS_PER_FAULT = 60
"""The next fault waits until the clients have committed this many transactions for each fault so far. A membership change
ends only when the cluster makes progress, so on a slow machine further faults could keep it unavailable for a whole run."""


class AppendReport(Struct, frozen=True, kw_only=True):
    """The result of a run. The fields that `raftkv_cli.chaos.run.Report` also has mean the same.

    Attributes:
        read: The clients' read level.
        snapshots: The number of snapshots that nodes installed.
        committed: The clients' committed transactions, by the way in which they were sent.
        transactions, anomalies, more_anomalies: The checker's `Verdict`.
        findings: The other reasons why the run failed.
        history: The copy of the history that `--history` asked for.
    """

    seed: int
    ok: bool
    seconds: float
    read: str
    faults: dict[str, int]
    no_target: dict[str, int]
    recoveries: dict[str, int]
    skipped: list[str]
    snapshots: int
    transactions: dict[str, int]
    committed: dict[str, int]
    transactions_per_second: float
    anomalies: list[Anomaly]
    more_anomalies: int
    findings: list[str]
    directory: str | None
    history: str | None = None


class AppendRun(Phases[AppendReport]):
    """One run of the list-append workload. `read_level` is a key of `READ_LEVELS`; see `Phases` for the rest."""

    def __init__(
        self,
        settings: Settings,
        directory: Path,
        read_level: str = "linearizable",
        actions: Iterable[Action] | None = None,
    ) -> None:
        super().__init__(settings, directory, actions, NODE_OPTIONS)
        self.history_path = directory / HISTORY_FILE
        self._read_level = read_level
        self._recorder = Recorder(self.history_path)
        self._clients: AppendClients | None = None

    def _run_cluster(self) -> None:
        with closing(self._recorder):
            super()._run_cluster()

    def _draw(self, kinds: list[Kind]) -> Iterable[Action]:
        return with_changes(self.settings.seed, super()._draw(kinds))

    def _must_wait(self) -> bool:
        if self._clients is None or self._nemesis is None:
            raise ValueError("the fault phase has not begun")
        return self._clients.succeeded < COMMITS_PER_FAULT * self._nemesis.counts.total()

    def _injected(self, fault: Fault) -> None:
        self._recorder.fault(fault)

    def _work(self, members: Members) -> None:
        settings = self.settings
        nodes = {spec.name: spec.client for spec in members.nodes.specs}
        if self._read_level == "lease":  # without leases, that level is the same as the default
            status = wait_until("the first leader's status", lambda: leader_status(members), START_SECONDS)
            Admin(",".join(nodes.values())).change_members(status, [("leases", "on")])
        self._clients = clients = AppendClients(
            settings.clients, settings.seed, nodes, self._recorder, self._read_level
        )
        with clients.running(), members.killed_if_interrupted():
            nemesis = self._inject_faults(members, lambda: clients.succeeded)
            self._heal(members, nemesis, lambda: clients.succeeded)

    def _read_back(self, members: Members) -> None:
        if self._clients is None:
            raise ValueError("nothing was recorded")
        self._clients.read_all(SETTLE_SECONDS)

    def _report(self) -> AppendReport:
        clients, nemesis = self._clients, self._nemesis
        findings = self.node_findings + (clients.findings if clients else [])
        if self._recorder.error is None:
            verdict = check(read_transactions(history_lines(self.history_path), self.history_path))
        else:
            verdict = check([])
            findings.append(f"{self.history_path} cannot be written: {self._recorder.error.strerror}")
        rate = self._answered / max(self._fault_seconds, 0.001)
        if rate < self.settings.min_rate:
            findings.append(f"too few transactions to check: {rate:.1f}/s of {self.settings.min_rate:g} required")
        ok = not findings and verdict.ok
        events = (event for name in self._names for _, event in read_log(self.directory / f"{name}.log") if event)
        return AppendReport(
            seed=self.settings.seed,
            ok=ok,
            seconds=round(self._fault_seconds, 1),
            read=self._read_level,
            faults=by_name(nemesis.counts if nemesis else {}),
            no_target=by_name(nemesis.no_target if nemesis else {}),
            recoveries=dict(sorted(self._recoveries.items())),
            skipped=self._skipped_faults(),
            snapshots=sum(event.event == "snapshot_installed" for event in events),
            transactions=verdict.transactions,
            committed=dict(sorted(clients.committed.items())) if clients else {},
            transactions_per_second=round(rate, 1),
            anomalies=verdict.anomalies,
            more_anomalies=verdict.more_anomalies,
            findings=findings,
            directory=None if ok else str(self.directory),
        )
