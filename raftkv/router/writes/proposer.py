"""What a leader does with groups of writes, its own and other nodes': it collects them and proposes them as batches.

While an append is on its way to the disk, groups collect; the next batch carries them all. What always holds: the groups of one
node enter the log in the order in which they came, and a group that leaves a gap behind a refused one is refused too (the state
machine would reject it, but the log is the wrong place to find out). No group enters it that is nested too deeply for a replica to
read: that would stop them all. Everything of other nodes that waits here is theirs to send
again: it is forgotten when this node stops leading.
"""

from __future__ import annotations

import enum
from collections import deque
from collections.abc import Iterator

from raftkv.errors import Busy, NotLeader, Unavailable
from raftkv.kv.batch import FORMAT_VERSION, Batch, SessionBatch, WallOffsets, encode_batch
from raftkv.kv.commands.table import MAX_NESTING, may_enter_log
from raftkv.kv.state_machine import SessionBatchReplies
from raftkv.kv.versions import FIRST_VERSION
from raftkv.raft.types import Index, NodeId
from raftkv.router.interfaces import ClockInterface, ReplicaInterface, RouterSettings
from raftkv.router.writes.session import PendingBatch, WriteSession

OVERHEAD_BYTES = 64
"""What a group takes in an entry beyond its commands, at most."""

_ARGUMENT_BYTES = 11
"""What an argument takes in an encoded command beyond its own bytes, at most: its length, its part of the arrays around it, eight bytes of
a number that had one digit, or half of what a key and the `$` behind it take when an ID has come in the place of that."""


class Outcome(enum.Enum):
    """Why `Proposer.propose` stopped."""

    DONE = "done"
    """Nothing waits, or an append is on its way."""
    BUSY = "busy"
    """Too much is in flight."""
    NOT_LEADER = "not_leader"


class _Source:
    """The groups of one other node that wait here, and the number that its next one begins with (None: any)."""

    __slots__ = ("expected", "groups", "node", "session")

    def __init__(self, node: NodeId) -> None:
        self.node = node
        self.groups: deque[SessionBatch] = deque()
        self.session = b""
        self.expected: int | None = None


class Proposer:
    """The batch in the making.

    Args:
        replica: where batches are proposed.
        settings: the bounds.
        clock: makes the stamps.
        own: this node's writes.
    """

    def __init__(
        self, replica: ReplicaInterface, settings: RouterSettings, clock: ClockInterface, own: WriteSession
    ) -> None:
        self._replica = replica
        self._settings = settings
        self._clock = clock
        self._own = own
        self._sources: dict[NodeId, _Source] = {}
        self.waiting_bytes = 0
        """Bytes of other nodes' groups that wait here."""
        self._turn = 0
        self._blocked = False
        self._last_stamp_ms = 0
        self._last_index: Index = 0
        self._clock_runs = False
        self._proposed_offsets: WallOffsets | None = None
        self.unavailable: str | None = None
        """Why this leader can take no write at all at present."""

    @property
    def last_index(self) -> Index:
        """The newest entry that was proposed here in this term; 0 for none."""
        return self._last_index

    def lead(self, now_ms: int) -> None:
        """This node leads from now on, in a new term."""
        self.forget()
        self.clock_runs(now_ms)

    def forget(self) -> None:
        """Leadership is over, or begins: nothing of other nodes waits here."""
        self._sources.clear()
        self.waiting_bytes = 0
        self._last_stamp_ms = 0
        self._last_index = 0
        self._clock_runs = False
        self._proposed_offsets = None
        self.unblock()

    def unblock(self) -> None:
        """Something has changed: proposing may work again."""
        self._blocked = False
        self.unavailable = None

    # Groups of other nodes.

    def accept(self, node: NodeId, group: SessionBatch) -> str | None:
        """Take a group of `node`, or say why not."""
        size = len(group.commands) + OVERHEAD_BYTES
        source = self._sources.setdefault(node, _Source(node))
        if source.session != group.session:
            source.session = group.session
            source.expected = None
        if source.expected is not None and group.first > source.expected:
            applied = self._replica.machine.session_last(group.session) or 0
            if group.first > applied + 1:
                return "gap"
        reason = self._refusal(size)
        if reason is None and not may_enter_log(group.commands):  # last, because it costs the most
            reason = (
                f"the commands are nested in more than {MAX_NESTING} levels, or one of them is unknown to this leader"
            )
        if reason is not None:
            if source.expected is None:
                source.expected = group.first
            return reason
        source.groups.append(group)
        source.expected = max(source.expected or 0, group.first + group.count)
        self.waiting_bytes += size
        return None

    def _refusal(self, size: int) -> str | None:
        # A request was measured as it came. What a node has taken from its client has to be taken here, or it would send it for ever.
        most = self._settings.max_entry_bytes + _ARGUMENT_BYTES * self._settings.max_arguments + 2 * OVERHEAD_BYTES
        if size > most:
            return f"the group has {size} bytes and an entry holds at most {most}"
        if self.unavailable is not None:
            return self.unavailable
        # one is taken, however large
        if self.waiting_bytes and self.waiting_bytes + size > self._settings.max_forwarded_bytes:
            return "too much waits at the leader"
        return None

    def give_back(self) -> Iterator[tuple[NodeId, SessionBatch]]:
        """Forget what waits of other nodes; the first group of each, which its node is to be told."""
        for node, source in self._sources.items():
            if source.groups:
                source.expected = source.groups[0].first
                yield node, source.groups[0]
                source.groups.clear()
        self.waiting_bytes = 0

    def node_gone(self, node: NodeId) -> None:
        """The connection to `node` broke: it will send again, in order, from its lowest."""
        self._clock.forget(node)
        source = self._sources.get(node)
        if source is not None:
            source.expected = None

    def applied(self, replies: SessionBatchReplies) -> None:
        """A group that the machine rejected will come again, from wherever its node begins."""
        if replies.problem is not None:
            for source in self._sources.values():
                if source.session == replies.session:
                    source.expected = None

    # Proposing.

    def propose(self, now_ms: int) -> Outcome:
        """Propose what has been collected, unless an append is on its way already."""
        if self._blocked:
            return Outcome.BUSY
        if self._replica.appending:
            return Outcome.DONE
        for _ in range(self._settings.batches_per_append):
            if not (self.waiting_bytes or (self._own.waiting and not self._own.paused(now_ms))):
                break
            outcome = self._propose_one(now_ms)
            if outcome is not Outcome.DONE:
                return outcome
        return Outcome.DONE

    def _propose_one(self, now_ms: int) -> Outcome:
        """Propose one batch; when it is refused, everything is as before."""
        own: list[PendingBatch] = []
        foreign: list[tuple[_Source, SessionBatch]] = []
        groups: list[SessionBatch] = []
        for taken in self._collect(now_ms):
            if isinstance(taken, PendingBatch):
                own.append(taken)
                groups.append(taken.group)
            else:
                foreign.append(taken)
                groups.append(taken[1])
        if not groups:  # the window of this node's writes is full, or nobody waits for what was queued any more
            return Outcome.DONE
        outcome = self._hand_over(groups, now_ms)
        if outcome is Outcome.DONE:
            for sealed in own:
                self._own.transmitted(sealed, now_ms)
            for source, _ in foreign:
                self._replica.notify_commit(source.node, self._last_index)
        else:
            for sealed in reversed(own):
                self._own.put_back(sealed)
            for source, group in reversed(foreign):
                source.groups.appendleft(group)
                self.waiting_bytes += len(group.commands) + OVERHEAD_BYTES
        return outcome

    def _hand_over(self, groups: list[SessionBatch], now_ms: int) -> Outcome:
        versions, machine = self._replica.versions, self._replica.machine
        if not (self._clock_runs or self.clock_runs(now_ms)) or self._clock.is_paused(now_ms):
            self._blocked = True  # until the next heartbeat or applied entry
            return Outcome.BUSY
        version = versions.batch_version()
        if version is None:
            self._blocked = True
            return Outcome.BUSY
        stamp_ms = self._clock.stamp(machine.clock_ms, now_ms)
        offsets = (
            None if version == FIRST_VERSION else self._clock.new_offsets(self._proposed_offsets or machine.offsets)
        )
        payload = encode_batch(Batch(FORMAT_VERSION, version, stamp_ms, groups, offsets))
        try:
            entry = self._replica.propose(payload)
        except NotLeader:
            return Outcome.NOT_LEADER
        except Busy:
            self._blocked = True
            return Outcome.BUSY
        except Unavailable as error:
            self._blocked = True
            self.unavailable = str(error)
            return Outcome.BUSY
        versions.proposed(version)
        self._proposed_offsets = offsets or self._proposed_offsets
        self._last_stamp_ms = stamp_ms
        self._last_index = entry.index
        return Outcome.DONE

    def _collect(self, now_ms: int) -> Iterator[PendingBatch | tuple[_Source, SessionBatch]]:
        """Take groups for one batch from all sources in turn, until the batch is full or nothing waits."""
        settings = self._settings
        sources: deque[_Source | None] = deque([None, *[source for source in self._sources.values() if source.groups]])
        sources.rotate(-(self._turn % len(sources)))
        self._turn += 1
        size = count = 0
        while sources:
            source = sources.popleft()
            taken: PendingBatch | tuple[_Source, SessionBatch]
            if source is None:
                sealed = None if self._own.paused(now_ms) else self._own.take(now_ms)
                if sealed is None:
                    continue
                taken, group = sealed, sealed.group
            elif source.groups:
                group = source.groups[0]
                taken = source, group
            else:
                continue
            group_size = len(group.commands) + OVERHEAD_BYTES
            if count and (size + group_size > settings.batch_bytes or count + group.count > settings.batch_commands):
                if isinstance(taken, PendingBatch):
                    self._own.put_back(taken)
                return
            if source is not None:
                source.groups.popleft()
                self.waiting_bytes -= group_size
            size += group_size
            count += group.count
            sources.append(source)
            yield taken

    def raise_version(self, now_ms: int) -> None:
        """Propose an empty batch if that raises the machine version, so that an idle cluster is upgraded too."""
        if not self._blocked and self._replica.versions.raise_is_due:
            self._hand_over([], now_ms)

    # The log's clock.

    def clock_runs(self, now_ms: int) -> bool:
        """Whether this leader has taken over the log's clock. Until then it knows neither what to stamp nor what has expired."""
        if not self._clock_runs:
            replica, machine = self._replica, self._replica.machine
            applied = replica.versions.log_is_known
            self._clock_runs = self._clock.start(
                replica.term, machine.clock_ms, machine.offsets, now_ms, log_is_applied=applied
            )
        return self._clock_runs

    def clock_ms(self, now_ms: int) -> int:
        """What the log's clock would show on a batch made now; 0 while that is not known."""
        runs = self._clock_runs or self.clock_runs(now_ms)
        return self._clock.stamp(self._replica.machine.clock_ms, now_ms) if runs else 0

    def follow_wall_clocks(self, now_ms: int) -> None:
        """Keep the offsets in the log accurate while nobody writes, with an empty batch if needed. Called at every heartbeat."""
        if not self.clock_runs(now_ms):
            return
        machine = self._replica.machine
        recorded = self._proposed_offsets or machine.offsets
        self._clock.slew(recorded, now_ms)
        offsets = (
            None if self._blocked or machine.machine_version == FIRST_VERSION else self._clock.new_offsets(recorded)
        )
        # The offsets of single voters only protect expiries, so without any they can wait for the next write.
        if offsets is not None and (offsets.cluster_ms != recorded.cluster_ms or machine.next_expiry_ms is not None):
            self._hand_over([], now_ms)

    def expiry_point(self, now_ms: int) -> Index:
        """The index that a linearizable read must wait for so that it sees everything gone that is due now; 0 for none.

        When something is due and no batch on its way carries a stamp late enough, an empty batch is proposed.
        """
        due_ms = self._replica.machine.next_expiry_ms
        if due_ms is None or self._blocked:
            return 0
        if self.clock_ms(now_ms) < due_ms:
            return 0
        on_its_way = self._last_index > self._replica.applied_index
        if on_its_way and self._last_stamp_ms >= due_ms:
            return self._last_index
        return self._last_index if self._hand_over([], now_ms) is Outcome.DONE else 0
