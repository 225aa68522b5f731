"""The leader role: replication, commitment, ReadIndex, membership changes and leadership transfer.

The leader commits by counting replicas only for entries of its own term (paper, section 5.4.2); earlier entries are
committed with them. It counts itself like any other voter, by an acknowledgement sent after its own disk write, so
followers may be ahead of it. It steps down when it has not heard from a quorum for an election timeout (CheckQuorum;
thesis, section 6.2), or when its disk stalls and there is another voter.

A quarantined leader (`Raft.quarantined`) was elected because no other node could be. It has the log but no usable state
machine, so it accepts no proposals, sends no snapshots, and transfers leadership to the first voter that catches up.

The leader makes one membership change at a time, only after it has committed an entry in its own term, and completes a
change that an earlier leader began (thesis, chapter 4). If a change takes away its vote, it stops counting itself and
transfers leadership once the change is committed.

Appends are built when a Ready is taken (`flush`), so all proposals since the previous Ready share a message.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Set
from contextlib import suppress
from typing import TYPE_CHECKING

from msgspec.structs import replace

from raftkv.errors import Busy, InvalidRequest, InvariantBroken
from raftkv.raft.changes import Change, begin, end
from raftkv.raft.membership import View, encode_configuration
from raftkv.raft.messages import (
    Append,
    AppendRejected,
    AppendResponse,
    Heartbeat,
    HeartbeatResponse,
    InstallSnapshot,
    Message,
    SnapshotRequest,
    TimeoutNow,
)
from raftkv.raft.progress import PROBE, REPLICATE, SNAPSHOT, Progress
from raftkv.raft.quorum import majority
from raftkv.raft.read_index import ReadIndexTracker
from raftkv.raft.ready import Role
from raftkv.raft.types import (
    Configuration,
    Entry,
    EntryId,
    EntryKind,
    Incarnation,
    Index,
    Member,
    NodeId,
    TermConfirmation,
)

if TYPE_CHECKING:
    from raftkv.raft.node import Raft


class Leader:
    """The state of a leader in one term."""

    role = Role.LEADER
    hears_leader = True

    def __init__(self, raft: Raft) -> None:
        self._raft = raft
        self.leader: NodeId | None = raft.node
        self.peers: dict[NodeId, Progress] = {}
        self._match: dict[NodeId, Index] = {}
        self._rounds: dict[NodeId, int] = {}
        self._reads = ReadIndexTracker()
        self._term_start: Index = 0
        self._uncommitted: deque[tuple[Index, int]] = deque()
        self._uncommitted_bytes = 0
        self._ticks = 0
        self._failed_checks = 0
        """CheckQuorum periods in a row in which no majority answered."""
        self._transfer: NodeId | None = None
        self._transfer_ticks = 0
        self._last_transfer_target: NodeId = ""  # the latest target chosen by `transfer_to_any`
        self._quarantined_peers: set[NodeId] = set()  # peers that asked this quarantined leader for a snapshot
        self._previously_active: set[NodeId] = set()  # peers heard from during the previous election timeout
        self._disconnected: set[NodeId] = set()  # peers whose connection broke and that have been silent since
        self._checked_peers: set[NodeId] = set()  # peers that were checked for a lost append during this tick
        # A peer has caught up if it has this index: the commit index at the start of the current election timeout.
        self._catch_up_index: Index = 0
        self.has_output = True
        """Whether `flush` may have something to send."""

    # Start of the term.

    def start(self, incarnations: dict[NodeId, Incarnation]) -> None:
        """Append the term's first entry: a no-op (paper, section 8), or the configuration that forms the cluster."""
        raft = self._raft
        self._term_start = self._catch_up_index = raft.log.last + 1
        if raft.view.formed:
            raft.append(EntryKind.NOOP, b"")
        else:
            formed = raft.view.formed_with(incarnations)
            raft.append(EntryKind.CONFIGURATION, encode_configuration(formed))
        self._sync_peers()
        self._begin_round()

    def _sync_peers(self) -> None:
        """Keep a Progress for exactly the other members of the current configuration."""
        raft = self._raft
        members = [node for node in raft.view.nodes if node != raft.node]
        self.peers = {node: self.peers.get(node) or Progress(self._term_start) for node in members}
        # Acknowledgements from a removed or replaced node must not count for a later node with the same name.
        recognized = {
            raft.node,
            *(
                peer
                for peer, known in self.peers.items()
                if known.incarnation and raft.view.knows(peer, known.incarnation)
            ),
        }
        self._match = {node: match for node, match in self._match.items() if node in recognized}
        self._rounds = {node: round_ for node, round_ in self._rounds.items() if node in recognized}
        for peer, known in self.peers.items():
            known.counts = known.counts and (peer in recognized or not known.incarnation)

    # Timers.

    def tick(self) -> None:
        """Run the timers: stalled-disk check, CheckQuorum, learner promotion, transfer timeout and heartbeats.

        A quarantined leader also tries to transfer leadership on every tick.
        """
        raft = self._raft
        self._ticks += 1
        self._checked_peers.clear()
        if raft.disk_hangs and raft.membership.view.voting != {raft.node}:  # no node could take over from a sole voter
            raft.become_follower(raft.term, None)
            return
        if self._ticks % raft.config.election_ticks == 0:
            self._failed_checks = 0 if self._check_quorum() else self._failed_checks + 1
            if self._failed_checks > (0 if raft.adaptive is None else raft.adaptive.excused_checks(raft.ticks)):
                raft.become_follower(raft.term, None)
                return
            self._promote_learners()
            self._advance_change()
        if self._transfer is not None:
            self._transfer_ticks += 1
            if self._transfer_ticks >= raft.config.election_ticks:
                self._transfer = None
                if self._has_lost_vote:
                    raft.become_follower(raft.term, None)
                    return
        if raft.quarantined is not None:
            self.transfer_to_any(raft.view.voting - self._quarantined_peers)
        if self._ticks % raft.config.heartbeat_ticks == 0:
            self._begin_round()

    @property
    def ticks_until_heartbeat(self) -> int:
        """The ticks until the next periodic heartbeat; at least 1."""
        interval = self._raft.config.heartbeat_ticks
        return interval - self._ticks % interval

    def _check_quorum(self) -> bool:
        raft = self._raft
        # A peer with an uncertain log tail counts here: no other node could be elected without it, and only a leader
        # can catch it up.
        view = raft.view
        self._previously_active = {peer for peer, known in self.peers.items() if known.recently_active}
        active = {peer: 1 for peer in self._previously_active if view.knows(peer, self.peers[peer].incarnation)}
        active[raft.node] = 1
        for progress in self.peers.values():
            progress.recently_active = False
        return view.agreed(active) >= 1

    # Proposals.

    def propose(self, payload: bytes) -> EntryId:
        """Append a BATCH entry."""
        raft = self._raft
        if self._transfer is not None:
            raise Busy(f"leadership is being transferred to {self._transfer}")
        if raft.quarantined is not None:
            raise Busy(f"the leader is quarantined and will transfer leadership as soon as it can: {raft.quarantined}")
        if self._uncommitted_bytes and self._uncommitted_bytes + len(payload) > raft.config.max_uncommitted_bytes:
            raise Busy(
                f"{self._uncommitted_bytes} bytes are waiting to be committed; the limit is "
                f"{raft.config.max_uncommitted_bytes}"
            )
        entry = raft.append(EntryKind.BATCH, payload)
        self._uncommitted.append((entry.index, len(payload)))
        self._uncommitted_bytes += len(payload)
        self.has_output = True
        return entry.id

    def entries_emitted(self, last: Index) -> None:
        """Acknowledge this node's own entries up to `last` once they are durable, as a follower would."""
        raft = self._raft
        raft.send_after_persist(AppendResponse(raft.node, raft.node, raft.term, raft.incarnation, last))

    # Membership.

    def propose_change(self, change: Change) -> EntryId:
        """Append the first configuration of `change`."""
        raft = self._raft
        if self._transfer is not None:
            raise Busy(f"leadership is being transferred to {self._transfer}")
        if raft.quarantined is not None:
            raise Busy(f"the leader is quarantined and will transfer leadership as soon as it can: {raft.quarantined}")
        if not self._committed_own_term:
            raise Busy("the leader has not committed an entry in its term yet")
        if raft.membership.index > raft.log.committed:
            raise Busy("another membership change is not committed yet; wait until it is complete")
        configuration = begin(raft.configuration, self._with_incarnations(change))
        if configuration.lease_reads and not raft.configuration.lease_reads:
            configuration = replace(configuration, promise_ticks=raft.config.election_ticks)
        if configuration.outgoing:
            self._check_voters(View(configuration))
        return self._configure(configuration)

    def _with_incarnations(self, change: Change) -> Change:
        """Return `change` with the incarnations filled in for new voters that first connected after they were added."""
        known = self._raft.view.incarnations
        voters = [
            Member(voter.id, self.peers[voter.id].incarnation, voter.peer_address)
            if voter.id in self.peers and not voter.incarnation and not known[voter.id]
            else voter
            for voter in change.voters
        ]
        return replace(change, voters=tuple(voters))

    def _check_voters(self, view: View) -> None:
        """Reject a change that would stall the cluster: a new voter is lagging, or the new quorum is unreachable."""
        raft, voters = self._raft, view.configuration.voters
        if not view.knows(raft.node, raft.incarnation):
            raise InvalidRequest(f"{raft.node} is the leader and cannot replace itself; transfer leadership first")
        for voter in sorted({*voters} - {*raft.configuration.voters} | {*voters} & {*view.configuration.replaced}):
            if not self._is_caught_up(voter) or not view.knows(voter, self.peers[voter].incarnation):
                raise Busy(f"{voter} has not caught up; add it as a learner, and it becomes a voter once it has")
        alive = {
            peer for peer, known in self.peers.items() if known.recently_active or peer in self._previously_active
        } - self._disconnected
        alive = {peer for peer in alive if view.knows(peer, self.peers[peer].incarnation)} | {raft.node}
        if view.agreed(dict.fromkeys(alive, 1)) < 1:
            missing = ", ".join(sorted(view.voting - alive)) or ", ".join(view.configuration.replaced)
            raise Busy(
                f"no quorum would be left: {missing} cannot be reached, and the {len(voters)} voters "
                f"{', '.join(voters)} need a majority of {majority(len(voters))}"
            )

    def _is_caught_up(self, node: NodeId) -> bool:
        """Return whether `node` has the catch-up index and the current configuration.

        It needs the configuration to recognize itself. While its log still lists its predecessor's incarnation, it
        would refuse to vote.
        """
        raft, progress = self._raft, self.peers.get(node)
        return (
            progress is not None
            and progress.incarnation > 0
            and raft.view.knows(node, progress.incarnation)
            and progress.state is REPLICATE
            and progress.match >= max(self._catch_up_index, raft.membership.index)
        )

    def _configure(self, configuration: Configuration) -> EntryId:
        if not configuration.lease_reads:
            self._reads.clear_lease()
        entry = self._raft.append(EntryKind.CONFIGURATION, encode_configuration(configuration))
        self._sync_peers()
        self.has_output = True
        return entry.id

    def _promote_learners(self) -> None:
        """Promote the learners that have kept up for an election timeout (thesis, section 4.2.1), except standbys."""
        raft = self._raft
        configuration = raft.configuration
        joining = (
            set(configuration.learners).difference(configuration.standbys, configuration.outgoing)
            & self._previously_active
        )
        ready = [
            Member(node)
            for node in sorted(joining)
            if self.peers[node].counts and self._is_caught_up(node) and raft.may_promote(node)
        ]
        if ready:
            with suppress(Busy):  # retried after the next election timeout
                self.propose_change(Change(voters=tuple(ready)))
        # Only now, because `propose_change` checks the learners against this index again.
        self._catch_up_index = max(self._catch_up_index, raft.log.committed)

    def _advance_change(self) -> None:
        """Once the current configuration is committed, leave the joint phase, or transfer leadership if this node lost
        its vote."""
        raft = self._raft
        view = raft.membership.view
        if not view.configuration.outgoing and raft.node in view.voting:
            return
        if self._transfer is not None or not self._committed_own_term or raft.membership.index > raft.log.committed:
            return
        if raft.configuration.outgoing:
            self._configure(end(raft.configuration))
        elif self._has_lost_vote:  # thesis, section 4.2.2
            able = [peer for peer in raft.configuration.voters if peer in self.peers and self.peers[peer].counts]
            if able:
                self.transfer(
                    max(
                        able,
                        key=lambda peer: (
                            self.peers[peer].recently_active or peer in self._previously_active,
                            self.peers[peer].match,
                        ),
                    )
                )

    @property
    def _has_lost_vote(self) -> bool:
        """Whether a committed configuration has taken away this node's vote."""
        raft = self._raft
        return raft.node not in raft.view.voting and raft.membership.index <= raft.log.committed

    # Messages.

    def step(self, message: Message) -> None:
        """Handle a message of the current term."""
        raft = self._raft
        if message.sender == raft.node and type(message) is AppendResponse:
            self._match[raft.node] = max(self._match.get(raft.node, 0), message.match)
            self._commit()
            return
        progress = self.peers.get(message.sender)
        if progress is None:
            raft.dropped["not a member"] += 1
            return
        self._record_sender(progress, message)
        if type(message) is AppendResponse:
            self._handle_append_response(message, progress)
        elif type(message) is HeartbeatResponse:
            self._handle_heartbeat_response(message, progress)
        elif type(message) is AppendRejected:
            self._handle_append_rejected(message, progress)
        elif type(message) is SnapshotRequest and raft.quarantined is not None:
            self._quarantined_peers.add(message.sender)
        elif type(message) is SnapshotRequest:
            raft.send(InstallSnapshot(raft.node, message.sender, raft.term, raft.incarnation, raft.log.begin))
        else:
            raft.dropped["not for a leader"] += 1

    def _record_sender(self, progress: Progress, message: Message) -> None:
        """Record that the sender is active, and whether it counts towards a quorum.

        If it is a new incarnation or may have lost entries, its earlier acknowledgements are discarded and it is probed
        again.
        """
        raft = self._raft
        counts = raft.membership.view.knows(message.sender, message.incarnation) and getattr(
            message, "counts", progress.counts
        )
        progress.recently_active = True
        if self._disconnected:
            self._disconnected.discard(message.sender)
        if progress.incarnation == message.incarnation and progress.counts == counts:
            return
        if progress.incarnation not in (0, message.incarnation) or (progress.counts and not counts):
            progress.reset(raft.log.last)
            self._match.pop(message.sender, None)
            self._rounds.pop(message.sender, None)
            self.has_output = True
        counts_again = counts and not progress.counts
        progress.incarnation = message.incarnation
        progress.counts = counts
        if counts_again and progress.match:
            # Entries that it acknowledged while it did not count are durable too, and it will not acknowledge them
            # again.
            self._match[message.sender] = progress.match
            self._commit()

    def _handle_append_response(self, message: AppendResponse, progress: Progress) -> None:
        raft = self._raft
        if message.match > raft.log.last:
            raft.dropped["acknowledgement beyond the log"] += 1
            return
        advanced = progress.acknowledged(message.match)
        caught_up = progress.state is SNAPSHOT and message.match >= raft.log.begin.index
        if (caught_up or progress.state is PROBE) and progress.match == message.match:
            progress.replicate()
            progress.awaited = max(progress.awaited, raft.log.committed)  # `has_news` skipped it while it was in PROBE
        if progress.counts and (advanced or self._match.get(message.sender, 0) < progress.match):
            self._match[message.sender] = progress.match
            if progress.match > raft.log.committed:
                self._commit()
        if not self.has_output:
            self.has_output = self._has_work_for(progress)
        if self._transfer == message.sender:
            self._maybe_send_timeout_now()

    def _handle_append_rejected(self, message: AppendRejected, progress: Progress) -> None:
        log = self._raft.log
        if not 0 <= message.hint_index <= message.rejected_index or message.last_index < 0:
            self._raft.dropped["malformed"] += 1
            return
        probed = progress.state is PROBE and message.rejected_index == progress.next - 1
        if (probed or not message.counts) and min(message.last_index + 1, message.rejected_index) <= progress.match:
            # The peer lacks entries that it acknowledged. Either its log tail is uncertain and it has lost more, or
            # older entries that they overwrote are back, or it was restored from an old copy. The rejection may also
            # just be stale, so probe at the rejected index again rather than at the hint, which could trigger a
            # needless snapshot.
            progress.reset(min(message.rejected_index, log.last))
            self._match.pop(message.sender, None)
            self.has_output = True
            return
        match_hint = log.newest_not_above(min(message.hint_index, message.last_index), message.hint_term)
        if message.hint_index < log.begin.index:
            match_hint = message.hint_index
        if progress.rejected(message.rejected_index, match_hint):
            self.has_output = True

    def _handle_heartbeat_response(self, message: HeartbeatResponse, progress: Progress) -> None:
        raft = self._raft
        if message.round > self._reads.newest:
            raft.dropped["answer to no round"] += 1
            return
        progress.alive()
        if progress.state is REPLICATE and progress.match < progress.next - 1 and message.round > progress.round:
            self._check_for_lost_append(message.sender, progress)
        if not self.has_output:
            self.has_output = self._has_work_for(progress)
        progress.round = max(progress.round, message.round)
        if progress.counts:
            self._rounds[message.sender] = progress.round
            self._confirm_rounds()

    # Commitment.

    def _commit(self) -> None:
        """Commit the highest entry of the current term that a quorum has stored (paper, sections 5.3 and 5.4.2)."""
        raft = self._raft
        index = raft.membership.view.agreed(self._match)
        if index <= raft.log.committed or index < self._term_start:
            return
        raft.commit_to(index)
        while self._uncommitted and self._uncommitted[0][0] <= index:
            self._uncommitted_bytes -= self._uncommitted.popleft()[1]
        self.has_output = True
        self._advance_change()
        if self._reads.waiting and not self._reads.serving:
            self._begin_round()

    @property
    def _committed_own_term(self) -> bool:
        return self._raft.log.committed >= self._term_start

    # Reads.

    def read_index(self, context: int, lease: bool) -> None:
        """Serve a read from the lease if `lease` allows it and the lease is valid; otherwise queue it for a round.

        The round begins now, or when the current one is confirmed.
        """
        raft = self._raft
        if lease and raft.configuration.lease_reads and self._committed_own_term and self._reads.has_lease(raft.ticks):
            raft.answer_read(context, raft.log.committed)
            return
        self._reads.ask(context)
        if self._committed_own_term and not self._reads.serving:
            self._begin_round()

    def read_index_for(self, peer: NodeId, confirmation: TermConfirmation) -> Index | None:
        """Return the commit index if `peer` confirms this term and forms a quorum with this node.

        The module `read_index` says why that is safe.
        """
        raft = self._raft
        if (
            confirmation.term == raft.term
            and self._committed_own_term
            and raft.view.knows(peer, confirmation.incarnation)
            and raft.view.agreed({raft.node: 1, peer: 1})
        ):
            return raft.log.committed
        return None

    def _begin_round(self) -> None:
        """Broadcast heartbeats, which reset the followers' election timers and confirm leadership."""
        raft = self._raft
        number = self._reads.begin(
            raft.ticks, raft.log.committed, self._committed_own_term, raft.configuration.lease_reads
        )
        for peer, progress in self.peers.items():
            if peer in raft.dormant:
                continue
            # Send no commit index outside REPLICATE: after a reconnect the peer may be a different node with the same
            # name, whose log has not been matched yet.
            commit = min(raft.log.committed, progress.match) if progress.state is REPLICATE else 0
            raft.send(Heartbeat(raft.node, peer, raft.term, raft.incarnation, commit, number))
        self._rounds[raft.node] = number
        self._confirm_rounds()

    def _confirm_rounds(self) -> None:
        raft = self._raft
        for round_ in self._reads.confirmed(raft.view.agreed(self._rounds)):
            for context in round_.contexts:
                raft.answer_read(context, round_.index)
        if raft.configuration.lease_reads:
            since = raft.membership.index
            promised = {node: round_ for node, round_ in self._rounds.items() if self._match.get(node, 0) >= since}
            self._reads.promised(raft.view.agreed(promised), raft.lease_ticks)
        if self._reads.waiting and not self._reads.serving and self._committed_own_term:
            self._begin_round()

    # Leadership transfer.

    def transfer(self, to: NodeId) -> None:
        """Catch up `to`, then tell it to campaign (thesis, section 3.10)."""
        raft = self._raft
        if to == raft.node:
            raise InvalidRequest(f"{to} is already the leader")
        if to not in raft.view.voting or to not in self.peers:
            raise InvalidRequest(f"{to} is not a voter; the voters are {', '.join(sorted(raft.view.voting))}")
        if not self.peers[to].counts:
            raise InvalidRequest(
                f"{to} does not count towards a quorum: it has lost data, or may have and has not caught up yet"
            )
        if self._transfer is not None:
            raise InvalidRequest(f"a leadership transfer to {self._transfer} is already in progress")
        self._transfer = to
        self._transfer_ticks = 0
        self._reads.revoke_lease()
        self.has_output = True
        self._maybe_send_timeout_now()

    def transfer_to_any(self, able: Set[NodeId]) -> NodeId | None:
        """Start a transfer to a caught-up voter in `able`. Return the target, or None if no transfer was started.

        Successive calls rotate through the candidates, in case a target fails to take over in time.
        """
        if self._transfer is not None:
            return None
        raft = self._raft
        caught_up = [
            peer
            for peer, progress in self.peers.items()
            if peer in able and peer in raft.view.voting and progress.counts and progress.match == raft.log.last
        ]
        if not caught_up:
            return None
        self._last_transfer_target = min(caught_up, key=lambda peer: (peer <= self._last_transfer_target, peer))
        self.transfer(self._last_transfer_target)
        return self._last_transfer_target

    def _maybe_send_timeout_now(self) -> None:
        raft = self._raft
        progress = self.peers.get(self._transfer) if self._transfer is not None else None
        if self._transfer is not None and progress is not None and progress.match == raft.log.last:
            raft.send(TimeoutNow(raft.node, self._transfer, raft.term, raft.incarnation))

    def snapshot_finished(self, peer: NodeId, ok: bool) -> None:
        """Resume probing `peer` after a snapshot transfer.

        The log may have been compacted, but not past that snapshot.
        """
        progress = self.peers.get(peer)
        if progress is not None and progress.state is SNAPSHOT:
            progress.snapshot_finished(self._raft.log.begin.index if ok else 0)
            self.has_output = True

    def peer_lost(self, peer: NodeId) -> None:
        """Handle a broken connection: messages in flight are lost, so probe `peer` again and forget its snapshot
        request."""
        self._quarantined_peers.discard(peer)
        self._disconnected.add(peer)
        progress = self.peers.get(peer)
        if progress is not None and progress.state is REPLICATE:
            progress.probe(progress.match + 1)
            self.has_output = True

    def ask_for_snapshot(self) -> None:
        """Do nothing: a leader steps down before it requests a snapshot."""

    # Replication.

    def flush(self) -> None:
        """Send each peer the appends that flow control allows."""
        if not self.has_output:
            return
        self.has_output = False
        last = self._raft.log.last
        for peer, progress in self.peers.items():
            if progress.probe_sent and progress.state is PROBE:  # as for every dead member, at every write
                continue
            if progress.next <= last or progress.state is PROBE or progress.commit_sent < progress.awaited:
                self._replicate(peer, progress)

    def _has_work_for(self, progress: Progress) -> bool:
        """Return whether there may be something to send to a peer. A cheap filter, because the answer is usually no."""
        if progress.state is REPLICATE:
            log = self._raft.log
            return progress.next <= log.last or progress.needs_commit_notice(log.committed)
        return progress.state is PROBE and not progress.probe_sent

    def _replicate(self, peer: NodeId, progress: Progress) -> None:
        raft, log, config = self._raft, self._raft.log, self._raft.config
        while progress.next <= log.last or progress.state is PROBE:
            if not progress.may_send(config.max_inflight_messages, config.max_inflight_bytes):
                break
            if progress.next <= log.begin.index:
                self._snapshot(peer, progress)
                return
            entries: tuple[Entry, ...] | None = ()
            if progress.next <= log.last and not progress.probes_without_entries:
                entries = log.entries(progress.next, log.last, config.max_append_bytes)
            if entries is None:
                raft.fetch(peer, progress.next, log.window_first - 1, config.max_append_bytes)
                return
            self._append(peer, progress, entries)
        if progress.commit_sent < progress.awaited and progress.needs_commit_notice(log.committed):
            # No append carried the commit index. Round 0 gets no reply.
            progress.commit_sent = min(log.committed, progress.match)
            raft.send(Heartbeat(raft.node, peer, raft.term, raft.incarnation, progress.commit_sent, 0))

    def has_news(self, committed: Index) -> bool:
        """Return whether a peer in REPLICATE has been neither sent nor scheduled to be sent the commit index
        `committed`."""
        for progress in self.peers.values():
            if progress.state is REPLICATE and progress.commit_sent < committed and progress.awaited < committed:
                return True
        return False

    def notify_commit(self, peer: NodeId | None, index: Index) -> None:
        """Notify `peer` (all peers if None) as soon as `index` is committed and the peer has that entry."""
        for node, progress in self.peers.items():
            if peer in (node, None) and progress.awaited < index:
                progress.awaited = index
                self.has_output = self.has_output or self._has_work_for(progress)

    def _append(self, peer: NodeId, progress: Progress, entries: tuple[Entry, ...]) -> None:
        raft, log = self._raft, self._raft.log
        prev_index = progress.next - 1
        prev_term = log.term_at(prev_index)
        if prev_term is None:
            raise InvariantBroken(
                f"the term of entry {prev_index} is not known; the log is {log.begin.index} to {log.last}"
            )
        raft.send(Append(raft.node, peer, raft.term, raft.incarnation, prev_index, prev_term, entries, log.committed))
        progress.sent(prev_index + len(entries), sum([len(entry.payload) for entry in entries]), log.committed)

    def _check_for_lost_append(self, peer: NodeId, progress: Progress) -> None:
        """Send an empty append, which the peer rejects if it lacks an earlier one.

        Once per tick is enough. Each read starts a round, whose replies usually overtake the acknowledgements.
        """
        if peer in self._checked_peers:
            return
        self._checked_peers.add(peer)
        if progress.next > self._raft.log.begin.index:
            self._append(peer, progress, ())
        else:
            # The next entry has been compacted, and flow control may be waiting for the acknowledgement of a lost
            # append.
            progress.probe(progress.match + 1)
            self.has_output = True

    def _snapshot(self, peer: NodeId, progress: Progress) -> None:
        raft = self._raft
        if not progress.recently_active or raft.quarantined is not None:
            return  # the peer is unreachable, or this node has no usable state to send
        progress.snapshot()
        raft.send(InstallSnapshot(raft.node, peer, raft.term, raft.incarnation, raft.log.begin))

    def fetched(self, peer: NodeId, entries: tuple[Entry, ...]) -> None:
        """Send a lagging peer the older entries that were read from disk for it."""
        progress = self.peers.get(peer)
        self.has_output = True
        if progress is None or not entries or entries[0].index != progress.next:
            return
        config = self._raft.config
        if self._raft.log.term_at(entries[-1].index) != entries[-1].term or progress.next <= self._raft.log.begin.index:
            return
        if (
            progress.may_send(config.max_inflight_messages, config.max_inflight_bytes)
            and not progress.probes_without_entries
        ):
            self._append(peer, progress, entries)

    def check_invariants(self) -> None:
        """Verify that every peer's `match` is below its `next` and within the log."""
        for peer, progress in self.peers.items():
            if not progress.match < progress.next or progress.match > self._raft.log.last:
                raise InvariantBroken(
                    f"{peer}: match {progress.match}, next {progress.next}, last {self._raft.log.last}"
                )
