"""The join protocol: how a node becomes a member, updates its address, and learns that it has been removed.

The membership is stored in the log, and only a leader can change it. A node that the log does not list, or lists at
another address, therefore keeps sending `Announce` to the leader until that is corrected. So does a node that has had
no leader for a while, because it may have been removed. The protocol keeps no state outside the log, so it tolerates
leader failures and lost or duplicated messages.

- A node joins only if no member has its name. A node that returns under its name without its data has forgotten its
  votes and acknowledgements, so it counts as a different node. An operator, who knows that the old data is gone for
  good, must run `raftkv member replace`. For an ephemeral node, and with the setting `voters`, the leader makes the same
  change automatically. It is a joint change in which the new node counts for nothing, and which leaves it a learner.
- A node whose log tail is uncertain waits for a leader to resolve that. If no leader can be elected without its vote,
  it stops with advice for the operator.
- Only a node that has never been a member asks to join. A removed node is notified by the leader, and stops. It accepts
  the notice only for a configuration newer than the last committed one that lists it, because the sender may be a stale
  leader from before the node joined.
- Removing a name also removes a node that waits to replace that member. Both that node and the leader remember the
  wait, because either may restart or run an older release.

This module is pure: it acts through `send` and a `MembershipListener`.
"""

from collections.abc import Callable, Mapping
from types import MappingProxyType
from typing import Final, Protocol

from msgspec import Struct

from raftkv.codec.attendance import MemberKind
from raftkv.codec.peer_messages import Announce, AnnounceResponse, Health, Verdict
from raftkv.errors import Busy, Corrupt, InvalidRequest, InvalidSettings, Refused
from raftkv.node.replica.replica import Replica
from raftkv.raft import Raft, Role
from raftkv.raft.changes import Change
from raftkv.raft.membership import View
from raftkv.raft.types import Incarnation, Index, Member, NodeId
from raftkv.support.events import event_logger

ANNOUNCE_INTERVAL_MS: Final = 500
LEADERLESS_ANNOUNCE_MS: Final = 3_000
"""After this long without a leader, a node asks whether it is still a member."""
ELECTABILITY_CHECK_MS: Final = 6_000
"""After this long without a leader, a node with an uncertain log tail checks whether one can be elected at all."""
READER_GONE_MS: Final = 1_000
"""A reader that has not reconnected after this long no longer keeps empty voters from creating a cluster."""
_SHARDED: Final = AnnounceResponse(
    Verdict.SHARDED, "an embedded node cannot join a sharded cluster; use raftkv.connect() instead"
)
_NAME_TAKEN: Final = "is a member with another data directory"
"""Leaders of every release refuse a wiped node with these words."""

NO_CONTACTS: Final[Mapping[NodeId, str]] = MappingProxyType({})


class MemberInfo(Struct, frozen=True, kw_only=True):
    """The details that a node announces about itself.

    Args:
        incarnation: identifies its data directory.
        peer_address: where other nodes reach it.
        joins: it was created to join a running cluster.
        never_creates: it joins, and its settings say that the cluster exists.
        standby: it joins without a vote.
        ephemeral: its data ends with its process, as did that of earlier nodes of its name.
        embedded: it runs inside a program.
        reader: it is a standby only while it is in contact, and joins again after its removal.
    """

    incarnation: Incarnation
    peer_address: str
    joins: bool = False
    never_creates: bool = False
    standby: bool = False
    ephemeral: bool = False
    embedded: bool = False
    reader: bool = False


class Holder(Struct):
    """A peer that has reported a committed entry. `lost_ms` is when it disconnected, or None while it is connected."""

    entries: Index
    ephemeral: bool = False
    reader: bool = False
    lost_ms: int | None = None


def has_place(raft: Raft, waits_for_vote: bool) -> bool:
    """Return whether the log lists this node's name as a voter, a standby, or a learner that `waits_for_vote`."""
    configuration = raft.configuration
    return raft.node in (*configuration.voters, *(configuration.learners if waits_for_vote else configuration.standbys))


def is_committed_member(raft: Raft, waits_for_vote: bool = False) -> bool:
    """Return whether this incarnation of the node `has_place` in a committed, final configuration."""
    configuration, known = raft.configuration, raft.view.member(raft.node)
    return (
        known is not None
        and known.incarnation == raft.incarnation
        and has_place(raft, waits_for_vote)
        and not configuration.outgoing
        and raft.membership.index <= raft.committed
    )


class MembershipListener(Protocol):
    """The runtime's side of membership: peer connections, and stopping the node."""

    def members_changed(self, view: View) -> None:
        """Keep connections to the members in `view` from now on."""

    def seek(self, node: NodeId, peer_address: str) -> None:
        """Connect to `node` although it is not a known member."""

    def dismissed(self, reason: str) -> None:
        """Stop the node, because it has been removed from the cluster."""


class JoinProtocol:
    """Both sides of the join protocol for one node: it announces itself, and as leader answers others.

    Args:
        replica: the node's replica.
        member: what the node announces.
        send: sends a peer message, and returns False if it was definitely not sent.
        listener: receives membership changes.
        contacts: the peer addresses of nodes to announce to, in addition to the known members.
    """

    def __init__(
        self,
        replica: Replica,
        member: MemberInfo,
        send: Callable[[NodeId, object], bool],
        listener: MembershipListener,
        contacts: Mapping[NodeId, str] = NO_CONTACTS,
    ) -> None:
        self._replica = replica
        self._member = member
        self._send = send
        self._listener = listener
        self.contacts = dict(contacts)
        self._ticked_configuration = replica.raft.configuration
        self.view: View | None = None
        """The membership that the listener was last given."""
        self.holders: dict[NodeId, Holder] = {}
        """The peers whose data shows that a cluster exists."""
        self.knows_leader: dict[NodeId, bool] = {}
        """Whether each connected peer knew a leader when it last answered an announcement."""
        # Only the log at the start is evidence: a leader also sends entries to a name that it has just removed.
        self._awaited_replacement = replica.raft.membership.lists_only_predecessors(replica.node, member.incarnation)
        """Whether this node has run under the name of a member with another data directory."""
        self._successors: dict[NodeId, Incarnation] = {}
        """The nodes that this one has seen doing so while it led."""
        self._awaits_role = member.standby and not self._is_listed()
        """Whether this node has asked to be a standby, and has yet to see itself as a standby or a voter."""
        self._announced_ms = 0
        self._led_ms: int | None = None
        """When a leader was last known, or the time of the first tick."""
        self._reason = ""
        self._dismissed = False
        self._events = event_logger().bind(node=replica.node)
        self._note_existence()

    # Membership changes.

    def publish_membership(self) -> bool:
        """Pass the membership to the replica and the listener if it has changed, and return whether it had."""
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
        self._check_role(view)
        self._replica.members_changed()
        self._listener.members_changed(view)
        return True

    def _is_listed(self) -> bool:
        """Return whether the log lists this incarnation of the node."""
        raft = self._replica.raft
        return raft.membership.index > 0 and raft.view.incarnations.get(raft.node) == self._member.incarnation

    def _check_role(self, view: View) -> None:
        """Warn if this node votes without having been the standby that it asked to be."""
        node, configuration = self._replica.node, view.configuration
        if self._awaits_role and self._is_listed():
            self._awaits_role = node not in (*configuration.voters, *configuration.standbys)
            if node in configuration.voters:
                reason = (
                    "it has asked to be a standby, but votes because the last node of its name did. "
                    f"To change that, run `raftkv member demote {node}`"
                )
                self._events.warning("standby_votes", reason=reason)

    # Announcing this node.

    def tick(self, now_ms: int) -> None:
        """Announce this node if the log's record of it is missing or outdated, or if it has had no leader for a while.

        Raises:
            Corrupt: the node waits for a leader that cannot be elected. The message says how to recover.
        """
        if self._dismissed:  # a node that never caught up would ask to join again while it shuts down
            return
        raft = self._replica.raft
        self._forget_lost_readers(now_ms)
        before, self._ticked_configuration = self._ticked_configuration, raft.configuration
        was_led = raft.leader is not None or raft.configuration != before  # a leader may fail just after its change
        if was_led and raft.log.last_term == raft.term:
            for node in self.contacts:  # one may have moved, and a wiped initial member must be dialed where it is now
                if (contact := raft.view.member(node)) is not None:
                    self.contacts[node] = contact.peer_address
        if self._led_ms is None or raft.leader is not None:
            self._led_ms = now_ms
        leaderless_ms = now_ms - self._led_ms
        if raft.uncertain_through is not None and leaderless_ms >= ELECTABILITY_CHECK_MS:
            self._check_electable(raft.uncertain_through)
        if (
            self._is_up_to_date() and leaderless_ms < LEADERLESS_ANNOUNCE_MS
        ) or now_ms - self._announced_ms < ANNOUNCE_INTERVAL_MS:
            return
        self._announced_ms = now_ms
        announce = self._announcement()
        if raft.role is Role.LEADER:
            self._decide(raft.node, announce)
        else:  # even if no cluster is known to exist: this node may have belonged to one
            if raft.leader is None:
                for node, address in self.contacts.items():
                    self._listener.seek(node, address)
            asked = {*raft.view.nodes, *self.contacts} - {raft.node} if raft.leader is None else {raft.leader}
            for node in sorted(asked):
                self._send(node, announce)

    def _check_electable(self, lost: Index) -> None:
        """Raise `Corrupt` unless the other voters can elect a leader to resolve the uncertain entries up to `lost`.

        The others may not know of an uncommitted membership change, so either configuration suffices.
        """
        raft = self._replica.raft
        views = (raft.view, View(raft.membership.at(raft.committed)))
        if all(view.agreed(dict.fromkeys(view.voting - {raft.node}, 1)) < 1 for view in views):
            raise Corrupt(
                f"the end of the log in wal/ was unreadable after a crash. {raft.node} may lack entries up to "
                f"{lost} that it had acknowledged (its newest is {raft.last_index}). Its vote does not count until "
                "a leader has caught it up, and as far as it knows no leader can be elected without its vote. "
                "To recover: restore the data directories of all nodes from a copy that has missed no write; or "
                "accept the loss: `raftkv recover --data-dir DIRECTORY --show` shows what a node holds, and without "
                "--show it starts a new cluster from that"
            )

    def _is_up_to_date(self) -> bool:
        """Return whether the log lists this incarnation of the node at its current address."""
        raft = self._replica.raft
        known = raft.view.member(raft.node)
        return known is not None and self._is_listed() and known.peer_address == self._member.peer_address

    def _announcement(self) -> Announce:
        """Build this node's announcement. It asks to join until a committed configuration lists its incarnation."""
        member, raft = self._member, self._replica.raft
        known = raft.membership.last_including(raft.node, member.incarnation, raft.committed) > 0
        was_member = self._last_naming > 0 or (member.joins and self._awaited_replacement)
        joins, standby = member.joins and not known, member.standby and not known
        version = self._replica.versions.supported
        return Announce(
            member.incarnation,
            member.peer_address,
            joins or member.reader,
            standby or member.reader,
            was_member,
            member.ephemeral,
            version,
            member.embedded,
            member.reader,
        )

    @property
    def _last_naming(self) -> Index:
        """The index of the last committed configuration that lists this node, or 0.

        This includes an entry without an incarnation, as when an operator added the name before the node started.
        """
        raft = self._replica.raft
        return raft.membership.last_referring_to(raft.node, self._member.incarnation, raft.committed)

    @property
    def refusal(self) -> str:
        """The leader's last reason for not admitting this node; empty once the log lists it, or no peer knows a leader."""
        return "" if self._is_listed() else self._reason

    def on_response(self, sender: NodeId, response: AnnounceResponse) -> None:
        """Handle the response to this node's announcement. Raises `InvalidSettings` if it can never join."""
        self.knows_leader[sender] = response.verdict is not Verdict.ASK_LEADER or response.leader is not None
        if not any(self.knows_leader.values()):
            self._reason = ""  # a former leader's refusal would hide the cause of the outage
        match response.verdict:
            case Verdict.ASK_LEADER:
                if response.leader is not None and response.leader != self._replica.node:
                    self.contacts[response.leader] = response.leader_address
            case Verdict.REMOVED if response.configuration > self._last_naming:
                self._events.warning("node_removed", by=sender, reason=response.reason)
                self._dismissed = True
                self._listener.dismissed(response.reason)
            case Verdict.SHARDED if self._member.embedded:
                raise InvalidSettings(response.reason)
            case Verdict.WAIT | Verdict.REFUSED if response.reason != self._reason:
                self._reason = response.reason
                self._awaited_replacement |= _NAME_TAKEN in response.reason
                is_routine = self._member.reader and response.verdict is Verdict.WAIT  # readers often join together
                if is_routine:
                    self._events.info("not_admitted", by=sender, reason=response.reason)
                else:
                    self._events.warning("not_admitted", by=sender, reason=response.reason)

    # Answering other nodes.

    def on_health(self, sender: NodeId, health: Health) -> None:
        """Track whether any peer, member or not, has a committed entry. A peer that has since lost its data no longer
        counts."""
        raft = self._replica.raft
        if raft.role is Role.LEADER and health.incarnation and not raft.view.knows(sender, health.incarnation):
            self._successors[sender] = health.incarnation  # it may be removed before it has announced itself here
        is_sharded = health.embedded and self._replica.machine.shards is not None
        if is_sharded and raft.role is Role.LEADER and self._replica.versions.log_is_known:
            self._send(sender, _SHARDED)  # it was stopped when sharding was enabled, and a member does not announce
        if not health.committed:
            self.holders.pop(sender, None)
        elif (holder := self.holders.get(sender)) is not None and holder.lost_ms is None:
            holder.entries = health.last
        else:
            self.holders[sender] = Holder(health.last, health.ephemeral, health.kind is MemberKind.READER)
        self._note_existence()

    def peer_lost(self, node: NodeId, now_ms: int) -> None:
        """Handle the loss of the connection to `node`. Only an empty node needs to remember that it had data."""
        self.knows_leader.pop(node, None)
        if self._replica.raft.committed:
            self.holders.pop(node, None)
        elif (holder := self.holders.get(node)) is not None:
            holder.lost_ms = now_ms

    def reader_refused(self, node: NodeId, entries: Index, now_ms: int) -> None:
        """Count a reader with another cluster id as a holder while it keeps dialing. It cannot send health reports."""
        if entries:
            self.holders[node] = Holder(entries, ephemeral=True, reader=True, lost_ms=now_ms)
            self._replica.raft.cluster_exists = True

    def _note_existence(self) -> None:
        self._replica.raft.cluster_exists = self._member.never_creates or bool(self.holders)

    def _forget_lost_readers(self, now_ms: int) -> None:
        """Let empty voters create a cluster once the old readers are gone. Any other holder may return with the data."""
        for node, holder in tuple(self.holders.items()):
            if holder.reader and holder.lost_ms is not None and now_ms - holder.lost_ms >= READER_GONE_MS:
                del self.holders[node]
                self._note_existence()

    def on_announce(self, sender: NodeId, announce: Announce) -> None:
        """Answer an announcement."""
        if (holder := self.holders.get(sender)) is not None:
            holder.ephemeral = announce.succeeds
        self._send(sender, self._decide(sender, announce))

    def _decide(self, node: NodeId, announce: Announce) -> AnnounceResponse:
        """Decide the membership of `node`, start the change that this requires, and return the response."""
        raft = self._replica.raft
        if raft.role is not Role.LEADER:
            leader = raft.view.member(raft.leader) if raft.leader is not None else None
            return AnnounceResponse(
                Verdict.ASK_LEADER, "", leader.id if leader else None, leader.peer_address if leader else ""
            )
        known = raft.view.member(node)
        is_other = known is not None and known.incarnation not in (0, announce.incarnation)
        named = raft.membership.last_including(node, announce.incarnation, raft.committed) > 0
        has_waited = self._successors.get(node) == announce.incarnation and not announce.succeeds
        was_member = announce.member or named or has_waited
        # A joining node that claims past membership may mean the entry that was added before it had an incarnation.
        was_replaced = is_other and (named or (announce.member and not announce.joins))
        if was_replaced or (known is None and not announce.reader and (was_member or not announce.joins)):
            if raft.membership.index > raft.committed:
                return AnnounceResponse(Verdict.WAIT, "the membership is being changed")
            reason = f"it is not a member any more, says {raft.node}, which leads term {raft.term}"
            if known is None:
                reason += self._advice_on_returning(node, announce)
            return AnnounceResponse(Verdict.REMOVED, reason, configuration=raft.membership.index)
        if is_other and not (announce.succeeds or self._replica.kept_voters()):
            self._successors[node] = announce.incarnation
            progress = raft.progress().get(node)
            if progress is not None and progress.incarnation != announce.incarnation:
                return AnnounceResponse(Verdict.WAIT)  # the advice below fails until the node has answered a heartbeat
            return AnnounceResponse(
                Verdict.REFUSED,
                f"{node} {_NAME_TAKEN}. If that is lost for good, run: raftkv member replace {node}",
            )
        if (too_old := self._check_version(node, announce)) is not None:
            return too_old
        member = Member(node, announce.incarnation, announce.peer_address)
        if known == member:
            return AnnounceResponse(Verdict.MEMBER)
        keeps_role = is_other or node in raft.configuration.voters  # a predecessor may have given up its vote
        standby = node in raft.configuration.standbys or (announce.standby and not keeps_role)
        try:
            change = Change(standbys=(member,)) if standby else Change(joining=(member,))
            self._replica.propose_change(change, is_ephemeral=announce.succeeds)
        except (Busy, InvalidRequest, Refused) as error:
            return AnnounceResponse(Verdict.REFUSED if isinstance(error, InvalidRequest) else Verdict.WAIT, str(error))
        return AnnounceResponse(Verdict.MEMBER)

    def _advice_on_returning(self, node: NodeId, announce: Announce) -> str:
        """The log does not record who has removed a member."""
        shards = self._replica.machine.shards
        group = "" if shards is None else f" --group {shards.group}"
        cause = ". An operator has removed it, or the autopilot after a long silence. To bring it back, "
        if self._replica.kept_voters():
            return f"{cause}empty its data directory and start it again. It then joins like any new node"
        return (
            f"{cause}run "
            f"`raftkv member add {node}={announce.peer_address}{group}`, and start it again. It then votes, until you run "
            f"`raftkv member demote {node}{group}`"
        )

    def _check_version(self, node: NodeId, announce: Announce) -> AnnounceResponse | None:
        """Return the response to a node that may be unable to apply this leader's log, or None if it can."""
        versions = self._replica.versions
        if announce.embedded and self._replica.machine.shards is not None:
            return _SHARDED
        if (objection := versions.objection(node, announce.machine_version)) is not None:
            return AnnounceResponse(Verdict.REFUSED, objection)
        if announce.machine_version < versions.supported and not versions.log_is_known:
            return AnnounceResponse(Verdict.WAIT, "the new leader does not know the cluster's machine version yet")
        return None
