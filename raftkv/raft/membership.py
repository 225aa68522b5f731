"""The configurations in a log, and quorum decisions under the current one.

A configuration takes effect as soon as its entry is in the log, committed or not (thesis, section 4.1), and is rolled
back if the entry is truncated. This module interprets any configuration, including joint ones and those with learners;
`changes` creates new ones.

A configuration is *formed* when the incarnation of every voter is known. Until then an election needs every voter, and
the winner records the incarnations that elected it. Afterwards a node that returns under its name with a different
incarnation does not count, because it has forgotten its votes and acknowledgements.
"""

from collections.abc import Mapping
from typing import Final

import msgspec
from msgspec.structs import replace

from raftkv.errors import InvariantBroken
from raftkv.raft.quorum import Tally, agreed, agreed_jointly, tally_jointly, tally_unanimous
from raftkv.raft.types import Configuration, Incarnation, Index, Member, NodeId, SnapshotMeta

_encoder = msgspec.msgpack.Encoder()
_decoder = msgspec.msgpack.Decoder(Configuration)

_REPLACED_VOTER: Final = ""
"""A placeholder for an outgoing voter that has been replaced. No node has this name."""

_MAX_COMPACTED_STANDBYS = 1_000


def encode_configuration(configuration: Configuration) -> bytes:
    """Return the payload of a CONFIGURATION entry."""
    return _encoder.encode(configuration)


def decode_configuration(payload: bytes) -> Configuration:
    """Decode the payload of a CONFIGURATION entry.

    Raises:
        InvariantBroken: The payload is not a configuration, although its checksums were valid.
    """
    try:
        return _decoder.decode(payload)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise InvariantBroken(f"a configuration entry does not hold a configuration: {error}") from error


class View:
    """A configuration with precomputed lookups. Built once each time a configuration takes effect."""

    __slots__ = ("_members", "_outgoing", "configuration", "formed", "incarnations", "nodes", "voting")

    def __init__(self, configuration: Configuration) -> None:
        self.configuration = configuration
        self._members = {member.id: member for member in configuration.members}
        self.nodes: tuple[NodeId, ...] = tuple(sorted(self._members))
        replaced = configuration.replaced
        self._outgoing = tuple(_REPLACED_VOTER if voter in replaced else voter for voter in configuration.outgoing)
        self.voting: frozenset[NodeId] = frozenset((*configuration.voters, *self._outgoing)) - {_REPLACED_VOTER}
        self.incarnations: dict[NodeId, Incarnation] = {
            member.id: member.incarnation for member in configuration.members
        }
        self.formed = all(self.incarnations.get(voter) for voter in self.voting)

    def member(self, node: NodeId) -> Member | None:
        """Return the member named `node`, or None."""
        return self._members.get(node)

    def knows(self, node: NodeId, incarnation: Incarnation) -> bool:
        """Return whether `incarnation` is the one that this configuration records for `node`.

        Also true if `node` is not a member or its incarnation is not recorded yet.
        """
        known = self.incarnations.get(node, 0)
        return known in (0, incarnation)

    def agreed(self, reached: Mapping[NodeId, int]) -> int:
        """Return the largest number that a quorum of this configuration has reached."""
        if not self._outgoing:
            return agreed(self.configuration.voters, reached)
        return agreed_jointly(self.configuration.voters, self._outgoing, reached)

    def tally(self, votes: Mapping[NodeId, bool]) -> Tally:
        """Return the state of an election under this configuration."""
        if not self.formed:
            return tally_unanimous(sorted(self.voting), votes)
        return tally_jointly(self.configuration.voters, self._outgoing, votes)

    def formed_with(self, incarnations: Mapping[NodeId, Incarnation]) -> Configuration:
        """Return this configuration with unknown incarnations filled in from `incarnations`."""
        members = tuple(
            Member(member.id, member.incarnation or incarnations.get(member.id, 0), member.peer_address)
            for member in self.configuration.members
        )
        return replace(self.configuration, members=members)


class Membership:
    """The configuration history of one log: the configuration at its start, then one per configuration entry."""

    def __init__(self, begin: SnapshotMeta, entries: tuple[tuple[Index, Configuration], ...]) -> None:
        self._history: list[tuple[Index, Configuration]] = [(begin.index, begin.configuration), *entries]
        self._oldest: Index = begin.index
        """The index of the entry that introduced the oldest configuration, as far as known. It may be compacted."""
        self._compacted_standbys: tuple[NodeId, ...] = ()
        self.view = View(self._history[-1][1])

    @property
    def index(self) -> Index:
        """The index of the entry that introduced the current configuration.

        If that entry precedes the snapshot that this node started from or installed, this is the snapshot's index.
        """
        return self._history[-1][0] if len(self._history) > 1 else self._oldest

    def at(self, index: Index) -> Configuration:
        """Return the configuration in effect at `index`."""
        for start, configuration in reversed(self._history):
            if start <= index:
                return configuration
        raise InvariantBroken(f"no configuration is known at index {index}; the oldest is at {self._history[0][0]}")

    def last_including(self, node: NodeId, incarnation: Incarnation, last: Index) -> Index:
        """Return the index of the newest configuration up to `last` that includes this `incarnation` of `node`.

        Returns 0 if there is none. The initial configuration, which a node is given before it has any entry, has index
        0 and so does not count.
        """
        naming = (
            start
            for start, configuration in self._history
            if start <= last
            and Member(node, incarnation) in (Member(member.id, member.incarnation) for member in configuration.members)
        )
        return max(naming, default=0)

    def last_referring_to(self, node: NodeId, incarnation: Incarnation, last: Index) -> Index:
        """Like `last_including`, but also match a configuration that lists `node` without an incarnation.

        Such a configuration was written before the node first connected, and refers to the first node that connected
        under the name. It therefore does not match if a later configuration records another incarnation.
        """
        beforehand = 0
        for start, configuration in self._history:
            named = next((member.incarnation for member in configuration.members if member.id == node), None)
            if start <= last and named is not None:
                beforehand = 0 if named else start
        return max(beforehand, self.last_including(node, incarnation, last))

    def incarnations_of(self, node: NodeId) -> set[Incarnation]:
        """Return the incarnations that the log records for `node`."""
        return {
            member.incarnation
            for start, configuration in self._history
            for member in configuration.members
            if start and member.id == node and member.incarnation
        }

    def lists_only_predecessors(self, node: NodeId, incarnation: Incarnation) -> bool:
        """Return whether the log records other incarnations of `node`, and never this one."""
        recorded = self.incarnations_of(node)
        return bool(recorded) and incarnation not in recorded

    def recent_standbys(self) -> list[NodeId]:
        """Return the standbys of all configurations in the log, and the last ones that were compacted since the start."""
        names = [*self._compacted_standbys, *(name for _, one in self._history for name in one.standbys)]
        return list(dict.fromkeys(reversed(names)))[::-1]

    def append(self, index: Index, configuration: Configuration) -> None:
        """Record that the entry at `index` puts `configuration` into effect."""
        self._history.append((index, configuration))
        self.view = View(configuration)

    def truncate(self, last: Index) -> None:
        """Roll back the configurations of the entries after `last`."""
        before = len(self._history)
        while len(self._history) > 1 and self._history[-1][0] > last:
            self._history.pop()
        if len(self._history) != before:
            self.view = View(self._history[-1][1])

    def compact(self, index: Index) -> None:
        """Discard the configurations older than the one in effect at `index`, the new start of the log."""
        at = self.at(index)
        self._compacted_standbys = tuple(self.recent_standbys()[-_MAX_COMPACTED_STANDBYS:])
        self._oldest = max([self._oldest, *(start for start, _ in self._history[1:] if start <= index)])
        self._history = [(index, at), *(item for item in self._history if item[0] > index)]

    def reset(self, begin: SnapshotMeta) -> None:
        """Replace the whole history with the configuration of the snapshot `begin`."""
        self._history = [(begin.index, begin.configuration)]
        self._oldest = begin.index
        self.view = View(begin.configuration)
