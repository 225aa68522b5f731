"""Detects that a node is running from an old copy of its data directory.

Such a node is *marked*, on disk, until a leader has caught it up. Any one of these is sufficient evidence:

- the files were copied, or the log is shorter than the node had recorded (`storage.start_record`);
- a peer remembers a start of this node that the directory does not, or a committed index beyond the end of the log;
- the operator says so.

Nodes exchange what they remember in `Health` messages. A start is numbered by the wall clock followed by random bits,
because a plain counter would give a copy's first start the same number as the first start that the copy missed. When
the mark is cleared, the node begins a new list of starts, which invalidates what peers remember from before.

The Raft core restricts what a marked node may do; see `raft.old_copy`.
"""

import random
from collections.abc import Callable
from typing import Final, Protocol

from msgspec.structs import replace

from raftkv.codec.attendance import AttendanceRecord
from raftkv.codec.old_copy import MAX_STARTS, HistoryReport, PeerMemory
from raftkv.errors import DiskFull
from raftkv.raft import Raft
from raftkv.raft.types import NodeId
from raftkv.storage.disk import Disk
from raftkv.storage.start_record import History, Mark, load_history, store_history
from raftkv.support.events import EventLogger

SAVE_MS: Final = 5_000
"""The longest delay before log positions are saved. Starts and the mark are saved immediately."""
CHECK_MS: Final = 20
"""The interval at which a marked node checks whether it has caught up."""
REMIND_MS: Final = 10_000
"""The interval at which a marked node logs what it is waiting for."""
_RANDOM_BITS: Final = 16


class Scheduler(Protocol):
    """The part of the node's runtime that the guard uses."""

    def after(self, delay_ms: int, act: Callable[[], None], /) -> None:
        """Call `act` on the event loop after `delay_ms`."""

    def background(self, work: Callable[[], None], done: Callable[[BaseException | None], None], /) -> None:
        """Run `work` off the event loop, then call `done` on the loop with its error, if any."""


class OldCopyGuard:
    """Detects an old copy of this node's directory, and keeps the evidence that lets peers detect theirs.

    Args:
        raft: the node's Raft core, before its first event.
        disk: the data directory.
        runtime: provides timers and runs writes off the event loop.
        wall_ms: the wall clock.
        rng: the source of the random bits in start numbers and alarm codes.
        events: the node's logger.
    """

    def __init__(
        self,
        raft: Raft,
        disk: Disk,
        runtime: Scheduler,
        wall_ms: Callable[[], int],
        rng: random.Random,
        events: EventLogger,
    ) -> None:
        self._raft = raft
        self._disk = disk
        self._runtime = runtime
        self._wall_ms = wall_ms
        self._rng = rng
        self._events = events
        self._saved = History()
        """The history on disk. Only durable starts are reported to peers."""
        self._starts = self._saved.starts
        self._index = raft.durable_commit
        self._peers: dict[NodeId, PeerMemory] = {}
        self._mark: Mark | None = None
        self._saving = False
        self._save_planned = False
        self._disk_full = False
        self.trust_copy_syntax = "--trust-copy {}"
        """How the operator overrides an alarm, with {} for its code."""
        self.attendance: Callable[[], AttendanceRecord] = lambda: self._saved.attendance
        """Returns the record that shares the history file: the stored one, until its owner replaces this."""

    def open(self, *, restored: bool = False, trust_copy: str | None = None) -> None:
        """Examine the directory and record this start. Blocks.

        Args:
            restored: the operator says that the directory may be an old copy.
            trust_copy: the code of an alarm that the operator declares false.

        Raises:
            StorageError: the disk failed. A full disk is not an error; the write is retried later.
        """
        raft = self._raft
        self._saved, evidence = load_history(self._disk)
        self._starts, self._mark = self._saved.starts, self._saved.mark
        self._peers = {memory.node: memory for memory in self._saved.peers}
        self._starts = (*self._starts, self._next_start())[-MAX_STARTS:]
        if evidence is None and self._lacks(self._saved.index):
            evidence = f"its log once reached entry {self._saved.index} and now ends at {raft.last_index}"
        if evidence is None and restored:  # a new alarm, because a snapshot also brings back the old one and its code
            evidence = "it was started with the setting `restored`, which is meant for one start"
        if evidence is not None:
            self._mark = self._new_mark(evidence)
        if self._mark is not None and self._mark.code == trust_copy:
            self._events.warning("old_copy_trusted", reason=self._mark.reason)
            self._end_mark()
        elif trust_copy is not None:
            self._events.warning(
                "trust_copy_ignored", reason=f"there is no alarm with the code {trust_copy}; remove the setting"
            )
        if self._mark is not None:
            self._raise_alarm(self._mark)
        history = self._history()
        try:
            store_history(self._disk, history)
        except DiskFull as error:
            self._written(history, error)
        else:
            self._written(history, None)

    def close(self) -> None:
        """Save the history for the last time, after all other work in the directory has ended. Blocks.

        Raises:
            StorageError: the disk failed or is full. The previous history stays in effect.
        """
        if self._mark is not None and self._raft.old_copy is None:
            self._end_mark()
        store_history(self._disk, replace(self._history(), stopped=True))

    @property
    def waiting(self) -> str:
        """The reason why a marked node is waiting, with advice for the operator. Empty if the node is not marked."""
        raft, restored, mark = self._raft, self._raft.old_copy, self._mark or self._saved.mark
        if mark is None or (restored is None and self._disk_full):
            return ""
        if restored is None:
            return "the node has been caught up after a restore, and is saving that"
        if raft.leader is not None and restored.is_term_current():
            awaited = f"for {raft.leader} to catch it up"
        elif raft.leader is not None:
            awaited = (
                f"for {', '.join(restored.silent())} to confirm that {raft.leader} still leads: start every voter, and "
                "replace or remove any that has lost its data"
            )
        elif restored.awaits_members:
            awaited = "for a member that was added since the copy was made, if there is one"
        elif missing := restored.unanswered():
            awaited = f"for an answer from {', '.join(missing)}: start every voter"
        elif newer := restored.newer_than(raft.last_index, raft.log.last_term):
            awaited = f"for the election of a node with a newer log ({', '.join(newer)})"
        else:
            awaited = "for an election"
        return (
            f"the data directory may be an old copy: {mark.reason[:300]}. The node waits {awaited[:400]}. If the "
            "directory is current, or you accept losing the writes that it lacks, remove any setting `restored`, and "
            f"restart the node with {self.trust_copy_syntax.format(mark.code)}"
        )

    # Exchanging reports with peers.

    def report(self) -> HistoryReport:
        """Return the report for this node's `Health`. A leader first records its followers' match indices."""
        raft = self._raft
        self._index = max(self._index, raft.durable_commit)
        for node, progress in raft.progress().items():
            memory, index = self._peers.get(node), min(progress.match, raft.committed)
            if memory is not None and memory.incarnation == progress.incarnation and index > memory.index:
                self._peers[node] = replace(memory, index=index)
        self._save_later()
        peers = tuple(
            [memory for node, memory in self._peers.items() if node not in raft.dormant]
        )  # each reads its own
        return HistoryReport(raft.incarnation, self._saved.starts, self._index, peers, self.waiting)

    def heard(self, node: NodeId, report: HistoryReport | None) -> None:
        """Process the report in a `Health` message from `node`."""
        if report is None:
            return
        self._remember(node, report)
        for memory in report.peers:
            if (memory.node, memory.incarnation) == (self._raft.node, self._raft.incarnation):
                self._compare(node, memory)
        self.met(node)  # the mark may be newer than the connection

    def met(self, node: NodeId) -> None:
        """Let a marked node poll `node`. It may be a member that the copy does not know, whose reports are dropped."""
        if self._raft.old_copy is not None:
            self._raft.old_copy.met(node)

    def peer_lost(self) -> None:
        """Save the peers' positions when a connection breaks, since that peer may come back from an old copy."""
        self.report()
        self._save()

    def _remember(self, node: NodeId, report: HistoryReport) -> None:
        if not self._raft.view.knows(node, report.incarnation):
            return
        known, index = self._peers.get(node), report.index
        if known is not None and known.incarnation == report.incarnation and known.start >= report.starts[0]:
            if known.start not in report.starts:
                return  # keep the evidence until that node has saved its mark
            index = max(index, known.index)
        self._peers[node] = PeerMemory(node, report.incarnation, report.starts[-1], index)
        if known is None or known.start != report.starts[-1]:
            self._save()

    def _compare(self, node: NodeId, memory: PeerMemory) -> None:
        if memory.start < self._starts[0]:
            return
        if memory.start not in self._starts:
            self._starts = tuple(sorted((*self._starts, memory.start)))[-MAX_STARTS:]
            evidence = f"{node} remembers a start of this node that the directory does not"
        elif self._mark is None and self._lacks(memory.index):
            evidence = (
                f"{node} remembers that its log reached entry {memory.index}, and it ends at {self._raft.last_index}"
            )
        else:
            return
        if self._mark is None:
            self._mark = self._new_mark(evidence)
            self._raise_alarm(self._mark)
        self._save()

    def _lacks(self, index: int) -> bool:
        """Return whether the log ends before `index` with no known cause. An uncertain log tail has its own rules."""
        return index > self._raft.last_index and self._raft.uncertain_through is None

    # Setting and clearing the mark.

    def _next_start(self) -> int:
        return _least_start(self._starts[-1], self._wall_ms()) + self._rng.getrandbits(_RANDOM_BITS)

    def _new_mark(self, reason: str) -> Mark:
        return Mark(f"copy-{self._rng.getrandbits(32):08x}", reason)

    def _raise_alarm(self, mark: Mark) -> None:
        self._raft.mark_old_copy()
        self._events.warning("old_copy_suspected", reason=self.waiting, code=mark.code)
        self._runtime.after(CHECK_MS, lambda: self._check(CHECK_MS))

    def _check(self, waited_ms: int) -> None:
        if self._raft.old_copy is None:
            self._events.info("old_copy_caught_up", last=self._raft.last_index)
            self._end_mark()
            self._save()
            return
        if waited_ms % REMIND_MS == 0:
            self._events.warning("old_copy_waiting", reason=self.waiting)
        self._runtime.after(CHECK_MS, lambda: self._check(waited_ms + CHECK_MS))

    def _end_mark(self) -> None:
        self._mark = None
        self._starts = (self._next_start(),)

    # Saving.

    def _history(self) -> History:
        for node in self._peers.keys() - self._raft.view.incarnations.keys():
            del self._peers[node]
        return History(
            self._starts,
            self._index,
            tuple(self._peers.values()),
            self._mark,
            stamp=self._saved.stamp,
            attendance=self.attendance(),
        )

    def _save_later(self) -> None:
        def save() -> None:
            self._save_planned = False
            self._save()

        if not self._save_planned and self._history() != self._saved:
            self._save_planned = True
            self._runtime.after(SAVE_MS, save)

    def _save(self) -> None:
        history = self._history()
        if not self._saving and history != self._saved:
            self._saving = True
            self._runtime.background(
                lambda: store_history(self._disk, history), lambda result: self._written(history, result)
            )

    def _written(self, history: History, error: BaseException | None) -> None:
        self._saving = False
        if isinstance(error, DiskFull):
            if not self._disk_full:
                self._events.warning("history_not_saved", reason=str(error))
            self._disk_full = True
            self._save_later()
        elif error is not None:
            raise error
        else:
            self._saved, self._disk_full = history, False
            if _urgent(self._history()) != _urgent(history):
                self._save()


def _least_start(last: int, wall_ms: int) -> int:
    return max(last + 1, wall_ms << _RANDOM_BITS)


def _urgent(history: History) -> object:
    """Return the part of a history that must be saved immediately."""
    return history.starts, history.mark, [memory.start for memory in history.peers]
