"""The workload on leases, locks, watches and tasks: processes that are paused, killed and restarted.

`coordination_programs` has what they do, and `checkers.model_coordination` what their replies must be. This module
checks what must eventually happen:

- No node keeps a client parked once it has applied what the client waits for, whether from the log or a snapshot.
- Once the cluster has recovered, abandoned leases end although no client sends anything.
- Every task finishes, the counters that tasks raise add up to the number that are done, and every watcher receives the
  last event.
"""

import random
from collections.abc import Callable, Sequence
from functools import partial
from typing import Final

from raftkv.kv.commands.leases import LeaseTtl
from raftkv.kv.commands.registry import RegistryRange
from raftkv.kv.commands.table import parse_request
from raftkv.sim.checkers.invariants import ClusterChecker
from raftkv.sim.checkers.model_coordination import state_in
from raftkv.sim.checkers.model_databases import qualified
from raftkv.sim.env.clock import Schedule
from raftkv.sim.node import Replies, SimNode
from raftkv.sim.trace import Trace, Violation
from raftkv.sim.workloads.coordination_programs import (
    MAX_TTL_MS,
    TASK_COUNTER,
    TASK_DATABASES,
    WATCHED,
    Programs,
    Spawn,
)
from raftkv.sim.workloads.processes import Call, Process, Processes, Program, Thread

HOLDERS: Final = 3

_FAULT_US: Final = (100_000, 600_000)
_PAUSE_US: Final = (100_000, 2_000 * MAX_TTL_MS)
_RESTART_US: Final = (10_000, 300_000)
_INSPECTION_US: Final = 40_000
_EXPIRY_TIMEOUT_MS: Final = 2 * MAX_TTL_MS + 5_000
_DRAIN_TIMEOUT_MS: Final = 60_000
_CALM_MS: Final = 1_000
"""How long all programs run after the faults. In some seeds the cluster has hardly served them before."""

_Main = Callable[[Spawn], Program[None]]


class Coordination:
    """The processes of one cluster. `processes` receives the replies of the nodes."""

    def __init__(
        self, schedule: Schedule, trace: Trace, checker: ClusterChecker, rng: random.Random, others: Replies
    ) -> None:
        self.processes = Processes(schedule, trace, rng, others)
        self.processes.on_reply = self._count_hazards
        self._schedule = schedule
        self._trace = trace
        self._checker = checker
        self._model = checker.model.coordination
        self._rng = rng
        self._programs = programs = Programs(self._model, lambda: schedule.now_us, rng)
        self._consumers: dict[str, _Main] = {
            **{f"worker{database}": partial(programs.worker, database) for database in TASK_DATABASES},
            **{f"watcher{number}": partial(programs.watcher, prefix) for number, prefix in enumerate(WATCHED)},
        }
        self._everyone: dict[str, _Main] = {
            **self._consumers,
            **{f"holder{number}": programs.holder for number in range(HOLDERS)},
            "producer": programs.producer,
            "planner": programs.planner,
            "limiter": programs.limiter,
            "scheduler": programs.scheduler,
            "operator": programs.operator,
            "publisher": programs.publisher,
            "purger": programs.purger,
            "modifier": programs.modifier,
            "transactor": programs.transactor,
            "dict watcher": programs.dict_watcher,
            "reply purger": programs.reply_purger,
        }
        self._running: dict[str, Process] = {}
        self._phase = 0
        """Changes at each `stop`, which cancels the timers of the phase."""
        self._overdue: list[Call] = []
        self._last_node: dict[str, SimNode] = {}

    def begin(self, nodes: Sequence[SimNode], fastest_clock: float) -> None:
        """Start all processes, and their faults. No clock of `nodes` will run at a higher rate than `fastest_clock`."""
        self._model.fastest_clock = fastest_clock
        self.processes.nodes = nodes
        self._start_all(self._everyone)
        self._later(self._rng.randint(*_FAULT_US), self._inject_fault)

    def stop(self) -> None:
        """Kill all processes, which abandons their leases."""
        running, self._running = self._running, {}
        for process in running.values():
            self.processes.kill(process)
        self._phase += 1

    def _later(self, delay_us: int, action: Callable[[], None]) -> None:
        phase = self._phase
        self._schedule.after(delay_us, lambda: action() if self._phase == phase else None)

    def _start_all(self, programs: dict[str, _Main]) -> None:
        for name, main in programs.items():
            self._start(name, main)
        self._inspect()

    def _start(self, name: str, main: _Main) -> None:
        def restart() -> None:
            self._later(self._rng.randint(*_RESTART_US), lambda: self._start(name, main))

        process = self._running[name] = Process(name, restart)
        spawn = partial(self.processes.start, process)
        spawn(main(spawn))

    def _inject_fault(self) -> None:
        self._later(self._rng.randint(*_FAULT_US), self._inject_fault)
        fenced = [process for name, process in self._running.items() if name.startswith(("holder", "worker"))]
        process = self._rng.choice([*fenced, *self._running.values()])
        if self._rng.random() < 0.3:
            self._trace.note(process.name, "killed")
            self.processes.kill(process)
        else:
            process.paused_until_us = self._schedule.now_us + self._rng.randint(*_PAUSE_US)
            self._trace.note(process.name, "paused", "until", process.paused_until_us // 1_000)

    # Wake-ups

    def _inspect(self) -> None:
        """Raise a `Violation` for a client that is parked without reason at two inspections in a row."""
        self._later(_INSPECTION_US, self._inspect)
        before, self._overdue = self._overdue, []
        for thread in self.processes.connected.values():
            node, call = thread.node, thread.call
            if node is None or call is None or not call.blocks or not _is_parked(node, thread.connection):
                continue
            index = call.ready()
            if index is not None and index <= node.replica.applied_index:
                if any(call is other for other in before):
                    raise Violation(
                        "wake-ups", f"{node.name} has applied entry {index}, and still parks {call.arguments}"
                    )
                self._overdue.append(call)

    def _count_hazards(self, thread: Thread, node: SimNode) -> None:
        hits, name = self._checker.probes.hits, thread.process.name
        if thread.call is None or thread.call.ready() is None:
            return
        if node.replica.machine is not thread.machine:
            hits["wake-after-snapshot"] += 1
        if name.startswith("watcher") and self._last_node.setdefault(name, node) is not node:
            self._last_node[name] = node
            hits["watch-no-gap"] += 1

    # The end

    def finish(self) -> None:
        """In the recovered cluster, let the leases expire, the workers finish the tasks, and the watchers catch up."""
        self.processes.patient = True
        self._start_all(self._everyone)
        self._schedule.run_until(self._schedule.now_us + _CALM_MS * 1_000)
        self.stop()
        self._await_expiry()
        self._start_all(self._consumers)
        self._await("tasks finish", _DRAIN_TIMEOUT_MS, self._unfinished_tasks)
        self._await("watches", _DRAIN_TIMEOUT_MS, self._undelivered)
        self.stop()
        self._await_expiry()

    def _await_expiry(self) -> None:
        self._await("leases end", _EXPIRY_TIMEOUT_MS, lambda: list(self._model.leases.values()))

    def _unfinished_tasks(self) -> list[tuple[bytes, int | None]]:
        return [name for name, task in self._model.tasks.items() if not task.finished]

    def _undelivered(self) -> list[bytes]:
        return [prefix for prefix, since in self._programs.cursors.items() if self._model.events_after(since, prefix)]

    def _await(self, rule: str, timeout_ms: int, remaining: Callable[[], Sequence[object]]) -> None:
        deadline_us = self._schedule.now_us + timeout_ms * 1_000
        while remaining():
            if self._schedule.now_us > deadline_us:
                raise Violation(rule, f"after {timeout_ms} ms without faults, these remain: {remaining()}")
            self._schedule.run_until(self._schedule.now_us + _INSPECTION_US)

    def check(self, nodes: Sequence[SimNode]) -> None:
        """Compare the converged `nodes` with the model, and the counters with the number of tasks."""
        model = self._model
        counters = (self._checker.model.string(qualified(TASK_COUNTER, each)) for each in TASK_DATABASES)
        count = sum(int(counter or 0) for counter in counters)
        done = sum(task.state == b"done" for task in model.tasks.values())
        if count != done:
            raise Violation("task commits once", f"{done} tasks have raised the counter to {count}")
        registry = [model.revision, 0, [entry for _, entry in sorted(model.keys.items())]]
        for node in nodes:
            machine = node.replica.machine
            alive = [lease for lease in model.all_leases if machine.read(LeaseTtl(lease)) is not None]
            if alive != list(model.leases):
                raise Violation("leases end", f"{node.name} has the leases {alive}; the log says {list(model.leases)}")
            if (found := machine.read(RegistryRange(b"", b""))) != registry:
                raise Violation("final state", f"the registry is {found!r} at {node.name}; the log says {registry}")
            for (task_id, database), task in model.tasks.items():
                show = parse_request([b"RAFTKV.TASK.SHOW", task_id], database=database or 0)
                if state_in(found := machine.read(show)) != model.shown(task):
                    raise Violation("final state", f"{node.name} has {task_id!r} as {found!r}; the log says {task}")


def _is_parked(node: SimNode, connection: int) -> bool:
    """Return whether the running `node` has parked the command of `connection`, and has no attempt of it due."""
    waiters = node.router.front_end.blocked.waiters if node.serves and not node.paused else {}
    return any(each.id == connection and waiter.parked and not waiter.trying for each, waiter in waiters.items())
