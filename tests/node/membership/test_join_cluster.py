"""The join protocol on real Raft cores: nodes join, are removed without noticing, and return."""

from types import SimpleNamespace
from typing import Any

import pytest

from raftkv.codec.attendance import MemberKind
from raftkv.codec.peer_messages import Announce, Health
from raftkv.node.membership.join import READER_GONE_MS, JoinProtocol, MemberInfo, is_committed_member
from raftkv.node.repair.startup import first_configuration
from raftkv.raft.changes import Change
from raftkv.raft.messages import AppendResponse
from raftkv.raft.types import Member
from raftkv.storage.identity import Identity
from tests.node.router.versions import FixedVersions
from tests.raft.network import NOTHING, Network, formed


class Town:
    """Three members with a leader, n1, and n4, which was made to join them. Nodes hear what others say of themselves at once."""

    def __init__(self, *, standby: bool = False, ephemeral: bool = False) -> None:
        self.network = network = Network(formed("n1", "n2", "n3"))
        network.elect("n1")
        network.propose("n1", *[b"x"] * 5)
        network.stabilize()
        identity = Identity(b"x", "c", "n4", 444, 0, (Member("n1", 101, "n1:1"),), joins=True, standby=standby)
        members, network.configuration = network.configuration, first_configuration(identity)
        network.add("n4", 444, NOTHING)
        network.configuration = members
        self.dismissed: list[str] = []
        self._said: list[tuple[str, str, Any]] = []
        self.admissions = {
            "n1": self._admission("n1", MemberInfo(incarnation=101, peer_address="n1:1")),
            "n4": self._admission(
                "n4",
                MemberInfo(incarnation=444, peer_address="n4:1", joins=True, standby=standby, ephemeral=ephemeral),
            ),
        }
        self._now_ms = 0

    def _admission(self, name: str, place: MemberInfo) -> JoinProtocol:
        def send(to: str, value: object) -> bool:
            self._said.append((name, to, value))
            return True

        replica: Any = SimpleNamespace(
            node=name,
            raft=self.network[name].raft,
            propose_change=self.change,
            versions=FixedVersions(),
            kept_voters=lambda: 0,
            machine=SimpleNamespace(shards=None),
        )
        neighbours: Any = SimpleNamespace(
            members_changed=lambda view: None, seek=lambda node, address: None, dismissed=self.dismissed.append
        )
        return JoinProtocol(replica, place, send, neighbours)

    def restart(self, name: str) -> None:
        """The node forgets everything but its log."""
        self.admissions[name] = self._admission(name, self.admissions[name]._member)

    def change(self, change: Change, *, is_ephemeral: bool = False) -> None:
        """The leader changes the members."""
        self.network["n1"].does(lambda raft: raft.propose_change(change))

    def talk(self, seconds: int) -> None:
        """n4 says what it is, as often as it would in this time, and is answered."""
        for _ in range(2 * seconds):
            self._now_ms += 500
            self.admissions["n4"].tick(self._now_ms)
            while self._said:
                sender, to, value = self._said.pop(0)
                if to in self.admissions:
                    hear = (
                        self.admissions[to].on_announce
                        if isinstance(value, Announce)
                        else self.admissions[to].on_response
                    )
                    hear(sender, value)

    def go_on(self) -> None:
        """Some election timeouts pass."""
        for _ in range(12):
            self.network.tick("n1", times=3)
            self.network.stabilize()
            self.talk(1)

    @property
    def roles(self) -> tuple[tuple[str, ...], tuple[str, ...]]:
        """Who votes, and who stands by."""
        configuration = self.network["n1"].raft.configuration
        return configuration.voters, configuration.standbys


def test_node_removed_during_catch_up_stays_removed() -> None:
    """n4 has not heard yet that it was a member when it is one no longer: it would join again for ever."""
    town = Town()
    town.talk(1)
    town.network.stabilize(["n1", "n2", "n3"])
    assert town.network["n1"].raft.view.member("n4") is not None
    town.change(Change(removed=("n4",)))
    town.network.stabilize(["n1", "n2", "n3"])
    town.talk(5)
    assert town.dismissed
    assert town.network["n1"].raft.view.member("n4") is None


def test_node_replaced_during_catch_up_stays_replaced() -> None:
    """n4 has not heard yet that it was a member when another one has its name: it must not take that back."""
    town = Town(ephemeral=True)
    town.talk(1)
    town.network.stabilize(["n1", "n2", "n3"])
    town.change(Change(joining=(Member("n4", 555),)))
    town.network.stabilize(["n1", "n2", "n3"])
    town.talk(5)
    assert town.dismissed
    assert town.network["n1"].raft.view.incarnations["n4"] == 555


def test_a_member_added_in_advance_announces_its_incarnation() -> None:
    """Operators name n4 before it has been started. When it is there, its incarnation is written down, and that it wants no vote."""
    town = Town(standby=True)
    town.change(Change(joining=(Member("n4", 0, "n4:1"),)))
    town.network.stabilize()
    town.go_on()
    assert town.roles == (("n1", "n2", "n3"), ("n4",))
    assert town.network["n1"].raft.view.incarnations["n4"] == 444
    town.change(Change(removed=("n4",)))
    town.network.stabilize()
    town.network.tick("n4", times=40)
    town.talk(5)
    assert town.dismissed


def test_a_replaced_node_is_notified() -> None:
    """The old machine of a node that was replaced comes back: it was a member, and is none any more, whichever node has its name."""
    town = Town()
    town.go_on()
    assert town.roles[0] == ("n1", "n2", "n3", "n4")
    town.change(Change(joining=(Member("n4", 555),)))
    town.network.stabilize(["n1", "n2", "n3"])
    town.network.tick("n4", times=40)
    town.talk(5)
    assert town.dismissed


@pytest.mark.parametrize("ephemeral", [False, True])
def test_an_ephemeral_node_replaces_its_predecessor(ephemeral: bool) -> None:
    """A new incarnation waits for an operator, unless the old one's data is known to be gone. It counts only once it votes."""
    town = Town(ephemeral=ephemeral)
    town.change(Change(joining=(Member("n4", 333, "n4:1"),)))
    town.network.stabilize()
    town.talk(1)
    assert not is_committed_member(town.network["n4"].raft)
    town.go_on()
    assert town.network["n1"].raft.view.incarnations["n4"] == (444 if ephemeral else 333)
    assert town.roles[0] == (("n1", "n2", "n3", "n4") if ephemeral else ("n1", "n2", "n3"))
    assert is_committed_member(town.network["n4"].raft) is ephemeral
    assert not town.dismissed


def test_node_announced_by_name_can_rejoin_after_data_loss() -> None:
    """The entry that announced n4 without an incarnation does not mark its second incarnation as removed."""
    town = Town(ephemeral=True)
    town.change(Change(joining=(Member("n4", 0, "n4:1"),)))
    town.network.stabilize(["n1", "n2", "n3"])
    town.change(Change(joining=(Member("n4", 333),)))
    town.network.stabilize()
    town.go_on()
    assert not town.dismissed
    assert town.network["n1"].raft.view.incarnations["n4"] == 444


def test_returning_node_is_not_removed_during_catch_up() -> None:
    """Its log has come to the entry that named it beforehand, and not yet to the one that named its predecessor."""
    town = Town()
    town.change(Change(joining=(Member("n4", 0, "n4:1"),)))
    town.network.stabilize()
    town.change(Change(joining=(Member("n4", 333),)))
    town.network.stabilize(["n1", "n2", "n3"])
    town.talk(2)
    assert not town.dismissed
    town.network.stabilize()
    town.talk(2)
    assert not town.dismissed


def test_a_cluster_that_has_lost_everything_is_none() -> None:
    """Empty nodes create no cluster while one node still has the old one. Once that loses its data too, they do."""
    town = Town()
    raft, admission = town.network["n4"].raft, town.admissions["n4"]
    for committed, exists in ((5, True), (0, False)):
        admission.on_health("n1", Health((), 0, 0, None, "", committed=committed))
        assert raft.cluster_exists is exists


@pytest.mark.parametrize(
    ("restarted", "has_log"), [((), True), (("n1",), False), (("n4",), False), (("n1", "n4"), True)]
)
def test_a_wiped_node_whose_name_is_removed_stays_out_until_it_is_added(restarted, has_log) -> None:
    town = Town()
    town.change(Change(joining=(Member("n4", 333, "n4:1"),)))
    reached = ["n1", "n2", "n3", *["n4"] * has_log]
    town.network.stabilize(reached)
    town.network["n1"].raft.step(AppendResponse("n4", "n1", town.network["n1"].raft.term, 444, 0))
    town.talk(1)
    town.change(Change(removed=("n4",)))
    town.network.stabilize(reached)
    for name in restarted:
        town.restart(name)
    town.talk(2)
    assert town.network["n1"].raft.view.member("n4") is None
    assert len(town.dismissed) == 1
    town.change(Change(joining=(Member("n4", 0, "n4:1"),)))
    town.restart("n4")
    town.go_on()
    assert "n4" in town.roles[0]


def test_a_wiped_node_that_is_removed_before_it_announces_itself_stays_out() -> None:
    town = Town()
    town.change(Change(joining=(Member("n4", 333, "n4:1"),)))
    town.network.stabilize()
    town.admissions["n1"].on_health("n4", Health((), 0, 0, None, "", incarnation=444))
    town.change(Change(removed=("n4",)))
    town.network.stabilize()
    town.talk(2)
    assert town.dismissed


def test_an_empty_node_joins_under_a_name_that_was_removed_before_it_started() -> None:
    town = Town()
    for change in Change(joining=(Member("n4", 333, "n4:1"),)), Change(removed=("n4",)):
        town.change(change)
        town.network.stabilize(["n1", "n2", "n3"])
    town.go_on()
    assert "n4" in town.roles[0]


@pytest.mark.parametrize("holder", ["disk", "ephemeral", "reader", "reconnected"])
def test_only_a_reader_that_has_disconnected_stops_blocking_a_new_cluster(holder: str) -> None:
    town = Town()
    raft, admission = town.network["n4"].raft, town.admissions["n4"]
    kinds = {"disk": MemberKind.JOINED, "ephemeral": MemberKind.EPHEMERAL}
    kind = kinds.get(holder, MemberKind.READER)
    health = Health((), 0, 0, None, "", last=5, committed=5, ephemeral=kind.is_temporary, kind=kind)
    admission.on_health("n9", health)
    if holder == "older ephemeral":
        admission.on_announce("n9", Announce(9, "n9:1", succeeds=True))
    admission.peer_lost("n9", 0)
    admission.tick(READER_GONE_MS - 1)
    assert raft.cluster_exists
    if holder == "reconnected":
        admission.on_health("n9", health)
    admission.tick(READER_GONE_MS)
    assert raft.cluster_exists is (holder != "reader")


@pytest.mark.parametrize("entries", [0, 5])
def test_a_refused_reader_with_data_blocks_a_new_cluster_while_it_keeps_dialing(entries: int) -> None:
    town = Town()
    raft, admission = town.network["n4"].raft, town.admissions["n4"]
    for now_ms in 0, 1:
        admission.reader_refused("n9", entries, now_ms)
    admission.tick(READER_GONE_MS)
    assert raft.cluster_exists is bool(entries)
    admission.tick(READER_GONE_MS + 1)
    assert not raft.cluster_exists
