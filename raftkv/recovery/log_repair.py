"""Getting rotten entries of the log again from other nodes, before a node takes part in anything (after Alagappan et al., FAST'18).

A node whose log has rotted where it counts does not start its core: it may have promised what it cannot read, so it neither votes nor
acknowledges nor serves. It asks every other member for the entries, by index and term. Every member answers from its durable log,
whatever its role, also one that is in repair itself: it gives what is intact of its own. Whether the entries are committed does not
matter; an entry is named by index and term for ever.

How it ends:

- All entries have arrived, and the log is what it was, bit for bit. The node opens it and starts as always.
- Nobody gives them, or not for `PATIENCE_MS`, but a voter has compacted them and reports the position that its state has applied. No leader
  is needed for that: all up to there is committed, and held by that voter. The node compacts its own log to that position, as if it had
  received a snapshot (paper, section 7) and then lost its state. It keeps every later entry that can be committed, so it may vote, and it
  gets the state from the next leader.
- The leader of a term that is not older than the node's own, if it has a state, cannot give them, nor can anybody else, or not for
  `PATIENCE_MS`. That leader holds everything that was committed and that this node may have acknowledged, so what it does not give was
  never committed, or is in its state. The node ends its log before the rot, as suspect: it does not count until that leader has brought
  it up to date. Who was removed meanwhile does not know that leader: after a longer while it believes a member that follows it, and whose
  state has the entries.
- None of these. As long as an entry is intact nowhere, or only where nobody can be reached, the node waits, and says whom it has asked.
  It never guesses and never drops.

Nothing here touches a disk or a socket: the log is behind `RepairableLog`, whose methods run in the background; frames leave through `send`.
"""

from __future__ import annotations

import enum
from collections.abc import Callable, Mapping, Sequence
from itertools import islice
from typing import Protocol, TypeVar

import structlog

from raftkv.codec.peer_messages import EntriesRequest, EntriesResponse, Omission
from raftkv.errors import DiskFull
from raftkv.raft.membership import View
from raftkv.raft.types import Entry, EntryId, Incarnation, Index, NodeId, SnapshotMeta, Term
from raftkv.recovery.startup import retry_with_space
from raftkv.storage.wal.corrupt_log import CorruptEntry
from raftkv.storage.wal.recovery_rules import RECOVERY_ADVICE

WANTED_AT_ONCE = 256
"""How many entries one question names."""

ANSWER_BYTES = 1 << 20
"""Payload bytes of entries in an answer, which has at least one entry if it can."""

ASK_AGAIN_MS = 1_000
"""A member that has given all it has is asked again after so long."""

LOST_MS = 500
"""After this long without an answer, what the member said before is no longer believed, and it gets a probe: a request for no entries.
Answers keep their order, so if the probe's comes first, the request was lost and is repeated; a large answer on a slow link is not. The
first request is often lost: a member can be asked as soon as it is reached, and answers only when it reaches the asker."""

PATIENCE_MS = 5_000
"""For so long nothing must have arrived before a node gives up entries that the leader does not give, when not all members answer."""

LONG_PATIENCE_MS = 15_000
"""The same, when no member leads, but one follows a leader and has the entries in its state."""

REPORT_MS = 30_000

_Result = TypeVar("_Result")
Background = Callable[[Callable[[], _Result], Callable[[_Result | BaseException], None]], None]


class ReadableLog(Protocol):
    """A durable log that others may ask for entries: one that is open, or one in repair."""

    @property
    def begin(self) -> SnapshotMeta: ...
    @property
    def last_index(self) -> Index: ...
    def term_at(self, index: Index) -> Term | None: ...
    def read(self, first: Index, last: Index, max_bytes: int) -> Sequence[Entry]: ...


class RepairableLog(ReadableLog, Protocol):
    """`raftkv.storage.wal.corrupt_log.CorruptLog`."""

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
    """How a repair has ended."""

    RESTORED = "all entries were had again"
    COMPACTED = "the corrupt entries were compacted away, and another voter's state holds them"
    TRUNCATED = "the log ends before the rot, and the leader has what is missing"


def answer(
    log: ReadableLog,
    want: EntriesRequest,
    *,
    leads: bool,
    term: Term,
    follows: bool = False,
    applied: SnapshotMeta | None = None,
) -> EntriesResponse:
    """What a node whose durable log is `log`, and which `leads` or `follows` a leader in `term`, answers to `want`. `applied` is the
    position of its state, if it is a voter and that state is usable.

    Raises:
        Corrupt: the log is open, and an entry of it has rotted: the node must stop, and repair it.
        StorageError: the disk failed.
    """
    entries: list[Entry] = []
    lack = Omission.NONE
    room = ANSWER_BYTES
    anchored = want.anchor.term > 0 and log.term_at(want.anchor.index) == want.anchor.term
    for wanted in want.entries:
        index, own = wanted.index, log.term_at(wanted.index)
        if index <= log.begin.index:
            lack = max(lack, Omission.COMPACTED)
        elif own is None:
            lack = max(lack, Omission.CORRUPT if index <= log.last_index else Omission.NOT_HELD)
        elif own != wanted.term if wanted.term else not (anchored and index <= want.anchor.index):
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
        want.id,
        tuple(entries),
        lack,
        leads,
        term,
        applied if lack in (Omission.COMPACTED, Omission.COMPACTED_BY_FOLLOWER) else None,
    )


def skip_to_applied(log: RepairableLog, applied: SnapshotMeta) -> None:
    """Let `log` begin after the committed position `applied`. If it holds that entry it keeps the later ones, which it may have
    acknowledged; if not, they contradict a committed entry and can never be committed (paper, figure 13, steps 6 and 7)."""
    if log.term_at(applied.index) == applied.term:
        log.compact_to(applied)
    else:
        log.reset_to(applied)


class _Member:
    """Another member: what it was asked, and what it said."""

    def __init__(self) -> None:
        self.connected = False
        self.asked: list[CorruptEntry] = []
        """What the question under way names."""
        self.id = 0
        self.probe_id: int | None = None
        """The id of the probes that follow that question, if any were sent."""
        self.lacks: set[CorruptEntry] = set()
        """What it was asked for and did not give, since it was asked for everything last."""
        self.wait_ms = 0
        """How long it is not asked, because it has been asked for everything and gave nothing."""
        self.silent_ms = 0
        """How long ago it was asked."""
        self.said: EntriesResponse | None = None
        self.applied: SnapshotMeta | None = None
        """The position of its state, if it has reported one and still answers."""

    @property
    def opinion(self) -> str:
        if not self.connected:
            return "is not connected"
        if self.said is None:
            return "has not answered"
        lacks = {
            Omission.NONE: "gave what it was asked for",
            Omission.NOT_HELD: "does not hold them",
            Omission.COMPACTED: "has forgotten them, its state holds them",
            Omission.CORRUPT: "has them rotten, too",
            Omission.COMPACTED_BY_FOLLOWER: "has forgotten them, its state holds them, and follows a leader",
        }
        return lacks[self.said.lack] + (", and leads" if self.said.leads else "")


class Repair:
    """One node's repair phase.

    Args:
        node: its name.
        log: its rotten log.
        members: the other members as far as its log tells, never none.
        background: runs blocking work, one at a time.
        send: sends a frame to a member; False when it surely was not sent.
        ended: told how it has ended. The log is then to be opened.
        incarnation: the node's own.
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
        self._over = False
        self._questions = 0
        self._quiet_ms = 0
        self._hold_ms = 0
        """How long nothing is given up, because there was no space for it."""
        self._report_ms = 0
        self._events: structlog.typing.FilteringBoundLogger = structlog.get_logger("raftkv").bind(node=node)
        first = self._missing[0]
        self._events.error(
            "log_rotten", entries=len(self._missing), file=first.file, offset=first.offset, first=_name(first)
        )

    @property
    def missing(self) -> int:
        """How many entries have not been had yet."""
        return len(self._missing)

    def describe(self) -> str:
        """What is missing, who was asked, what each said, and what an operator can do."""
        if not self._missing:
            return "the log is being written again"
        first = self._missing[0]
        opinions = ", ".join(f"{name} {member.opinion}" for name, member in self._members.items())
        return (
            f"rotten entries of the log: {len(self._missing)}; the other members are asked for them; the first is "
            f"entry {_name(first)}, in {first.file} near offset {first.offset}: {opinions}. Start the members that are down. {RECOVERY_ADVICE}"
        )

    # What happens.

    def tick(self, elapsed_ms: int) -> None:
        """Time has passed: ask, ask again, and give up what the leader does not give."""
        if self._over:
            return
        self._quiet_ms += elapsed_ms
        self._hold_ms = max(0, self._hold_ms - elapsed_ms)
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
        if not self._missing or self._busy or self._hold_ms or not self._has_waited_enough():
            return
        if (applied := self._applied_elsewhere()) is not None:
            self._compact(applied)
        elif any(map(self._relieves, self._members.values())):
            self._give_up()

    def connected(self, peer: NodeId) -> None:
        """`peer` can be asked. Its log may not tell of it: the members may be others than when this node ran last."""
        self._members[peer] = member = _Member()
        member.connected = True
        self._ask_all()

    def disconnected(self, peer: NodeId) -> None:
        """`peer` is gone."""
        if peer in self._known:
            self._members[peer] = _Member()
        else:
            self._members.pop(peer, None)

    def received(self, sender: NodeId, value: object) -> None:
        """A peer sent `value`. All that is not about rotten entries is for the core, which does not run."""
        if self._over:
            return
        if isinstance(value, EntriesRequest):
            self._answer(sender, value)
        elif isinstance(value, EntriesResponse):
            self._take(sender, value)

    # Asking.

    def _ask_all(self) -> None:
        for peer, member in self._members.items():
            if not member.connected or not self._missing:
                continue
            if not member.asked and not member.wait_ms:
                self._ask(peer, member)
            elif member.asked and member.silent_ms >= LOST_MS:
                member.said = member.applied = None
                member.lacks.clear()
                self._probe(peer, member)

    def _probe(self, peer: NodeId, member: _Member) -> None:
        if member.probe_id is None:
            self._questions += 1
            member.probe_id = self._questions
        if self._send(peer, EntriesRequest(member.probe_id, member.asked[0].anchor, ())):
            member.silent_ms = 0

    def _ask(self, peer: NodeId, member: _Member) -> None:
        """Ask for the next entries that are missing and that it may have, all of one group."""
        batch = list(islice((corrupt for corrupt in self._missing if corrupt not in member.lacks), WANTED_AT_ONCE))
        if not batch:
            member.wait_ms = ASK_AGAIN_MS
            return
        first = batch[0]
        asked = [corrupt for corrupt in batch if (corrupt.file, corrupt.anchor) == (first.file, first.anchor)]
        self._questions += 1
        member.id = self._questions
        self._put(peer, member, asked)

    def _put(self, peer: NodeId, member: _Member, asked: list[CorruptEntry]) -> None:
        """Put a question. When it is put again it has the same number, so that a late answer to the first is one."""
        names = tuple([EntryId(corrupt.index, corrupt.term or 0) for corrupt in asked])
        if self._send(peer, EntriesRequest(member.id, asked[0].anchor, names)):
            member.asked, member.silent_ms, member.probe_id = asked, 0, None

    def _take(self, sender: NodeId, found: EntriesResponse) -> None:
        member = self._members.get(sender)
        if member is None or not member.asked:
            return
        if found.id == member.probe_id:
            self._put(sender, member, member.asked)
        if found.id != member.id:
            return
        asked, member.asked = member.asked, []
        member.said = found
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
        self._mend()
        self._ask_all()

    def _answer(self, sender: NodeId, want: EntriesRequest) -> None:
        def answered(result: EntriesResponse | BaseException) -> None:
            if isinstance(result, BaseException):
                raise result
            self._send(sender, result)

        self._background(lambda: answer(self._log, want, leads=False, term=self._log.term), answered)

    # Ending.

    def _mend(self) -> None:
        """Write what has arrived, when all of a group has."""
        waiting = {(corrupt.file, corrupt.anchor) for corrupt in self._missing}
        ready = {
            corrupt: entry for corrupt, entry in self._found.items() if (corrupt.file, corrupt.anchor) not in waiting
        }
        if self._busy or not ready:
            return
        self._busy = True

        def mended(useless: list[CorruptEntry] | BaseException) -> None:
            self._busy = False
            if isinstance(useless, BaseException):
                raise useless
            for corrupt in ready:
                self._found.pop(corrupt, None)
            if useless:
                self._events.error(
                    "log_repair_failed", entries=len(useless), reason="what arrived is not what was written"
                )
                self._missing = sorted({*self._missing, *useless}, key=lambda corrupt: (corrupt.file, corrupt.offset))
                for member in self._members.values():
                    member.lacks.clear()
                    member.wait_ms = ASK_AGAIN_MS
            self._events.info("log_mended", entries=len(ready) - len(useless), missing=len(self._missing))
            if not self._log.needed:
                self._end(Ending.RESTORED)
            else:
                self._mend()

        self._background(lambda: self._log.repair(ready), mended)

    def _has_waited_enough(self) -> bool:
        """Whether to stop hoping that a member gives the missing entries, which would be cheaper than a snapshot."""
        members = self._members.values()
        all_asked = all(member.connected and member.said is not None and member.wait_ms for member in members)
        return all_asked or self._quiet_ms >= PATIENCE_MS

    def _applied_elsewhere(self) -> SnapshotMeta | None:
        """A position that a connected voter has applied, at or after the first missing entry, to which the log can be compacted."""
        for member in self._members.values():
            applied = member.applied
            if applied is None or applied.index < max(self._missing[0].index, self._log.begin.index + 1):
                continue
            if applied.index <= self._log.last_index and self._log.term_at(applied.index) is None:
                continue  # whether the later entries continue the committed log cannot be decided
            view = View(applied.configuration)
            # A removed node must keep the configuration that names it, or it would take itself for one that is yet to join.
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

    def _relieves(self, member: _Member) -> bool:
        """Whether it leads, in a term that makes it hold all that this node may have acknowledged and that was committed, and does
        not give what is missing first, where the log would end. Or it tells of such a leader, which nobody here knows."""
        said = member.said
        if said is None or not member.connected or said.term < self._log.term:
            return False
        if not said.leads and (said.lack is not Omission.COMPACTED_BY_FOLLOWER or self._quiet_ms < LONG_PATIENCE_MS):
            return False
        return not said.entries and self._missing[0] in member.lacks

    def _give_up(self) -> None:
        self._events.warning("log_given_up", reason=self.describe())
        self._shorten(self._log.truncate_at_corruption, lambda: self._end(Ending.TRUNCATED))

    def _shorten(self, change: Callable[[], None], then: Callable[[], None]) -> None:
        """Make `change` to the log in the background. On a full disk nothing changes, and it is decided again later."""
        self._busy = True

        def changed(result: object) -> None:
            self._busy = False
            if isinstance(result, DiskFull):
                self._hold_ms = PATIENCE_MS
                self._events.warning("log_repair_waits", reason=str(result))
                return
            if isinstance(result, BaseException):
                raise result
            then()

        self._background(lambda: retry_with_space(self._log.discard_damaged_state, change, self._events), changed)

    def _end(self, ending: Ending) -> None:
        self._over = True
        self._events.info("log_repaired", how=ending.value)
        self._ended(ending)


def _name(corrupt: CorruptEntry) -> str:
    return f"{corrupt.index} (term {'unknown' if corrupt.term is None else corrupt.term})"
