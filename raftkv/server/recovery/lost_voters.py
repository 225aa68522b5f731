"""Decides whether the voters that a recovery cannot reach could run the cluster without it. This module is pure."""

from collections.abc import Collection
from typing import Final

from raftkv.raft.types import Configuration, NodeId

ALL_ABSENT: Final = "*"
"""Among the lost nodes, stands for every member that does not take part. No node can have this name."""


def unfenced_voters(configuration: Configuration, reached: Collection[NodeId]) -> set[NodeId]:
    """Return the voters outside `reached`, unless they are a minority.

    Exactly half is no minority, because another operator could recover the cluster from them. During a change, they may
    have either side of it.
    """
    halves = [set(half) for half in (configuration.voters, configuration.outgoing)]
    return {name for half in halves if 2 * len(silent := half.difference(reached)) >= len(half) for name in silent}


def demand_for(unfenced: Collection[NodeId], lost: Collection[NodeId]) -> str:
    """Return why a recovery is refused, or nothing if the operator has declared all of `unfenced` as `lost`."""
    if ALL_ABSENT in lost or not (missing := sorted(set(unfenced).difference(lost))):
        return ""
    return (
        f"{', '.join(missing)} cannot be reached, and could be serving as the cluster. Start them, with or without their "
        f"data. If they are gone for good or switched off, give --lost {','.join(sorted({*missing, *lost}))}"
    )
