"""The liveness checks: what must hold again after the faults have ended, and how soon.

Within a time limit, the healed nodes must agree on a leader, apply the same log to the same state, and finish all
recovery. Every request to them must have been answered, and a new write and read must be answered at each of them.
Finally, every node's state is compared with the model of the committed log.
"""

from collections.abc import Callable, Sequence

from raftkv.kv.command import Read
from raftkv.kv.commands.lists import ListRange
from raftkv.kv.commands.sorted_sets import GetRange
from raftkv.kv.commands.strings import Get
from raftkv.kv.commands.table import in_database, parse_request
from raftkv.kv.state_machine import KvMachine
from raftkv.kv.types.zset import ByRank
from raftkv.sim.checkers.chunks import check_chunks
from raftkv.sim.checkers.model import Model
from raftkv.sim.checkers.model_collections import READS, elements_of, normal
from raftkv.sim.checkers.model_databases import split
from raftkv.sim.checkers.model_values import SortedSet, Value, value_of_reply
from raftkv.sim.env.clock import Schedule
from raftkv.sim.node import SimNode
from raftkv.sim.trace import Violation
from raftkv.sim.workloads.clients import Workload

RECOVERY_TIMEOUT_MS = 60_000
"""Simulated time within which a cluster must have recovered."""

WINDING_DOWN_MS = 100
"""How long clients keep sending requests after the faults have ended."""


class LivenessChecker:
    """Runs the liveness phase of one cluster. `operate` is called regularly to do the operators' work."""

    def __init__(self, schedule: Schedule, workload: Workload, operate: Callable[[], None]) -> None:
        self._operate = operate
        self._schedule = schedule
        self._workload = workload

    def recover(self, nodes: Sequence[SimNode]) -> int:
        """Run the simulation until `nodes` have recovered, and return how many milliseconds that took.

        Raises:
            Violation: They did not recover within `RECOVERY_TIMEOUT_MS`.
        """
        begin_us = self._schedule.now_us
        asked = False
        while self._schedule.now_us - begin_us < RECOVERY_TIMEOUT_MS * 1_000:
            self._schedule.run_until(self._schedule.now_us + 50_000)
            self._operate()
            if self._schedule.now_us - begin_us > WINDING_DOWN_MS * 1_000:
                self._workload.stop()
            if not self._problems(nodes):
                if asked:
                    return (self._schedule.now_us - begin_us) // 1_000
                asked = True
                for node in nodes:
                    if not node.spare:
                        self._workload.probe(node)
        names = " ".join(node.name for node in nodes if not node.spare)
        raise Violation(
            "liveness", f"after {RECOVERY_TIMEOUT_MS} ms without faults for {names}: {'; '.join(self._problems(nodes))}"
        )

    def _problems(self, nodes: Sequence[SimNode]) -> list[str]:
        nodes = [node for node in nodes if not node.spare]  # A removed node has stopped and become spare.
        problems = convergence_problems(nodes)
        waiting = self._workload.waiting(nodes)
        return [*problems, f"{waiting} requests wait"] if waiting else problems


def convergence_problems(nodes: Sequence[SimNode]) -> list[str]:
    """Return the reasons why `nodes` have not converged yet.

    They have converged when they agree on a leader, have applied the whole log to the same state, are neither
    recovering nor busy, and have no membership change in progress.
    """
    problems = [f"{node.name} is {'in repair' if node.alive else 'down'}" for node in nodes if not node.serves]
    problems += [f"{node.name} is shutting down" for node in nodes if node.stopping]
    if problems:
        return problems
    rafts = [node.replica.raft for node in nodes]
    if len({(raft.term, raft.leader) for raft in rafts}) != 1 or rafts[0].leader is None:
        problems.append(f"roles are {[f'{raft.role} of term {raft.term} under {raft.leader}' for raft in rafts]}")
    problems += [f"{raft.node} is quarantined: {raft.quarantined}" for raft in rafts if raft.quarantined is not None]
    problems += [
        f"{raft.node} has an uncertain log tail up to {raft.uncertain_through}"
        for raft in rafts
        if raft.uncertain_through is not None
    ]
    problems += [f"{raft.node} may be an old copy" for raft in rafts if raft.old_copy is not None]
    problems += [f"{node.name} wants space for a snapshot" for node in nodes if node.replica._state.wanted_bytes]
    applied = [node.replica.applied_index for node in nodes]
    last = [raft.last_index for raft in rafts]
    if len({*applied, *last}) != 1:
        problems.append(f"applied indexes are {applied}, last indexes {last}")
    if len({node.replica.machine.digest for node in nodes}) != 1:
        problems.append("the digests differ")
    problems += [f"the router of {node.name} is not idle" for node in nodes if not node.router.idle]
    return problems or _unfinished_changes(nodes)


def _unfinished_changes(nodes: Sequence[SimNode]) -> list[str]:
    """Return the membership changes that are still unfinished. All `nodes` have the same configuration.

    A wiped node under a member's name is not reported, because it waits for an operator. Nor is an ephemeral
    learner whose vote would leave the disks no majority, or whose place is reserved for a learner with a disk.
    """
    raft = nodes[0].replica.raft
    configuration = raft.configuration
    known = {member.id: member.incarnation for member in configuration.members}
    problems = [f"{node.name} runs but is not a member" for node in nodes if node.name not in known]
    if configuration.outgoing:
        problems.append(f"the change from {configuration.outgoing} to {configuration.voters} is not over")
    if raft.leader not in configuration.voters:
        problems.append(f"{raft.leader} leads, and {configuration.voters} vote")
    joining = set(configuration.learners).difference(configuration.standbys)
    kept = nodes[0].world.tuning.autopilot.voters
    disks = {*nodes[0].world.tuning.with_disks} & {*configuration.voters, *joining}
    is_reserved = bool(disks & joining) or 0 < 2 * len(disks) <= len(configuration.voters) + 1
    problems += [
        f"{node.name} does not vote yet"
        for node in nodes
        if node.name in joining and known[node.name] in (0, node.incarnation)
        if not (node.is_ephemeral and is_reserved and len(configuration.voters) < kept)
        if not (node.replica.waits_for_vote and sum(one.name in configuration.voters for one in nodes) >= kept)
    ]
    return problems


def compare_states(nodes: Sequence[SimNode], model: Model) -> None:
    """Check that every node's state equals the model of the committed log.

    Raises:
        Violation: A state differs.
    """
    digests = {node.replica.machine.digest for node in nodes}
    if len(digests) != 1:
        raise Violation("equal states", f"the digests at the end are {sorted(digest.hex() for digest in digests)}")
    rows = [dict(node.replica.machine._store.scan(b"", b"\xff")) for node in nodes]
    if any(other != rows[0] for other in rows):
        raise Violation("equal states", "the digests at the end are equal, but the rows are not")
    for node in nodes:
        machine = node.replica.machine
        if machine.clock_ms != model.clock_ms:
            raise Violation(
                "final state", f"the log's clock is {machine.clock_ms} at {node.name}; the log says {model.clock_ms}"
            )
        for key in sorted(model.versions):
            found, expected = _read_and_expect(machine, key, model.value(key))
            if found != expected:
                raise Violation("final state", f"{key!r} is {found!r} at {node.name}; the log says {expected!r}")
    check_chunks(nodes[0].replica.machine._store)


def _read_and_expect(machine: KvMachine, name: bytes, value: Value) -> tuple[object, object]:
    """Read the whole value of the model's key `name`. Return the reply, and the reply expected for `value`."""
    key, database = split(name)
    kind = {b"hash": "hgetall", b"set": "smembers"}.get(key.partition(b":")[0])
    if kind is not None:
        arguments = [kind.encode(), key]
        return normal(machine.read(parse_request(arguments, database=database))), READS[kind](
            elements_of(value), arguments
        )
    match value:
        case tuple():
            read: Read = ListRange(key, 0, -1)
        case SortedSet():
            read = GetRange(key, ByRank(0, -1), with_scores=True)
        case _:
            read = Get(key)
    return value_of_reply(machine.read(in_database(read, database))), value
