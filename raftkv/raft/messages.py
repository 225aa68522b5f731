"""The messages that Raft nodes exchange.

Every message carries its sender, its receiver and the sender's current term. It also carries the sender's incarnation,
because a wiped node that returns under its old name has forgotten its votes and acknowledgements. An acknowledgement
covers only what the message that it answers verified. The tags and the field order are part of the peer protocol.
"""

from msgspec import Struct

from raftkv.raft.types import Entry, Incarnation, Index, NodeId, SnapshotMeta, Term


class MessageBase(Struct, frozen=True, array_like=True, gc=False):
    """The fields that all messages share."""

    sender: NodeId
    to: NodeId
    term: Term
    incarnation: Incarnation


class PreVote(MessageBase, frozen=True, array_like=True, gc=False, tag=1):
    """Asks whether the receiver would vote for the sender in `campaign_term` (thesis, section 9.6).

    It changes no state at the receiver. `round` counts the PreVote rounds of the sender's process, starting at 1.
    """

    campaign_term: Term
    last_index: Index
    last_term: Term
    round: int = 0


class LogReport(Struct, frozen=True, array_like=True, gc=False):
    """The last position of a node's log, and the voters according to that log."""

    last_term: Term
    last_index: Index
    voters: tuple[NodeId, ...]


class PreVoteResponse(MessageBase, frozen=True, array_like=True, gc=False, tag=2):
    """The reply to the `PreVote` with this `round` and `campaign_term`.

    `term` is the voter's own term. `log` is set only in the reply to a poll; see `raft.old_copy`.
    """

    campaign_term: Term
    granted: bool
    round: int = 0
    log: LogReport | None = None


class Vote(MessageBase, frozen=True, array_like=True, gc=False, tag=3):
    """Requests a vote in `term` (RequestVote; paper, section 5.2).

    `transfer` is set if the old leader asked for this election, in which case leader stickiness does not apply.
    """

    last_index: Index
    last_term: Term
    transfer: bool = False


class VoteResponse(MessageBase, frozen=True, array_like=True, gc=False, tag=4):
    """The reply to a `Vote` of the same term."""

    granted: bool


class Append(MessageBase, frozen=True, array_like=True, gc=False, tag=5):
    """Replicates `entries`, which follow the entry (`prev_index`, `prev_term`) (AppendEntries; paper, section 5.3).

    An append without entries is a probe.
    """

    prev_index: Index
    prev_term: Term
    entries: tuple[Entry, ...]
    commit: Index


class AppendResponse(MessageBase, frozen=True, array_like=True, gc=False, tag=6):
    """Acknowledges that the sender's durable log equals the leader's up to and including `match`.

    `match` is the last index that the append verified. `counts` is false while the sender's log tail is uncertain or
    its directory may be an old copy: it may have forgotten earlier acknowledgements, so this one must not count towards
    a quorum.
    """

    match: Index
    counts: bool = True


class AppendRejected(MessageBase, frozen=True, array_like=True, gc=False, tag=7):
    """Rejects an append because the sender lacks the entry at `rejected_index`, which precedes the new entries.

    `hint_index` and `hint_term` identify the sender's newest entry that may still match: the largest index up to
    `rejected_index` whose term is not above the leader's term at `rejected_index`. `last_index` is the end of the
    sender's log. For `counts`, see `AppendResponse`.
    """

    rejected_index: Index
    hint_index: Index
    hint_term: Term
    last_index: Index
    counts: bool = True


class Heartbeat(MessageBase, frozen=True, array_like=True, gc=False, tag=8):
    """Asserts leadership and carries the commit index, capped at what the receiver has acknowledged.

    `round` numbers the leader's heartbeat rounds in this term. Replies from a quorum prove that it was the leader when
    the round started (thesis, section 6.4). Round 0 only announces the commit index and gets no reply.
    With a commit index of 0 as well, it announces a pause (`raft.pause`).
    """

    commit: Index
    round: int


class HeartbeatResponse(MessageBase, frozen=True, array_like=True, gc=False, tag=9):
    """The reply to the heartbeat of `round`. For `counts`, see `AppendResponse`."""

    round: int
    counts: bool = True


class InstallSnapshot(MessageBase, frozen=True, array_like=True, gc=False, tag=10):
    """Installs a snapshot on a follower that needs entries the leader has compacted, or that asked for one.

    The core decides only *that* a snapshot is needed. The leader's runtime transfers the files and replaces `snapshot`
    with the metadata of what it actually sent. The message is delivered once the receiver has verified the files.
    """

    snapshot: SnapshotMeta


class SnapshotRequest(MessageBase, frozen=True, array_like=True, gc=False, tag=11):
    """Sent by a follower without a usable state machine to request a snapshot, whatever its log holds."""

    reason: str


class TimeoutNow(MessageBase, frozen=True, array_like=True, gc=False, tag=12):
    """Tells the target of a leadership transfer to campaign now, without PreVote (thesis, section 3.10)."""


Message = (
    PreVote
    | PreVoteResponse
    | Vote
    | VoteResponse
    | Append
    | AppendResponse
    | AppendRejected
    | Heartbeat
    | HeartbeatResponse
    | InstallSnapshot
    | SnapshotRequest
    | TimeoutNow
)
