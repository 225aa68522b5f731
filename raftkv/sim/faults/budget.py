"""Decides which nodes may lose data, and which form the core, while the membership changes.

Future quorums can be counted by the newest committed configuration or by any later one in some node's log. Each of
these, and both halves of a joint one, must keep an intact majority. That must still hold once the joining nodes are
voters, because the leader may promote one before it notices that the node has lost data.
"""

import random
from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from raftkv.raft.types import Configuration, Member, NodeId
from raftkv.sim.checkers.invariants import ClusterChecker
from raftkv.sim.node import SimNode
from raftkv.sim.quorum import is_quorum


class FaultBudget:
    """The fault budget of one cluster. Some of the `machines` may be spare."""

    def __init__(self, machines: Sequence[SimNode], checker: ClusterChecker) -> None:
        self._machines = {machine.name: machine for machine in machines}
        self._checker = checker

    def configurations(self) -> Iterator[Configuration]:
        """Yield every configuration that may still be used to count a quorum."""
        newest, configuration = self._checker.committed_configuration
        yield configuration
        for machine in self._machines.values():
            if machine.start_count and not machine.spare:
                yield from (later for index, later in machine.history if index > newest)

    def is_sound(self, configuration: Configuration, without: NodeId = "") -> bool:
        """Return whether `configuration` has an intact quorum, even if the node `without` loses data."""
        return self._has_intact_quorum(
            {member.id for member in configuration.members if member.id != without}, configuration
        )

    def may_lose(self, node: NodeId) -> bool:
        """Return whether `node` may lose data."""
        return all(self.is_sound(configuration, node) for configuration in self.configurations())

    def core(self, rng: random.Random) -> list[SimNode]:
        """Return a minimal set of intact nodes that is a quorum in every configuration."""
        configurations = list(self.configurations())
        core = sorted(
            {
                member.id
                for configuration in configurations
                for member in configuration.members
                if self._is_intact(member)
            }
        )
        for name in rng.sample(core, len(core)):
            fewer = {other for other in core if other != name}
            if all(self._has_intact_quorum(fewer, configuration) for configuration in configurations):
                core.remove(name)
        return [self._machines[name] for name in core]

    def _has_intact_quorum(self, nodes: set[NodeId], configuration: Configuration) -> bool:
        intact = {member.id for member in configuration.members if member.id in nodes and self._is_intact(member)}
        joining = set(configuration.learners) - set(configuration.standbys) - intact
        return is_quorum(intact, configuration) and is_quorum(
            intact, replace(configuration, voters=(*configuration.voters, *sorted(joining)))
        )

    def _is_intact(self, member: Member) -> bool:
        """Return whether the incarnation that `member` names still exists and has lost no data."""
        machine = self._machines[member.id]
        return not machine.spare and member.incarnation in (0, machine.incarnation) and not machine.impaired
