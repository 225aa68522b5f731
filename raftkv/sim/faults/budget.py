"""How much of a cluster may be lost while operators change its members: the rule for the storm, and for who must recover by itself.

What decides from now on is the newest committed configuration, and whatever followed it in some log. In each of these, and in both halves
of a joint one, a majority has lost nothing. So it must be also when those get a vote that are joining: the leader may not notice in time
that one of them has lost something.
"""

from __future__ import annotations

import random
from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from raftkv.raft.types import Configuration, Member, NodeId
from raftkv.sim.checkers.invariants import ClusterChecker
from raftkv.sim.node import SimNode
from raftkv.sim.quorum import is_quorum


class FaultBudget:
    """The members of one cluster, on `machines` that may be spare."""

    def __init__(self, machines: Sequence[SimNode], checker: ClusterChecker) -> None:
        self._machines = {machine.name: machine for machine in machines}
        self._checker = checker

    def configurations(self) -> Iterator[Configuration]:
        """Every configuration that may decide something from now on."""
        newest, configuration = self._checker.decided
        yield configuration
        for machine in self._machines.values():
            if machine.start_count and not machine.spare:
                yield from (later for index, later in machine.history if index > newest)

    def is_sound(self, configuration: Configuration, without: NodeId = "") -> bool:
        """Whether the cluster can go on with `configuration`, also when `without` loses something."""
        return self._can_do_with({member.id for member in configuration.members if member.id != without}, configuration)

    def may_lose(self, node: NodeId) -> bool:
        """Whether `node` may lose something."""
        return all(self.is_sound(configuration, node) for configuration in self.configurations())

    def core(self, rng: random.Random) -> list[SimNode]:
        """Nodes that can do without all others, and none of which could be missed."""
        configurations = list(self.configurations())
        core = sorted(
            {
                member.id
                for configuration in configurations
                for member in configuration.members
                if self._is_whole(member)
            }
        )
        for name in rng.sample(core, len(core)):
            fewer = {other for other in core if other != name}
            if all(self._can_do_with(fewer, configuration) for configuration in configurations):
                core.remove(name)
        return [self._machines[name] for name in core]

    def _can_do_with(self, nodes: set[NodeId], configuration: Configuration) -> bool:
        whole = {member.id for member in configuration.members if member.id in nodes and self._is_whole(member)}
        late = set(configuration.learners) - set(configuration.standbys) - whole
        return is_quorum(whole, configuration) and is_quorum(
            whole, replace(configuration, voters=(*configuration.voters, *sorted(late)))
        )

    def _is_whole(self, member: Member) -> bool:
        """Whether the node that `member` means is there, with all that it was trusted to keep."""
        machine = self._machines[member.id]
        return not machine.spare and member.incarnation in (0, machine.incarnation) and not machine.impaired
