"""A program's subclasses keep the methods that they define, override or inherit from other bases."""

from collections.abc import MutableSequence, MutableSet
from contextlib import closing

import pytest

import raftkv
from raftkv import ReplicatedDict, ReplicatedList, ReplicatedQueue, ReplicatedSet, aio
from tests.compat.nodes import free_address


def test_the_operators_of_mutable_set_call_an_overridden_add(node):
    class Tags(ReplicatedSet, MutableSet):
        def add(self, member):
            return super().add(member.lower())

        def __isub__(self, other):
            return super().__isub__(map(str.lower, other))

    tags = Tags(node, "tags")
    tags |= {"A"}
    tags |= ["B", "C"]
    tags -= ["C"]
    assert tags == {"a", "b"}


@pytest.mark.parametrize(
    ("kind", "name"),
    [
        (ReplicatedList, "count"),
        (ReplicatedQueue, "empty"),
        (aio.ReplicatedSet, "union"),
        (aio.ReplicatedList, "delete"),
    ],
)
@pytest.mark.parametrize("member", ["own", property(lambda _: "own")])
def test_a_later_base_overrides_a_newer_method(node, kind, name, member):
    subclass = type("Subclass", (kind, type("Mixin", (), {name: member})), {})
    assert getattr(subclass(node, "mixed"), name) == "own"


def test_assignments_reach_a_later_bases_property_or_else_the_instance(node):
    stored = []

    class Cursor:
        index = property(lambda _: stored[-1], lambda _, value: stored.append(value), lambda _: stored.clear())

    playlist = type("Playlist", (ReplicatedList, Cursor), {})(node, "playlist")
    playlist.index, playlist.count = 3, 4
    assert (stored, playlist.index, playlist.count) == ([3], 3, 4)
    del playlist.index, playlist.count
    assert (stored, playlist.count("song")) == ([], 0)


def test_an_abstract_method_overrides_nothing(node):
    class Items(ReplicatedList, MutableSequence): ...

    items = Items(node, "abstract")
    items.insert(0, 1)
    assert items == [1]


def test_augmented_assignment_uses_a_subclasss_own_operator(node):
    items = type("Items", (ReplicatedList,), {"__add__": lambda *_: "own"})(node, "added")
    members = type("Members", (ReplicatedSet,), {"__sub__": lambda *_: "own"})(node, "subtracted")
    items += [1]
    members -= {1}
    assert items == members == "own"


def test_everyday_private_names_are_free(node):
    own = dict.fromkeys(["_members", "_read_all", "_in_place", "_take", "_remove_at", "_find", "_delete"])
    members = type("Members", (ReplicatedSet,), own | {"_read": None})(node, "members")
    items = type("Items", (ReplicatedList,), own)(node, "items")
    jobs = type("Jobs", (ReplicatedQueue,), own)(node, "jobs")
    members |= {1}
    items.extend([0, 1])
    del items[items.index(0)]
    jobs.put(1)
    assert (members.copy(), items.pop(), jobs.get()) == ({1}, 1, 1)


class Tally(raftkv.Machine):
    count: int = 0

    @raftkv.command
    def add(self) -> int:
        self.count += 1
        return self.count


@pytest.mark.long
def test_a_machine_uses_a_nodes_overridden_client(tmp_path):
    class Lazy(raftkv.Node):
        @property
        def client(self):
            if not self.running:
                self.start()
            return super().client

    with closing(Lazy(tmp_path, client=None, peer=str(free_address()))) as lazy, Tally.replicated(lazy, "t") as tally:
        assert tally.add() == 1


@pytest.mark.long
def test_a_new_dict_uses_a_nodes_overridden_state(tmp_path):
    class Guarded(raftkv.Node):
        allowed = True

        @property
        def state(self):
            if not self.allowed:
                raise PermissionError
            return super().state

    with Guarded(tmp_path, client=None, peer=str(free_address())) as guarded:
        items = ReplicatedDict(guarded, "items")
        items["a"] = 1
        assert items["a"] == items["a"] == 1
        guarded.allowed = False
        with pytest.raises(PermissionError):
            ReplicatedDict(guarded, "items")["a"]
