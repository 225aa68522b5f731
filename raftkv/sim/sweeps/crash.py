"""The crash sweep: reruns each workload with a crash or an I/O error at every disk operation of one node.

A first run without faults lists the disk operations of the swept node. The workload is then rerun for each operation
and each `Survival`: the machine crashes in that operation, the node restarts, and the workload continues. At the end
every acknowledged write must be present, all states must be equal, and no checker may have failed. Each operation is
also run with an I/O error instead of a crash.

After an I/O error or a crash of only the process, the power fails once more when the cluster has recovered. This shows
that the node did not rely on data that was only in the page cache. For the smallest workload, every operation of every
recovery is crashed as well.
"""

import time
from collections.abc import Iterator, Sequence

from msgspec import Struct

from raftkv.raft.types import NodeId
from raftkv.sim.cluster import capture_logs
from raftkv.sim.env.disk import Survival
from raftkv.sim.sweeps.crash_workloads import WORKLOADS, AnyWorkload, DiskWorkload
from raftkv.sim.sweeps.harness import DiskTrace, Fault, Harness, SweptNode
from raftkv.sim.trace import Violation

SURVIVALS = tuple(Survival)


class Row(Struct, kw_only=True):
    """The results for one kind of operation on one class of files."""

    operation: str
    file: str
    operations: int = 0
    runs: int = 0
    recovered: int = 0


class WorkloadReport(Struct, kw_only=True):
    """The results for one workload."""

    workload: str
    swept: NodeId
    operations: int
    """The swept node's disk operations that match `only`. One fault in `every` was run for them."""
    crash_runs: int = 0
    error_runs: int = 0
    double_runs: int = 0
    recovered: int = 0
    seconds: float = 0.0


class Failed(Struct, frozen=True, kw_only=True):
    """A run that broke a rule."""

    workload: str
    operation: int
    what: str
    """The kind and path of the operation."""
    fault: str
    rule: str
    message: str


class Sweep(Struct, frozen=True, kw_only=True):
    """The report of a sweep."""

    every: int
    only: str
    workloads: list[WorkloadReport]
    rows: list[Row]
    failed: list[Failed]
    runs: int
    recovered: int
    seconds: float


class Sweeper:
    """Runs a sweep and collects the results.

    Args:
        every: Sweep only every n-th operation, at another offset for each kind of fault.
        only: Sweep only the operations whose description contains this text, such as ``sync wal/``.
        node_class: Replaces `SweptNode`, for tests that break a node on purpose.
        stop_early: Stop at the first run that fails.
    """

    def __init__(
        self, every: int = 1, only: str = "", node_class: type[SweptNode] = SweptNode, stop_early: bool = True
    ) -> None:
        self._every = every
        self._only = only
        self._node_class = node_class
        self._stop_early = stop_early
        self._rows: dict[tuple[str, str], Row] = {}
        self._failed: list[Failed] = []
        self._reports: list[WorkloadReport] = []

    def run(self, workloads: Sequence[AnyWorkload] = WORKLOADS, double: str | None = "first start") -> Sweep:
        """Sweep `workloads`. The one named `double` is also swept with a second crash during recovery."""
        begin = time.perf_counter()
        for workload in workloads:
            if not (self._stop_early and self._failed):
                self._sweep(workload, workload.name == double)
        return Sweep(
            every=self._every,
            only=self._only,
            workloads=self._reports,
            rows=[self._rows[key] for key in sorted(self._rows)],
            failed=self._failed,
            runs=sum(row.runs for row in self._rows.values()),
            recovered=sum(row.recovered for row in self._rows.values()),
            seconds=time.perf_counter() - begin,
        )

    def _sweep(self, workload: AnyWorkload, double: bool) -> None:
        begin = time.perf_counter()
        outcome = self._run(workload, None)
        history = outcome.history
        operations = [
            number for number in range(outcome.first + 1, len(history) + 1) if self._only in history[number - 1]
        ]
        report = WorkloadReport(workload=workload.name, swept=workload.swept, operations=len(operations))
        self._reports.append(report)
        for operation in operations:
            self._row(history[operation - 1]).operations += 1
        for fault in self._faults(operations):
            recovery = self._try(workload, fault, history, report)
            if double and recovery is not None and fault.survival is not None:
                for again in range(1, recovery + 1, self._every):
                    self._try(workload, Fault(fault.operation, fault.survival, again), history, report)
            if self._failed and self._stop_early:
                break
        report.seconds = time.perf_counter() - begin

    def _faults(self, operations: Sequence[int]) -> Iterator[Fault]:
        for place, operation in enumerate(operations):
            for number, survival in enumerate((*SURVIVALS, None)):
                if (place + number) % self._every == 0:
                    yield Fault(operation, survival)

    def _try(self, workload: AnyWorkload, fault: Fault, history: list[str], report: WorkloadReport) -> int | None:
        """Run one fault. Return the number of disk operations in the recovery, or None if the run failed."""
        row = self._row(history[fault.operation - 1])
        row.runs += 1
        if fault.survival is None:
            report.error_runs += 1
        elif fault.again is not None:
            report.double_runs += 1
        else:
            report.crash_runs += 1
        try:
            outcome = self._run(workload, fault)
        except Violation as violation:
            self._failed.append(
                Failed(
                    workload=workload.name,
                    operation=fault.operation,
                    what=history[fault.operation - 1],
                    fault="an error" if fault.survival is None else f"{fault.survival.name}, again in {fault.again}",
                    rule=violation.rule,
                    message=str(violation),
                )
            )
            return None
        row.recovered += 1
        report.recovered += 1
        return outcome.recovery

    def _run(self, workload: AnyWorkload, fault: Fault | None) -> DiskTrace:
        """Run the workload from the start until the cluster has converged.

        Raises:
            Violation: A rule was broken, or the planned crash did not happen.
        """
        if isinstance(workload, DiskWorkload):
            return workload.run(fault)
        harness = Harness(workload.swept, fault, workload.tuning, self._node_class)
        with capture_logs(harness.trace, harness.world):
            try:
                workload.script(harness)
                harness.settle()
                if fault is not None and fault.survival in (None, Survival.CLEAN):
                    harness.swept.kill(power=Survival.LOST)
                    harness.settle()
            except Violation as violation:
                raise Violation(
                    violation.rule,
                    f"{violation.what}\nafter these events:\n{harness.trace.text()}",
                ) from violation
        if fault is not None and fault.survival is not None and not harness.crashes:
            raise Violation("the sweep", f"operation {fault.operation} did not happen again")
        return DiskTrace(harness.swept.disk.history, harness.first, harness.recovery[1] - harness.recovery[0])

    def _row(self, operation: str) -> Row:
        kind, _, path = operation.partition(" ")
        file = file_class(path)
        return self._rows.setdefault((file, kind), Row(operation=kind, file=file))


def file_class(path: str) -> str:
    """Return the class of a path in a data directory, as the report names it."""
    top, _, rest = path.partition("/")
    if top == "wal":
        return "manifest" if "manifest" in rest else "segment" if rest else "directory of the log"
    if top == "state":
        for prefix, name in (("gen-", "state"), ("snap-", "checkpoint"), ("part-", "staging"), ("CURRENT", "current")):
            if rest.startswith(prefix):
                return name
        return "directory of states"
    return (
        "identity" if top.startswith("identity") else "hard state" if top.startswith("hard_state") else "data directory"
    )
