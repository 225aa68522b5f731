"""Keeps one voter with odd backup settings from spoiling the backup.

Each node reports what its own settings say of the backup. For each aspect that the cluster has not stored:

=====================================================  ==========================================================
the voters                                             the leader
=====================================================  ==========================================================
a majority does not contradict the leader              backs up
a majority agrees on something else                    uploads nothing, and transfers leadership
neither, perhaps because some have not reported        uploads after `UNDECIDED_MS`, but confirms no backup
=====================================================  ==========================================================

A leader that cannot follow a stored value does as in the second row. A voter that makes no backups, or runs a release
that reports nothing, contradicts nothing. The last report of a voter counts even while it is down, so that losing a
second voter does not stop the backup. Failed uploads move no leadership. This module is pure.
"""

from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from typing import Final, NamedTuple

from raftkv.codec.peer_messages import BackupSetup, Health
from raftkv.errors import InvalidRequest, Refused
from raftkv.kv.cluster_settings import ClusterSettings
from raftkv.node.membership.votes import MAX_LAG
from raftkv.node.replica.replica import Replica
from raftkv.raft import Role
from raftkv.raft.types import NodeId

UNDECIDED_MS: Final = 5_000
"""Several intervals of the health reports. After that, a doubtful backup is better than none."""
RETRY_MS: Final = 2_000
"""The time between two transfers. Writes pause during one."""


class Verdict(NamedTuple):
    """Why a node must not confirm backups, if so. One that `is_odd` must not upload, and should not lead."""

    problem: str = ""
    is_odd: bool = False


def _aspects(stored: ClusterSettings) -> Iterator[tuple[str, Callable[[BackupSetup], set[object]]]]:
    """Yield each aspect that the nodes' settings decide, with a node's values for it. Equal nodes share a value."""

    def backs_up(setup: BackupSetup) -> bool:
        return bool(stored.backup_to or setup.locations)

    if not stored.backup_to:
        yield "backup_to", lambda setup: set(setup.locations)
    if not stored.key_fingerprint:
        yield "backup_key_file", lambda setup: {setup.key} if backs_up(setup) else set()
    if "backup_log_ms" not in stored.numbers:
        yield "backup_log_ms", lambda setup: {True} if setup.is_continuous else set()


def judge(
    node: NodeId, own: BackupSetup, voters: Mapping[NodeId, BackupSetup | None], stored: ClusterSettings
) -> Verdict:
    """Return the verdict on `node` as leader. `voters` has None for each that has never reported."""
    if own.problem:
        return Verdict(own.problem, is_odd=True)
    known = {name: setup for name, setup in voters.items() if setup is not None}
    majority, verdict = len(voters) // 2 + 1, Verdict()
    for setting, values_of in _aspects(stored):
        mine = values_of(own)
        others = {name: values for name, one in known.items() if (values := values_of(one)) and not values & mine}
        for value in set().union(*others.values()):
            if len(holders := sorted(name for name, values in others.items() if value in values)) >= majority:
                return Verdict(f"the {setting} of {node} differs from that of {', '.join(holders)}", is_odd=True)
        if mine and len(known) - len(others) < majority:
            cause = f"that of {', '.join(sorted(others))} differs" if others else "too few voters have reported theirs"
            verdict = Verdict(f"no majority of the voters is known to share the {setting} of {node}: {cause}")
    return verdict


class BackupAgreement:
    """Judges this node, and has it transfer leadership if it is odd.

    Args:
        replica: the node's replica.
        own: what its settings say.
        stored: returns the stored settings that it follows.
        health: returns the current report of a member, or None.

    Attributes:
        verdict: on this node, whether or not it leads.
        may_upload: whether the verdict allows that. Both may be read in any thread.
        on_change: called when either has changed.
    """

    def __init__(
        self,
        replica: Replica,
        own: BackupSetup,
        stored: Callable[[], ClusterSettings],
        health: Callable[[NodeId], Health | None],
    ) -> None:
        self._replica = replica
        self._stored = stored
        self._health = health
        self._reported: dict[NodeId, BackupSetup] = {}
        self._judged: tuple[object, ...] = ()
        """What `verdict` was derived from."""
        self._undecided_ms = self._next_transfer_ms = 0
        self._last_target: NodeId = ""
        self.own = own
        self.verdict = Verdict()
        self.may_upload = False
        self.on_change: Callable[[], None] = lambda: None

    def heard(self, node: NodeId, health: Health) -> None:
        """Record the report of the member `node`."""
        if self._reported.get(node) != (setup := health.backup or BackupSetup()):
            members = self._replica.raft.view.nodes
            self._reported = {name: one for name, one in self._reported.items() if name in members} | {node: setup}

    def objection_to(self, node: NodeId) -> str:
        """Return why `node` would transfer the leadership away if it got it; otherwise an empty string."""
        verdict = self._judge(node)
        return verdict.problem if verdict.is_odd else ""

    def _judge(self, node: NodeId) -> Verdict:
        setups = self._reported | {self._replica.node: self.own}
        voters = {name: setups.get(name) for name in self._replica.raft.configuration.voters}
        return judge(node, setups[node], voters, self._stored()) if node in setups else Verdict()

    def tick(self, now_ms: int) -> None:
        """Update the verdict, and act on it."""
        before = self.verdict, self.may_upload
        if (
            inputs := (self.own, self._reported, self._replica.raft.configuration.voters, self._stored())
        ) != self._judged:
            self._judged, self.verdict = inputs, self._judge(self._replica.node)
        leads = self._replica.role is Role.LEADER
        if not (self.verdict.problem and leads):
            self._undecided_ms = now_ms
        has_waited = now_ms - self._undecided_ms >= UNDECIDED_MS
        self.may_upload = not self.verdict.problem or (has_waited and not self.verdict.is_odd)
        if before != (self.verdict, self.may_upload):
            self.on_change()
        if self.verdict.is_odd and leads and now_ms >= self._next_transfer_ms:
            self._transfer(now_ms)

    def _transfer(self, now_ms: int) -> None:
        """Successive calls rotate through the candidates, in case one fails to take over."""
        raft = self._replica.raft
        able = [
            node
            for node, peer in raft.progress().items()
            if node in raft.configuration.voters and peer.counts and peer.match + MAX_LAG >= raft.committed
            if (health := self._health(node)) and health.quarantined is None
            if not (health.stopping or (health.refusing_writes and not self._replica.out_of_space))
            if not self.objection_to(node)
        ]
        if able:
            to = self._last_target = min(able, key=lambda node: (node <= self._last_target, node))
            self._next_transfer_ms = now_ms + RETRY_MS
            with suppress(Refused, InvalidRequest):
                self._replica.transfer_leadership(to)
                self._replica.events.warning("leader_gives_way", to=to, reason=self.verdict.problem)
