"""Injects the planned faults at their times, and heals the cluster for the liveness phase.

Healing has two steps. First only the *core* is healed: a majority of intact nodes, which then run, reach each other and
have fast disks. Every other node stays dead, partitioned, paused or slow. The second step heals everything. When the
membership changes, the core is a quorum in every configuration that may still be used.
"""

from collections.abc import Callable, Sequence
from itertools import combinations
from random import Random
from typing import Final

from raftkv.raft import Raft
from raftkv.raft.types import SnapshotMeta
from raftkv.sim.env.network import NO_FAULTS
from raftkv.sim.faults import disk, membership, network, process, settings, upgrades
from raftkv.sim.faults.base import FaultContext
from raftkv.sim.faults.plan import PlannedFault, choices, stream
from raftkv.sim.node import SimNode

KINDS: Final[dict[str, Callable[[FaultContext, Random], None]]] = {
    "kill": process.kill,
    "power": process.power,
    "blackout": process.blackout,
    "crash_in_operation": process.crash_in_operation,
    "crash_at_point": process.crash_at_point,
    "pause": process.pause,
    "transfer": process.transfer,
    "compact": process.compact,
    "clock_jump": process.clock_jump,
    "clock_rate": process.clock_rate,
    "partition": network.partition,
    "one_way": network.one_way,
    "partial": network.partial,
    "reset": network.reset,
    "slow_disk": disk.slow_disk,
    "hung_disk": disk.hung_disk,
    "disk_error": disk.disk_error,
    "read_error": disk.read_error,
    "full_disk": disk.full_disk,
    "lose_state": disk.lose_state,
    "wipe": disk.wipe,
    "rot_log": disk.corrupt_log,
    "rot_hard_state": disk.corrupt_hard_state,
    "rot_identity": disk.corrupt_identity,
    "rot_manifest": disk.corrupt_manifest,
    "rot_state": disk.corrupt_state,
    "rot_snapshot": disk.corrupt_snapshot,
    "diverge": process.diverge,
    "join": membership.join,
    "remove": membership.remove,
    "replace": membership.replace,
    "promote": membership.promote,
    "demote": membership.demote,
    "reshape": membership.reshape,
    "upgrade": upgrades.upgrade,
    "roll_back": upgrades.roll_back,
    "restore": disk.restore,
    "shutdown": membership.shutdown,
    "outage": process.outage,
    "foreign_file": disk.foreign_file,
    "quota": disk.quota,
    "configure": settings.configure,
}
"""The function that injects each fault kind of `swarm.Rates`."""

MESSAGE_FAULTS: Final = ("loss", "duplication", "reordering", "refusal", "held")
"""Faults of single messages, which the network injects and counts itself."""


class FaultScheduler(FaultContext):
    """Injects the faults of one cluster, and ends them."""

    def begin(self, planned_faults: Sequence[PlannedFault]) -> None:
        """Start the fault phase."""
        self.network.faults = self.swarm.network
        for planned in planned_faults:
            self.schedule.after(planned.at_ms * 1_000, lambda planned=planned: self._inject(planned))  # type: ignore[misc]
        if self.swarm.leases:
            membership.allow_leases(self)

    def _inject(self, planned: PlannedFault) -> None:
        if not self.ended:
            KINDS[planned.kind](self, choices(self._seed, planned))

    def stop_injecting(self) -> None:
        """Inject no further faults, and undo none."""
        self.ended = True
        self.pending_point_crashes.clear()
        self.network.faults = NO_FAULTS

    def heal_only(self, nodes: Sequence[SimNode]) -> None:
        """Undo the faults of the network and of `nodes`, without starting them, and keep all other nodes down."""
        self.network.heal()
        self.left_out = {node.name for node in self.nodes if node not in nodes}
        for node in self.nodes:
            if node in nodes:
                self._undo_faults(node)
            else:
                node.kill()

    def end(self, formed: bool) -> list[SimNode]:
        """End the fault phase, then choose, heal and return the core.

        If the cluster has not `formed`, the core is all nodes, because forming needs every node.
        """
        self.stop_injecting()
        self.left_out.clear()
        rng = stream(self._seed, "core")
        core = self._core(rng) if formed and not self.swarm.auto_removal else self.nodes
        for node in self.nodes:
            if node not in core:
                self._leave_out(node, rng)
        for node in core:
            self._heal(node)
        outside = {node.name for node in self.nodes if node not in core and node.name in self._cut_off}
        for one in self.nodes:
            for other in self.nodes:
                if one is not other and not {one.name, other.name} & outside:
                    self.network.heal_link(one.name, other.name)
        return core

    def _core(self, rng: Random) -> list[SimNode]:
        """Choose a majority that must recover without the other nodes.

        The hardest case is preferred: some of its nodes have lost their state, but their logs hold all that the others
        need. Otherwise the core consists of intact nodes.
        """
        if self.budget is not None:
            return self.budget.core(rng)
        majority = len(self.nodes) // 2 + 1
        hard = [chosen for chosen in combinations(self.nodes, majority) if _lacks_only_states(chosen)]
        if hard and majority < len(self.nodes):
            return list(rng.choice(hard))
        intact = [node for node in self.nodes if not node.impaired]
        return sorted(rng.sample(intact, majority), key=lambda node: node.name) if len(intact) > majority else intact

    def _leave_out(self, node: SimNode, rng: Random) -> None:
        """Make `node` useless to the core: dead, partitioned, paused or slow.

        A non-member is always killed. If it were only slow, it would soon join and be needed for a quorum.
        """
        how = rng.choice(("dead", "cut off", "paused", "slow"))
        if self.budget is not None and node.name not in self.member_names:
            how = "dead"
        self.trace.note(node.name, "left out", how)
        self.left_out.add(node.name)
        node.crash_in, node.corrupt_next_snapshot, node.inject_divergence = None, None, None
        match how:
            case "dead":
                node.kill()
            case "cut off":
                self._cut_off.add(node.name)
                for other in self.nodes:
                    if other is not node:
                        self.network.cut(node.name, other.name)
                        self.network.cut(other.name, node.name)
            case "paused":
                node.pause()
            case _:
                node.disk_slowdown = "slow_disk"

    def heal(self) -> None:
        """Undo all faults, and start every node that is down."""
        self.network.heal()
        self.left_out.clear()
        for node in self.nodes:
            self._heal(node)

    def _heal(self, node: SimNode) -> None:
        self._undo_faults(node)
        node.start()

    def _undo_faults(self, node: SimNode) -> None:
        if self.swarm.rates.quota:
            node.set_quota(None)
        node.disk_slowdown = ""
        node.crash_in, node.corrupt_next_snapshot, node.inject_divergence = None, None, None
        node.disk.capacity_bytes = None
        node.disk.disarm()
        node.resume()


def _lacks_only_states(nodes: Sequence[SimNode]) -> bool:
    """Return whether some but not all `nodes` lack a state, and their logs reach back far enough for the others."""
    if not all(node.serves and not node.wiped and not node.diverged and node.replica.raft.counts for node in nodes):
        return False
    if any(node.inject_divergence is not None for node in nodes):  # it will diverge, and may then be wiped
        return False
    rafts = [node.replica.raft for node in nodes]
    stateless = [raft for raft in rafts if raft.quarantined is not None]
    return 0 < len(stateless) < len(rafts) and all(
        _can_catch_up(raft.log.begin, other) for raft in stateless for other in rafts
    )


def _can_catch_up(begin: SnapshotMeta, other: Raft) -> bool:
    """Return whether a log that starts after `begin` can bring `other` up to date without a snapshot."""
    return begin.index <= other.log.begin.index or other.log.term_at(begin.index) == begin.term
