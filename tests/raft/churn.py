"""Random schedules with constant membership changes, on top of the faults of `schedule`.

Six nodes run, and three of them are members at first. A simulated operator adds, removes, replaces, promotes and
demotes nodes, several at once. The operator is careful: no change or wiped disk leaves either half of a configuration
without a majority of intact nodes. Under that condition the cluster must stay safe and recover.
"""

import random
from collections.abc import Iterator

from msgspec.structs import replace

from raftkv.raft.changes import Change, begin
from raftkv.raft.ready import Role
from raftkv.raft.types import Configuration, EntryId, Index, Member, Term
from tests.raft.network import Network, Node, formed
from tests.raft.oracle import Violation, quorum
from tests.raft.render import configuration_text
from tests.raft.schedule import SCHEDULE_CONFIG, WEIGHTS, Action, Scenario, action_table, settles

NODES = 6
ROLES = ("voters", "joining", "joining", "standbys", "removed")
LIVENESS_TICKS = 600
CHURN_SEEDS = range(30)
"""The seeds that every test run uses."""


class Churn(Scenario):
    """A network whose membership changes."""

    def configurations(self) -> Iterator[Configuration]:
        """Yield every configuration that may still decide something: the newest committed one and its successors in any
        log."""
        committed = self.network.oracle.committed
        known: list[tuple[Index, Term | None, Configuration]] = []
        for node in self.network.nodes.values():
            disk, stored = node.disk, node.stored()
            known += [(index, disk.term_at(index), configuration) for index, configuration in stored.configurations]
            # everything up to the start of a log is committed
            known.append((disk.begin.index, None, disk.begin.configuration))
            if node.up:
                log = node.raft.log
                known += [
                    (index, log.term_at(index), configuration)
                    for index, configuration in node.raft.membership._history[1:]
                ]
        newest = max(
            index for index, term, _ in known if term is None or (index in committed and committed[index][0] == term)
        )
        yield from (configuration for index, _, configuration in known if index >= newest)

    def is_sound(self, configuration: Configuration, without: str = "") -> bool:
        """Return whether each half would keep a majority of intact nodes if the node `without` lost its data.

        This must also hold if damaged learners are promoted, because the leader may not notice the damage in time.
        """
        whole = {member.id for member in configuration.members if member.id != without and self.is_intact(member)}
        late = set(configuration.learners) - set(configuration.standbys) - whole
        later = replace(configuration, voters=tuple(late.union(configuration.voters)))
        return quorum(whole, configuration) and quorum(whole, later)

    def is_intact(self, member: Member) -> bool:
        """Return whether the node has the incarnation of `member`, an intact log and a usable state."""
        node = self.network[member.id]
        return (
            node.disk.incarnation == member.incarnation
            and node.disk.uncertain_through is None
            and not self.lacks_state(node)
        )

    def may_impair(self, node: Node) -> bool:
        """Return whether `node` may lose data."""
        return all(self.is_sound(configuration, node.name) for configuration in self.configurations())

    def change(self, choice: int, other: int) -> None:
        """Request a random membership change at the leader or at a former leader."""
        source = random.Random(choice << 8 | other)
        roles = {name: source.choice(ROLES) for name in self.names if source.random() < 0.4}
        for node in self.network.running:
            if node.raft.role is Role.LEADER:
                self.refusable(node, lambda node=node: self.propose_change(node, roles))  # type: ignore[misc]

    def propose_change(self, node: Node, roles: dict[str, str]) -> None:
        """Propose the change, unless a careful operator would not."""
        configuration = node.raft.configuration
        members = {member.id for member in configuration.members}

        def those(role: str) -> tuple[Member, ...]:
            names = [name for name, what in roles.items() if what == role]
            return tuple(Member(name, self.network[name].disk.incarnation, f"{name}:1") for name in names)

        change = Change(
            voters=those("voters"),
            joining=those("joining"),
            standbys=those("standbys"),
            removed=tuple(name for name, what in roles.items() if what == "removed" and name in members),
        )
        if self.is_sound(begin(configuration, change)):
            node.raft.propose_change(change)
            self.changes += 1

    changes = 0
    """The number of changes that have started."""

    def require_recovery(self) -> None:
        """Heal everything, then require that the current change completes, learners are promoted and all members agree.

        Raises:
            Violation: That does not happen within `LIVENESS_TICKS`.
        """
        network = self.network
        network.heal()
        for node in network.nodes.values():
            node.held.persist = node.held.apply = node.held.fetch = False
            if not node.up:
                node.start()
            node.settle()
        network.stabilize()
        chance = random.Random(0)

        def draw_timeout() -> None:
            for node in network.running:  # two nodes with equal timeouts would split the vote forever
                node.timeout_source.fraction = chance.random()

        if settles(network, LIVENESS_TICKS, self.has_settled, draw_timeout):
            return
        states = "; ".join(
            f"{node.name}:{node.disk.incarnation} {node.raft.role} t{node.raft.term} committed {node.raft.committed} of"
            f" {node.raft.last_index} {configuration_text(node.raft.configuration)}"
            for node in network.running
        )
        raise Violation("progress", f"no progress in {LIVENESS_TICKS} fault-free ticks: {states}")

    def has_settled(self, leader: Node, proposed: EntryId) -> bool:
        """Return whether the change is complete and every member has applied the proposal.

        A wiped learner is exempt, because it needs an operator.
        """
        configuration, network = leader.raft.configuration, self.network
        waiting = {
            member.id
            for member in configuration.members
            if member.id in configuration.learners
            and member.id not in configuration.standbys
            and member.incarnation == network[member.id].disk.incarnation
        }
        states = {network[member.id].machine for member in configuration.members}
        return (
            not configuration.outgoing
            and not waiting
            and leader.name in configuration.voters
            and len(states) == 1
            and next(iter(states)).index >= max(proposed.index, leader.raft.membership.index)
        )


CHURNING: tuple[tuple[Action, int], ...] = ((Churn.change, 24), (Churn.wipe, 4))  # type: ignore[assignment]
"""The action weights that differ from those of `schedule`. Deliveries take the remainder."""


def churn(seed: int, steps: int = 900) -> Churn:
    """Run the fault phase and the liveness phase of `seed`. Every fourth seed uses lease reads, with even clocks."""
    lease_reads = seed % 4 == 3
    counted = [
        (action, count) for action, count, _ in WEIGHTS if action not in (Scenario.wipe, Scenario.deliver_oldest)
    ]
    network = Network(formed("n1", "n2", "n3", lease_reads=lease_reads), config=SCHEDULE_CONFIG, tail_entries=3)
    for number in range(4, NODES + 1):
        network.add(f"n{number}", 100 + number, EntryId(0, 0), fraction=number / NODES)
    network.elect("n1")
    run = Churn(network, action_table([*counted, *CHURNING]), even_clocks=lease_reads)
    source = random.Random(seed)
    run.run(source.getrandbits(24) for _ in range(steps))
    run.require_recovery()
    return run
