"""Quorum counting that is independent of the product, so that the checkers do not rely on the code they check."""

from collections.abc import Collection

from raftkv.raft.types import Configuration, NodeId


def is_quorum(nodes: Collection[NodeId], configuration: Configuration) -> bool:
    """Return whether `nodes` include a majority of the voters and, in a joint configuration, of the outgoing voters.

    A replaced member's successor does not count in the outgoing half.
    """
    counted = set(nodes)
    halves = ((configuration.voters, counted), (configuration.outgoing, counted.difference(configuration.replaced)))
    return all(2 * len(those.intersection(half)) > len(half) for half, those in halves if half)
