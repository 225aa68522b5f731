"""The space accounting of a node: what its disk and its quota leave, and what it accepts as that runs out.

====================  ==================================================================  ==========================
state                 when                                                                accepted
====================  ==================================================================  ==========================
room                  otherwise                                                           writes that fit
out of space          less than the reserve is free, the state has reached its quota, or  writes that cannot enlarge
                      the log could not preallocate its next segment                      the state (`kv.apply.growth`)
nothing is writable   the log's last segment is full too, or the store ran out of space   reads
====================  ==================================================================  ==========================

The reserve is what deleting needs: room to flush the state and to compact it. As the free space approaches the reserve,
or what an offered snapshot needs, the node frees what it can do without, before it refuses anything:

1. the history, oldest part first (`history.archive`);
2. once space is *tight*: the applied part of the log (`compaction`), deleted and overwritten rows, and a damaged state
   that was kept for inspection;
3. on a follower that is *blocked*, the state itself (`state_drop`).

Garbage does not exhaust the quota either: the store has some slack while it compacts (`storage.state.live_size`).

A leader that is out of space transfers leadership to a peer that has some. It waits briefly first: peers may share its
disk and be about to report the same, and space may return at once. Followers store whatever the leader sends, so a
leader also stops growth before it has used up the reserves of followers without which it cannot commit.
"""

from typing import Final

from raftkv.codec.peer_messages import Health
from raftkv.kv.apply.growth import MIN_ROOM_BYTES, GrowthLimit
from raftkv.node.repair.startup import reclaim_space
from raftkv.node.replica.interfaces import DurableLog, ReplicaSettings, Runtime
from raftkv.raft import Raft
from raftkv.raft.ready import Role
from raftkv.raft.types import Index, NodeId
from raftkv.storage.descriptors import SHORTAGE
from raftkv.storage.state.directory import StateDirectory
from raftkv.support.events import EventLogger

CHECKS_BEFORE_TRANSFER = 3
"""Further checks that a leader makes before it transfers leadership. A peer on the same disk learns of the shortage
from the leader's report, confirms it at its next check, and reports that before the third."""

DISK_FULL: Final = "the disk of the leader is full; writes are accepted again when there is space"
QUOTA_REACHED: Final = "the data has reached the quota"
FOLLOWERS_FULL: Final = (
    "too many voters have a full disk or have reached their quota; writes are accepted again when there is space"
)

_MIB: Final = 1 << 20
_AMPLE_BYTES: Final = 256 * _MIB
"""With this much room, every write fits."""
LOG_MARGIN_BYTES: Final = 4 << 10
"""The end of the log's last segment is kept for the entries that elections append."""
_COMPACTED_AT_ONCE: Final = 50
"""One step of a compaction rewrites up to this fraction of a large state."""
_OVERDRAFT_SHARE: Final = 8
"""A leader may still send this fraction of the reserve after too many voters have run out of space."""
HEADROOM_BYTES: Final = 128 * _MIB
"""What the history leaves free beyond the node's needs: enough for the log to grow until its next update."""
_TIGHT_SHARE: Final = 4
"""Space is tight with less than this fraction of the compaction reserve to spare."""
_REGROWTH_SHARE: Final = 16
"""While space is tight, the state is compacted whenever it has grown by this fraction, and by `min_regrowth_bytes`."""


class DiskSpace:
    """The space of one node, and what its peers have reported of theirs.

    Args:
        raft: knows the role and the voters.
        log: reports the room in its last segment.
        state: reports the free space and the size of the state, and frees space.
        runtime: runs deletions.
        settings: the reserves and the quota.
        events: the node's logger.
    """

    def __init__(
        self,
        raft: Raft,
        log: DurableLog,
        state: StateDirectory,
        runtime: Runtime,
        settings: ReplicaSettings,
        events: EventLogger,
    ) -> None:
        self._raft = raft
        self._log = log
        self._state = state
        self._runtime = runtime
        self._settings = settings
        self._events = events
        self._log_full = False
        self._reclaiming = False
        self._store_stuck = False
        self._last_index_at_offer: Index = 0
        self._failed_checks = 0
        """The number of consecutive checks that found the node out of space."""
        self.free_bytes = 0
        """The free space at the last check."""
        self._room_bytes = _AMPLE_BYTES
        """By how much the state could grow at the last check."""
        self._overdraft_bytes: int | None = None
        """What a leader may still propose while too many voters are out of space; None at other times."""
        self.reserve_bytes = settings.reserve_bytes
        """The free space that the node needs, as of the last check."""
        self.quota_bytes = settings.quota_bytes
        self.store_bytes = 0
        """The size of the state at the last check."""
        self._compacted_bytes = 0
        """The least size of the state since it was last compacted because space was tight."""
        self.low = False
        """Whether less than the reserve is free."""
        self.tight = False
        """Whether the disk is nearly or completely full, as of the last check."""
        self.over_quota = False
        self.store_failed = False
        """Whether the state store ran out of space and has not been reopened since."""
        self.lacks_descriptors = False
        """Whether it failed for lack of a file descriptor instead."""
        self.files_lost = ""
        """Why the node takes no more writes, if it is the only voter and its files have been deleted."""
        self._peers: dict[NodeId, bool] = {}
        """For each connected peer that has a state, whether it accepts writes."""

    # What the node accepts.

    @property
    def disk_is_full(self) -> bool:
        """Whether this node's own disk is out of space."""
        return self._log_full or self.low or self.store_failed

    @property
    def needed_bytes(self) -> int:
        """The free space that the node needs: its reserve, or more for a snapshot."""
        return max(self.reserve_bytes, self._state.wanted_bytes)

    @property
    def spare_bytes(self) -> int:
        """The free space beyond that at the last check."""
        return self.free_bytes - self.needed_bytes

    @property
    def quota_used_bytes(self) -> int:
        """The size of the state. It stays below the quota while the excess is taken for garbage."""
        if self.quota_bytes is None or self.over_quota:
            return self.store_bytes
        return min(self.store_bytes, self.quota_bytes - 1)

    @property
    def out_of_space(self) -> str | None:
        """The reason why this node refuses to enlarge the state, or None."""
        if self.files_lost:
            return self.files_lost
        if self.lacks_descriptors:
            return SHORTAGE
        if self._log_full or self.low or self.store_failed:
            return DISK_FULL
        if self.over_quota:
            return f"{QUOTA_REACHED} of {self.quota_bytes} bytes (quota_bytes); delete some, or raise the quota"
        return FOLLOWERS_FULL if self._overdraft_bytes == 0 and self._raft.role is Role.LEADER else None

    @property
    def growth_limit(self) -> GrowthLimit | None:
        """The limit on writes that may enlarge the state; None if all fit.

        Small writes pass until the node is out of space, so that it does get there, and raises the alarm.
        """
        if (reason := self.out_of_space) is not None:
            return GrowthLimit(0, reason)
        room = self._room_bytes if self._overdraft_bytes is None else min(self._room_bytes, self._overdraft_bytes)
        return None if room >= _AMPLE_BYTES else GrowthLimit(max(room - room % _MIB, MIN_ROOM_BYTES))

    def is_writable(self, size: int = 0) -> bool:
        """Return whether an entry of `size` bytes can be stored and applied at all, if only from the reserve."""
        if self.store_failed or self.files_lost:
            return False
        return not self._log_full or self._log.room_bytes > size + LOG_MARGIN_BYTES

    @property
    def is_blocked(self) -> bool:
        """Whether the node lacks the space to store or apply entries, or to receive the snapshot that it needs."""
        return not self.is_writable() or self._state.wanted_bytes > self.free_bytes

    def proposed(self, size: int) -> None:
        """Account for an entry of `size` bytes that this leader has appended."""
        if self._overdraft_bytes:
            self._overdraft_bytes = max(self._overdraft_bytes - size, 0)

    @property
    def should_transfer(self) -> bool:
        """Whether the node has been out of space for long enough to transfer leadership."""
        return (self.disk_is_full or self.over_quota) and self._failed_checks > CHECKS_BEFORE_TRANSFER

    @property
    def should_reopen(self) -> bool:
        """Whether the store needs to be reopened, and there is space for that. A failed one has to be flushed again."""
        reserve = self._settings.reserve_bytes
        if self._store_stuck:
            return self.free_bytes >= min(reserve, _MIB)
        return self.store_failed and self.free_bytes >= reserve

    # Peers.

    def heard(self, peer: NodeId, health: Health) -> None:
        """Record a health report from `peer`."""
        if health.quarantined is None:
            self._peers[peer] = not health.refusing_writes
        else:
            self.forget(peer)

    def forget(self, peer: NodeId) -> None:
        """Drop the report of `peer`, which is disconnected or has no state."""
        self._peers.pop(peer, None)

    @property
    def writable_peers(self) -> set[NodeId]:
        """The connected peers that have a state and accept writes."""
        return {peer for peer, takes_writes in self._peers.items() if takes_writes}

    def fitness(self, peer: NodeId) -> int:
        """Rank `peer` as a leader: 2 if it accepts writes, 1 if it only has a state, 0 if it has none or is
        disconnected."""
        return 1 + self._peers[peer] if peer in self._peers else 0

    def is_connected(self, peer: NodeId) -> bool:
        """Return whether `peer` is connected and has a state."""
        return peer in self._peers

    def _needs_full_voters(self) -> bool:
        """Return whether this node leads, and can commit only with a voter that is out of space."""
        raft = self._raft
        if raft.role is not Role.LEADER or all(self._peers.get(voter, True) for voter in raft.view.voting):
            return False
        return raft.view.agreed(dict.fromkeys({raft.node, *self.writable_peers}, 1)) < 1

    # Measuring and freeing.

    def log_full(self, full: bool) -> None:
        """Record whether the log is out of space."""
        if full != self._log_full:
            self._log_full = full
            self._events.warning("log_disk_full" if full else "log_disk_has_space")
            if full:
                self.reclaim_space("the log has no space")

    def snapshot_offered(self) -> None:
        """Record that the node begins to receive a snapshot, which may turn out not to fit."""
        self._last_index_at_offer = self._raft.log.last

    def _forget_needless_snapshot(self) -> None:
        """A node that has a state and gets entries needs no space for a snapshot. A needed offer is repeated."""
        if self._raft.quarantined is None and self._raft.log.last != self._last_index_at_offer:
            self._state.wanted_bytes = 0

    def check(self) -> None:
        """Measure the space, and free what can be freed."""
        self._forget_needless_snapshot()
        settings = self._settings
        if settings.compaction_reserve_bytes or self.quota_bytes is not None:
            self.store_bytes = self._state.store.size_bytes()
        self._room_bytes = min(self._check_disk(), self._check_quota())
        if not self._needs_full_voters():
            self._overdraft_bytes = None
        elif self._overdraft_bytes is None:
            self._overdraft_bytes = settings.reserve_bytes // _OVERDRAFT_SHARE
        short = self.disk_is_full or self.over_quota
        self._failed_checks = self._failed_checks + 1 if short else 0
        self._free_early()
        self._free_space(short)

    def _check_disk(self) -> int:
        """Update `low`, and return by how much the state may grow on this disk."""
        settings, size = self._settings, self.store_bytes
        if not settings.reserve_bytes:
            return _AMPLE_BYTES
        reserve = settings.reserve_bytes + min(size, settings.compaction_reserve_bytes + size // _COMPACTED_AT_ONCE)
        self.free_bytes, self.reserve_bytes = self._state.free_bytes(), reserve
        low = self.free_bytes < reserve
        if low != self.low:
            self.low = low
            self._events.warning("disk_space_low" if low else "disk_space_regained", reserve_bytes=reserve)
            if low:
                self.reclaim_space(f"less than {reserve} bytes are left on the disk")
        return (self.free_bytes - reserve) // 2  # a write is stored in the log and in the state

    def _check_quota(self) -> int:
        """Update `over_quota`, and return by how much the state may grow within the quota."""
        quota, store = self.quota_bytes, self._state.store
        store.set_quota(quota)
        room = _AMPLE_BYTES if quota is None else min(quota + store.quota_slack_bytes() - self.store_bytes, quota)
        over = room <= 0
        if over != self.over_quota:
            self.over_quota = over
            self._events.warning(
                "quota_exceeded" if over else "quota_regained", quota_bytes=quota, used_bytes=self.store_bytes
            )
        return room

    def _free_early(self) -> None:
        """Update `tight`, and free space while writes are still accepted."""
        margin, was_tight = self._settings.compaction_reserve_bytes // _TIGHT_SHARE, self.tight
        self.tight = margin > 0 and self.spare_bytes < margin
        self._compacted_bytes = least = min(self._compacted_bytes, self.store_bytes)
        if not self.tight or self.disk_is_full:
            return
        if not was_tight:
            self.reclaim_space("the disk is nearly full")
        store = self._state.store
        regrowth_bytes = max(least // _REGROWTH_SHARE, self._settings.min_regrowth_bytes)
        if self.store_bytes - least >= regrowth_bytes and not store.erasing:
            self._compacted_bytes = self.store_bytes
            store.erase_deleted()

    def _free_space(self, short: bool) -> None:
        """Have the store drop its deleted rows: all of them if space is `short`."""
        if not self.store_failed:
            self._store_stuck = not self._state.store.reclaim(urgent=short)

    def reclaim_space(self, reason: str) -> None:
        """Delete a damaged state that was kept for inspection.

        A full disk is usually reported several times at once. Only one deletion runs, because two would interfere.
        """
        if self._reclaiming:
            return
        self._reclaiming = True

        def removed(result: object) -> None:
            self._reclaiming = False
            if isinstance(result, BaseException):
                raise result

        self._runtime.background(
            lambda: reclaim_space(self._state.discard_damaged_state, reason, self._events), removed
        )
