"""A large payload that is slow to arrive is not sent again. One that was lost is."""

from raftkv.codec.peer_messages import EntriesResponse, SnapshotChunk
from raftkv.node.repair.log_repair import LOST_MS, Ending
from raftkv.node.replica.snapshot_transfer import ASK_AGAIN_MS
from raftkv.raft.messages import AppendResponse
from tests.node.repair.repairing_nodes import FOUR, TICK_MS, Party
from tests.node.replica.transfer_pair import Pair
from tests.node.router.harness import RouterHarness
from tests.raft.bare import hears, leading, settle
from tests.raft.heartbeats import answered_heartbeat, appends


def test_a_large_forwarded_write_is_sent_once():
    """The stall timer grows with the bytes in flight, and still fires in the end."""
    harness = RouterHarness()
    harness.follow()
    harness.do([b"SET", b"k", bytes(2 << 20)])
    (group,) = harness.forwarded()
    for _ in range(30):
        harness.pass_time(1000)
    assert harness.forwarded() == []
    harness.pass_time(10_000)
    assert harness.forwarded() == [group]


def test_a_large_probe_is_repeated_without_its_entries():
    """An answered heartbeat does not show that the probe was lost; the reply to the empty probe does."""
    raft = leading()
    before = raft.last_index
    raft.propose(bytes(100_000))
    settle(raft)
    raft.peer_lost("n2")
    (probe,) = appends(settle(raft), "n2")
    assert len(probe.entries[-1].payload) == 100_000
    for _ in range(2):
        (repeated,) = appends(answered_heartbeat(raft, "n2"), "n2")
        assert (repeated.prev_index, repeated.entries) == (probe.prev_index, ())
    (again,) = appends(
        hears(raft, AppendResponse("n2", "n1", raft.term, 102, before)), "n2"
    )  # the first probe was lost
    assert len(again.entries[-1].payload) == 100_000


def test_slow_snapshot_chunks_are_sent_once():
    """The receiver probes every second, and no chunk is requested twice."""
    pair = Pair()
    pair.start()
    pair.deliver(1)
    for _ in range(200):  # one frame arrives each second
        pair.receiver.tick(ASK_AGAIN_MS)
        requests = [frame for frame in pair.frames if frame[0] == "n1"]
        for request in requests:
            pair.frames.remove(request)
        pair.frames.extendleft(reversed(requests))
        pair.deliver(len(requests) + 1)
    assert pair.finished == [("n2", True)]
    places = [
        (frame.file, frame.offset) for frame in pair.sent if isinstance(frame, SnapshotChunk) and len(frame.data) > 1
    ]
    assert len(places) == len(set(places))


def test_slow_entries_for_a_repair_are_requested_once():
    """Probes follow the request while its answer is on its way."""
    party = Party()
    party.add("n1", FOUR, [2])
    party.add("n2", FOUR)
    party.begin()
    for _ in range(5 * LOST_MS // TICK_MS):
        party.repairs["n1"].tick(TICK_MS)
    answers = []
    party.spoil = lambda found: answers.append(found) or found
    party.deliver()
    assert party.endings == {"n1": Ending.RESTORED}
    assert sum(isinstance(found, EntriesResponse) and bool(found.entries) for found in answers) == 1
