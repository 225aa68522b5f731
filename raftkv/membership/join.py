"""How a node becomes a member, tells that it has moved, and learns that it is a member no longer.

Who is a member stands in the log, and only a leader writes there. So a node that does not find itself in the log, or not at the address at
which it is, *announces* itself to the leader again and again, until it does; and so does one that has heard of no leader for a while, which
may have been removed. Nothing of this is remembered by anybody but in the log, so a leader may fail at any time, and an announcement may be
lost or come twice. What always holds:

- A node that joins becomes a member only if no member has its name. One that comes back under its name without its data is not the same:
  it has forgotten what it promised. An operator replaces it (`raftkv member replace`), who knows that the old data are gone for good. Of a
  node that keeps nothing everybody knows that, so the leader makes the same change by itself, under the same conditions.
- A node that doubts the end of its log waits for a leader, which ends the doubt. Where there can be none without its own vote it stops, and
  says what an operator can do.
- Only a node that was never a member wants to join. One that was removed is told so by the leader, and stops. It believes that only of a
  configuration that is newer than the last one that it knows to be committed and to name it: who tells may have been a leader before the
  node joined, and not know yet that another one is.

Pure, like the replica: frames leave through `send`, and the rest is for the `MembershipListener`.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from types import MappingProxyType
from typing import Final, Protocol

import structlog
from msgspec import Struct

from raftkv.codec.peer_messages import Announce, AnnounceResponse, Health, Verdict
from raftkv.errors import Busy, Corrupt, InvalidRequest, Refused
from raftkv.raft import Raft, Role
from raftkv.raft.changes import Change
from raftkv.raft.membership import View
from raftkv.raft.types import Incarnation, Index, Member, NodeId
from raftkv.replica.replica import Replica

ASK_AGAIN_MS: Final = 500
LEADERLESS_ANNOUNCE_MS: Final = 3_000
"""After so long without a leader a node asks whether it is still a member."""
HOPELESS_MS: Final = 6_000
"""After so long without a leader, and without an answer to that, a node that waits for one asks whether there can be any."""

NO_CONTACTS: Final[Mapping[NodeId, str]] = MappingProxyType({})


class MemberInfo(Struct, frozen=True, kw_only=True):
    """Which node this is, and where the others reach it. `joins`: it was made to join a cluster that runs; `standby`: without a vote.
    `ephemeral`: it has its data in memory alone, and so had who had its name before."""

    incarnation: Incarnation
    peer_address: str
    joins: bool = False
    standby: bool = False
    ephemeral: bool = False


def is_committed_member(raft: Raft) -> bool:
    """Whether the log says for good that this node, and none that had its name before, votes, or stands by."""
    configuration, known = raft.configuration, raft.view.member(raft.node)
    return (
        known is not None
        and known.incarnation == raft.incarnation
        and raft.node in (*configuration.voters, *configuration.standbys)
        and not configuration.outgoing
        and raft.membership.index <= raft.committed
    )


class MembershipListener(Protocol):
    """Who keeps the connections to other nodes, and the node running."""

    def members_changed(self, view: View) -> None:
        """These are the members from now on."""

    def seek(self, node: NodeId, peer_address: str) -> None:
        """Connect to `node`, though it is no member as far as is known here."""

    def dismissed(self, reason: str) -> None:
        """This node is a member no longer, and has nothing to do any more."""


class JoinProtocol:
    """Both sides of it for one node.

    Args:
        replica: the replica.
        place: which node this is.
        send: sends a frame to a node; False when it surely was not sent.
        neighbours: the surroundings.
        sought: nodes to ask besides the members that are known here, and their addresses.
    """

    def __init__(
        self,
        replica: Replica,
        place: MemberInfo,
        send: Callable[[NodeId, object], bool],
        neighbours: MembershipListener,
        contacts: Mapping[NodeId, str] = NO_CONTACTS,
    ) -> None:
        self._replica = replica
        self._place = place
        self._send = send
        self._neighbours = neighbours
        self.contacts = dict(contacts)
        self.view: View | None = None
        """Whom the surroundings know as members."""
        self._formed: set[NodeId] = set()
        """Who has told that there is something committed."""
        self._asked_ms = 0
        self._led_ms: int | None = None
        """When a leader was known last, or this began to look for one."""
        self._reason = ""
        self._events: structlog.typing.FilteringBoundLogger = structlog.get_logger("raftkv").bind(node=replica.node)

    # What the log says.

    def publish_membership(self) -> bool:
        """Tell the surroundings if the members are others than before; whether they are."""
        view = self._replica.raft.view
        if view is self.view:
            return False
        self.view = view
        configuration = view.configuration
        self._events.info(
            "membership",
            index=self._replica.raft.membership.index,
            voters=list(configuration.voters),
            learners=list(configuration.learners),
            **({"outgoing": list(configuration.outgoing)} if configuration.outgoing else {}),
        )
        self._replica.members_changed()
        self._neighbours.members_changed(view)
        return True

    # This node.

    def tick(self, now_ms: int) -> None:
        """Some time has passed: announce this node if the log does not say of it what it should.

        Raises:
            Corrupt: it waits for a leader that cannot be. The message names the way back.
        """
        raft = self._replica.raft
        if self._led_ms is None or raft.leader is not None:
            self._led_ms = now_ms
        alone_ms = now_ms - self._led_ms
        if raft.suspect is not None and alone_ms >= HOPELESS_MS:
            self._check_others(raft.suspect)
        if (self._is_settled() and alone_ms < LEADERLESS_ANNOUNCE_MS) or now_ms - self._asked_ms < ASK_AGAIN_MS:
            return
        self._asked_ms = now_ms
        announce = self._announcement()
        if raft.role is Role.LEADER:
            self._decide(raft.node, announce)
        else:  # also where no cluster is known that has formed: there may be one that this node belonged to
            if raft.leader is None:
                for node, address in self.contacts.items():
                    self._neighbours.seek(node, address)
            asked = {*raft.view.nodes, *self.contacts} - {raft.node} if raft.leader is None else {raft.leader}
            for node in sorted(asked):
                self._send(node, announce)

    def _check_others(self, suspect: Index) -> None:
        """Whether others can elect a leader that ends the doubt about entries up to `suspect`. They may not know of a change of the members
        that is not committed."""
        raft = self._replica.raft
        views = (raft.view, View(raft.membership.at(raft.committed)))
        if all(view.agreed(dict.fromkeys(view.voting - {raft.node}, 1)) < 1 for view in views):
            raise Corrupt(
                f"the end of the log in wal/ was unreadable after a crash. {raft.node} may lack entries up to {suspect} that it had "
                f"acknowledged (its newest is {raft.last_index}), and as far as it knows no leader can be elected without its vote, which "
                "does not count until one has brought it up to date. The way back: restore the data directories of all nodes from a copy "
                "that has missed no write since; or go on without what is missing: `raftkv recover --data-dir DIRECTORY --show` says what "
                "a node holds, and without --show it begins the cluster anew with that"
            )

    def _is_settled(self) -> bool:
        """Whether the log knows this node, and where it is."""
        raft = self._replica.raft
        known = raft.view.member(raft.node)
        return (
            known is not None
            and raft.membership.index > 0
            and known.incarnation == self._place.incarnation
            and known.peer_address == self._place.peer_address
        )

    def _announcement(self) -> Announce:
        """What this node says of itself. What it wanted to be counts until the log knows it by its incarnation."""
        place, raft = self._place, self._replica.raft
        known = raft.membership.last_including(raft.node, place.incarnation, raft.committed) > 0
        member = self._last_naming > 0
        joins, standby = place.joins and not known, place.standby and not known
        version = self._replica.versions.supported
        return Announce(place.incarnation, place.peer_address, joins, standby, member, place.ephemeral, version)

    @property
    def _last_naming(self) -> Index:
        """Which committed configuration was the last to name this node, as far as its log tells; 0 if none did. One that operators named
        before it was there has no incarnation at first."""
        raft = self._replica.raft
        return raft.membership.last_referring_to(raft.node, self._place.incarnation, raft.committed)

    def on_response(self, sender: NodeId, standing: AnnounceResponse) -> None:
        """A node that this one has announced itself to answers."""
        match standing.verdict:
            case Verdict.ASK_LEADER:
                if standing.leader is not None and standing.leader != self._replica.node:
                    self.contacts[standing.leader] = standing.leader_address
            case Verdict.REMOVED if standing.configuration > self._last_naming:
                self._events.warning("node_removed", by=sender, reason=standing.reason)
                self._neighbours.dismissed(standing.reason)
            case Verdict.WAIT | Verdict.REFUSED if standing.reason != self._reason:
                self._reason = standing.reason
                self._events.warning("not_admitted", by=sender, reason=standing.reason)

    # Other nodes.

    def on_health(self, sender: NodeId, health: Health) -> None:
        """A node, which need be no member as far as is known here, tells how it is. One that has lost everything since is no cluster."""
        (self._formed.add if health.committed else self._formed.discard)(sender)
        self._replica.raft.cluster_exists = bool(self._formed)

    def on_announce(self, sender: NodeId, announce: Announce) -> None:
        """A node announces itself."""
        self._send(sender, self._decide(sender, announce))

    def _decide(self, node: NodeId, announce: Announce) -> AnnounceResponse:
        """What `node` is, after the change that it takes has begun."""
        raft = self._replica.raft
        if raft.role is not Role.LEADER:
            leader = raft.view.member(raft.leader) if raft.leader is not None else None
            return AnnounceResponse(
                Verdict.ASK_LEADER, "", leader.id if leader else None, leader.peer_address if leader else ""
            )
        known = raft.view.member(node)
        is_other = known is not None and known.incarnation not in (0, announce.incarnation)
        named = raft.membership.last_including(node, announce.incarnation, raft.committed) > 0
        was_member = announce.member or named
        # Who joins, and says that it was a member, may mean the one that was named before anybody was there.
        was_replaced = is_other and (named or (announce.member and not announce.joins))
        if was_replaced or (known is None and (was_member or not announce.joins)):
            if raft.membership.index > raft.committed:
                return AnnounceResponse(Verdict.WAIT, "the membership is being changed")
            reason = f"it is not a member any more, says {raft.node}, which leads term {raft.term}"
            return AnnounceResponse(Verdict.REMOVED, reason, configuration=raft.membership.index)
        if is_other and not announce.succeeds:
            return AnnounceResponse(
                Verdict.REFUSED,
                f"{node} is a member with another data directory. If that is lost for good, say: raftkv member replace {node}",
            )
        if (too_old := self._check_version(node, announce)) is not None:
            return too_old
        member = Member(node, announce.incarnation, announce.peer_address)
        if known == member:
            return AnnounceResponse(Verdict.MEMBER)
        standby = node in raft.configuration.standbys or (announce.standby and node not in raft.configuration.voters)
        try:
            self._replica.propose_change(Change(standbys=(member,)) if standby else Change(joining=(member,)))
        except (Busy, InvalidRequest, Refused) as error:
            return AnnounceResponse(Verdict.REFUSED if isinstance(error, InvalidRequest) else Verdict.WAIT, str(error))
        return AnnounceResponse(Verdict.MEMBER)

    def _check_version(self, node: NodeId, announce: Announce) -> AnnounceResponse | None:
        """The answer to a node that may be unable to apply this leader's log; None if it can."""
        versions = self._replica.versions
        if (objection := versions.objection(node, announce.machine_version)) is not None:
            return AnnounceResponse(Verdict.REFUSED, objection)
        if announce.machine_version < versions.supported and not versions.log_is_known:
            return AnnounceResponse(Verdict.WAIT, "the new leader does not know the cluster's machine version yet")
        return None
