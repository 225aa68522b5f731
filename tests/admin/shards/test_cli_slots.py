"""The command line's calculations with slots."""

import pytest

from raftkv.admin.shards.copies import missing_group
from raftkv.admin.shards.groups import FoundGroup
from raftkv.admin.shards.keys import hash_tag, name_beside
from raftkv.admin.shards.split import divide
from raftkv.backup.full.manifest import GroupMap
from raftkv.errors import BackupError, InvalidRequest
from raftkv.kv.shards.state import remainder
from raftkv.support.slots import HOME_SLOT, SLOTS, routing_slot, slot_of
from raftkv_cli.devcluster.groups import equal_splits
from tests.node.shards.commands import run


@pytest.mark.long
def test_a_temporary_name_shares_the_slot_of_any_key():
    """Braces, long keys and the file prefix all change how a name is hashed."""
    assert all(slot_of(hash_tag(slot).encode()) == slot for slot in range(SLOTS))
    for key in b"", b"a", b"a{b}c", b"a{}b", b"a{b", b"a}b", b"raftfs", b"raftfs:x", b"a" * 1022 + b"{tag}", b"{\xff":
        name = name_beside(key, b"end")
        assert routing_slot(name) == routing_slot(key)
        assert name.startswith(key.partition(b"{")[0])


def test_the_default_split_leaves_the_home_slot():
    """Ranges in the middle, the whole and the home slot are refused."""

    def group(first, last):
        return FoundGroup("home", first, last, None, [], [], [], "", "", None)

    assert divide(group(0, 8191), None) == (range(4096), range(4096, 8192))
    assert divide(group(0, 4095), None) == (range(2048, 4096), range(2048))
    for first, last, wanted in (
        (0, 8191, range(5, 9)),
        (0, 8191, range(4000)),
        (5, 5, None),
        (HOME_SLOT, HOME_SLOT, None),
    ):
        with pytest.raises(InvalidRequest):
            divide(group(first, last), wanted)


@pytest.mark.parametrize("slots", ["", "5", "9-5", "0-16384", "-1-5", "a-b", "1-" + "9" * 5000])
def test_malformed_slots_are_a_usage_error(slots):
    """No node is contacted."""
    assert "FIRST-LAST" in run(None, "shard", "split", "n4", f"--slots={slots}", code=2)


@pytest.mark.parametrize("groups", range(1, 9))
def test_a_development_cluster_has_equal_ranges(groups):
    """Each split takes an end of what home has left."""
    left = range(SLOTS)
    for slots in equal_splits(groups):
        left = remainder(left, slots[0], slots[-1])
    assert HOME_SLOT in left
    assert len(left) - SLOTS // groups in (0, 1)


def test_a_group_that_split_off_after_its_parent_was_copied_is_not_copied():
    """One that split off before is."""
    early = {"home": (0, 8191), "a": (8192, 16383)}
    late = {"home": (0, 4095), "b": (4096, 8191), "a": (8192, 9999), "c": (10000, 16383)}
    maps = [GroupMap("home", "", early)]
    while name := missing_group(maps):
        maps.append(GroupMap(name, "", late))
    assert [one.group for one in maps] == ["home", "a", "c"]
    with pytest.raises(BackupError, match="both hold"):
        missing_group([*maps, GroupMap("b", "", late)])
