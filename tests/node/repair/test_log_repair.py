"""Nodes with corrupt logs fetch entries from each other or wait. An entry that no peer has is never dropped."""

import random
from collections.abc import Callable, Sequence

import pytest

from raftkv.codec.peer_messages import EntriesRequest, EntriesResponse, Omission
from raftkv.errors import Corrupt, DiskFull
from raftkv.node.repair.log_repair import (
    ASK_AGAIN_MS,
    FETCH_TIMEOUT_MS,
    LOST_MS,
    MAX_RESPONSE_BYTES,
    REPORT_MS,
    SECONDHAND_TIMEOUT_MS,
    Ending,
    ReadableLog,
    Repair,
    _Member,
    answer,
)
from raftkv.raft.types import Configuration, Entry, EntryId, EntryKind, Member, SnapshotMeta
from raftkv.sim.env.disk import SimDisk
from raftkv.storage.damaged import ASIDE_PATH
from raftkv.storage.wal.wal import LogWrite, WalSettings
from tests.node.repair.repairing_nodes import FOUR, TICK_MS, Batches, Party
from tests.storage.wal.log_model import Driver, entries, entry, same_log


def party(*corrupt: Sequence[int], batches: Batches = FOUR) -> Party:
    """Nodes with the same log, of which each has corrupt entries of its own."""
    made = Party()
    for number, which in enumerate(corrupt, 1):
        made.add(f"n{number}", batches, which)
    made.begin()
    return made


def test_corrupt_entries_come_from_any_member_that_has_them() -> None:
    """Each entry is intact on another node only, and two of the three nodes are in repair themselves."""
    made = party([1, 2], [3], [2, 4])
    made.run(500)
    assert made.endings == dict.fromkeys(made.drivers, Ending.RESTORED)
    assert all(same_log(made.log(name), made.drivers[name].acked) for name in made.drivers)
    assert all(made.drivers[name].wal.uncertain_through is None for name in made.drivers)


def test_an_entry_that_is_intact_nowhere_is_waited_for() -> None:
    made = party([1, 3], [3], [3])
    before = made.drivers["n2"].disk.files()
    made.run(20 * FETCH_TIMEOUT_MS)
    assert made.endings == {}
    assert made.drivers["n2"].disk.files() == before
    assert "n1 has corrupt copies too, n3 has corrupt copies too" in made.repairs["n2"].describe()
    assert "entry 3 (term 1)" in made.repairs["n2"].describe()
    assert "To recover" in made.repairs["n2"].describe()
    assert made.repairs["n1"].missing == 1


def test_uncommitted_entries_are_given_like_all_others() -> None:
    """The only other copy of an entry is at a node that may never have heard that it is committed, and does not
    lead."""
    made = Party()
    made.add("n1", FOUR, [4])
    made.add("n2", FOUR[:2])
    made.add("n3", FOUR)
    made.begin()
    made.run(500)
    assert made.endings == {"n1": Ending.RESTORED}


def test_another_entry_of_the_same_index_is_not_taken() -> None:
    """A log in which the index has another term holds another entry, and says so."""
    made = Party()
    made.add("n1", FOUR, [4], term=2)
    made.add("n2", (*FOUR[:3], entries(4, 4, 2)), term=2)
    made.begin()
    made.run()
    assert made.endings == {}
    assert "n2 does not hold them" in made.repairs["n1"].describe()


def test_entries_whose_terms_are_not_known_come_from_a_log_that_holds_the_anchor() -> None:
    """Headers and payloads are gone; another node's log holds the last entry of the group, so it holds the others. One
    that does not hold it is not believed."""
    batches = (entries(1, 1), (entry(2, 1), entry(3, 2), entry(4, 3)), entries(5, 5, 3))
    made = Party()
    made.add("n1", batches, term=3)
    made.add("n2", batches, term=3)
    made.add("n3", (entries(1, 3), entries(4, 4, 2)), term=3)
    content = made.drivers["n1"].disk.content("wal/000000000001.log")
    at = content.index(b"2/1 2/1") - 32
    made.drivers["n1"].disk.overwrite("wal/000000000001.log", at, random.Random(1).randbytes(144))
    made.down = {"n2"}
    made.begin()
    made.run()
    assert made.endings == {}
    assert "n3 does not hold them" in made.repairs["n1"].describe()
    made.down = set()
    made.repairs["n1"].connected("n2")
    made.run(500)
    assert made.endings == {"n1": Ending.RESTORED}
    assert same_log(made.log("n1"), made.drivers["n1"].acked)


def test_a_node_that_sends_something_else_is_not_believed() -> None:
    """What contradicts a sound header, or the checksum of the group, is not written, and is asked for again."""
    made = Party()
    made.add("n1", FOUR)
    made.add("n2", FOUR)
    content = made.drivers["n1"].disk.content("wal/000000000001.log")
    made.drivers["n1"].disk.flip("wal/000000000001.log", content.index(b"2/1 2/1") - 10)  # in a header
    made.drivers["n1"].disk.flip("wal/000000000001.log", content.index(b"3/1 3/1"))  # in a payload
    honest = made.spoil

    def lie(found: EntriesResponse) -> EntriesResponse:
        lies = [Entry(entry.index, entry.term, entry.kind, entry.payload[:-1] + b"!") for entry in found.entries]
        return EntriesResponse(found.id, tuple(lies), Omission.NONE, False, 1)

    made.spoil = lie
    made.begin()
    before = made.drivers["n1"].disk.files()
    made.run()
    assert made.endings == {}
    assert made.drivers["n1"].disk.files() == before
    made.spoil = honest
    made.run()
    assert made.endings == {"n1": Ending.RESTORED}
    assert same_log(made.log("n1"), made.drivers["n1"].acked)


@pytest.mark.long
def test_many_entries_and_large_ones_come_in_many_answers() -> None:
    """A question names a bounded number of entries, and an answer holds a bounded number of bytes, but at least one
    entry."""
    settings = WalSettings(segment_bytes=1 << 22)
    large = tuple(entry(index, size=MAX_RESPONSE_BYTES * 2 // 3) for index in range(1, 4))
    batches = (large, entries(4, 703), entries(704, 704))
    made = Party()
    for name in ("n1", "n2"):
        made.add(name, batches, settings=settings)
    content = made.drivers["n1"].disk.content("wal/000000000001.log")
    for kept in made.drivers["n1"].acked.entries[:-1]:
        made.drivers["n1"].disk.flip("wal/000000000001.log", content.index(kept.payload[:12]) + 1)
    made.begin()
    assert made.repairs["n1"].missing == 703
    made.run(1_000)
    assert made.endings == {"n1": Ending.RESTORED}
    assert same_log(made.log("n1"), made.drivers["n1"].acked)
    assert len(made.asked) == 3 + 3


def test_lost_repair_request_is_repeated() -> None:
    """An answer that does not come, and a member that was not there at first."""
    made = Party()
    made.add("n1", FOUR, [2])
    made.add("n2", FOUR)
    made.down = {"n2"}
    made.begin()
    made.run(1_000)
    assert made.asked == []
    assert "n2 is not connected" in made.repairs["n1"].describe()
    made.down = set()
    made.repairs["n1"].connected("n2")
    made.frames.clear()
    made.run(LOST_MS - TICK_MS)
    assert len(made.asked) == 1
    made.run(2 * TICK_MS)
    assert made.endings == {"n1": Ending.RESTORED}


def test_a_member_without_the_entries_is_asked_again_at_a_limited_rate() -> None:
    """Once a second, and the log says once in a while that the node waits."""
    made = party([2], [2])
    made.run(10 * ASK_AGAIN_MS)
    assert 16 <= len(made.asked) <= 24


def compacted(made: Party, name: str, index: int) -> None:
    """Let the log of a healthy node begin after `index`."""
    made.drivers[name].wal.compact(SnapshotMeta(index, made.drivers[name].acked.term_at(index) or 0))


def test_entry_compacted_everywhere_is_left_to_the_leader() -> None:
    """The node truncates its log before the entry, and its tail is uncertain up to the old end."""
    made = party([2], [], [])
    for name in ("n2", "n3"):
        compacted(made, name, 3)
    made.leader = "n3"
    made.run(4 * TICK_MS)
    assert made.endings == {"n1": Ending.TRUNCATED}
    assert made.log("n1").entries == list(entries(1, 1))
    assert made.drivers["n1"].wal.uncertain_through == 4


WITH_N1 = Configuration((Member("n1"), Member("n2")), ("n1", "n2"))


@pytest.mark.parametrize("corrupt", [[1], [1, 3]])
def test_entry_that_a_voter_applied_is_compacted_without_a_leader(corrupt: list[int]) -> None:
    """The later entries stay, are repaired if need be, and the node has no reason to doubt its log."""
    made = party(corrupt, [])
    compacted(made, "n2", 2)
    made.applied = SnapshotMeta(2, 1, WITH_N1)
    made.run()
    assert made.endings == {"n1": Ending.COMPACTED}
    assert made.log("n1").entries == list(entries(3, 4))
    assert made.drivers["n1"].wal.uncertain_through is None


def test_a_corrupt_entry_after_the_applied_position_is_still_waited_for() -> None:
    """It is unknown whether the entry was committed."""
    made = Party()
    made.add("n1", FOUR, [1, 3])
    made.add("n2", FOUR[:2])
    made.begin()
    compacted(made, "n2", 2)
    made.applied = SnapshotMeta(2, 1, WITH_N1)
    made.run(4 * FETCH_TIMEOUT_MS)
    assert (made.endings, made.repairs["n1"].missing) == ({}, 1)


@pytest.mark.parametrize("members", [(Member("n2"),), (Member("n1", 7), Member("n2"))], ids=["removed", "replaced"])
def test_a_node_that_is_no_member_any_more_keeps_its_configuration(members: tuple[Member, ...]) -> None:
    """With the other's configuration it would not know that it once was a member, and would ask to join."""
    made = party([1], [])
    compacted(made, "n2", 2)
    made.applied = SnapshotMeta(2, 1, Configuration(members, ("n2",)))
    made.run()
    assert made.endings == {}


def test_a_member_that_is_away_is_waited_for_a_while() -> None:
    """It may have what the leader has not; but the leader is enough in the end."""
    made = party([2], [], [])
    made.repairs["n1"].disconnected("n2")
    for name in ("n2", "n3"):
        compacted(made, name, 3)
    made.leader = "n3"
    made.run(FETCH_TIMEOUT_MS - 2 * TICK_MS)
    assert made.endings == {}
    assert "n3 has compacted them into its state, and leads" in made.repairs["n1"].describe()
    made.run(4 * TICK_MS)
    assert made.endings == {"n1": Ending.TRUNCATED}
    assert made.log("n1").entries == list(entries(1, 1))
    assert made.drivers["n1"].wal.uncertain_through == 4


def test_a_removed_node_hears_of_the_leader_from_known_members() -> None:
    """All members that its log tells of are gone or follow a node that it has never heard of. It waits longer, and not
    for ever."""
    made = party([2], [], [])
    made.repairs["n1"].disconnected("n2")
    compacted(made, "n3", 3)
    made.leader = "n9"
    made.run(SECONDHAND_TIMEOUT_MS - 4 * TICK_MS)
    assert made.endings == {}
    assert "n3 has compacted them into its state and follows a leader" in made.repairs["n1"].describe()
    made.run(8 * TICK_MS)
    assert made.endings == {"n1": Ending.TRUNCATED}
    assert made.drivers["n1"].wal.uncertain_through == 4


@pytest.mark.parametrize("forgotten", [False, True])
def test_a_member_that_joined_later_is_asked_too(forgotten: bool) -> None:
    """While the node was down, all members that it knew were replaced. The new ones connect to it, and have the entry
    or lead."""
    made = Party()
    made.add("n1", FOUR, [2])
    made.add("n4", FOUR)
    made.gone = ("n2", "n3")
    made.begin()
    if forgotten:
        compacted(made, "n4", 3)
        made.leader = "n4"
    made.run()
    assert made.endings == {"n1": Ending.TRUNCATED if forgotten else Ending.RESTORED}


def test_entry_that_the_leader_never_had_is_left_to_the_leader() -> None:
    """An entry that no other node holds, and that a leader of a later term has not, was never committed."""
    made = Party()
    made.add("n1", FOUR, [4])
    made.add("n2", (*FOUR[:3], entries(4, 4, 2)), term=2)
    made.begin()
    made.leader, made.term = "n2", 2
    made.run()
    assert made.endings == {"n1": Ending.TRUNCATED}
    assert made.drivers["n1"].wal.uncertain_through == 4


def check_without_leader(repair_type: type[Repair], *, compact: bool) -> None:
    """Members that follow nobody may lack what is committed."""
    made = Party(repair_type)
    made.add("n1", FOUR, [2, 4])
    made.add("n2", FOUR[:3])
    made.add("n3", FOUR[:3])
    made.begin()
    if compact:
        for name in ("n2", "n3"):
            compacted(made, name, 3)
    made.run(20 * FETCH_TIMEOUT_MS)
    assert made.endings == {}
    assert made.repairs["n1"].missing == (2 if compact else 1)


@pytest.mark.parametrize("compact", [False, True])
def test_without_a_leader_nothing_is_truncated(compact: bool) -> None:
    """A peer that knows no leader cannot know what is committed."""
    check_without_leader(Repair, compact=compact)


def check_term(repair_type: type[Repair]) -> None:
    """A leader of an earlier term is not believed."""
    made = Party(repair_type)
    made.add("n1", (*FOUR[:3], entries(4, 4, 5)), [4], term=5)
    made.add("n2", FOUR[:3])
    made.begin()
    made.leader, made.term = "n2", 4
    made.run(20 * FETCH_TIMEOUT_MS)
    assert made.endings == {}
    made.term = 5
    made.run()
    assert made.endings == {"n1": Ending.TRUNCATED}


def test_the_leader_of_an_earlier_term_allows_truncation_nobody() -> None:
    """A leader that was deposed may lack what this node has acknowledged to a later one."""
    check_term(Repair)


def test_a_leader_that_is_gone_allows_truncation_nobody() -> None:
    """What a member said counts only while it is connected and answers."""
    made = party([2], [], [])
    made.repairs["n1"].disconnected("n3")
    compacted(made, "n2", 3)
    made.leader = "n2"
    made.run(FETCH_TIMEOUT_MS - 10 * TICK_MS)
    made.repairs["n1"].disconnected("n2")
    made.run(4 * FETCH_TIMEOUT_MS)
    assert made.endings == {}


def test_a_leader_that_gives_some_is_waited_for() -> None:
    """As long as entries arrive nothing is given up, and what has arrived is written."""
    made = Party()
    made.add("n1", FOUR, [2, 3, 4])
    made.add("n2", FOUR)
    made.add("n3", FOUR)
    made.down = {"n3"}
    made.begin()
    compacted(made, "n2", 2)
    made.leader = "n2"
    made.run(FETCH_TIMEOUT_MS - TICK_MS)
    assert made.repairs["n1"].missing == 1
    assert made.endings == {}


def test_a_leader_is_asked_for_everything_before_anything_is_truncated() -> None:
    """It has forgotten one entry, which another member has given before it answers, and holds the next, which nobody
    else does."""
    made = Party()
    made.add("n1", FOUR, [2, 4])
    made.add("n2", FOUR[:3])
    made.add("n3", FOUR)
    made.begin()
    compacted(made, "n3", 3)
    made.leader = "n3"
    made.run()
    assert made.endings == {"n1": Ending.RESTORED}


def test_a_full_disk_is_waited_for() -> None:
    """Giving up needs a little space; without it nothing has happened, and it is tried again."""
    made = party([2], [])
    compacted(made, "n2", 3)
    made.leader = "n2"
    disk = made.drivers["n1"].disk
    disk.capacity_bytes = sum(map(len, disk.files().values()))
    before = disk.files()
    made.run(2 * FETCH_TIMEOUT_MS)
    assert made.endings == {}
    assert disk.files() == before
    disk.capacity_bytes = None
    made.run(2 * FETCH_TIMEOUT_MS)
    assert made.endings == {"n1": Ending.TRUNCATED}


def test_a_little_space_is_enough_to_give_up() -> None:
    """Without space for a whole segment, the log continues in a small one."""
    made = Party()
    large = WalSettings(segment_bytes=64 << 10)
    made.add("n1", FOUR, [2], settings=large)
    made.add("n2", FOUR)
    made.begin()
    compacted(made, "n2", 3)
    made.leader = "n2"
    disk = made.drivers["n1"].disk
    disk.capacity_bytes = sum(map(len, disk.files().values())) + large.segment_bytes // 2
    made.run()
    assert made.endings == {"n1": Ending.TRUNCATED}
    assert made.drivers["n1"].wal.uncertain_through == 4


def test_a_damaged_state_that_was_set_aside_makes_room_for_giving_up() -> None:
    """It is only kept, and no reason to wait for space."""
    made = party([2], [])
    compacted(made, "n2", 3)
    made.leader = "n2"
    disk = made.drivers["n1"].disk
    disk.put(f"{ASIDE_PATH}/gen-00000001/ROWS", bytes(1_000_000))
    disk.capacity_bytes = sum(map(len, disk.files().values()))
    made.run()
    assert made.endings == {"n1": Ending.TRUNCATED}
    assert not disk.exists(ASIDE_PATH)


def test_an_open_log_that_is_corrupt_stops_its_node_when_it_is_asked() -> None:
    """A node that finds corruption while it runs must not go on: it gets its entries again at its next start."""
    made = party([2], [])
    disk = made.drivers["n2"].disk
    path = "wal/000000000001.log"
    disk.flip(path, disk.content(path).index(b"2/1 2/1"))
    with pytest.raises(Corrupt, match="entry 2"):
        made.run(500)


Want = tuple[EntryId, tuple[EntryId, ...]]
NAMED: list[tuple[Want, list[int], Omission]] = [
    ((EntryId(9, 1), (EntryId(3, 1), EntryId(4, 1))), [3, 4], Omission.NONE),
    ((EntryId(4, 1), (EntryId(3, 0), EntryId(4, 0))), [3, 4], Omission.NONE),
    ((EntryId(4, 1), (EntryId(5, 0),)), [], Omission.NOT_HELD),
    ((EntryId(4, 2), (EntryId(3, 0),)), [], Omission.NOT_HELD),
    ((EntryId(4, 0), (EntryId(3, 0),)), [], Omission.NOT_HELD),
    ((EntryId(9, 1), (EntryId(4, 2), EntryId(9, 1))), [], Omission.NOT_HELD),
    ((EntryId(4, 1), (EntryId(1, 1), EntryId(2, 1), EntryId(3, 1))), [3], Omission.COMPACTED),
    ((EntryId(4, 1), (EntryId(-7, 1), EntryId(0, 0), EntryId(1 << 70, 0))), [], Omission.COMPACTED),
    ((EntryId(4, 1), ()), [], Omission.NONE),
]


def check_named(answers: Callable[..., EntriesResponse], want: Want, indices: list[int], lack: Omission) -> None:
    """By index and term, or by index in a log that holds the anchor, and nothing else; the answer says what is
    lacking."""
    driver = Driver(SimDisk(random.Random(1)))
    wal = driver.open()
    driver.write(LogWrite(1, None, None, entries(1, 5), 5))
    driver.compact(2)
    found = answers(wal, EntriesRequest(8, *want), leads=True, term=6)
    assert [entry.index for entry in found.entries] == indices
    assert all(entry.kind is EntryKind.BATCH for entry in found.entries)
    assert (found.id, found.lack, found.leads, found.term) == (8, lack, True, 6)


@pytest.mark.parametrize(("want", "indices", "lack"), NAMED)
def test_an_open_log_gives_what_it_holds_by_name(want: Want, indices: list[int], lack: Omission) -> None:
    """An entry of the same index and another term is another entry."""
    check_named(answer, want, indices, lack)


def test_mutant_an_answer_by_index_alone() -> None:
    """A node that gives what stands at an index, whatever its term or the anchor, gives other entries than were asked
    for."""

    def by_index(log: ReadableLog, want: EntriesRequest, *, leads: bool, term: int) -> EntriesResponse:
        names = tuple([EntryId(wanted.index, log.term_at(wanted.index) or 0) for wanted in want.entries])
        return answer(log, EntriesRequest(want.id, want.anchor, names), leads=leads, term=term)

    caught = 0
    for row in NAMED:
        try:
            check_named(by_index, *row)
        except AssertionError:
            caught += 1
    assert caught >= 3


def test_mutant_a_leader_of_any_term_is_believed() -> None:
    """A node relieved by a leader that was deposed forgets what it acknowledged to the next one."""

    class Trusting(Repair):
        def _allows_truncation(self, member: _Member) -> bool:
            return member.response is not None and member.response.leads

    with pytest.raises(AssertionError):
        check_term(Trusting)


@pytest.mark.parametrize("compact", [False, True])
def test_mutant_entries_that_no_peer_has_are_dropped(compact: bool) -> None:
    """Dropping such entries without a leader may lose committed ones."""

    class Impatient(Repair):
        def _allows_truncation(self, member: _Member) -> bool:
            return member.response is not None

    with pytest.raises(AssertionError):
        check_without_leader(Impatient, compact=compact)


@pytest.mark.usefixtures("own_logging")
def test_a_repair_that_waits_says_so_now_and_then(caplog: pytest.LogCaptureFixture) -> None:
    """Once at the beginning, then at a bearable rate, with the entry and what each member said."""
    made = party([2], [2])
    caplog.clear()
    made.run(3 * REPORT_MS)
    told = [line for line in caplog.messages if "log_repair_waits" in line]
    assert len(told) == 2 * 3
    assert "entry 2 (term 1)" in told[0]


def test_a_disk_that_fails_stops_the_node() -> None:
    """An error of the disk while entries are written again is not hidden."""
    made = party([2], [])
    made.drivers["n1"].disk.capacity_bytes = 0
    made.drivers["n1"].disk.fail_at(made.drivers["n1"].disk.operations + 1, DiskFull("no space"))
    with pytest.raises(DiskFull):
        made.run(500)
