"""Runs a scenario with faults at given steps, and lists the trials that a sweep consists of."""

import asyncio
from functools import cache

import pytest

from tests.server.recovery.peer_faults.cluster import Cluster
from tests.server.recovery.peer_faults.loop import Loop, Process
from tests.server.recovery.peer_faults.network import ARRIVAL, DIAL, FAULTS, READS, REPLY
from tests.server.recovery.peer_faults.scenarios import SCENARIOS, Operator
from tests.server_sim.disasters.history import COMPLETES


def run(scenario, faults):
    """Return the steps of the trial with `faults`, which are by the number of their step. Raises `AssertionError`."""
    with pytest.MonkeyPatch.context() as patch, asyncio.Runner(loop_factory=Loop) as runner:
        cluster = runner.get_loop().run_until_complete(_run(scenario, faults, patch))
    if violations := cluster.rules.violations:
        raise AssertionError("\n".join([violations[0], f"To repeat it: run({scenario!r}, {faults})", *cluster.log]))
    return cluster.network.steps


async def _run(scenario, faults, patch):
    cluster = Cluster(faults)
    cluster.install(patch)
    cluster.processes.append(raft := Process(None))
    raft.spawn(cluster.replicate())
    operator = Operator(cluster)
    await SCENARIOS[scenario](cluster, operator)
    if operator.listed:
        await operator.finish()
    for process in cluster.processes:
        for task in process.tasks:
            error = task.done() and not task.cancelled() and task.exception()
            is_expected = not error or task.get_coro().__name__ in (
                "runs",
                "hello_at",
                "build",
            )  # their callers get the error
            cluster.rules.require(is_expected, COMPLETES, f"the task {task.get_coro().__qualname__} fails: {error!r}")
    return cluster


@cache
def steps_of(scenario):
    return run(scenario, {})


def all_trials(scenario, *, repeats=True):
    """Return every fault at every step. Without `repeats`, only the first of several like steps counts."""
    steps = list(enumerate(steps_of(scenario), 1))
    if not repeats:
        steps = sorted({_essence(step): (at, step) for at, step in reversed(steps)}.values())
    return [{at: fault} for at, step in steps for fault in FAULTS if fault != "quick-restart" or step.moment == DIAL]


def essential_trials(scenario):
    """Return the trials at the steps that no earlier step or scenario has in the same way, as polling and completing do.

    Each such request meets a peer that is away for long, one that has lost its disk, and one whose reply is lost.
    """
    earlier = list(SCENARIOS)[: list(SCENARIOS).index(scenario)]
    known, trials = {_essence(step) for other in earlier for step in steps_of(other)}, []
    for at, step in enumerate(steps_of(scenario), 1):
        if _essence(step) not in known and (step.peer, step.moment) != ("closed", DIAL):
            known.add(_essence(step))
            away = ("crash", "unreachable")[at % 2]
            faults = {
                DIAL: (away, "empty"),
                ARRIVAL: ("timeout",),
                REPLY: ("restart" if step.request in READS else away,),
            }
            trials += [{at: fault} for fault in faults[step.moment]]
    return trials


def _essence(step):
    """What has gone before matters most to a node that is held, and least to one that only watches the new epoch."""
    if step.sender in ("first", "held"):
        return step
    is_watching = step.request == "Describe" and step.peer in ("leader", "follower")
    return step._replace(previous="" if is_watching else step.previous.partition(" ")[0])
