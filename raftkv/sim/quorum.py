"""Who decides under a configuration, counted apart from the product: the simulator does not ask the core whether the core is right."""

from __future__ import annotations

from collections.abc import Collection

from raftkv.raft.types import Configuration, NodeId


def is_quorum(nodes: Collection[NodeId], configuration: Configuration) -> bool:
    """Whether `nodes` include a majority of the voters and, while the configuration is joint, of the outgoing ones. There nobody stands
    for who has been replaced."""
    counted = set(nodes)
    halves = ((configuration.voters, counted), (configuration.outgoing, counted.difference(configuration.replaced)))
    return all(2 * len(those.intersection(half)) > len(half) for half, those in halves if half)
