"""One node of the model checker: a production `Raft`, a minimal durable log, and the writes pending for it.

The node handles a Ready in the same order as the replica. A write becomes durable only through a PERSIST event. A crash
keeps only the durable log: pending writes are lost, and applying restarts at the first entry. Committed entries are
applied at once.

`step` is a pure function from a node's value and an event to the next value, the messages sent, and news for the
history. It checks the invariants of a single node; those between nodes are in `invariants`.
"""

import enum
from contextlib import suppress

from msgspec import Struct
from msgspec.structs import replace

from raftkv.errors import Busy, RaftkvError
from raftkv.raft.changes import Change
from raftkv.raft.membership import decode_configuration
from raftkv.raft.messages import Message, Vote, VoteResponse
from raftkv.raft.node import Raft
from raftkv.raft.ready import Ready, Role
from raftkv.raft.types import (
    Configuration,
    Entry,
    EntryId,
    EntryKind,
    HardState,
    Incarnation,
    Index,
    Member,
    NodeId,
    SnapshotMeta,
    Stored,
    Term,
    TermConfirmation,
)
from raftkv.sim.modelcheck.freeze import CONFIG, EARLIEST, ELECTION_TICKS, HEARTBEAT_TICKS, Frozen, freeze, thaw
from raftkv.sim.trace import Violation

MAX_READIES = 64
"""A core that produces more Readies than this for one event is assumed to loop forever."""


class Event(enum.IntEnum):
    """The events of a node other than the arrival of a message. Those after CHANGE occur only in a prefix."""

    PERSIST = 0
    """The oldest pending write becomes durable, and the core is notified."""
    CRASH = 1
    """The node restarts from its durable state."""
    TIMEOUT = 2
    """The election timeout expires."""
    HEARTBEAT = 3
    """A leader sends heartbeats."""
    PROPOSE = 4
    """A leader receives a proposal."""
    CHANGE = 5
    """A leader is asked to demote all other nodes, or to promote them again."""
    RESIGN = 6
    """A leader is asked to demote itself and all but one of the other nodes."""
    COPY = 7
    """The disk is copied."""
    RESTORE = 8
    """The node restarts from that copy, and knows that it may be old."""
    WIPE = 9
    """The node restarts with an empty disk, as a new incarnation."""
    DISCONNECT = 10
    """The node learns that its connections broke. The transport reports that before a restarted peer connects."""


class Disk(Struct, frozen=True):
    """The durable state of a node."""

    hard_state: HardState = HardState()
    entries: tuple[Entry, ...] = ()
    commit: Index = 0
    copy: Disk | None = None
    lost: tuple[Entry, ...] = ()
    """The entries before a RESTORE or WIPE, which a leader was right to count."""

    def with_write(self, write: Write) -> Disk:
        """Return the disk after `write`."""
        kept = self.entries[: write.entries[0].index - 1] if write.entries else self.entries
        hard_state = write.hard_state or self.hard_state
        return replace(self, hard_state=hard_state, entries=kept + write.entries, commit=max(self.commit, write.commit))


class Write(Struct, frozen=True):
    """A Ready that is not yet durable. `messages` includes those of later Readies that have nothing to write."""

    number: int
    hard_state: HardState | None
    entries: tuple[Entry, ...]
    commit: Index
    messages: tuple[Message, ...]


class NodeState(Struct, frozen=True):
    """The value of one node: its core, its disk, and its pending writes."""

    core: Frozen
    disk: Disk
    pending: tuple[Write, ...] = ()


class Facts(Struct, frozen=True):
    """The part of a node's state that the invariants read."""

    role: Role
    term: Term
    log: tuple[Entry, ...]
    durable: tuple[Entry, ...]
    committed: Index
    lost: tuple[Entry, ...] = ()
    confirmation: TermConfirmation | None = None


class Elected(Struct, frozen=True):
    """The node has become leader of `term`, with this log."""

    term: Term
    log: tuple[Entry, ...]


class Committed(Struct, frozen=True):
    """In `term`, the node has learned that these entries are committed."""

    term: Term
    entries: tuple[Entry, ...]


News = Elected | Committed


class Step(Struct, frozen=True):
    """The result of one event."""

    state: NodeState
    sent: tuple[Message, ...]
    news: tuple[News, ...]
    facts: Facts


def first_state(node: NodeId, configuration: Configuration) -> NodeState:
    """Return the value of a new node."""
    incarnation = next(member.incarnation for member in configuration.members if member.id == node)
    return NodeState(freeze(_restarted(node, incarnation, configuration, Disk())), Disk())


def _restarted(node: NodeId, incarnation: Incarnation, configuration: Configuration, disk: Disk) -> Raft:
    entries = disk.entries
    runs = [
        entry.id
        for before, entry in zip((None, *entries), entries, strict=False)
        if before is None or before.term != entry.term
    ]
    stored = Stored(
        node,
        incarnation,
        disk.hard_state,
        SnapshotMeta(0, 0, configuration),
        tuple(runs),
        entries,
        entries[-1].id if entries else EntryId(0, 0),
        configurations=tuple(
            (entry.index, decode_configuration(entry.payload))
            for entry in entries
            if entry.kind is EntryKind.CONFIGURATION
        ),
        committed=min(disk.commit, len(entries)),
    )
    return Raft(CONFIG, stored, EARLIEST)


def _change(raft: Raft) -> Change:
    """Make the leader the only voter, or all nodes voters again. The two configurations have disjoint quorums."""
    others = tuple(Member(node) for node in raft.view.nodes if node != raft.node)
    return Change(standbys=others) if len(raft.configuration.voters) > 1 else Change(voters=others)


class CoreNode:
    """A live node. `step` builds one from a value for each event; tests also keep one across events."""

    def __init__(self, raft: Raft, disk: Disk, pending: tuple[Write, ...]) -> None:
        self.raft = raft
        self.disk = disk
        self.pending = list(pending)
        self.sent: list[Message] = []
        self.news: list[News] = []

    def happen(self, event: Event | Message) -> None:
        """Handle `event` and all of its immediate consequences.

        Raises:
            Violation: The node broke an invariant.
        """
        before, disk = self.raft, self.disk
        term, role, committed, log = before.term, before.role, before.committed, entries_of(before)
        try:
            self._begin(event)
            self._work()
            self.raft.check_invariants()
        except RaftkvError as error:
            raise Violation("no error", f"{self.raft.node}: {type(error).__name__}: {error}") from error
        raft = self.raft
        if raft is before:
            self._check_progress(term, role, committed, log)
        if event not in (Event.RESTORE, Event.WIPE):
            self._check_disk(disk)
        if raft.role is Role.LEADER and (role is not Role.LEADER or raft.term != term):
            self.news.append(Elected(raft.term, entries_of(raft)))
        known = committed if raft is before else 0
        if raft.committed > known:
            self.news.append(Committed(raft.term, entries_of(raft)[known : raft.committed]))

    def _begin(self, event: Event | Message) -> None:
        raft = self.raft
        match event:
            case Event.PERSIST:
                self._persist()
            case Event.CRASH:
                self._restart(self.disk, raft.incarnation, restored=raft.old_copy is not None)
            case Event.DISCONNECT:
                for peer in sorted({*raft.view.nodes} - {raft.node}):
                    raft.peer_lost(peer)
            case Event.COPY:
                self.disk = replace(self.disk, copy=self.disk)
            case Event.RESTORE:
                copy = self.disk.copy or Disk()
                self._restart(replace(copy, lost=self.disk.entries), raft.incarnation, restored=True)
            case Event.WIPE:
                self._restart(Disk(lost=self.disk.entries), raft.incarnation + 1, restored=False)
            case Event.TIMEOUT:
                before = raft._role
                for _ in range(2 * ELECTION_TICKS):
                    raft.tick()
                    if raft._role is not before:
                        break
            case Event.HEARTBEAT:
                for _ in range(HEARTBEAT_TICKS):
                    raft.tick()
            case Event.PROPOSE:
                with suppress(Busy):  # A leader that has lost its vote is transferring leadership.
                    raft.propose(b"entry")
            case Event.RESIGN:
                successor = min(raft.view.voting - {raft.node})
                raft.propose_change(Change(standbys=tuple(map(Member, sorted(raft.view.voting - {successor})))))
            case Event.CHANGE:
                with suppress(Busy):  # A change is already in progress, so the event has no effect.
                    raft.propose_change(_change(raft))
            case _:
                raft.step(event)

    def _restart(self, disk: Disk, incarnation: Incarnation, *, restored: bool) -> None:
        self.raft = _restarted(self.raft.node, incarnation, self.raft.membership.at(0), disk)
        self.disk, self.pending = disk, []
        if restored:
            self.raft.mark_old_copy()

    def _persist(self) -> None:
        write = self.pending.pop(0)
        self.disk = self.disk.with_write(write)
        self.raft.persisted(write.number)
        self._send(write.messages)

    def _work(self) -> None:
        for _ in range(MAX_READIES):
            if not self.raft.has_ready():
                return
            self.raft.notify_commit()  # The replica also does this eventually.
            ready = self.raft.ready()
            self._send(ready.messages)
            if ready.must_persist:
                self.pending.append(
                    Write(ready.number, ready.hard_state, ready.entries, ready.commit, ready.messages_after_persist)
                )
            elif self.pending:
                self._wait_with(self.pending.pop(), ready)
            else:
                self.raft.persisted(ready.number)
                self._send(ready.messages_after_persist)
            if ready.committed:
                self._apply(ready.committed)
        raise Violation("no error", f"{self.raft.node} never stops producing Readies")

    def _wait_with(self, write: Write, ready: Ready) -> None:
        """Merge a Ready that has nothing to write into the pending write before it.

        Duplicates are dropped, and messages to other nodes are sorted: the network duplicates and reorders them anyway.
        """
        messages = {*write.messages, *ready.messages_after_persist}
        own = [message for message in (*write.messages, *ready.messages_after_persist) if message.to == self.raft.node]
        others = sorted(messages.difference(own), key=repr)
        self.pending.append(
            Write(ready.number, write.hard_state, write.entries, write.commit, (*dict.fromkeys(own), *others))
        )

    def _apply(self, entries: tuple[Entry, ...]) -> None:
        for entry in entries:
            if self.disk.entries[entry.index - 1 : entry.index] != (entry,):
                raise Violation("marks", f"{self.raft.node} applies {entry.id}, which its disk does not hold")
        self.raft.applied(entries[-1].index)

    def _send(self, messages: tuple[Message, ...]) -> None:
        for message in messages:
            self._check_vote(message)
            if message.to == self.raft.node:
                self.raft.step(message)
            else:
                self.sent.append(message)

    # Invariants of a single node

    def _check_vote(self, message: Message) -> None:
        """Check that a vote is durable before it is sent (paper, figure 2)."""
        if isinstance(message, Vote):
            candidate = message.sender
        elif isinstance(message, VoteResponse) and message.granted:
            candidate = message.to
        else:
            return
        durable = self.disk.hard_state
        if durable != HardState(message.term, candidate) and durable.term <= message.term:
            raise Violation(
                "one vote a term",
                f"{self.raft.node} votes for {candidate} in term {message.term}; durable is {durable}",
            )

    def _check_progress(self, term: Term, role: Role, committed: Index, log: tuple[Entry, ...]) -> None:
        raft = self.raft
        if raft.term < term:
            raise Violation("term grows", f"{raft.node} went from term {term} back to {raft.term}")
        if raft.committed < committed:
            raise Violation("commit grows", f"{raft.node} went from commit {committed} back to {raft.committed}")
        if (
            role is Role.LEADER
            and raft.role is Role.LEADER
            and raft.term == term
            and entries_of(raft)[: len(log)] != log
        ):
            raise Violation("leader append-only", f"{raft.node} leads term {term} and changed its log")

    def _check_disk(self, before: Disk) -> None:
        old, new = before.hard_state, self.disk.hard_state
        if new.term < old.term or (new.term == old.term and old.vote is not None and new.vote != old.vote):
            raise Violation("one vote a term", f"{self.raft.node} has {old} on disk and replaces it by {new}")
        persisted = self.raft.persisted_index
        if self.disk.entries[:persisted] != entries_of(self.raft)[:persisted] or len(self.disk.entries) < persisted:
            raise Violation(
                "marks", f"{self.raft.node} takes entries up to {persisted} for durable, and its disk holds others"
            )


def entries_of(raft: Raft) -> tuple[Entry, ...]:
    """Return the whole log of a core that has never compacted."""
    return tuple(raft.log._window)


def step(state: NodeState, event: Event | Message, prompt: bool = False) -> Step:
    """Apply `event` to a node. With `prompt`, its writes become durable at once.

    Raises:
        Violation: The node broke an invariant.
    """
    node = CoreNode(thaw(state.core), state.disk, state.pending)
    node.happen(event)
    while prompt and node.pending:
        node.happen(Event.PERSIST)
    return Step(value_of(node), tuple(node.sent), tuple(node.news), facts_of(node))


def facts_of(node: CoreNode) -> Facts:
    """Return the `Facts` of `node`."""
    raft, disk = node.raft, node.disk
    return Facts(raft.role, raft.term, entries_of(raft), disk.entries, raft.committed, disk.lost, raft.confirm_term())


def value_of(node: CoreNode) -> NodeState:
    """Return the value of `node`.

    Writes are renumbered backwards from the newest, so that the number of earlier Readies does not distinguish nodes.
    """
    raft, newest = node.raft, len(node.pending)
    pending = [
        Write(number - newest, write.hard_state, write.entries, write.commit, write.messages)
        for number, write in enumerate(node.pending, 1)
    ]
    if len(raft.log._writes) != newest:
        raise Violation(
            "no error",
            f"{raft.node} believes that {len(raft.log._writes)} writes are under way, and there are {newest}",
        )
    for number, under_way in enumerate(raft.log._writes, 1):
        under_way.number = number - newest
    raft._number = 0
    return NodeState(freeze(raft), node.disk, tuple(pending))


def covers(one: NodeState, other: NodeState) -> bool:
    """Return whether `one` equals `other`, except for extra messages to other nodes in its pending writes.

    The network may lose such messages, but a node's messages to itself always arrive, so those must be equal.
    """
    if one.core != other.core or one.disk != other.disk or len(one.pending) != len(other.pending):
        return False
    return all(
        (more.hard_state, more.entries, more.commit) == (less.hard_state, less.entries, less.commit)
        and _to_itself(more) == _to_itself(less)
        and set(more.messages) >= set(less.messages)
        for more, less in zip(one.pending, other.pending, strict=True)
    )


def _to_itself(write: Write) -> list[Message]:
    return [message for message in write.messages if message.to == message.sender]
