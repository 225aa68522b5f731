"""Faults of processes, machines and clocks, and operator actions at inconvenient times."""

import random
from collections.abc import Sequence

from raftkv.kv.sessions import LIMITS
from raftkv.sim.env.disk import Survival
from raftkv.sim.faults.base import FaultContext
from raftkv.sim.node import SimNode

DOWN_JUMP = 0.15
"""The fraction of clock steps that happen while the whole cluster is down."""
DEAF_TRANSFERS = 0.3
"""The fraction of leadership transfers after which the old leader loses Raft's messages for `DEAF_US`."""
DEAF_US = 200_000
YEAR_MS = 365 * 86_400_000
MAX_CLOCK_RATE = 1.25


def kill(context: FaultContext, rng: random.Random) -> None:
    """Kill a node's process."""
    node = context.pick_victim(rng)
    if node.alive:
        context.fired(node, "kill")
        node.kill()


def shutdown(context: FaultContext, rng: random.Random) -> None:
    """Shut a node down gracefully. It restarts later."""
    node = context.pick_victim(rng)
    if node.serves and not node.stopping:
        context.fired(node, "shutdown")
        node.shut_down()


def outage(context: FaultContext, rng: random.Random) -> None:
    """Kill a node and keep it down for long enough that the autopilot may remove it."""
    node = context.pick_victim(rng)

    def restart() -> None:
        context.left_out.discard(node.name)
        node.start()

    if node.alive:
        context.fired(node, "outage")
        context.left_out.add(node.name)
        node.kill()
        context.undo(rng, (3_000, 9_000), restart)


def power(context: FaultContext, rng: random.Random) -> None:
    """Cut the power of one machine."""
    node = context.pick_victim(rng)
    if node.alive:
        survival = context.survival(node, rng)
        context.fired(node, "power", survival.name)
        node.kill(power=survival)


def blackout(context: FaultContext, rng: random.Random) -> None:
    """Cut the power of all machines at once."""
    context.fired("all", "blackout")
    for node in context.nodes:
        survival = rng.choice((Survival.LOST, Survival.REORDERED))
        if node.alive:
            node.kill(power=survival)


def crash_in_operation(context: FaultContext, rng: random.Random) -> None:
    """Crash a node in one of its next disk operations, possibly during a restart."""
    node = context.pick_victim(rng)
    if node.alive and node.crash_in is None:
        node.crash_in = rng.randint(1, 40), rng
        if rng.random() < 0.4:
            node.kill()


def crash_at_point(context: FaultContext, rng: random.Random) -> None:
    """Crash the next node that reaches the seed's target failure point."""
    context.pending_point_crashes.append(rng)


def pause(context: FaultContext, rng: random.Random) -> None:
    """Suspend a node's process for a while."""
    node = context.pick_victim(rng)
    if node.alive and not node.paused:
        context.fired(node, "pause")
        node.pause()
        context.undo(rng, rng.choice(((5, 100), (200, 3_000))), node.resume)


def transfer(context: FaultContext, rng: random.Random) -> None:
    """Request a leadership transfer. Some leaders then miss the election, and still try to serve reads."""
    for node in context.nodes:
        if node.serves and node.replica.role == "leader":
            context.fired(node, "transfer")
            node.deaf_after_transfer_us = DEAF_US if rng.random() < DEAF_TRANSFERS else 0
            node.run(lambda node=node: node.transfer(None))  # type: ignore[misc]
            return


def compact(context: FaultContext, rng: random.Random) -> None:
    """Make a node compact its log now, whatever its size."""
    node = context.pick_victim(rng)
    if node.serves:
        context.fired(node, "compact")
        node.run(lambda: node.replica.compact())


def diverge(context: FaultContext, rng: random.Random) -> None:
    """Make a node compute a wrong state for its next entry, as a nondeterministic bug or a bit flip in memory would.

    The state stays wrong until it is replaced. Correct nodes must remain a majority, so a node that is still joining is
    never chosen.
    """
    node = context.pick_impairable(rng)
    if node is not None and context.budget is not None and node.name not in context.member_names:
        return
    if (
        node is not None
        and node.serves
        and node.inject_divergence is None
        and node.replica.ready_to_serve
        and not node.diverged
    ):
        node.inject_divergence = lambda index: context.fired(node, "diverge", "at", index)


def clock_jump(context: FaultContext, rng: random.Random) -> None:
    """Step the wall clock of one node, a majority, all nodes or the non-voters. Half of the steps are undone later."""
    if rng.random() < DOWN_JUMP:
        _restart_with_wrong_clocks(context, rng)
        return
    voters = context.machines[0].world.checker.committed_configuration[1].voters
    others = [node for node in context.machines if voters and node.name not in voters]
    one, majority = [context.pick_victim(rng)], rng.sample(context.nodes, len(context.nodes) // 2 + 1)
    _step(context, rng, rng.choice((one, one, majority, context.machines, others or one)), _draw_step_ms(rng))


def _restart_with_wrong_clocks(context: FaultContext, rng: random.Random) -> None:
    """Kill all nodes, then set one wall clock back or step all of them. A forward step counts as downtime."""
    for node in context.nodes:
        if node.alive:
            node.kill()
    if rng.random() < 0.5:
        _step(context, rng, [rng.choice(context.nodes)], -abs(_draw_step_ms(rng)))
    else:
        _step(context, rng, context.machines, _draw_step_ms(rng))


def _draw_step_ms(rng: random.Random) -> int:
    return rng.choice((-1, 1)) * rng.randint(1, rng.choice((1_000, 2 * LIMITS.age_ms, YEAR_MS)))


def _step(context: FaultContext, rng: random.Random, nodes: Sequence[SimNode], step_ms: int) -> None:
    def move(by_ms: int) -> None:
        for node in nodes:
            node.wall_offset_ms += by_ms

    context.fired(nodes[0], "clock_jump", f"{step_ms} ms at", *(node.name for node in nodes))
    move(step_ms)
    if rng.random() < 0.5:
        context.undo(rng, (50, 2_000), lambda: move(-step_ms))


def clock_rate(context: FaultContext, rng: random.Random) -> None:
    """Change the rate of a node's monotonic clock."""
    node = context.pick_victim(rng)
    rate = rng.choice((1.0, rng.uniform(0.95, 1.05), rng.uniform(0.8, MAX_CLOCK_RATE)))
    context.fired(node, "clock_rate", f"{rate:.3f}")
    node.set_rate(rate)
