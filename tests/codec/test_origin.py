"""Origins distinguish clusters with the same settings, also before they have a unique id."""

import msgspec
import pytest

from raftkv.codec.handshake import MAX_HANDSHAKE_BYTES
from raftkv.codec.origin import Origin, claimed_origin, origin_of
from raftkv.raft.types import Configuration, Member
from tests.codec.samples import hello


@pytest.mark.parametrize(
    ("one", "other", "tied", "contradicts"),
    [
        (Origin(b"a", (1,)), Origin(b"a", (2,)), True, False),
        (Origin(b"a", (1,)), Origin(b"b", (1,)), False, True),
        (Origin(b"a", (1, 2)), Origin(b"", (2, 3)), True, False),
        (Origin(b"a", (1, 2)), Origin(b"", (3, 4)), False, True),
        (Origin(b"a"), Origin(b"", (3, 4)), False, False),
        (Origin(b"a", (1,)), Origin(), False, False),
    ],
)
def test_unique_ids_decide_and_otherwise_members(one, other, tied, contradicts):
    """Without comparable evidence, two origins are neither tied nor in contradiction."""
    assert one.is_tied_to(other) is other.is_tied_to(one) is tied
    assert one.contradicts(other) is other.contradicts(one) is contradicts


def test_only_a_listed_node_claims_its_members():
    """A node that replays old entries would otherwise refuse the cluster's current members."""
    configuration = Configuration((Member("n1", 1), Member("n2", 2), Member("n3", 0)), ("n1", "n2"))
    assert claimed_origin(b"", configuration, 2) == Origin(b"", (1, 2), len(configuration.voters))
    assert claimed_origin(b"", configuration, 9) == Origin()


def test_the_origin_of_a_large_cluster_fits_a_handshake_and_has_the_voters():
    """Standbys are left out first."""
    members = tuple(Member(f"n{number}", (1 << 62) + number) for number in range(1_000))
    origin = origin_of(bytes(16), Configuration(members, ("n999",)))
    assert members[-1].incarnation in origin.incarnations
    longest = hello("n1", origin=origin, client_address="a" * 300, peer_address="a" * 300)
    assert len(msgspec.msgpack.encode(longest)) < MAX_HANDSHAKE_BYTES


def test_another_unique_id_is_no_later_epoch():
    """So a node of a second cluster that was recovered cannot stop the real nodes."""
    real = hello("n1", first_cluster_id=b"root", origin=Origin(b"a", (1,)))
    later = {"first_cluster_id": b"root", "cluster_id": b"later", "epoch": 1}
    assert real.is_other_epoch(hello("n2", origin=Origin(b"a", (2,)), **later))
    assert not real.is_other_epoch(hello("n2", origin=Origin(b"b", (2,)), **later))
