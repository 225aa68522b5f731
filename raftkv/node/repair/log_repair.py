"""Repairs a corrupt log with entries from peers, before the node takes part in Raft (Alagappan et al., FAST '18).

A node with corrupt live entries does not start its Raft core. It may have acknowledged entries that it cannot read, so
it must not vote, acknowledge or serve. Instead it asks every other member for the entries by index and term. Each
member answers from its durable log, whatever its role; one that is itself being repaired sends what it has intact. It
does not matter whether the entries are committed, because an index and a term identify an entry forever.

The repair ends in one of three ways:

- *Restored.* All entries arrive, and the log is rewritten bit for bit. The node opens it and starts normally.
- *Compacted.* No member supplies the entries (all have answered, or `FETCH_TIMEOUT_MS` has passed), but a voter has
  compacted them and reports its applied position. Everything up to there is committed and held by that voter, so no
  leader is needed. The node compacts its log to that position, as if it had received a snapshot (Raft paper, section 7)
  and then lost its state. It keeps every later entry that could still be committed, so it may vote, and the next leader
  sends it the state.
- *Truncated.* No member supplies the entries, including a leader that has a usable state and a term no older than the
  node's. That leader holds every committed entry that this node may have acknowledged, so the missing ones were never
  committed or are in its state. The node truncates its log before the corruption and marks the tail uncertain, so it
  counts toward no quorum until the leader has caught it up. A node that was removed in the meantime does not know the
  leader. After `SECONDHAND_TIMEOUT_MS`, it relies on a member that follows the leader and has the entries in its state.

Otherwise the node waits and reports which members it has asked, for as long as no reachable member has the entries
intact. It never guesses an entry or drops one on its own authority.

This module does no I/O: the methods of `RepairableLog` run in the background, and messages leave through `send`.
"""

import enum
from collections.abc import Callable, Mapping, Sequence
from itertools import islice
from typing import Protocol, TypeVar

from raftkv.codec.peer_messages import EntriesRequest, EntriesResponse, Omission
from raftkv.errors import DiskFull
from raftkv.node.repair.startup import retry_with_space
from raftkv.raft.membership import View
from raftkv.raft.types import Entry, EntryId, Incarnation, Index, NodeId, SnapshotMeta, Term
from raftkv.storage.repair_rules import RECOVERY_ADVICE
from raftkv.storage.wal.corrupt_log import CorruptEntry
from raftkv.support.events import event_logger

MAX_REQUEST_ENTRIES = 256
"""The maximum number of entries in one request."""

MAX_RESPONSE_BYTES = 1 << 20
"""The maximum payload bytes in one response, except that a single larger entry is still sent."""

ASK_AGAIN_MS = 1_000
"""The delay before a member that has sent all that it has is asked again."""

LOST_MS = 500
"""After this long without a response, the member's earlier responses are discarded and it is sent a probe.

A probe is a request for no entries. Responses arrive in order, so if the probe's comes first, the request was lost and
is repeated. A large response on a slow link thus causes no retry. The first request is often lost, because a member can
receive it before its own connection to the requester is up.
"""

FETCH_TIMEOUT_MS = 5_000
"""How long no entry must arrive before the node compacts or truncates, if some members have not answered."""

SECONDHAND_TIMEOUT_MS = 15_000
"""The same timeout for truncating on the word of a follower, when no known member is the leader."""

REPORT_MS = 30_000

_Result = TypeVar("_Result")
Background = Callable[[Callable[[], _Result], Callable[[_Result | BaseException], None]], None]


class ReadableLog(Protocol):
    """A durable log that can serve entries to peers: an open `Wal`, or a `CorruptLog`."""

    @property
    def begin(self) -> SnapshotMeta: ...
    @property
    def last_index(self) -> Index: ...
    def term_at(self, index: Index) -> Term | None: ...
    def read(self, first: Index, last: Index, max_bytes: int) -> Sequence[Entry]: ...


class RepairableLog(ReadableLog, Protocol):
    """The interface of `CorruptLog` that a repair uses."""

    @property
    def needed(self) -> tuple[CorruptEntry, ...]: ...
    @property
    def term(self) -> Term: ...
    def accepts(self, corrupt: CorruptEntry, entry: Entry) -> bool: ...
    def repair(self, entries: Mapping[CorruptEntry, Entry]) -> list[CorruptEntry]: ...
    def compact_to(self, meta: SnapshotMeta) -> None: ...
    def reset_to(self, meta: SnapshotMeta) -> None: ...
    def truncate_at_corruption(self) -> None: ...
    def discard_damaged_state(self) -> bool: ...


class Ending(enum.Enum):
    """How a repair ended. The values are logged."""

    RESTORED = "all entries were restored from peers"
    COMPACTED = "the corrupt entries were compacted away, and another voter's state holds them"
    TRUNCATED = "the log was truncated before the corruption, and the leader has the rest"


def answer(
    log: ReadableLog,
    request: EntriesRequest,
    *,
    leads: bool,
    term: Term,
    follows: bool = False,
    applied: SnapshotMeta | None = None,
) -> EntriesResponse:
    """Build the response to `request` from the durable `log`.

    Args:
        leads, follows: whether this node is the leader in `term`, or follows one.
        applied: the position of this node's state, if it is a voter and its state is usable.

    Raises:
        Corrupt: an entry of an open log is corrupt. This node must stop and repair its own log.
        StorageError: the disk failed.
    """
    entries: list[Entry] = []
    lack = Omission.NONE
    room = MAX_RESPONSE_BYTES
    anchored = request.anchor.term > 0 and log.term_at(request.anchor.index) == request.anchor.term
    for wanted in request.entries:
        index, own = wanted.index, log.term_at(wanted.index)
        if index <= log.begin.index:
            lack = max(lack, Omission.COMPACTED)
        elif own is None:
            lack = max(lack, Omission.CORRUPT if index <= log.last_index else Omission.NOT_HELD)
        elif own != wanted.term if wanted.term else not (anchored and index <= request.anchor.index):
            lack = max(lack, Omission.NOT_HELD)
        else:
            found = log.read(index, index, 1)
            if not found:
                lack = max(lack, Omission.COMPACTED if index <= log.begin.index else Omission.CORRUPT)
                continue
            room -= len(found[0].payload)
            if entries and room < 0:
                break
            entries.append(found[0])
    if lack is Omission.COMPACTED and follows:
        lack = Omission.COMPACTED_BY_FOLLOWER
    return EntriesResponse(
        request.id,
        tuple(entries),
        lack,
        leads,
        term,
        applied if lack in (Omission.COMPACTED, Omission.COMPACTED_BY_FOLLOWER) else None,
    )


def skip_to_applied(log: RepairableLog, applied: SnapshotMeta) -> None:
    """Make `log` begin after the committed position `applied` (Raft paper, figure 13, steps 6 and 7).

    If the log contains that entry, the later ones are kept, because the node may have acknowledged them. Otherwise they
    conflict with a committed entry and can never be committed.
    """
    if log.term_at(applied.index) == applied.term:
        log.compact_to(applied)
    else:
        log.reset_to(applied)


class _Member:
    """The state of the exchange with one other member."""

    def __init__(self) -> None:
        self.connected = False
        self.asked: list[CorruptEntry] = []
        """The entries of the outstanding request."""
        self.id = 0
        self.probe_id: int | None = None
        """The id of the probes sent after that request, if any."""
        self.lacks: set[CorruptEntry] = set()
        """The entries that the member did not supply in the current round of requests."""
        self.wait_ms = 0
        """The time until the next round, after the member was asked for every missing entry in vain."""
        self.silent_ms = 0
        """The time since the last request or probe."""
        self.response: EntriesResponse | None = None
        self.applied: SnapshotMeta | None = None
        """The position of the member's state, if it has reported one and is still responsive."""

    @property
    def status(self) -> str:
        if not self.connected:
            return "is not connected"
        if self.response is None:
            return "has not answered"
        lacks = {
            Omission.NONE: "sent the requested entries",
            Omission.NOT_HELD: "does not hold them",
            Omission.COMPACTED: "has compacted them into its state",
            Omission.CORRUPT: "has corrupt copies too",
            Omission.COMPACTED_BY_FOLLOWER: "has compacted them into its state and follows a leader",
        }
        return lacks[self.response.lack] + (", and leads" if self.response.leads else "")


class Repair:
    """The repair phase of one node.

    Args:
        node: the node's id.
        log: its corrupt log.
        members: the other members according to that log. Must not be empty.
        background: runs blocking functions, one at a time.
        send: sends a message to a member. Returns False if it definitely was not sent.
        ended: called with the outcome. The caller then reopens the log.
        incarnation: the node's incarnation.
    """

    def __init__(
        self,
        node: NodeId,
        log: RepairableLog,
        members: Sequence[NodeId],
        background: Background,  # type: ignore[type-arg]
        send: Callable[[NodeId, object], bool],
        ended: Callable[[Ending], None],
        incarnation: Incarnation = 0,
    ) -> None:
        self._node = node
        self._incarnation = incarnation
        self._log = log
        self._known = frozenset(members)
        self._members = {member: _Member() for member in sorted(members)}
        self._background = background
        self._send = send
        self._ended = ended
        self._missing = list(log.needed)
        self._found: dict[CorruptEntry, Entry] = {}
        self._busy = False
        self._finished = False
        self._last_request_id = 0
        self._quiet_ms = 0
        self._disk_full_wait_ms = 0
        """The time until compaction or truncation is retried after it found the disk full."""
        self._report_ms = 0
        self._events = event_logger().bind(node=node)
        first = self._missing[0]
        self._events.error(
            "log_corrupt", entries=len(self._missing), file=first.file, offset=first.offset, first=_name(first)
        )

    @property
    def missing(self) -> int:
        """The number of entries that have not arrived yet."""
        return len(self._missing)

    def describe(self) -> str:
        """Describe what is missing, what each member answered, and what an operator can do."""
        if not self._missing:
            return "the log is being rewritten"
        first = self._missing[0]
        statuses = ", ".join(f"{name} {member.status}" for name, member in self._members.items())
        return (
            f"corrupt log entries: {len(self._missing)}; requesting them from the other members; the first is entry "
            f"{_name(first)}, in {first.file} near offset {first.offset}: {statuses}. Start the members that are "
            f"down. {RECOVERY_ADVICE}"
        )

    # Events.

    def tick(self, elapsed_ms: int) -> None:
        """Advance the timers, send due requests, and compact or truncate the log if fetching has failed."""
        if self._finished:
            return
        self._quiet_ms += elapsed_ms
        self._disk_full_wait_ms = max(0, self._disk_full_wait_ms - elapsed_ms)
        self._report_ms += elapsed_ms
        for member in self._members.values():
            member.silent_ms += elapsed_ms
            if member.wait_ms:
                member.wait_ms = max(0, member.wait_ms - elapsed_ms)
                if not member.wait_ms:
                    member.lacks.clear()
        self._ask_all()
        if self._report_ms >= REPORT_MS:
            self._report_ms = 0
            self._events.warning("log_repair_waits", reason=self.describe())
        if not self._missing or self._busy or self._disk_full_wait_ms or not self._has_waited_enough():
            return
        if (applied := self._applied_elsewhere()) is not None:
            self._compact(applied)
        elif any(map(self._allows_truncation, self._members.values())):
            self._truncate()

    def connected(self, peer: NodeId) -> None:
        """Start asking `peer`. It need not be in the log's configuration, which may be out of date."""
        self._members[peer] = member = _Member()
        member.connected = True
        self._ask_all()

    def disconnected(self, peer: NodeId) -> None:
        """Forget what `peer` has answered, because its connection broke."""
        if peer in self._known:
            self._members[peer] = _Member()
        else:
            self._members.pop(peer, None)

    def received(self, sender: NodeId, value: object) -> None:
        """Handle a repair message. All others are meant for the Raft core, which is not running, and are dropped."""
        if self._finished:
            return
        if isinstance(value, EntriesRequest):
            self._answer(sender, value)
        elif isinstance(value, EntriesResponse):
            self._on_response(sender, value)

    # Requesting and serving entries.

    def _ask_all(self) -> None:
        for peer, member in self._members.items():
            if not member.connected or not self._missing:
                continue
            if not member.asked and not member.wait_ms:
                self._ask(peer, member)
            elif member.asked and member.silent_ms >= LOST_MS:
                member.response = member.applied = None
                member.lacks.clear()
                self._probe(peer, member)

    def _probe(self, peer: NodeId, member: _Member) -> None:
        if member.probe_id is None:
            self._last_request_id += 1
            member.probe_id = self._last_request_id
        if self._send(peer, EntriesRequest(member.probe_id, member.asked[0].anchor, ())):
            member.silent_ms = 0

    def _ask(self, peer: NodeId, member: _Member) -> None:
        """Request the next missing entries that the member may have, all from one WAL batch."""
        batch = list(islice((corrupt for corrupt in self._missing if corrupt not in member.lacks), MAX_REQUEST_ENTRIES))
        if not batch:
            member.wait_ms = ASK_AGAIN_MS
            return
        first = batch[0]
        asked = [corrupt for corrupt in batch if (corrupt.file, corrupt.anchor) == (first.file, first.anchor)]
        self._last_request_id += 1
        member.id = self._last_request_id
        self._put(peer, member, asked)

    def _put(self, peer: NodeId, member: _Member, asked: list[CorruptEntry]) -> None:
        """Send a request. A repeated request keeps its id, so that a late response to the original still counts."""
        names = tuple([EntryId(corrupt.index, corrupt.term or 0) for corrupt in asked])
        if self._send(peer, EntriesRequest(member.id, asked[0].anchor, names)):
            member.asked, member.silent_ms, member.probe_id = asked, 0, None

    def _on_response(self, sender: NodeId, found: EntriesResponse) -> None:
        member = self._members.get(sender)
        if member is None or not member.asked:
            return
        if found.id == member.probe_id:
            self._put(sender, member, member.asked)
        if found.id != member.id:
            return
        asked, member.asked = member.asked, []
        member.response = found
        member.applied = found.applied or member.applied
        given: set[CorruptEntry] = set()
        taken: set[CorruptEntry] = set()
        missing = set(self._missing)
        for corrupt in asked:
            for entry in found.entries:
                if entry.index == corrupt.index and self._log.accepts(corrupt, entry):
                    given.add(corrupt)
                    if corrupt in missing:
                        self._found[corrupt] = entry
                        taken.add(corrupt)
        if taken:
            self._quiet_ms = 0
            self._missing = [corrupt for corrupt in self._missing if corrupt not in taken]
        if not given:
            member.lacks.update(asked)
        self._rewrite_batches()
        self._ask_all()

    def _answer(self, sender: NodeId, request: EntriesRequest) -> None:
        def answered(result: EntriesResponse | BaseException) -> None:
            if isinstance(result, BaseException):
                raise result
            self._send(sender, result)

        self._background(lambda: answer(self._log, request, leads=False, term=self._log.term), answered)

    # Changing the log and finishing.

    def _rewrite_batches(self) -> None:
        """Rewrite every batch whose missing entries have all arrived."""
        waiting = {(corrupt.file, corrupt.anchor) for corrupt in self._missing}
        ready = {
            corrupt: entry for corrupt, entry in self._found.items() if (corrupt.file, corrupt.anchor) not in waiting
        }
        if self._busy or not ready:
            return
        self._busy = True

        def rewritten(rejected: list[CorruptEntry] | BaseException) -> None:
            self._busy = False
            if isinstance(rejected, BaseException):
                raise rejected
            for corrupt in ready:
                self._found.pop(corrupt, None)
            if rejected:
                self._events.error(
                    "log_repair_failed",
                    entries=len(rejected),
                    reason="the received entries do not match the original checksum",
                )
                self._missing = sorted({*self._missing, *rejected}, key=lambda corrupt: (corrupt.file, corrupt.offset))
                for member in self._members.values():
                    member.lacks.clear()
                    member.wait_ms = ASK_AGAIN_MS
            self._events.info("log_entries_restored", entries=len(ready) - len(rejected), missing=len(self._missing))
            if not self._log.needed:
                self._end(Ending.RESTORED)
            else:
                self._rewrite_batches()

        self._background(lambda: self._log.repair(ready), rewritten)

    def _has_waited_enough(self) -> bool:
        """Return whether to stop waiting for the missing entries, which would be cheaper than a snapshot."""
        members = self._members.values()
        all_asked = all(member.connected and member.response is not None and member.wait_ms for member in members)
        return all_asked or self._quiet_ms >= FETCH_TIMEOUT_MS

    def _applied_elsewhere(self) -> SnapshotMeta | None:
        """Return a connected voter's applied position that covers the first missing entry and is safe to use."""
        for member in self._members.values():
            applied = member.applied
            if applied is None or applied.index < max(self._missing[0].index, self._log.begin.index + 1):
                continue
            if applied.index <= self._log.last_index and self._log.term_at(applied.index) is None:
                continue  # it is unknown whether the later entries continue the committed log
            view = View(applied.configuration)
            # A removed node must keep the configuration that names it, or it would consider itself not yet joined.
            if view.member(self._node) is not None and view.knows(self._node, self._incarnation):
                return applied
        return None

    def _compact(self, applied: SnapshotMeta) -> None:
        def compacted() -> None:
            if not self._log.needed:
                self._end(Ending.COMPACTED)
                return
            self._found.clear()
            self._missing = list(self._log.needed)
            self._quiet_ms = 0

        self._events.warning("corrupt_log_compacted", begin=applied.index, reason=self.describe())
        self._shorten(lambda: skip_to_applied(self._log, applied), compacted)

    def _allows_truncation(self, member: _Member) -> bool:
        """Return whether the member's last response allows truncating the log at the first missing entry.

        The member must lack that entry and be the leader in a term no older than this node's, so that it holds every
        committed entry that this node may have acknowledged. After a longer wait, a follower of such a leader suffices.
        """
        response = member.response
        if response is None or not member.connected or response.term < self._log.term:
            return False
        if not response.leads and (
            response.lack is not Omission.COMPACTED_BY_FOLLOWER or self._quiet_ms < SECONDHAND_TIMEOUT_MS
        ):
            return False
        return not response.entries and self._missing[0] in member.lacks

    def _truncate(self) -> None:
        self._events.warning("log_truncated", reason=self.describe())
        self._shorten(self._log.truncate_at_corruption, lambda: self._end(Ending.TRUNCATED))

    def _shorten(self, change: Callable[[], None], then: Callable[[], None]) -> None:
        """Run `change` in the background, then call `then`. On a full disk, `tick` retries later."""
        self._busy = True

        def changed(result: object) -> None:
            self._busy = False
            if isinstance(result, DiskFull):
                self._disk_full_wait_ms = FETCH_TIMEOUT_MS
                self._events.warning("log_repair_waits", reason=str(result))
                return
            if isinstance(result, BaseException):
                raise result
            then()

        self._background(lambda: retry_with_space(self._log.discard_damaged_state, change, self._events), changed)

    def _end(self, ending: Ending) -> None:
        self._finished = True
        self._events.info("log_repaired", how=ending.value)
        self._ended(ending)


def _name(corrupt: CorruptEntry) -> str:
    return f"{corrupt.index} (term {'unknown' if corrupt.term is None else corrupt.term})"
