"""Counts how often the situation of each hazard arises. The probes only observe, from outside the product.

`ProbedRaft` inspects each message and call before the Raft core handles it. The simulated node, network, faults and
clients report everything else to `Probes`. `sim.coverage.hazards` describes the situations.
"""

import random
from collections import Counter
from collections.abc import Callable, Sequence
from typing import Final

from raftkv.codec.peer_messages import ForwardWrites
from raftkv.kv.state_machine import KvMachine
from raftkv.node.replica.replica import Replica
from raftkv.raft.config import Config
from raftkv.raft.follower import Follower
from raftkv.raft.leader import Leader
from raftkv.raft.messages import (
    Append,
    AppendRejected,
    AppendResponse,
    Heartbeat,
    HeartbeatResponse,
    InstallSnapshot,
    Message,
    PreVote,
    Vote,
    VoteResponse,
)
from raftkv.raft.node import Raft
from raftkv.raft.progress import PROBE
from raftkv.raft.ready import Role
from raftkv.raft.types import Configuration, Entry, Incarnation, Index, NodeId, SnapshotMeta, Stored, Term
from raftkv.sim.env.clock import Schedule
from raftkv.sim.env.disk import SimDisk
from raftkv.sim.env.store import ModelStore
from raftkv.sim.quorum import is_quorum
from raftkv.storage.state.write_back import WriteBackStore
from raftkv.storage.wal.wal import RecoveredLog, Wal

_INSTALLING: Final = ("state switch", "installed generation", "staged data")
_READS: Final = {b"GET"}
_HINT_US: Final = 50_000


class Probes:
    """The hazard counts of one cluster, by name. Each method is called when the event in its docstring happens."""

    def __init__(self, schedule: Schedule, leaders: dict[Term, NodeId]) -> None:
        self.hits: Counter[str] = Counter()
        self.newest_term: Term = 0
        self.is_alive: Callable[[NodeId], bool] = lambda node: True
        self.is_sending: Callable[[NodeId], bool] = lambda node: False
        """Returns whether a node is sending a snapshot."""
        self.successors: Callable[[NodeId], set[tuple[NodeId, int]]] = lambda node: set()
        """Returns the learners that could take a node's vote, with their start counts."""
        self.is_member: Callable[[NodeId, Incarnation], bool] = lambda node, incarnation: True
        """Returns whether this incarnation is the member of that name, and not its successor."""
        self.leaders = leaders
        self._schedule = schedule
        self._applied: dict[NodeId, Index] = {}
        self._hinted: tuple[NodeId, int] = ("", -_HINT_US)
        self._forwarded: dict[tuple[NodeId, bytes, int], NodeId] = {}
        self._compacted: set[NodeId] = set()

    # Starts and crashes

    def opens(self, name: NodeId, log: RecoveredLog, machine: KvMachine, installed: SnapshotMeta | None) -> None:
        """A node has read its disk, but has not yet reconciled its log and its state."""
        applied = machine.applied_index
        self._compacted.discard(name)
        if applied < self._applied.get(name, 0):
            self.hits["atomic-applied-index"] += 1
        if installed is not None and installed.index > log.last.index:
            self.hits["crash-before-trim"] += 1
        if log.uncertain_through is not None:
            self.hits["uncertain-tail"] += 1
        if any(index > applied for index, _ in log.configurations):
            self.hits["membership-from-log"] += 1

    def crashes(self, point: str) -> None:
        """A node crashes at this failure point."""
        if "hard state slot" in point:
            self.hits["atomic-term-and-vote"] += 1
        elif point.endswith(_INSTALLING):
            self.hits["snapshot-position"] += 1

    def dies(self, replica: Replica) -> None:
        """A node's process is about to end."""
        self._applied[replica.node] = replica.applied_index

    def loses_power(self, replica: Replica, wal: Wal, disk: SimDisk) -> None:
        """A node's machine is about to lose power."""
        raft = replica.raft
        waiting = raft.persisted_index < raft.last_index
        if any(ready.messages_after_persist for ready in replica._unpersisted):
            self.hits["sync-before-reply"] += 1
        if waiting and len(raft.configuration.voters) == 1:
            self.hits["leader-self-ack"] += 1
        if waiting and replica.applied_index == wal.last_index > 0:
            self.hits["state-within-log"] += 1
        if disk.pending_renames:
            self.hits["directory-sync"] += 1
        store = replica.machine._store
        if raft.node in self._compacted and isinstance(store, WriteBackStore) and isinstance(store.inner, ModelStore):
            self.hits["flush-before-compaction"] += store.is_dirty or store.inner.unflushed > 0

    def shuts_down(self, raft: Raft, *, has_requests: bool) -> None:
        """Observe the start of a graceful shutdown."""
        self.hits["shutdown-drains"] += has_requests
        self.hits["shutdown-transfers"] += raft.role is Role.LEADER
        is_leaderless = raft.leader is None or not self.is_alive(raft.leader)
        self.hits["shutdown-hands-over"] += is_leaderless and bool(self.successors(raft.node))

    def autopilot_acts(self, *, removes: bool) -> None:
        """Observe the autopilot removing a member, or else transferring leadership."""
        self.hits["autopilot-spares-live-members"] += removes
        self.hits["autopilot-waits"] += not removes

    def store_crashes(self, lost: int) -> None:
        """The state store has lost `lost` batches in a crash."""
        self.hits["model-store-fidelity"] += lost > 0

    def persists(self, replica: Replica, number: int) -> None:
        """Everything up to Ready `number` has become durable."""
        for ready in replica._unpersisted:
            if ready.number > number:
                break
            self.hits["stale-self-ack"] += any(
                message.to == replica.node and message.term < replica.term for message in ready.messages_after_persist
            )

    # Clients and peers

    def asked(self, raft: Raft, requests: Sequence[Sequence[bytes]]) -> None:
        """A node receives `requests` from a client."""
        reads = sum(request[0] in _READS for request in requests)
        if raft.role is not Role.LEADER:
            self.hits["connection-order"] += 0 < reads < len(requests)
        elif reads:
            self.hits["stale-leader-read"] += raft.term < self.newest_term
            self.hits["read-after-first-commit"] += raft.log.term_at(raft.committed) != raft.term

    def forwards(self, name: NodeId, to: NodeId, value: ForwardWrites) -> None:
        """A node forwards a session batch to `to`."""
        key = (name, value.session_batch.session, value.session_batch.first)
        self.hits["resend-keeps-session"] += self._forwarded.setdefault(key, to) != to
        self._forwarded[key] = to

    def reply_for_nobody(self) -> None:
        """A reply is sent to a client that has disconnected."""
        self.hits["client-failure"] += 1

    def compares(self, apart_ms: int) -> None:
        """The states of two nodes whose wall clocks differ by `apart_ms` are compared."""
        self.hits["deterministic-apply"] += apart_ms > 1_000

    def command_failed(self, followed: bool) -> None:
        """A command fails while it is applied. `followed` is true if its session batch has more commands."""
        self.hits["failing-command"] += 1
        self.hits["atomic-command"] += followed

    def leads(self, raft: Raft, apart_ms: int) -> None:
        """A node becomes leader. Its wall clock is `apart_ms` from the median."""
        self.newest_term = max(self.newest_term, raft.term)
        self.hits["log-clock-outlier"] += apart_ms > 86_400_000
        index = raft.membership.index
        self.hits["change-after-first-commit"] += (
            index > max(raft.committed, raft.log.begin.index) and raft.log.term_at(index) != raft.term
        )

    def steps_down(self, raft: Raft, before: Role) -> None:
        """A node changes from the role `before` to follower, within the same term."""
        self.hits["step-down-keeps-vote"] += before in (Role.CANDIDATE, Role.LEADER)

    def overtakes(self) -> None:
        """A control message overtakes a bulk message."""
        self.hits["control-before-bulk"] += 1

    def replicas_differ(self) -> None:
        """A leader finds that the replicas' digests differ."""
        self.hits["quarantine-minority"] += 1

    def refuses_change(self, raft: Raft) -> None:
        """A leader refuses a membership change."""
        self.hits["one-change-at-a-time"] += raft.membership.index > raft.committed or bool(raft.configuration.outgoing)

    def removes(self, in_trouble: bool) -> None:
        """A member is removed. `in_trouble` is true if nodes are down and links are cut at the time."""
        self.hits["removal-under-faults"] += in_trouble

    def loses_one(self, leads: bool) -> None:
        """The link between two nodes is cut. `leads` is true if one of them is the leader."""
        self.hits["partial-partition"] += leads

    # The Raft core

    def lost_connection(self, raft: Raft, peer: NodeId) -> None:
        """A follower has lost the connection to its leader."""
        name, at_us = self._hinted
        now_us = self._schedule.now_us
        self.hits["split-vote"] += name != raft.node and now_us - at_us < _HINT_US
        self._hinted = (raft.node, now_us)
        self.hits["lease-survives-disconnect"] += raft.configuration.lease_reads and self.is_alive(peer)

    def compacted(self, name: NodeId) -> None:
        """A node has compacted its log."""
        self._compacted.add(name)
        self.hits["snapshot-transfer-ends"] += self.is_sending(name)


def _vote(raft: ProbedRaft, message: Vote, hits: Counter[str]) -> None:
    if message.term == raft.term == raft.started_term and raft.started_vote not in (None, message.sender):
        hits["durable-vote"] += 1
    hits["learner-votes"] += raft.node in raft.configuration.learners
    hits["wiped-node"] += not raft.probes.is_member(raft.node, raft.incarnation)


def _pre_vote(raft: ProbedRaft, message: PreVote, hits: Counter[str]) -> None:
    leader = raft.leader
    if leader is not None and leader != raft.node and not raft.probes.is_alive(leader):
        hits["electable-node"] += 1


def _vote_response(raft: ProbedRaft, message: VoteResponse, hits: Counter[str]) -> None:
    if message.sender == raft.node:
        return
    if message.term < raft.term:
        hits["stale-vote"] += 1
    elif raft.role is Role.CANDIDATE and not message.granted and message.term == raft.term:
        hits["rejected-vote"] += 1


def _append(raft: ProbedRaft, message: Append, hits: Counter[str]) -> None:
    log = raft.log
    if message.term < raft.term or message.prev_index < log.begin.index:
        return
    verified = message.prev_index + len(message.entries)
    if message.commit < log.committed:
        hits["monotonic-commit"] += 1
    if log.term_at(message.prev_index) != message.prev_term:
        if message.commit > log.committed:
            hits["rejection-keeps-commit"] += 1
        return
    if verified < log.last:
        hits["ack-verified-only"] += 1
        if message.entries and log.term_at(verified) == message.entries[-1].term:
            hits["late-append"] += 1
        if message.commit > verified:
            hits["commit-verified-only"] += 1
    for entry in message.entries:
        if entry.index > log.last:
            break
        if log.term_at(entry.index) != entry.term:
            if log.persisted < log.last:
                hits["overwritten-write"] += 1
            break


def _heartbeat(raft: ProbedRaft, message: Heartbeat, hits: Counter[str]) -> None:
    if message.term == raft.term and message.commit < raft.committed:
        hits["monotonic-commit"] += 1


def _append_response(raft: ProbedRaft, message: AppendResponse, hits: Counter[str]) -> None:
    leader = raft.leading
    if leader is None or message.sender == raft.node:
        return
    if message.term < raft.term:
        hits["stale-ack"] += raft.probes.leaders.get(message.term) == raft.node
        return
    progress = leader.peers.get(message.sender)
    if progress is None:
        return
    if message.match < progress.match:
        hits["monotonic-match"] += 1
    if progress.state is PROBE:
        hits["leave-probe"] += 1
    index = message.match
    if index > raft.committed and index > progress.match:
        _count_halves(raft, leader, message, hits)
        term = raft.log.term_at(index)
        if term is not None and term < raft.term:
            holders = (
                1
                + (index <= raft.persisted_index)
                + sum(peer.match >= index for name, peer in leader.peers.items() if name != message.sender)
            )
            hits["commit-own-term"] += 2 * holders > len(leader.peers) + 1


def _count_halves(raft: ProbedRaft, leader: Leader, message: AppendResponse, hits: Counter[str]) -> None:
    configuration = raft.configuration
    if configuration.outgoing:
        holders = {name for name, peer in leader.peers.items() if peer.match >= message.match} | {message.sender}
        holders |= {raft.node} if message.match <= raft.persisted_index else set()
        union = {*configuration.voters, *configuration.outgoing}
        hits["joint-quorum"] += 2 * len(holders & union) > len(union) and not is_quorum(holders, configuration)


def _append_rejected(raft: ProbedRaft, message: AppendRejected, hits: Counter[str]) -> None:
    leader = raft.leading
    progress = leader.peers.get(message.sender) if leader is not None else None
    if progress is not None and message.term == raft.term and message.rejected_index <= progress.match:
        hits["stale-rejection"] += 1


def _heartbeat_response(raft: ProbedRaft, message: HeartbeatResponse, hits: Counter[str]) -> None:
    if raft.leading is not None and message.term < raft.term and raft.probes.leaders.get(message.term) == raft.node:
        hits["unique-read-id"] += 1


def _install(raft: ProbedRaft, message: InstallSnapshot, hits: Counter[str]) -> None:
    if message.term == raft.term and raft.log.last > message.snapshot.index and raft.quarantined is None:
        hits["stale-snapshot"] += 1


_MESSAGE_PROBES: Final[dict[type, Callable[..., None]]] = {
    Vote: _vote,
    PreVote: _pre_vote,
    VoteResponse: _vote_response,
    Append: _append,
    Heartbeat: _heartbeat,
    AppendResponse: _append_response,
    AppendRejected: _append_rejected,
    HeartbeatResponse: _heartbeat_response,
    InstallSnapshot: _install,
}


class ProbedRaft(Raft):
    """A Raft core that reports to `probes` before each step."""

    def __init__(self, config: Config, stored: Stored, rng: random.Random, probes: Probes) -> None:
        self.probes = probes
        self.started_term = stored.hard_state.term
        self.started_vote = stored.hard_state.vote
        super().__init__(config, stored, rng)

    @property
    def leading(self) -> Leader | None:
        """The leader's state, or None in any other role."""
        role = self._role
        return role if isinstance(role, Leader) else None

    def step(self, message: Message) -> None:
        probe = _MESSAGE_PROBES.get(type(message))
        if probe is not None:
            probe(self, message, self.probes.hits)
        if message.term > self.term and self.leading is not None and not isinstance(message, PreVote):
            self.probes.hits["disruptive-node"] += 1
        super().step(message)

    def tick(self) -> None:
        leader = self.leading
        if leader is not None:
            oldest = self.log.oldest_write_tick
            self.probes.hits["hung-leader-disk"] += (
                oldest is not None and self.ticks + 1 - oldest > self.config.election_ticks
            )
            self.probes.hits["leadership-transfer-ends"] += (
                leader._transfer is not None and leader._transfer_ticks + 1 >= self.config.election_ticks
            )
        super().tick()

    def fetched(self, peer: NodeId, entries: Sequence[Entry]) -> None:
        self.probes.hits["real-previous-entry"] += peer != self.node and not entries and self.leading is not None
        super().fetched(peer, entries)

    def compacted(self, index: Index) -> SnapshotMeta:
        self.probes.compacted(self.node)
        return super().compacted(index)

    def peer_lost(self, peer: NodeId) -> None:
        if isinstance(self._role, Follower) and self._role.leader == peer:
            self.probes.lost_connection(self, peer)
        super().peer_lost(peer)

    def become_follower(self, term: Term, leader: NodeId | None) -> None:
        role = self.role
        if term == self.term and role is not Role.FOLLOWER:
            self.probes.steps_down(self, role)
        if role is Role.LEADER and self.last_index > self.committed:
            self.probes.hits["proposal-term"] += 1
        super().become_follower(term, leader)

    def become_candidate(self, transfer: bool = False) -> None:
        self.probes.hits["campaign-configuration"] += self.applied_index < self.membership.index <= self.committed
        super().become_candidate(transfer)

    def take_snapshot(self, meta: SnapshotMeta) -> None:
        known = self.log.term_at(meta.index)
        self.probes.hits["snapshot-conflict"] += known is not None and known != meta.term
        self.probes.hits["snapshot-membership"] += meta.configuration not in (self.configuration, Configuration())
        super().take_snapshot(meta)
