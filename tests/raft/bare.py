"""Helpers for testing one `Raft` without a runtime: a test feeds it events and inspects the exact Readies.

The node is n1 of n1, n2 and n3, with incarnations 101, 102 and 103. Nothing happens automatically. `take` returns one
Ready and leaves it in flight; `settle` acts as the runtime until no work is left, and returns the messages to other
nodes.
"""

from collections.abc import Sequence
from typing import Any

from raftkv.raft.config import Config
from raftkv.raft.messages import AppendResponse, Message, PreVoteResponse, VoteResponse
from raftkv.raft.node import Raft
from raftkv.raft.ready import Ready, Role
from raftkv.raft.types import (
    Configuration,
    Entry,
    EntryId,
    EntryKind,
    HardState,
    Index,
    NodeId,
    SnapshotMeta,
    Stored,
    Term,
)
from tests.raft.network import TEST_CONFIG, FixedRandom, formed

ELECTION = TEST_CONFIG.election_ticks
HEARTBEAT = TEST_CONFIG.heartbeat_ticks
THREE = formed("n1", "n2", "n3")
INCARNATIONS = {"n1": 101, "n2": 102, "n3": 103, "n4": 104, "n5": 105}


def batch(index: Index, term: Term, payload: bytes | None = None) -> Entry:
    """Return a BATCH entry."""
    return Entry(index, term, EntryKind.BATCH, b"%d" % index if payload is None else payload)


def noop(index: Index, term: Term) -> Entry:
    """Return a NOOP entry."""
    return Entry(index, term, EntryKind.NOOP, b"")


def runs_of(entries: Sequence[Entry]) -> tuple[EntryId, ...]:
    """Return the first entry of each run of equal terms."""
    return tuple(entry.id for at, entry in enumerate(entries) if at == 0 or entries[at - 1].term != entry.term)


def stored(
    *terms: Term,
    begin: SnapshotMeta | None = None,
    term: Term | None = None,
    vote: NodeId | None = None,
    committed: Index | None = None,
    applied: Index | None = None,
    configuration: Configuration = THREE,
    incarnation: int = 101,
    tail: int | None = None,
    suspect: Index | None = None,
    quarantined: str | None = None,
) -> Stored:
    """Return n1's stored state: entries of `terms` after `begin`, of which the newest `tail` (default: all) are in
    memory."""
    start = SnapshotMeta(0, 0, configuration) if begin is None else begin
    entries = [batch(start.index + rank, of) for rank, of in enumerate(terms, start=1)]
    last = entries[-1].id if entries else EntryId(start.index, start.term)
    return Stored(
        node="n1",
        incarnation=incarnation,
        hard_state=HardState(last.term if term is None else term, vote),
        snapshot=start,
        term_runs=runs_of(entries),
        tail=tuple(entries if tail is None else entries[len(entries) - tail :]),
        last=last,
        committed=start.index if committed is None else committed,
        applied=start.index if applied is None else applied,
        suspect=suspect,
        quarantined=quarantined,
    )


def bare(*terms: Term, config: Config = TEST_CONFIG, **facts: Any) -> Raft:
    """Return a follower that has just started; see `stored`."""
    return Raft(config, stored(*terms, **facts), FixedRandom(0.5))


def role_of(raft: Raft) -> Role:
    """Return the node's role. A function, because a type checker assumes that `raft.role` does not change between
    reads."""
    return raft.role


def take(raft: Raft) -> Ready:
    """Return the next Ready and leave it in flight."""
    assert raft.has_ready()
    raft.notify_commit()
    ready = raft.ready()
    raft.check_invariants()
    return ready


def settle(raft: Raft) -> list[Message]:
    """Persist, apply and loop back self-addressed messages until the core is idle. Return the messages to others."""
    sent: list[Message] = []
    while raft.has_ready():
        raft.notify_commit()
        ready = raft.ready()
        raft.persisted(ready.number)
        for message in (*ready.messages, *ready.messages_after_persist):
            if message.to == raft.node:
                raft.step(message)
            else:
                sent.append(message)
        if ready.committed:
            raft.applied(ready.committed[-1].index)
        raft.check_invariants()
    return sent


def hears(raft: Raft, *messages: Message) -> list[Message]:
    """Step `messages` one at a time, and return the messages sent in response."""
    sent: list[Message] = []
    for message in messages:
        raft.step(message)
        sent += settle(raft)
    return sent


def ticks(raft: Raft, count: int) -> list[Message]:
    """Tick `count` times, and return the messages sent."""
    sent: list[Message] = []
    for _ in range(count):
        raft.tick()
        sent += settle(raft)
    return sent


def campaigns(raft: Raft) -> Raft:
    """Tick until the node has sent its PreVotes."""
    for _ in range(2 * raft.config.election_ticks):
        if role_of(raft) is not Role.FOLLOWER:
            break
        ticks(raft, 1)
    assert role_of(raft) is Role.PRE_CANDIDATE
    return raft


def wins(raft: Raft, *, acknowledge: bool = True) -> list[Message]:
    """Elect the node with the votes of n2, and return the messages that it sent as leader.

    Its first entry is durable on its own disk and, with `acknowledge`, on n2 and n3.
    """
    campaigns(raft)
    term = raft.term + 1
    hears(raft, PreVoteResponse("n2", "n1", raft.term, 102, term, True, raft.pre_vote_round))
    sent = hears(raft, VoteResponse("n2", "n1", term, 102, True))
    assert raft.role is Role.LEADER
    if acknowledge:
        sent += hears(
            raft, *(AppendResponse(peer, "n1", term, INCARNATIONS[peer], raft.last_index) for peer in ("n2", "n3"))
        )
        assert raft.committed == raft.last_index
    return sent


def leading(*terms: Term, config: Config = TEST_CONFIG, acknowledge: bool = True, **facts: Any) -> Raft:
    """Return a leader of the term after those in its log, discarding the messages that it has sent."""
    raft = bare(*terms, config=config, **facts)
    wins(raft, acknowledge=acknowledge)
    return raft


def leading_four() -> Raft:
    """Return the leader of term 2 among four voters, which all have its log."""
    raft = campaigns(bare(1, configuration=formed("n1", "n2", "n3", "n4")))
    peers = [(peer, INCARNATIONS[peer]) for peer in ("n2", "n3", "n4")]
    hears(raft, *(PreVoteResponse(peer, "n1", 1, own, 2, True, raft.pre_vote_round) for peer, own in peers))
    hears(raft, *(VoteResponse(peer, "n1", 2, own, True) for peer, own in peers))
    hears(raft, *(AppendResponse(peer, "n1", 2, own, raft.last_index) for peer, own in peers))
    assert (raft.role, raft.committed) == (Role.LEADER, raft.last_index)
    return raft
