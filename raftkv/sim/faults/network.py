"""Temporary faults of network links. Faults of single messages are in `sim.env.network`."""

import random

from raftkv.raft.types import NodeId
from raftkv.sim.faults.base import FaultContext

LASTS_MS = (50, 4_000)


def partition(context: FaultContext, rng: random.Random) -> None:
    """Split the nodes into two sides that cannot reach each other."""
    side = {node.name for node in context.nodes if rng.random() < 0.5}
    reset = rng.random() < 0.3
    links = [
        (one.name, other.name)
        for one in context.nodes
        for other in context.nodes
        if one is not other and (one.name in side) != (other.name in side)
    ]
    if links:
        context.fired("all", "partition", "of " + " ".join(sorted(side)))
        _cut(context, rng, links, reset)


def one_way(context: FaultContext, rng: random.Random) -> None:
    """Cut the link between two nodes in one direction only."""
    if len(context.nodes) > 1:
        one, other = rng.sample([node.name for node in context.nodes], 2)
        context.fired(one, "one_way", "to", other)
        _cut(context, rng, [(one, other)], False)


def partial(context: FaultContext, rng: random.Random) -> None:
    """Cut the link between two nodes, both of which still reach all others."""
    if len(context.nodes) > 2:
        one = context.pick_victim(rng).name
        other = rng.choice([node.name for node in context.nodes if node.name != one])
        context.fired(one, "partial", "to and from", other)
        context.probes.loses_one(
            any(node.serves and node.replica.role == "leader" for node in context.nodes if node.name in (one, other))
        )
        _cut(context, rng, [(one, other), (other, one)], rng.random() < 0.3)


def reset(context: FaultContext, rng: random.Random) -> None:
    """Reset one connection."""
    if len(context.nodes) > 1:
        one, other = rng.sample([node.name for node in context.nodes], 2)
        context.fired(one, "reset", "to", other)
        context.network.break_connection(one, other)


def _cut(context: FaultContext, rng: random.Random, links: list[tuple[NodeId, NodeId]], reset: bool) -> None:
    for one, other in links:
        context.network.cut(one, other, reset=reset)

    def heal() -> None:
        for one, other in links:
            context.network.heal_link(one, other)

    context.undo(rng, LASTS_MS, heal)
