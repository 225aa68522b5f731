"""Operators who change the stored settings at the same time, in a cluster where one node has odd backup settings."""

import random
from contextlib import suppress
from typing import Final

from raftkv.errors import Refused
from raftkv.kv.cluster_settings import ClusterSettings
from raftkv.kv.versions.rules import RULES
from raftkv.raft import Role
from raftkv.sim.faults.base import FaultContext
from raftkv.sim.node import SimNode
from raftkv.sim.trace import Violation

SETTLE_MS: Final = 20_000
"""Simulated time within which a healthy cluster must follow its settings, and have a leader that may upload."""


def configure(context: FaultContext, rng: random.Random) -> None:
    """Have up to three operators read the settings from any node, and later ask a leader to count them up."""
    for _ in range(rng.randint(1, 3)):
        if (source := context.pick_victim(rng)).serves:
            context.fired(source, "configure")
            seen = source.replica.machine.settings
            context.undo(rng, (0, rng.choice((0, 5, 200))), lambda seen=seen: _count_up(context, seen))  # type: ignore[misc]


def _count_up(context: FaultContext, seen: ClusterSettings) -> None:
    wanted = ClusterSettings({"backup_keep": seen.numbers.get("backup_keep", 0) + 1})

    def propose(node: SimNode) -> None:
        with suppress(Refused):
            node.node.settings.propose(seen, wanted, node.now_ms)
            node.node.driver.wake()

    for node in context.nodes:
        if node.serves and node.replica.role is Role.LEADER and RULES[node.supported_version].stores_settings:
            node.run(lambda node=node: propose(node))  # type: ignore[misc]


def check_settled(context: FaultContext) -> None:
    """Wait until every node follows the settings in its state, and no odd node leads. Raises `Violation`."""
    schedule = context.schedule
    deadline_us = schedule.now_us + SETTLE_MS * 1_000
    while problem := _unsettled([node for node in context.nodes if node.serves]):
        if schedule.now_us > deadline_us:
            raise Violation("settings settle", f"after {SETTLE_MS} ms, {problem}")
        schedule.run_until(schedule.now_us + 50_000)


def _unsettled(nodes: list[SimNode]) -> str:
    for node in nodes:
        if not node.node.settings.is_current:
            return f"{node.name} does not follow its stored settings"
        if node.replica.role is Role.LEADER and node.name in node.world.tuning.odd_backups:
            raft = node.replica.raft
            usual = [one for one in nodes if one.name in raft.configuration.voters and one is not node]
            if 2 * sum(raft.progress()[one.name].counts for one in usual) > len(raft.configuration.voters):
                return f"the odd voter {node.name} still leads"
    return ""
