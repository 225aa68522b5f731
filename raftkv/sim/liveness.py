"""The calm after a storm: what must become true again, and how soon.

Within a bounded time the nodes in question must agree on a leader, must have applied the same log to the same state and have nothing left
to doubt, every request to them must have its reply, and a write and a read at each of them must succeed. In the end the state of every
node is compared with what the log says.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from raftkv.kv.command import Read
from raftkv.kv.commands.lists import ListRange
from raftkv.kv.commands.sorted_sets import GetRange
from raftkv.kv.commands.strings import Get
from raftkv.kv.commands.table import parse_request
from raftkv.kv.state_machine import KvMachine
from raftkv.kv.types.zset import ByRank
from raftkv.sim.checkers.model import Model
from raftkv.sim.checkers.model_collections import READS, elements_of, normal
from raftkv.sim.checkers.model_values import SortedSet, Value, value_of_reply
from raftkv.sim.env.clock import Schedule
from raftkv.sim.node import SimNode
from raftkv.sim.trace import Violation
from raftkv.sim.workloads.clients import Workload

RECOVERY_TIMEOUT_MS = 60_000
"""Simulated time within which a cluster must have recovered."""

WINDING_DOWN_MS = 100
"""How long clients go on with what they do."""


class LivenessChecker:
    """The calm of one cluster. `handle_orphans` is what operators do all the while."""

    def __init__(self, schedule: Schedule, workload: Workload, handle_orphans: Callable[[], None]) -> None:
        self._tend = handle_orphans
        self._schedule = schedule
        self._workload = workload

    def recover(self, nodes: Sequence[SimNode]) -> int:
        """Let time pass until all is well with `nodes`; how long that took, in milliseconds.

        Raises:
            Violation: it took too long.
        """
        begin_us = self._schedule.now_us
        asked = False
        while self._schedule.now_us - begin_us < RECOVERY_TIMEOUT_MS * 1_000:
            self._schedule.run_until(self._schedule.now_us + 50_000)
            self._tend()
            if self._schedule.now_us - begin_us > WINDING_DOWN_MS * 1_000:
                self._workload.stop()
            if not self._troubles(nodes):
                if asked:
                    return (self._schedule.now_us - begin_us) // 1_000
                asked = True
                for node in nodes:
                    if not node.spare:
                        self._workload.probe(node)
        names = " ".join(node.name for node in nodes if not node.spare)
        raise Violation(
            "liveness", f"after {RECOVERY_TIMEOUT_MS} ms of calm for {names}: {'; '.join(self._troubles(nodes))}"
        )

    def _troubles(self, nodes: Sequence[SimNode]) -> list[str]:
        nodes = [node for node in nodes if not node.spare]  # who has been removed, and told so, has ended
        troubles = convergence_problems(nodes)
        waiting = self._workload.waiting(nodes)
        return [*troubles, f"{waiting} requests wait"] if waiting else troubles


def convergence_problems(nodes: Sequence[SimNode]) -> list[str]:
    """What is not as it must be in the end: one leads, all have applied the whole log to the same state, nobody has anything left to doubt
    or to do, and the membership is what it was to become."""
    troubles = [f"{node.name} is {'in repair' if node.alive else 'down'}" for node in nodes if not node.serves]
    if troubles:
        return troubles
    rafts = [node.replica.raft for node in nodes]
    if len({(raft.term, raft.leader) for raft in rafts}) != 1 or rafts[0].leader is None:
        troubles.append(f"roles are {[f'{raft.role} of term {raft.term} under {raft.leader}' for raft in rafts]}")
    troubles += [f"{raft.node} is fenced: {raft.fenced}" for raft in rafts if raft.fenced is not None]
    troubles += [f"{raft.node} is suspect up to {raft.suspect}" for raft in rafts if raft.suspect is not None]
    troubles += [f"{raft.node} may be an old copy" for raft in rafts if raft.restored is not None]
    applied = [node.replica.applied_index for node in nodes]
    last = [raft.last_index for raft in rafts]
    if len({*applied, *last}) != 1:
        troubles.append(f"applied are {applied} of {last}")
    if len({node.replica.machine.digest for node in nodes}) != 1:
        troubles.append("the digests differ")
    troubles += [f"the router of {node.name} is not idle" for node in nodes if not node.router.idle]
    return troubles or _changing(nodes)


def _changing(nodes: Sequence[SimNode]) -> list[str]:
    """What is left to do about the membership, as the nodes know it, which all know the same. Who has come under a member's name without
    its data waits for an operator."""
    raft = nodes[0].replica.raft
    configuration = raft.configuration
    known = {member.id: member.incarnation for member in configuration.members}
    troubles = [f"{node.name} runs and is no member" for node in nodes if node.name not in known]
    if configuration.outgoing:
        troubles.append(f"the change from {configuration.outgoing} to {configuration.voters} is not over")
    if raft.leader not in configuration.voters:
        troubles.append(f"{raft.leader} leads, and {configuration.voters} vote")
    joining = set(configuration.learners).difference(configuration.standbys)
    troubles += [
        f"{node.name} does not vote yet"
        for node in nodes
        if node.name in joining and known[node.name] in (0, node.incarnation)
    ]
    return troubles


def compare_states(nodes: Sequence[SimNode], model: Model) -> None:
    """Every node's state is what the log says.

    Raises:
        Violation: it is not.
    """
    digests = {node.replica.machine.digest for node in nodes}
    if len(digests) != 1:
        raise Violation("equal states", f"the digests at the end are {sorted(digest.hex() for digest in digests)}")
    rows = [dict(node.replica.machine._store.scan(b"", b"\xff")) for node in nodes]
    if any(other != rows[0] for other in rows):
        raise Violation("equal states", "the digests at the end are equal, and the rows are not")
    for node in nodes:
        machine = node.replica.machine
        if machine.clock_ms != model.clock_ms:
            raise Violation(
                "final state", f"the log's clock is {machine.clock_ms} at {node.name}; the log says {model.clock_ms}"
            )
        for key in sorted(model.versions):
            found, expected = _told(machine, key, model.value(key))
            if found != expected:
                raise Violation("final state", f"{key!r} is {found!r} at {node.name}; the log says {expected!r}")


def _told(machine: KvMachine, key: bytes, value: Value) -> tuple[object, object]:
    """What `machine` tells of the whole value of `key`, and what it has to tell when that is `value`."""
    kind = {b"hash": "hgetall", b"set": "smembers"}.get(key.partition(b":")[0])
    if kind is not None:
        arguments = [kind.encode(), key]
        return normal(machine.read(parse_request(arguments))), READS[kind](elements_of(value), arguments)
    match value:
        case tuple():
            read: Read = ListRange(key, 0, -1)
        case SortedSet():
            read = GetRange(key, ByRank(0, -1), with_scores=True)
        case _:
            read = Get(key)
    return value_of_reply(machine.read(read)), value
