"""Mutants of the Raft core: for each of its safety rules, a patch that breaks exactly that rule for one test.

`tests.mutants.rules` describes the rules, and `test_mutants` names the checks that catch each mutant. The mutants of
membership changes are in `membership_mutants`.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest
from msgspec.structs import replace

from raftkv.raft import eligibility
from raftkv.raft.candidate import Candidate, PreCandidate
from raftkv.raft.follower import Follower
from raftkv.raft.leader import Leader
from raftkv.raft.log import Log
from raftkv.raft.membership import Membership, View
from raftkv.raft.messages import (
    Append,
    AppendRejected,
    AppendResponse,
    Heartbeat,
    InstallSnapshot,
    Message,
    PreVoteResponse,
    SnapshotRequest,
    Vote,
    VoteResponse,
)
from raftkv.raft.node import Raft
from raftkv.raft.progress import Progress
from raftkv.raft.read_index import ReadIndexTracker
from raftkv.raft.ready import PeerState, Ready
from raftkv.raft.types import Configuration, Entry, EntryKind, HardState, Index, NodeId, SnapshotMeta, Term
from tests.raft import membership_mutants as changes
from tests.raft.fault import FAULTS, Fault, fault, named

__all__ = ["FAULTS", "Fault", "changes", "named"]


# -- votes and terms


@fault("atomic-term-and-vote")
def vote_written_after_its_term(patch: pytest.MonkeyPatch) -> None:
    """Term and vote are written in two steps, and the reply is sent after the first."""

    original, original_has = Raft.ready, Raft.has_ready
    owed: dict[Raft, HardState] = {}

    def ready(raft: Raft) -> Ready:
        made = original(raft)
        if raft in owed:
            return replace(made, hard_state=made.hard_state or owed.pop(raft))
        if made.hard_state is not None and made.hard_state.vote is not None:
            owed[raft] = made.hard_state
            return replace(made, hard_state=HardState(made.hard_state.term, None))
        return made

    patch.setattr(Raft, "ready", ready)
    patch.setattr(Raft, "has_ready", lambda raft: raft in owed or original_has(raft))


@fault("durable-vote")
def vote_never_written(patch: pytest.MonkeyPatch) -> None:
    """Only the term is durable."""
    original = Raft.ready

    def ready(raft: Raft) -> Ready:
        made = original(raft)
        state = made.hard_state
        return replace(made, hard_state=HardState(state.term, None)) if state is not None else made

    patch.setattr(Raft, "ready", ready)


@fault("sync-before-reply")
def answers_leave_before_they_are_durable(patch: pytest.MonkeyPatch) -> None:
    """Votes and acknowledgements do not wait for the disk."""
    patch.setattr(Raft, "send_after_persist", lambda raft, message: raft._messages.append(message))


@fault("step-down-keeps-vote")
def stepping_down_forgets_the_vote(patch: pytest.MonkeyPatch) -> None:
    """Becoming a follower clears the vote, even in the same term."""
    original = Raft.become_follower

    def become(raft: Any, term: Term, leader: NodeId | None) -> None:
        original(raft, term, leader)
        raft._vote = None

    patch.setattr(Raft, "become_follower", become)


@fault("stale-vote")
def votes_of_older_terms_count(patch: pytest.MonkeyPatch) -> None:
    """A vote response is accepted whatever its term."""
    _accept_older_terms(patch, lambda raft, message: isinstance(message, VoteResponse))


@fault("rejected-vote")
def any_answer_is_a_vote(patch: pytest.MonkeyPatch) -> None:
    """Every reply to a vote request counts as granted."""
    original = Candidate.step

    def step(candidate: Candidate, message: Message) -> None:
        if isinstance(message, VoteResponse):
            message = VoteResponse(message.sender, message.to, message.term, message.incarnation, True)
        original(candidate, message)

    patch.setattr(Candidate, "step", step)


@fault("stale-self-ack")
def own_late_answers_count(patch: pytest.MonkeyPatch) -> None:
    """A node counts its own vote or acknowledgement from an older term."""
    _accept_older_terms(patch, lambda raft, message: message.sender == raft.node)


@fault("proposal-term")
def entries_of_a_leader_carry_an_older_term(patch: pytest.MonkeyPatch) -> None:
    """A proposal gets the term of the last log entry instead of the current term."""

    def append(raft: Raft, kind: EntryKind, payload: bytes) -> Entry:
        entry = Entry(raft.log.last + 1, raft.log.last_term or raft.term, kind, payload)
        raft.accept(entry)
        return entry

    patch.setattr(Raft, "append", append)


# -- log


@fault("commit-own-term")
def entries_of_earlier_terms_are_counted(patch: pytest.MonkeyPatch) -> None:
    """Replicas are counted for commitment whatever the term of the entry."""
    original = Leader._commit

    def commit(leader: Any) -> None:
        first, leader._term_start = leader._term_start, 0
        original(leader)
        leader._term_start = first

    patch.setattr(Leader, "_commit", commit)


@fault("late-append")
def an_append_cuts_what_follows_it(patch: pytest.MonkeyPatch) -> None:
    """An append truncates the log after its last entry, although there is no conflict."""
    original = Follower._append_entries

    def take(follower: Any, entries: tuple[Entry, ...]) -> None:
        original(follower, entries)
        log = follower._raft.log
        if entries and entries[-1].index >= log.committed:
            follower._raft.truncate(entries[-1].index)

    patch.setattr(Follower, "_append_entries", take)


@fault("ack-verified-only")
def acknowledges_its_whole_log(patch: pytest.MonkeyPatch) -> None:
    """An acknowledgement names the end of the log, verified or not."""
    _change_sent(
        patch,
        lambda raft, message: (
            AppendResponse(raft.node, message.to, message.term, message.incarnation, raft.log.last, message.counts)
            if isinstance(message, AppendResponse)
            else message
        ),
    )


@fault("rejection-keeps-commit")
def a_rejection_moves_the_commit_index(patch: pytest.MonkeyPatch) -> None:
    """The leader's commit index is adopted before the logs are compared."""
    original = Follower._reject

    def reject(follower: Any, message: Append) -> None:
        follower._raft.commit_to(message.commit)
        original(follower, message)

    patch.setattr(Follower, "_reject", reject)


@fault("monotonic-commit")
def the_commit_index_goes_back(patch: pytest.MonkeyPatch) -> None:
    """The commit index in the latest message is adopted, even if it is lower."""

    def commit_to(raft: Raft, index: Index) -> None:
        raft.log.committed = min(index, raft.log.last)

    patch.setattr(Raft, "commit_to", commit_to)


@fault("monotonic-match")
def match_goes_back(patch: pytest.MonkeyPatch) -> None:
    """A late acknowledgement lowers the match index."""
    original = Progress.acknowledged

    def acknowledged(progress: Progress, index: Index) -> bool:
        news = original(progress, index)
        progress.match = index
        progress.next = index + 1
        return news

    patch.setattr(Progress, "acknowledged", acknowledged)


@fault("overwritten-write")
def an_old_write_completes_a_new_entry(patch: pytest.MonkeyPatch) -> None:
    """Truncating the log does not lower the last index of pending writes."""
    original = Log.truncate

    def truncate(log: Any, last: Index) -> None:
        before = [(write, write.last) for write in log._writes]
        original(log, last)
        for write, end in before:
            write.last = end

    patch.setattr(Log, "truncate", truncate)


@fault("stale-rejection")
def an_old_rejection_counts(patch: pytest.MonkeyPatch) -> None:
    """A stale rejection moves `next`, although the rejected entry has been acknowledged since."""

    def rejected(progress: Progress, rejected_index: Index, match_hint: Index) -> bool:
        progress.state = PeerState.PROBE
        progress.next = max(1, min(rejected_index, match_hint + 1))
        progress.probe_sent = False
        return True

    patch.setattr(Progress, "rejected", rejected)


@fault("lost-acknowledged-entries")
def copies_that_are_gone_count(patch: pytest.MonkeyPatch) -> None:
    """A node rejects entries that it had acknowledged, and still counts as holding them."""
    original = Leader._handle_append_rejected

    def rejected(leader: Any, message: AppendRejected, progress: Progress) -> None:
        before = dict(leader._match)
        original(leader, message, progress)
        leader._match = before

    patch.setattr(Leader, "_handle_append_rejected", rejected)


@fault("lost-acknowledged-entries")
def what_was_acknowledged_is_never_sent_again(patch: pytest.MonkeyPatch) -> None:
    """A node that rejects entries that it had acknowledged is sent the same append forever."""
    original = Leader._handle_append_rejected

    def rejected(leader: Any, message: AppendRejected, progress: Progress) -> None:
        if message.rejected_index > progress.match or not message.counts:
            original(leader, message, progress)

    patch.setattr(Leader, "_handle_append_rejected", rejected)


@fault("real-previous-entry")
def the_previous_entry_is_made_up(patch: pytest.MonkeyPatch) -> None:
    """The entry that precedes an append is assumed to match whatever the follower has at that index."""
    original = Follower._append

    def append(follower: Any, message: Append) -> None:
        log = follower._raft.log
        known = log.term_at(message.prev_index)
        if known is not None:
            message = Append(
                message.sender,
                message.to,
                message.term,
                message.incarnation,
                message.prev_index,
                known,
                message.entries,
                message.commit,
            )
        original(follower, message)

    patch.setattr(Follower, "_append", append)


@fault("leader-self-ack")
def a_leader_counts_itself_before_its_disk(patch: pytest.MonkeyPatch) -> None:
    """The leader counts its own copy as soon as it is emitted for writing."""

    def entries_emitted(leader: Any, last: Index) -> None:
        leader._match[leader._raft.node] = last
        leader._commit()

    patch.setattr(Leader, "entries_emitted", entries_emitted)


@fault("stale-ack")
def acknowledgements_of_older_terms_count(patch: pytest.MonkeyPatch) -> None:
    """An acknowledgement is accepted whatever its term."""
    _accept_older_terms(
        patch, lambda raft, message: isinstance(message, AppendResponse) and message.sender != raft.node
    )


@fault("commit-verified-only")
def commits_an_unverified_tail(patch: pytest.MonkeyPatch) -> None:
    """A follower commits up to the leader's commit index, including entries that no append verified."""
    original = Follower._append

    def append(follower: Any, message: Append) -> None:
        original(follower, message)
        log = follower._raft.log
        if log.term_at(message.prev_index) == message.prev_term:
            follower._raft.commit_to(message.commit)

    patch.setattr(Follower, "_append", append)


@fault("commit-verified-only")
def heartbeats_speak_of_the_connection_before(patch: pytest.MonkeyPatch) -> None:
    """A heartbeat's commit index relies on acknowledgements from before a reconnect."""
    send = Raft.send

    def sends(raft: Any, message: Message) -> None:
        if isinstance(message, Heartbeat):
            message = replace(message, commit=min(raft.log.committed, raft._role.peers[message.to].match))
        send(raft, message)

    patch.setattr(Raft, "send", sends)


# -- reads


@fault("stale-leader-read")
def a_lease_has_no_end(patch: pytest.MonkeyPatch) -> None:
    """Once confirmed, the lease lasts as long as the node believes that it is the leader."""
    patch.setattr(ReadIndexTracker, "has_lease", lambda reads, tick: reads._lease_until >= 0)


@fault("unique-read-id")
def rounds_have_no_number(patch: pytest.MonkeyPatch) -> None:
    """Every round is round 1, so any old reply confirms it."""
    original = ReadIndexTracker.begin

    def begin(reads: ReadIndexTracker, tick: int, committed: Index, may_serve: bool, leases: bool) -> int:
        reads.newest = 0
        return original(reads, tick, committed, may_serve, leases)

    patch.setattr(ReadIndexTracker, "begin", begin)


@fault("read-after-first-commit")
def reads_before_the_first_own_entry(patch: pytest.MonkeyPatch) -> None:
    """A new leader serves reads at its inherited commit index."""
    patch.setattr(Leader, "_committed_own_term", property(lambda leader: True))


# -- snapshots


@fault("snapshot-conflict")
def a_conflict_at_the_snapshot_is_kept(patch: pytest.MonkeyPatch) -> None:
    """The log is assumed to hold the snapshot's entry if it has that index, whatever the term."""
    patch.setattr(Log, "holds", lambda log, index, term: log.term_at(index) is not None)


@fault("stale-snapshot")
def a_snapshot_always_replaces_the_log(patch: pytest.MonkeyPatch) -> None:
    """The entries after a snapshot are discarded although they match."""

    def install(follower: Any, message: InstallSnapshot) -> None:
        raft = follower._raft
        if message.snapshot.index > raft.log.begin.index:
            raft.log.reset(message.snapshot)
            raft._emitted_for_apply = message.snapshot.index
            raft.snapshot = message.snapshot
        raft.send_after_persist(
            AppendResponse(
                raft.node, message.sender, raft.term, raft.incarnation, max(message.snapshot.index, raft.log.committed)
            )
        )

    patch.setattr(Follower, "_install", install)


@fault("snapshot-position")
def the_position_moves_without_the_state(patch: pytest.MonkeyPatch) -> None:
    """The core counts a snapshot as applied without passing it to the runtime."""
    original = Raft.take_snapshot

    def take(raft: Any, meta: SnapshotMeta) -> None:
        original(raft, meta)
        raft.snapshot = None

    patch.setattr(Raft, "take_snapshot", take)


@fault("snapshot-membership")
def the_old_membership_survives_a_snapshot(patch: pytest.MonkeyPatch) -> None:
    """The configuration that came with a snapshot is ignored."""

    def reset(membership: Any, begin: SnapshotMeta) -> None:
        membership._history = [(begin.index, membership._history[-1][1])]

    patch.setattr(Membership, "reset", reset)


# -- membership


@fault("joint-quorum")
def a_joint_quorum_is_counted_on_the_union(patch: pytest.MonkeyPatch) -> None:
    """While the configuration is joint, a majority of the union decides."""
    original = View.agreed

    def agreed(view: View, reached: dict[NodeId, int]) -> int:
        configuration = view.configuration
        union = tuple(sorted({*configuration.voters, *configuration.outgoing}))
        return original(View(Configuration(configuration.members, union)), reached)

    patch.setattr(View, "agreed", agreed)


@fault("wiped-node")
def a_wiped_node_is_taken_for_the_old_one(patch: pytest.MonkeyPatch) -> None:
    """Nodes are identified by name, ignoring their incarnation."""
    patch.setattr(View, "knows", lambda view, node, incarnation: True)


@fault("wiped-node")
def a_vote_is_repeated_by_name(patch: pytest.MonkeyPatch) -> None:
    """A vote is repeated to any node with the candidate's name, whatever its incarnation."""
    original = Raft._answer_vote

    def answer(raft: Raft, message: Vote) -> None:
        if raft._vote == message.sender:
            raft._vote_incarnation = message.incarnation
        original(raft, message)

    patch.setattr(Raft, "_answer_vote", answer)


@fault("wiped-node")
def a_new_cluster_elects_by_majority(patch: pytest.MonkeyPatch) -> None:
    """A cluster's first election needs only a majority."""
    original = View.__init__

    def init(view: View, configuration: Configuration) -> None:
        original(view, configuration)
        view.formed = True

    patch.setattr(View, "__init__", init)


@fault("wiped-node")
def a_new_cluster_is_begun_at_once(patch: pytest.MonkeyPatch) -> None:
    """Nodes without a log form a cluster without waiting to hear from an existing one."""
    patch.setattr(Raft, "listening_ticks", 0)


@fault("wiped-node")
def a_cluster_that_is_told_of_is_forgotten(patch: pytest.MonkeyPatch) -> None:
    """Nodes without a log form a cluster although a peer has reported that one exists."""
    patch.setattr(Raft, "cluster_exists", property(lambda raft: False, lambda raft, exists: None), raising=False)


# -- liveness


@fault("partial-partition")
def elections_without_pre_vote(patch: pytest.MonkeyPatch) -> None:
    """A node increments its term as soon as its election timer expires."""
    patch.setattr(Raft, "become_pre_candidate", lambda raft, insistent=False: raft.become_candidate())


@fault("partial-partition")
def leaders_without_check_quorum(patch: pytest.MonkeyPatch) -> None:
    """A leader that gets no replies stays leader."""
    patch.setattr(Leader, "_check_quorum", lambda leader: True)


@fault("electable-node")
def pre_votes_of_older_terms_are_dropped(patch: pytest.MonkeyPatch) -> None:
    """The only electable node drops PreVote grants from voters with an older term."""
    original = Raft._check_term

    def gate(raft: Raft, message: Message) -> bool:
        return not (isinstance(message, PreVoteResponse) and message.term < raft.term) and original(raft, message)

    patch.setattr(Raft, "_check_term", gate)


@fault("electable-node")
def fenced_nodes_never_campaign(patch: pytest.MonkeyPatch) -> None:
    """The only node with all committed entries never campaigns, because it is quarantined."""
    patch.setattr(eligibility, "is_last_resort", lambda raft: False)


@fault("electable-node")
def learners_never_campaign(patch: pytest.MonkeyPatch) -> None:
    """The only electable node never campaigns, because it is a learner."""
    patch.setattr(eligibility, "_is_needed", lambda raft: False)


@fault("electable-node")
def fenced_leaders_stay(patch: pytest.MonkeyPatch) -> None:
    """A quarantined leader does not transfer leadership to a healthy node."""
    patch.setattr(Leader, "give_way", lambda leader, able: None)


@fault("electable-node")
def the_only_voter_votes_again(patch: pytest.MonkeyPatch) -> None:
    """A sole voter starts a new election while its vote is still being written to a slow disk."""
    patch.setattr(Candidate, "tick", PreCandidate.__base__.tick)  # type: ignore[union-attr]


@fault("hung-leader-disk")
def the_age_of_a_write_is_ignored(patch: pytest.MonkeyPatch) -> None:
    """A stalled disk is not detected."""
    patch.setattr(Raft, "disk_hangs", property(lambda raft: False))


@fault("leadership-transfer-ends")
def a_transfer_never_ends(patch: pytest.MonkeyPatch) -> None:
    """A leadership transfer never times out."""
    original = Leader.tick

    def tick(leader: Any) -> None:
        leader._transfer_ticks = 0
        original(leader)

    patch.setattr(Leader, "tick", tick)


@fault("leave-probe")
def a_peer_stays_in_probe(patch: pytest.MonkeyPatch) -> None:
    """A peer stays in PROBE after its log has matched."""
    patch.setattr(Progress, "replicate", lambda progress: None)


@fault("disruptive-node")
def nobody_holds_to_a_leader(patch: pytest.MonkeyPatch) -> None:
    """A request for votes in a high term deposes a healthy leader."""
    patch.setattr(Raft, "_sticks_to_leader", lambda raft, transfer: False)


@fault("disruptive-node")
def late_answers_count_in_the_next_round(patch: pytest.MonkeyPatch) -> None:
    """A reply to an earlier PreVote round counts in the current one."""
    original = PreCandidate.step

    def step(candidate: Any, message: Message) -> None:
        if isinstance(message, PreVoteResponse):
            message = replace(message, round=candidate._raft.pre_vote_round)
        original(candidate, message)

    patch.setattr(PreCandidate, "step", step)


@fault("disruptive-node")
def grants_of_different_rounds_add_up(patch: pytest.MonkeyPatch) -> None:
    """Nodes that lacked a leader at different times add up to a PreVote majority."""
    original = PreCandidate.start

    def start(candidate: Any) -> None:
        votes = dict(candidate._votes)
        original(candidate)
        candidate._votes.update(votes)

    patch.setattr(PreCandidate, "start", start)


# -- specific to this design


@fault("quarantine-minority")
def a_fenced_leader_sends_snapshots(patch: pytest.MonkeyPatch) -> None:
    """A quarantined leader sends snapshots of its lost or wrong state."""
    original = Leader.step

    def step(leader: Any, message: Message) -> None:
        raft = leader._raft
        if isinstance(message, SnapshotRequest):
            raft.send(InstallSnapshot(raft.node, message.sender, raft.term, raft.incarnation, raft.log.begin))
        else:
            original(leader, message)

    patch.setattr(Leader, "step", step)


@fault("lease-survives-disconnect")
def a_lost_connection_shortens_the_promise(patch: pytest.MonkeyPatch) -> None:
    """With lease reads on, a follower still drops its leader when the connection breaks."""

    def lost(follower: Any, peer: NodeId) -> None:
        if peer == follower.leader:
            follower.leader = None
            follower.schedule_early_campaign()
            follower._raft._promised_until = 0

    patch.setattr(Follower, "peer_lost", lost)


@fault("split-vote")
def survivors_hint_at_once(patch: pytest.MonkeyPatch) -> None:
    """Every survivor of a broken connection campaigns after the same delay."""
    original = Follower.schedule_early_campaign

    def hurry(follower: Any) -> None:
        original(follower)
        follower._early_campaign_ticks = follower._raft.config.lost_leader_ticks

    patch.setattr(Follower, "schedule_early_campaign", hurry)


@fault("uncertain-tail")
def a_suspect_node_votes(patch: pytest.MonkeyPatch) -> None:
    """A node with an uncertain log tail votes according to the log that it has left."""
    original = Raft._would_vote_for

    def would(raft: Any, last_index: Index, last_term: Term) -> bool:
        suspect, raft.suspect = raft.suspect, None
        answer: bool = original(raft, last_index, last_term)
        raft.suspect = suspect
        return answer

    patch.setattr(Raft, "_would_vote_for", would)


@fault("uncertain-tail")
def a_suspect_node_campaigns(patch: pytest.MonkeyPatch) -> None:
    """A node with an uncertain log tail campaigns."""

    def may(raft: Any) -> bool:
        return raft.node in raft.view.voting and raft.fenced is None and raft.snapshot is None

    patch.setattr(Raft, "may_campaign", property(may))


@fault("uncertain-tail")
def a_last_resort_sets_every_doubt_aside(patch: pytest.MonkeyPatch) -> None:
    """A quarantined node campaigns as a last resort although its log tail is uncertain too."""
    original = vars(Raft)["may_campaign"].fget

    def may(raft: Any) -> bool:
        return original(raft) or (raft.fenced is not None and eligibility.is_last_resort(raft))

    patch.setattr(Raft, "may_campaign", property(may))


@fault("uncertain-tail")
def a_doubt_ends_before_the_snapshot_is_durable(patch: pytest.MonkeyPatch) -> None:
    """A snapshot clears the uncertain-tail mark before it is durable, so a crash brings back the old log unmarked."""
    original = Raft.clear_suspicion

    def clear(raft: Any) -> None:
        snapshot, raft.snapshot = raft.snapshot, None
        number, raft._snapshot_ready_number = raft._snapshot_ready_number, 0
        original(raft)
        raft.snapshot, raft._snapshot_ready_number = snapshot, number

    patch.setattr(Raft, "clear_suspicion", clear)


@fault("uncertain-tail")
def a_suspect_node_believes_a_heartbeat(patch: pytest.MonkeyPatch) -> None:
    """A node with an uncertain log tail adopts a heartbeat's commit index, whatever entry it has there."""
    original = Follower._heartbeat

    def heartbeat(follower: Any, message: Heartbeat) -> None:
        original(follower, message)
        if message.commit <= follower._raft.log.last:
            follower._raft.commit_to(message.commit)

    patch.setattr(Follower, "_heartbeat", heartbeat)


# -- shared helpers


def _accept_older_terms(patch: pytest.MonkeyPatch, lets: Callable[[Raft, Message], bool]) -> None:
    """Accept those messages of an older term for which `lets` returns true."""
    original = Raft._check_term

    def gate(raft: Raft, message: Message) -> bool:
        return (message.term < raft.term and lets(raft, message)) or original(raft, message)

    patch.setattr(Raft, "_check_term", gate)


def _change_sent(patch: pytest.MonkeyPatch, change: Callable[[Raft, Message], Message]) -> None:
    """Rewrite the messages that are sent after persisting."""
    original = Raft.send_after_persist
    patch.setattr(Raft, "send_after_persist", lambda raft, message: original(raft, change(raft, message)))
