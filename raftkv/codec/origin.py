"""The origin of a node's data: the evidence that two nodes, or a node and a snapshot or backup, share one history.

The cluster id is no such evidence. It is a hash of settings, so nodes that start on empty directories form a second
cluster with the same id, in which Raft would mistake different entries with the same index and term for each other.

Unique ids (`kv.unique_id`) decide if both sides have one. Data from before that id is compared by the incarnations of
its members instead: they are random, so two clusters have none in common, whereas a member and any node that lists it
have at least that member's.
"""

from typing import Annotated, Final

from msgspec import Meta, Struct

from raftkv.raft.types import Configuration, Incarnation

MAX_INCARNATIONS: Final = 128
"""Keeps an origin within the size of a handshake message."""

UniqueId = Annotated[bytes, Meta(max_length=64)]


class Origin(Struct, frozen=True, array_like=True):
    """Where some data comes from. A field is empty if it is not known, and all are for an empty node."""

    unique_id: UniqueId = b""
    incarnations: Annotated[tuple[Incarnation, ...], Meta(max_length=MAX_INCARNATIONS)] = ()
    voters: Annotated[int, Meta(ge=0)] = 0
    """How many of the first `incarnations` are those of voters."""

    def is_tied_to(self, other: Origin) -> bool:
        """Return whether there is evidence that both come from one cluster."""
        if self.unique_id and other.unique_id:
            return self.unique_id == other.unique_id
        return not set(self.incarnations).isdisjoint(other.incarnations)

    def contradicts(self, other: Origin) -> bool:
        """Return whether there is evidence that the two come from separately created clusters."""
        comparable = (self.unique_id and other.unique_id) or (self.incarnations and other.incarnations)
        return bool(comparable) and not self.is_tied_to(other)


UNKNOWN_ORIGIN: Final = Origin()


def origin_of(unique_id: bytes, configuration: Configuration) -> Origin:
    """Return the origin of data with this unique id and configuration."""
    known = (member for member in configuration.members if member.incarnation)
    members = sorted(known, key=lambda member: member.id not in configuration.voters)[:MAX_INCARNATIONS]
    voters = sum(member.id in configuration.voters for member in members)
    return Origin(unique_id, tuple(member.incarnation for member in members), voters)


def claimed_origin(unique_id: bytes, configuration: Configuration, incarnation: Incarnation) -> Origin:
    """Return the origin that the node with `incarnation` states to its peers. `configuration` is its log's newest.

    A node that is not listed there names no incarnations. It may be replaying the log of a cluster whose members have
    all changed since, and would otherwise refuse its own leader.
    """
    if any(member.incarnation == incarnation for member in configuration.members):
        return origin_of(unique_id, configuration)
    return Origin(unique_id)
