"""Faults planted in whole nodes, which the simulator has to find: see `tests.mutants.scenarios` for where it looks.

Each breaks one rule, in a patched method. The rules that are named with it are those of the simulator by which it may be noticed.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Mapping, Sequence
from functools import partial
from pathlib import PurePath
from typing import Any, cast

import pytest
from msgspec.structs import replace

from raftkv.codec.peer_messages import Quarantine, ReadIndexRequest, ReadIndexResponse
from raftkv.kv import state_machine as machine_module
from raftkv.kv.batch import Batch
from raftkv.kv.commands import hashes, lists, sets
from raftkv.kv.commands.sessions import Once
from raftkv.kv.commands.strings import IncrementBy
from raftkv.kv.digest import Pair, Verdict, verdict
from raftkv.kv.encoding import EXPIRIES, STATE_ROW, VALUES, VALUES_END, decode_expiry_key, expiry_key, value_key
from raftkv.kv.keyspace import Changes
from raftkv.kv.replies import NO_ARRAY, OK, Reply, fail
from raftkv.kv.sessions import SessionChanges, Sessions
from raftkv.kv.state_machine import Applied, ApplySlices, KvMachine
from raftkv.kv.store import Ranges, Rows, Writes
from raftkv.kv.types import zset
from raftkv.kv.types.collection import Collection
from raftkv.kv.types.list import element, pop
from raftkv.node.assembly import Node
from raftkv.raft import eligibility
from raftkv.raft.leader import Leader
from raftkv.raft.membership import View
from raftkv.raft.messages import AppendResponse, Message
from raftkv.raft.node import Raft
from raftkv.raft.read_index import ReadIndexTracker as Rounds
from raftkv.raft.ready import Ready
from raftkv.raft.types import HardState, Index, SnapshotMeta
from raftkv.recovery import startup
from raftkv.replica import consistency_check, replica
from raftkv.replica.applier import apply_entry
from raftkv.router.blocked_clients import Waiter
from raftkv.router.reads import ReadScheduler
from raftkv.router.router import Router
from raftkv.router.writes.sender import WriteSender
from raftkv.router.writes.session import PendingBatch, WriteSession
from raftkv.sim.cluster import Outcome
from raftkv.sim.env.disk import SimDisk
from raftkv.sim.env.store import ModelStore
from raftkv.sim.env.wal_writer import SimWalWriter
from raftkv.sim.node import SimNode
from raftkv.sim.observed_machine import ObservedMachine
from raftkv.storage.recovery_rules import TailAction, TailFacts, decide_tail
from raftkv.storage.wal import replay
from raftkv.storage.wal.manifest import store_manifest
from raftkv.storage.wal.wal import Wal
from raftkv.storage.wal.write_plan import LogWrite
from tests.kv import test_sessions, test_state_machine
from tests.kv.commands import test_client_sessions as client_sessions
from tests.mutants import scenarios
from tests.mutants.mutant import Checks, Plant, Shelf, Storms, nothing
from tests.router import test_blocked_clients as waiting
from tests.sim.scenarios import LIBRARIES

SHELF = Shelf()
plant = SHELF.plant


LOST = ("kept", "verified", "leader completeness", "state machine safety", "log matching", "doubt")
"""How it shows that an acknowledged entry was forgotten."""


def found(swarm: Any, *rules: str, with_: Plant = nothing) -> Storms:
    """A search of the storms of `swarm` for one of `rules`."""
    return Storms(rules, swarm, with_)


def nothing_refused(outcome: Outcome) -> str | None:
    """In a cluster in which nothing goes wrong every request is granted."""
    return f"{outcome.refused} requests were refused and {outcome.unknown} lost" if outcome.refused else None


def one_leader(outcome: Outcome) -> str | None:
    """The leader stays, and so does service."""
    elections = outcome.counts.get("elected", 0)
    return (
        f"{elections} elections, {outcome.acknowledged} requests granted"
        if elections > 2 or outcome.acknowledged < 1_000
        else None
    )


def one_election(outcome: Outcome) -> str | None:
    """The first leader stays."""
    elections = outcome.counts.get("elected", 0)
    return f"{elections} elections" if elections > 1 else None


def few_elections(outcome: Outcome) -> str | None:
    """Another leader is found, and stays."""
    elections = outcome.counts.get("elected", 0)
    return (
        f"{elections} elections, {outcome.acknowledged} requests granted"
        if elections > 4 or outcome.acknowledged < 1_000
        else None
    )


# Votes, terms and the log: what is on the disk.


@plant("sync-before-reply", by=found(scenarios.CRASHES, "durable first", "apply durable"))
def the_log_reports_what_it_has_queued(patch: pytest.MonkeyPatch) -> None:
    """The log says that a write is durable when it is queued."""
    submit = SimWalWriter.submit

    def eager(log: SimWalWriter, write: LogWrite) -> None:
        submit(log, write)
        log._later(0, lambda: log._on_persisted(write.number))

    patch.setattr(SimWalWriter, "submit", eager)


@plant("atomic-term-and-vote", "durable-vote", by=found(scenarios.CRASHES, "durable first", "one vote"))
def the_hard_state_is_not_written(patch: pytest.MonkeyPatch) -> None:
    """Term and vote never reach the disk."""
    _change_writes(patch, lambda write: replace(write, hard_state=None))


@plant("durable-vote", by=found(scenarios.CRASHES, "durable first", "one vote"))
def the_vote_is_not_written(patch: pytest.MonkeyPatch) -> None:
    """The term reaches the disk and the vote does not."""
    _change_writes(
        patch, lambda write: replace(write, hard_state=write.hard_state and HardState(write.hard_state.term))
    )


def _change_writes(patch: pytest.MonkeyPatch, change: Callable[[LogWrite], LogWrite]) -> None:
    write = Wal.write
    patch.setattr(Wal, "write", lambda wal, writes: write(wal, [change(one) for one in writes]))


@plant(
    "crash-durability",
    by=found(scenarios.BLACKOUTS, *LOST, "no failure", "acknowledged writes", "restart", "one vote", "equal states"),
)
def the_disk_lies(patch: pytest.MonkeyPatch) -> None:
    """Nothing that the disk reports as durable is."""
    start = SimNode.start

    def lying(node: SimNode) -> None:
        start(node)
        node.disk.lying = node.alive

    patch.setattr(SimNode, "start", lying)


@plant(
    "directory-sync",
    "crash-durability",
    by=found(scenarios.COMPACTION, "restart", "no failure", "state kept", "kept", "one vote"),
)
def directories_are_not_synced(patch: pytest.MonkeyPatch) -> None:
    """Files are created and renamed, and the names never reach the disk."""
    patch.setattr(SimDisk, "sync_directory", lambda disk, path: None)


@plant("uncertain-tail", "bad-last-batch", by=Storms(LOST, scenarios.POWER, scenarios.rotten_tails))
def a_bad_last_group_is_taken_for_torn(patch: pytest.MonkeyPatch) -> None:
    """A node drops a last group that it cannot judge, and thinks nothing of it."""

    def trusting(facts: TailFacts) -> TailAction:
        action = decide_tail(facts)
        return TailAction.DROP if action is TailAction.UNCERTAIN else action

    patch.setattr(replay, "decide_tail", trusting)


@plant("uncertain-tail", "uncertain-tail-acks", by=Storms(("doubt",), scenarios.POWER, scenarios.rotten_tails))
def a_suspect_node_counts(patch: pytest.MonkeyPatch) -> None:
    """A node that doubts its log says of its acknowledgements that they count."""
    original = Raft.send_after_persist

    def send(raft: Raft, message: Message) -> None:
        if isinstance(message, AppendResponse):
            message = AppendResponse(message.sender, message.to, message.term, message.incarnation, message.match, True)
        original(raft, message)

    patch.setattr(Raft, "send_after_persist", send)


@plant("uncertain-tail-ends", by=Storms(LOST, scenarios.POWER, scenarios.rotten_tails))
def a_word_of_the_leader_ends_the_doubt(patch: pytest.MonkeyPatch) -> None:
    """A suspect node counts again as soon as it hears from a leader, whatever it holds."""

    def clear(raft: Any) -> None:
        if raft.leader is not None:
            raft.suspect = None

    patch.setattr(Raft, "clear_suspicion", clear)


@plant("uncertain-tail-persists", by=Storms(LOST, scenarios.POWER, scenarios.rotten_tails))
def a_restart_ends_the_doubt(patch: pytest.MonkeyPatch) -> None:
    """That the node is suspect is not written down, so the next start knows nothing of it."""
    patch.setattr(
        replay,
        "store_manifest",
        lambda disk, path, manifest: store_manifest(disk, path, replace(manifest, uncertain_through=None)),
    )


# Elections and commitment.


@plant("commit-own-term", by=found(scenarios.ISOLATIONS, "majority", "log matching", "leader completeness"))
def the_fastest_node_is_a_quorum(patch: pytest.MonkeyPatch) -> None:
    """An entry is committed when one node has it."""
    patch.setattr(View, "agreed", lambda view, reached: max(reached.values(), default=0))


@plant("membership-from-log", by=found(scenarios.CRASHES, "membership"))
def the_configuration_is_forgotten_at_a_start(patch: pytest.MonkeyPatch) -> None:
    """Not the log says at the start who decides, but a state that may be older."""
    stored = startup._stored
    patch.setattr(startup, "_stored", lambda *arguments: replace(stored(*arguments), configurations=()))


@plant("leader-after-faults", by=found(scenarios.QUIET, "liveness"))
def nobody_stands_for_election(patch: pytest.MonkeyPatch) -> None:
    """Whoever could win an election follows nobody instead."""
    patch.setattr(Raft, "become_candidate", lambda raft, transfer=False: raft.become_follower(raft.term, None))


@plant("electable-node", by=found(scenarios.LAST_RESORT, "liveness"))
def a_node_without_state_never_leads(patch: pytest.MonkeyPatch) -> None:
    """Of a majority that is up, the node with the only complete log has lost its state, and does not stand for election."""
    patch.setattr(eligibility, "is_last_resort", lambda raft: False)


# Sessions, and what clients are told.


@plant(
    "exactly-once",
    by=found(scenarios.ELECTIONS, "acknowledged writes", "linearizable reads", "final state", "counters", "reply"),
)
def numbers_of_commands_are_ignored(patch: pytest.MonkeyPatch) -> None:
    """A command that is in the log twice takes effect twice."""
    patch.setattr(SessionChanges, "count_duplicates", lambda changes, group: 0)


@plant("exactly-once", by=found(LIBRARIES, "counters", "final state", "blocking pops"))
def numbers_of_a_clients_commands_are_ignored(patch: pytest.MonkeyPatch) -> None:
    """What a client library asks another node for, because it heard nothing from the first, takes effect again."""
    patch.setattr(Once, "apply_in", lambda write, sessions, execute: execute(write.command))


@plant(
    "resend-keeps-session",
    by=found(scenarios.ELECTIONS, "exactly once", "acknowledged writes", "counters", "linearizable reads"),
)
def a_new_session_for_what_is_sent_again(patch: pytest.MonkeyPatch) -> None:
    """What is sent again after a failover gets another session and other numbers."""
    resend = WriteSession.resend

    def forgetful(writes: WriteSession) -> None:
        resend(writes)
        _renumber(writes)

    patch.setattr(WriteSession, "resend", forgetful)


@plant(
    "abandoned-session",
    by=found(scenarios.ABANDONING, "exactly once", "acknowledged writes", "counters", "linearizable reads"),
)
def a_lost_session_takes_its_window_along(patch: pytest.MonkeyPatch) -> None:
    """When a session cannot go on, what was in flight in it starts anew in the next one, although it may have happened."""
    patch.setattr(WriteSession, "_abandon", _renumber)


def _renumber(writes: Any) -> None:
    writes._begin_session()
    for sealed in writes._window:
        sealed.group = scenarios.renumbered(sealed.group, writes.session, writes._next_sequence)
        writes._next_sequence += sealed.group.count
        sealed.first_sent_ms = 1 << 62  # a new session is not old
    writes._next = 0


@plant(
    "fresh-ids-after-restart", by=found(scenarios.ELECTIONS, "acknowledged writes", "reply", "no failure", "counters")
)
def a_process_goes_on_in_the_session_of_the_last(patch: pytest.MonkeyPatch) -> None:
    """A process that starts again uses the session of the one before it, from number 1."""
    patch.setattr(Node, "_new_session", lambda node: node.replica.node.encode().rjust(16))


@plant("reply-after-apply", by=found(scenarios.QUIET, "acknowledged writes", "reply", "order of replies"))
def answers_leave_before_the_entry_is_applied(patch: pytest.MonkeyPatch) -> None:
    """A client is told OK when its write has been sent."""
    transmitted = WriteSession.transmitted

    def hasty(writes: WriteSession, sealed: PendingBatch, now_ms: int) -> None:
        transmitted(writes, sealed, now_ms)
        replies: list[Reply] = [OK] * sealed.group.count
        sealed.answer(replies, 0)

    patch.setattr(WriteSession, "transmitted", hasty)


@plant("definite-refusal", by=found(scenarios.HURRIED, "definite refusal", "counters"))
def no_is_said_of_what_may_have_happened(patch: pytest.MonkeyPatch) -> None:
    """A write that left this node is answered CLUSTERDOWN when its time is over."""
    expire = WriteSession.expire

    def certain(writes: WriteSession, now_ms: int, unsent: Any) -> None:
        for sealed in writes._window:
            if sealed.deadline_ms is not None and sealed.deadline_ms <= now_ms:
                sealed.answer_all(unsent)
        expire(writes, now_ms, unsent)

    patch.setattr(WriteSession, "expire", certain)


@plant("client-failure", by=Storms(("no failure",), scenarios.QUIET, scenarios.broken_clients))
def clients_are_answered_while_an_entry_is_applied(patch: pytest.MonkeyPatch) -> None:
    """Replies are handed over in the middle of applying, so a client's error reaches the one who applies."""
    applied = Router.applied

    def hasty(router: Router, index: Index, groups: Any, now_ms: int, pushed: Sequence[bytes] = ()) -> None:
        applied(router, index, groups, now_ms, pushed)
        for connection in router._dirty:
            replies, _ = connection.deliverable()
            router._reply(connection.id, replies, connection.protocol, False)

    patch.setattr(Router, "applied", hasty)


@plant("batching-delay", by=Storms(("outcome",), scenarios.MANY_WRITERS, judge=nothing_refused))
def what_is_held_back_is_never_flushed(patch: pytest.MonkeyPatch) -> None:
    """Writes that wait for others to join them wait for ever."""
    patch.setattr(WriteSender, "_lingering", lambda dispatch: dispatch._writes.has_concurrent_writers)


# Reads.


@plant("stale-leader-read", by=found(scenarios.PAUSES, "linearizable reads"))
def reads_need_no_round(patch: pytest.MonkeyPatch) -> None:
    """A leader that was paused or cut off believes that it still leads."""
    patch.setattr(
        Leader,
        "read_index",
        lambda leader, context, lease: leader._raft.answer_read(context, leader._raft.log.committed),
    )


@plant("read-after-first-commit", by=found(scenarios.HANDOVERS, "linearizable reads"))
def reads_before_the_first_commit_of_a_term(patch: pytest.MonkeyPatch) -> None:
    """A new leader reads at the commit index that it happens to know."""
    patch.setattr(Leader, "_committed_own_term", property(lambda leader: True))


@plant("read-waits-for-apply", by=found(scenarios.SLOW_DISKS, "linearizable reads"))
def reads_do_not_wait_for_their_index(patch: pytest.MonkeyPatch) -> None:
    """A confirmed read is executed whatever has been applied; entries that are applied in later turns are missing."""
    read_index_confirmed = ReadScheduler.read_index_confirmed
    patch.setattr(
        ReadScheduler,
        "read_index_confirmed",
        lambda reads, number, index, clock_ms=None: read_index_confirmed(reads, number, 0, clock_ms),
    )


@plant("stale-leader-read", by=found(scenarios.SPLITS, "linearizable reads"))
def a_read_point_needs_no_round(patch: pytest.MonkeyPatch) -> None:
    """A leader that was paused or cut off tells other nodes at once what it believes to be committed."""

    def asked_by(reads: ReadScheduler, node: str, want: ReadIndexRequest) -> None:
        reads._send(node, ReadIndexResponse(want.id, reads._replica.applied_index, 0))

    patch.setattr(ReadScheduler, "asked_by", asked_by)


@plant("stale-leader-read", by=Storms(("linearizable reads",), scenarios.LEASES, scenarios.lease_reads))
def a_lease_never_ends(patch: pytest.MonkeyPatch) -> None:
    """Once confirmed, a lease holds for as long as the node believes that it leads."""
    patch.setattr(Rounds, "has_lease", lambda reads, tick: reads._lease_until >= 0)


# Applying, and the state.


@plant(
    "atomic-applied-index",
    by=found(scenarios.CRASHES, "final state", "equal states", "linearizable reads", "healthy replicas", "counters"),
)
def the_position_is_written_apart(patch: pytest.MonkeyPatch) -> None:
    """The applied index is written after the data, in a batch of its own."""
    write = ModelStore.write

    def split(store: ModelStore, writes: Writes, clear: Ranges = ()) -> None:
        write(store, {name: row for name, row in writes.items() if name != STATE_ROW}, clear)
        write(store, {name: row for name, row in writes.items() if name == STATE_ROW})

    patch.setattr(ModelStore, "write", split)


@plant("deterministic-apply", by=found(scenarios.QUIET, "equal states", "final state", "log's clock"))
def a_state_depends_on_its_node(patch: pytest.MonkeyPatch) -> None:
    """One node's clock is ahead when it applies."""
    apply = ObservedMachine.apply_in_slices

    def local(machine: ObservedMachine, index: int, term: int, payload: bytes) -> ApplySlices:
        if machine._node.name == "n2":
            machine._position = replace(machine._position, clock_ms=machine._position.clock_ms + 1)
        return apply(machine, index, term, payload)

    patch.setattr(ObservedMachine, "apply_in_slices", local)


@plant("entry-version", by=found(scenarios.QUIET, "equal states", "healthy replicas"))
def one_node_follows_newer_rules(patch: pytest.MonkeyPatch) -> None:
    """During a rolling upgrade the new program follows its new rules before the log says so."""
    apply, increment = ObservedMachine.apply_in_slices, IncrementBy.apply
    upgraded = False

    def applies(machine: ObservedMachine, index: int, term: int, payload: bytes) -> ApplySlices:
        nonlocal upgraded
        turns = apply(machine, index, term, payload)
        while True:
            upgraded = machine._node.name == "n3"
            try:
                turn = next(turns)
            except StopIteration as end:
                return cast("Applied", end.value)
            yield turn

    def new_rules(command: IncrementBy, changes: Changes) -> Reply:
        reply = increment(command, changes)
        if upgraded:
            changes.put_row(b"!upgraded", b"")
        return reply

    patch.setattr(ObservedMachine, "apply_in_slices", applies)
    patch.setattr(IncrementBy, "apply", new_rules)


@plant("failing-command", by=found(scenarios.FAILING, "no failure"))
def a_command_that_fails_stops_the_machine(patch: pytest.MonkeyPatch) -> None:
    """An error of a command leaves the machine as if it were one of the machine underneath."""

    def apply(writes: Any, changes: Changes, *rest: Any) -> Generator[Any, None, list[Reply]]:
        yield from ()
        return [write.apply(changes) for write in writes]

    patch.setattr(machine_module, "_apply_commands", apply)


def half_way(patch: pytest.MonkeyPatch) -> None:
    """A command that is going to fail has changed something before."""
    increment = IncrementBy.apply

    def apply(command: IncrementBy, changes: Changes) -> Reply:
        before = changes.value(command.key)
        if before is not None and not before.data.isdigit():
            changes.put_string(command.key, b"half")
            fail("value is not an integer or out of range")
        return increment(command, changes)

    patch.setattr(IncrementBy, "apply", apply)


@plant("atomic-command", by=Storms(("final state", "linearizable reads"), scenarios.FAILING, half_way))
def half_of_a_failed_command_stays(patch: pytest.MonkeyPatch) -> None:
    """What a command did before it failed is not taken back."""
    patch.setattr(Changes, "rollback", lambda changes: None)


@plant("state-within-log", by=found(scenarios.CRASHES, "apply durable", "invariant", "no failure"))
def entries_are_applied_when_they_are_handed_out(patch: pytest.MonkeyPatch) -> None:
    """The state machine runs ahead of the durable log."""
    execute = replica.Replica._execute

    def eager(self: Any, ready: Ready, now_ms: int) -> None:
        for entry in ready.entries:
            if entry.index == self.machine.applied_index + 1:
                apply_entry(self.machine, entry, self.events)
        execute(self, ready, now_ms)

    patch.setattr(replica.Replica, "_execute", eager)


@plant("stale-expiry-row", by=found(scenarios.QUIET, "final state", "linearizable reads", "reply"))
def an_index_row_deletes_whatever_has_its_key(patch: pytest.MonkeyPatch) -> None:
    """A row of the expiry index that no longer matches the value of its key deletes it all the same."""

    def delete_due(changes: Changes, rows: Rows, since_ms: int, limit: int = 256) -> None:
        for name, _ in rows.scan(EXPIRIES, expiry_key(changes.clock_ms, b""), limit=limit):
            changes.put_row(value_key(decode_expiry_key(name)[1]), None)
            changes.put_row(name, None)

    patch.setattr(machine_module, "delete_due", delete_due)


@plant(
    "session-age", by=Checks((partial(test_sessions.test_a_jump_of_the_clock_makes_no_session_old, scenarios.YEAR_MS),))
)
def sessions_age_by_the_logs_clock(patch: pytest.MonkeyPatch) -> None:
    """When the log's clock jumps by more than the age of a session, what is sent again opens the session again."""
    patch.setattr(Sessions, "clock_after", lambda sessions, clock_ms, passed_ms: clock_ms + passed_ms)


# Lists.


@plant("pop-once", by=found(scenarios.LISTS, "acknowledged writes", "linearizable reads", "reply"))
def a_pop_takes_nothing(patch: pytest.MonkeyPatch) -> None:
    """On every replica alike, a pop answers the element at the end of a list of several, which stays."""

    def keep(changes: Changes, elements: Collection, count: int, *, left: bool) -> list[bytes]:
        if elements.count > 1:
            return [element(changes, elements, 0 if left else elements.count - 1)]
        return pop(changes, elements, count, left=left)

    patch.setattr(lists, "pop", keep)


@plant("blocking-pop-once", by=Checks((client_sessions.test_a_pop_that_finds_nothing_leaves_its_number_free,)))
def what_a_pop_took_is_not_kept(patch: pytest.MonkeyPatch) -> None:
    """The number of a blocking pop is free also when it was given an element."""
    patch.setattr(Once, "leaves_free", lambda once, reply: once.waits)


@plant(
    "blocking-pop-once",
    by=Checks((partial(waiting.test_the_end_of_a_numbered_pop_uses_its_number_up, "time", NO_ARRAY),)),
)
def waiting_ends_without_a_trace(patch: pytest.MonkeyPatch) -> None:
    """A client is told of no element, and an attempt that is under way at another node takes one for him."""
    patch.setattr(Waiter, "may_end", True)


# Collections.


@plant("one-score-per-member", by=found(scenarios.SORTED_SETS, "linearizable reads"))
def members_are_in_their_old_places_too(patch: pytest.MonkeyPatch) -> None:
    """On every replica alike, a member of a sorted set that gets another score, or is removed, also stays where the old one had put it."""
    patch.setattr(zset, "drop_order_row", lambda changes, found, member, score: None)


# The log's clock.


@plant("monotonic-log-clock", by=Checks((test_state_machine.test_the_clock_follows_the_largest_stamp,)))
def the_machine_follows_a_stamp_that_goes_back(patch: pytest.MonkeyPatch) -> None:
    """The log's clock goes back when a new leader's stamp is older, and what has expired is there again."""
    decode = KvMachine._decode

    def follow(machine: Any, index: int, payload: bytes) -> Batch:
        batch = decode(machine, index, payload)
        machine._position = replace(machine._position, clock_ms=min(machine._position.clock_ms, batch.stamp_ms))
        return batch

    patch.setattr(KvMachine, "_decode", follow)


# Snapshots, compaction, and a full disk.


@plant(
    "snapshot-position",
    by=found(
        scenarios.SNAPSHOTS,
        "final state",
        "equal states",
        "linearizable reads",
        "healthy replicas",
        "acknowledged writes",
    ),
)
def a_position_without_the_data(patch: pytest.MonkeyPatch) -> None:
    """A snapshot lacks something of what its position says."""
    checkpoint = ModelStore.checkpoint

    def hollow(store: ModelStore, directory: PurePath) -> None:
        kept = dict(store._rows)
        for key in [key for key in kept if VALUES <= key < VALUES_END][:1]:
            del store._rows[key]
        checkpoint(store, directory)
        store._rows.update(kept)

    patch.setattr(ModelStore, "checkpoint", hollow)


@plant(
    "checkpoint-index",
    by=found(
        scenarios.SNAPSHOTS,
        "final state",
        "equal states",
        "linearizable reads",
        "healthy replicas",
        "acknowledged writes",
    ),
)
def a_checkpoint_says_an_older_index(patch: pytest.MonkeyPatch) -> None:
    """A checkpoint holds the rows of one index and the position of the one before it."""
    write, checkpoint = ModelStore.write, ModelStore.checkpoint
    before: dict[int, bytes | None] = {}

    def remember(store: ModelStore, writes: Writes, clear: Ranges = ()) -> None:
        before[id(store)] = store._rows.get(STATE_ROW)
        write(store, writes, clear)

    def stale(store: ModelStore, directory: PurePath) -> None:
        older, now = before.get(id(store)), store._rows.get(STATE_ROW)
        if older is not None:
            store._rows[STATE_ROW] = older
        checkpoint(store, directory)
        if now is not None:
            store._rows[STATE_ROW] = now

    patch.setattr(ModelStore, "write", remember)
    patch.setattr(ModelStore, "checkpoint", stale)


@plant(
    "crash-before-trim",
    "state-within-log",
    by=found(
        scenarios.CRASHES_IN_OPERATIONS,
        *("no failure", "invariant", "apply durable", "state machine safety"),
    ),
)
def log_and_state_are_not_reconciled(patch: pytest.MonkeyPatch) -> None:
    """A state that is newer than the log is taken for one that fits it."""
    lost, fits = startup.Agreement.STATE_LOST, startup.Agreement.REPLAY
    patch.setattr(
        startup, "reconcile", lambda begin, last, applied, *terms, quarantined: lost if applied < begin else fits
    )


@plant("damaged-state", by=found(scenarios.SNAPSHOTS, "no failure", "invariant", "apply durable", "liveness"))
def a_lost_state_is_not_asked_for(patch: pytest.MonkeyPatch) -> None:
    """A node whose state is older than its log goes on as if it were whole."""
    reconcile = startup.reconcile

    def hopeful(*arguments: Any, quarantined: bool) -> startup.Agreement:
        agreement = reconcile(*arguments, quarantined=quarantined)
        return startup.Agreement.REPLAY if agreement is startup.Agreement.STATE_LOST else agreement

    patch.setattr(startup, "reconcile", hopeful)


@plant("flush-before-compaction", by=found(scenarios.COMPACTION, "state kept"))
def the_log_is_cut_before_the_state_is_flushed(patch: pytest.MonkeyPatch) -> None:
    """The log forgets what the state holds only in memory."""
    patch.setattr(ModelStore, "flush", lambda store: None)


@plant(
    "snapshot-waits-for-reopen",
    by=Storms(
        ("no failure", "invariant", "equal states", "state machine safety"),
        scenarios.REOPENING,
        scenarios.slow_reopening,
    ),
)
def a_snapshot_is_installed_while_the_store_opens_again(patch: pytest.MonkeyPatch) -> None:
    """A snapshot does not wait until the log has been replayed into a store that had no space."""
    install = replica.Replica._install

    def hasty(self: Any, ready: Ready, meta: SnapshotMeta) -> None:
        reopening, self._reopening = self._reopening, False
        install(self, ready, meta)
        self._reopening = reopening

    patch.setattr(replica.Replica, "_install", hasty)


@plant("full-disk", by=found(scenarios.FULL, "liveness"))
def space_that_comes_back_is_not_noticed(patch: pytest.MonkeyPatch) -> None:
    """A node whose disk was full stays as it is when there is space again."""
    patch.setattr(replica.Replica, "_reopen", lambda self: None)


# Divergence.


@plant("quarantine-minority", by=Storms(("fencing",), scenarios.DIVERGENCE))
def the_leader_is_right(patch: pytest.MonkeyPatch) -> None:
    """Whoever differs from the leader is rebuilt."""

    def believe(reports: Mapping[str, Sequence[Pair]], members: Sequence[str]) -> Verdict | None:
        verdict_ = verdict(reports, members)
        leader = list(reports)[-1]  # its own report comes last
        own = dict(reports[leader])
        wrong = [
            node for node, pairs in reports.items() if any(own.get(index, digest) != digest for index, digest in pairs)
        ]
        return None if verdict_ is None else Verdict(verdict_.index, tuple(sorted(wrong)))

    patch.setattr(consistency_check, "verdict", believe)


@plant("quarantine-minority", by=Storms(("fencing", "liveness"), scenarios.DIVERGENCE))
def those_who_report_are_a_majority(patch: pytest.MonkeyPatch) -> None:
    """The largest group among those that report is believed, however few they are."""
    patch.setattr(consistency_check, "verdict", lambda reports, members: verdict(reports, sorted(reports)[:1]))


@plant("quarantine-minority", by=Storms(("liveness",), scenarios.DIVERGENCE))
def nobody_compares(patch: pytest.MonkeyPatch) -> None:
    """Digests are told, and no leader looks at them."""
    patch.setattr(replica.Replica, "_judge", lambda self: None)


@plant("quarantine-minority", by=Storms(("fenced",), scenarios.DIVERGENCE))
def a_wrong_state_is_served(patch: pytest.MonkeyPatch) -> None:
    """A node answers from its state until another one arrives, though it knows that it is wrong."""

    def serves(self: Any) -> bool:
        return not (self.raft.snapshot is not None or self._installing is not None or self._closed)

    patch.setattr(replica.Replica, "ready_to_serve", property(serves))


@plant("quarantine-recovery", by=Storms(("liveness",), scenarios.DIVERGENCE))
def a_fenced_node_does_not_ask(patch: pytest.MonkeyPatch) -> None:
    """A node whose state is wrong waits for another one and asks nobody."""
    patch.setattr(Raft, "ask_for_snapshot", lambda raft, leader: None)


@plant("quarantine-from-leader", by=Storms(("fencing",), scenarios.ELECTIONS, scenarios.false_fences))
def anybodys_fence_is_believed(patch: pytest.MonkeyPatch) -> None:
    """A node rebuilds its state because somebody says so who does not lead."""
    receive = replica.Replica.receive

    def believe(self: Any, sender: str, value: object) -> None:
        if isinstance(value, Quarantine):
            self._fence(value.reason)
        else:
            receive(self, sender, value)

    patch.setattr(replica.Replica, "receive", believe)


@plant("collection-count", by=Storms(("reply", "linearizable reads", "final state")))
def removed_elements_stay(patch: pytest.MonkeyPatch) -> None:
    """HDEL and SREM count what they remove, and leave it there."""

    def remove(changes: Changes, collection: Collection, names: Sequence[bytes]) -> int:
        return sum(changes.row(row) is not None for row in map(collection.hashed, names))

    patch.setattr(hashes, "remove_named", remove)
    patch.setattr(sets, "remove_named", remove)


@plant("field-expiry", by=found(scenarios.ELEMENTS, "reply", "linearizable reads", "final state"))
def a_field_that_is_stored_again_still_expires(patch: pytest.MonkeyPatch) -> None:
    """HSET gives a field a new value, which goes away when the old one was due."""
    patch.setattr(hashes, "persist_fields", lambda changes, collection, fields: None)
