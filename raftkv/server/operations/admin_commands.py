"""The administration commands that any client may send: status, backups, history, leadership and membership."""

from collections.abc import Callable, Sequence

import msgspec

from raftkv.backup.history.keeper import Keeper
from raftkv.codec.peer_messages import PeerMessage, TransferRequest
from raftkv.errors import Busy, InvalidRequest, NotLeader, Unavailable
from raftkv.node.membership.replacement import no_replacement
from raftkv.node.replica.replica import Replica
from raftkv.raft import Role
from raftkv.raft.changes import Change
from raftkv.raft.types import Index, Member, NodeId
from raftkv.server.backup.export import Exports
from raftkv.server.config.settings import Address, check_name
from raftkv.server.operations.split_commands import GrowthCommands
from raftkv.server.reports.status import StatusReporter


class AdminCommands:
    """Implements the router's `OperationsInterface`.

    Args:
        replica: this node's replica.
        reporter: provides the cluster status.
        send: sends a peer message, and returns False if it was definitely not sent.
        exports: holds the state for backups.
        history: answers requests about the past.
        growth: prepares splits.
    """

    def __init__(
        self,
        replica: Replica,
        reporter: StatusReporter,
        send: Callable[[NodeId, PeerMessage], bool],
        exports: Exports,
        history: Keeper,
        growth: GrowthCommands | None = None,
    ) -> None:
        self._replica = replica
        self._reporter = reporter
        self._send = send
        self._exports = exports
        self._history = history
        self._growth = growth

    def status(self) -> bytes:
        """Return the cluster status as JSON."""
        return self._reporter.status_json()

    def begin_backup(self, reader: int, is_abandoned: Callable[[], bool]) -> bytes:
        """Begin an export, and describe it in JSON. See `OperationsInterface`."""
        return msgspec.json.encode(self._exports.begin(reader, is_abandoned))

    def next_backup_page(self, reader: int) -> bytes | None:
        """Return the next page of an export. See `OperationsInterface`."""
        return self._exports.next_page(reader)

    def history(self) -> Keeper:
        """Return the node's history."""
        return self._history

    def growth(self) -> GrowthCommands:
        """Return the operations that prepare a split."""
        if self._growth is None:
            raise InvalidRequest("this node does not support sharding")
        return self._growth

    def transfer(self, to: NodeId | None) -> None:
        """Start a leadership transfer, or forward the request to the leader. See `OperationsInterface`."""
        raft = self._replica.raft
        self._check_successor(to)
        if raft.role is Role.LEADER:
            self._replica.transfer_leadership(to)
            return
        if to is not None and to not in raft.view.voting:
            raise InvalidRequest(f"{to} is not a voter; the voters are {', '.join(sorted(raft.view.voting))}")
        if to is not None and to == raft.leader:
            raise InvalidRequest(f"{to} is already the leader")
        if raft.leader is None or not self._send(raft.leader, TransferRequest(to or "")):
            raise Unavailable("there is no leader to ask")

    def _check_successor(self, to: NodeId | None) -> None:
        """Refuse a transfer that cannot succeed, because the attempt would hold up writes for an election timeout."""
        raft = self._replica.raft
        candidates = [name for name in sorted(raft.view.voting) if name != raft.leader and to in (None, name)]
        obstacles = {name: self._reporter.obstacle_to_leading(name) for name in candidates}
        if raft.leader is not None and obstacles and all(obstacles.values()):
            reasons = ", ".join(f"{name} {obstacle}" for name, obstacle in obstacles.items())
            raise InvalidRequest(f"{reasons}; {raft.leader} remains the leader")

    def change(self, at: Index, steps: Sequence[tuple[str, str]]) -> Index:
        """Propose a membership change made of `steps`, and return its log index. See `OperationsInterface`."""
        raft = self._replica.raft
        if raft.role is not Role.LEADER:
            raise NotLeader(raft.leader)
        if at != raft.membership.index:
            raise Busy(
                f"the membership has changed since entry {at}: it is now that of entry "
                f"{raft.membership.index}; check it and retry"
            )
        remaining = [(verb, name) for verb, name in steps if verb != "remove" or not self._has_left(name)]
        return self._propose(remaining) if remaining else at

    def _has_left(self, name: NodeId) -> bool:
        """Return whether `name` is a former standby. An ephemeral one leaves before a script can remove it."""
        if self._replica.machine.shards is not None:  # it may have become a voter of another group
            return False
        raft = self._replica.raft
        return raft.view.member(name) is None and name in raft.membership.recent_standbys()

    def _propose(self, steps: Sequence[tuple[str, str]]) -> Index:
        raft = self._replica.raft
        voters, joining, removed = [], [], []
        standbys: list[Member] = []
        leases: bool | None = None
        paused: bool | None = None
        for verb, argument in steps:
            name, _, address = argument.partition("=")
            known = raft.view.member(name)
            if verb == "leases":
                leases = _switch(verb, argument)
            elif verb == "autopilot":
                paused = not _switch(verb, argument)
            elif verb == "add" and known is None:
                check_name(name, what="a new member")
                joining.append(Member(name, 0, str(Address.parse(address, what=f"the address of {name}"))))
            elif verb == "add":
                raise InvalidRequest(f"{name} is already a member")
            elif known is None:
                raise InvalidRequest(f"{name} is not a member; the members are {', '.join(raft.view.nodes)}")
            elif verb == "replace":
                (standbys if name in raft.configuration.standbys else joining).append(self._successor(known))
            elif verb == "promote":
                voters.append(Member(name))
            elif verb == "demote":
                standbys.append(Member(name))
            elif verb == "remove":
                removed.append(name)
            else:
                raise InvalidRequest(f"{verb} is none of add, remove, replace, promote, demote, leases and autopilot")
        change = Change(
            voters=tuple(voters),
            joining=tuple(joining),
            standbys=tuple(standbys),
            removed=tuple(removed),
            lease_reads=leases,
            autopilot_paused=paused,
        )
        return self._replica.propose_change(change).index

    def _successor(self, member: Member) -> Member:
        """Return the node that has connected under the name of `member` with a different data directory."""
        progress = self._replica.raft.progress().get(member.id)
        incarnation = progress.incarnation if progress is not None else 0
        if incarnation in (0, member.incarnation):
            raise InvalidRequest(no_replacement(self._reporter.status().node(member.id)))
        return Member(member.id, incarnation)


def _switch(what: str, text: str) -> bool:
    if text not in ("on", "off"):
        raise InvalidRequest(f"{what} can be on or off, not {text}")
    return text == "on"
