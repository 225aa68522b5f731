"""A replicated method sees the same position and term on all replicas, and reads of node-local values are logged."""

import pysyncobj
import pytest
from structlog.testing import capture_logs

from raftkv.objects import syncobj
from raftkv.objects.syncobj.signed_pickle import Kind, Signer, marked, pickled, unpickle
from raftkv.objects.syncobj.state import ObjectState
from raftkv_cli.polling import wait_until
from tests.objects.syncobj.conftest import QUICK, SECONDS, addresses


def stamps_of(library):
    """The same class for PySyncObj and for raftkv."""

    class Stamps(library.SyncObj):
        def __init__(self, *arguments, **named):
            super().__init__(*arguments, **named)
            self.stamps = []
            self.others = []

        @library.replicated
        def stamp(self):
            self.stamps.append(self.raftLastApplied + 1)
            status = self.getStatus()
            from_status = [status[name] for name in ("last_applied", "commit_idx", "leader_commit_idx", "raft_term")]
            self.others.append(
                [
                    self.raftCurrentTerm,
                    self._getTerm(),
                    self.raftCommitIndex,
                    self._SyncObj__raftLastApplied,
                    *from_status,
                ]
            )

        @library.replicated
        def leads(self):
            return self._isLeader()

    return Stamps


class Consumer(syncobj.SyncObjConsumer):
    """Reads the position through its object."""

    def __init__(self):
        super().__init__()
        self.stamps = []

    @syncobj.replicated
    def stamp(self):
        self.stamps.append(self._syncObj.raftLastApplied + 1)


@pytest.mark.long
def test_replicas_read_the_same_live_in_a_replay_and_after_a_snapshot(make):
    """Calls that share a log entry have positions of their own, and the object's position afterwards is not below any of them."""
    places, kind = addresses(3), stamps_of(syncobj)
    consumers = [Consumer() for _ in places]
    replicas = [make(kind, place, places, [consumer]) for place, consumer in zip(places, consumers, strict=True)]
    first = replicas[0]
    wait_until("a leader", first.isReady, SECONDS)
    for calls in (10, 20):
        for _ in range(9):
            first.stamp()
        consumers[0].stamp()
        first.stamp(sync=True, timeout=SECONDS)
        replicas[2].destroy_synchronous()
        consumers[2] = Consumer()
        replicas[2] = make(kind, places[2], places, [consumers[2]])
        wait_until("all calls", lambda calls=calls: all(len(one.others) == calls for one in replicas), SECONDS)
        assert all((one.stamps, one.others) == (first.stamps, first.others) for one in replicas)
        assert all(one.stamps == consumers[0].stamps for one in consumers)
        first.forceLogCompaction()
        wait_until("the checkpoint", lambda: first._getRaftLogSize() == 1, SECONDS)
    assert first.stamps == sorted(set(first.stamps) - set(consumers[0].stamps))
    assert all(1 <= others[0] <= first.raftCurrentTerm for others in first.others)
    assert first.raftCommitIndex >= first.stamps[-1] == first.raftLastApplied == first.getStatus()["last_applied"]


def test_a_snapshot_within_one_millisecond_keeps_the_position():
    """The clock alone does not distinguish these calls. Release 0.1.0 can still unpickle the checkpoint."""
    signer = Signer(None)
    live, restored = (ObjectState(type("Empty", (), {})(), [], signer, lambda *_: None) for _ in range(2))
    record = marked(Kind.VERSION, pickled(0))
    for state in (live, restored):
        state.begin()
    live.apply(record, 5)
    restored.restore(live.snapshot())
    for state in (live, restored):
        state.apply(record, 5)
    assert live.last_index == restored.last_index == 5001, "positions differ"
    assert unpickle(signer.verify(live.snapshot())[1:]) == (0, {}, [])


@pytest.mark.long
def test_imported_calls_keep_the_positions_that_they_had(make, tmp_path):
    """A restart of PySyncObj puts an entry between the calls. Later calls come after all of them."""
    journal, [place] = str(tmp_path / "journal"), addresses(1)
    for _ in range(2):
        old = stamps_of(pysyncobj)(place, [], pysyncobj.SyncObjConf(**QUICK, journalFile=journal))
        old.stamp(sync=True, timeout=SECONDS)
        old.destroy_synchronous()
    new = make(stamps_of(syncobj))
    assert new.takeOver(journal) == 2
    new.stamp(sync=True, timeout=SECONDS)
    assert new.stamps[:2] == old.stamps
    assert new.stamps[2] > new.stamps[1]


def test_reading_a_node_local_value_in_a_replicated_method_warns_once(make):
    """The method still gets the value, and outside a method nothing is logged."""
    alone = make(stamps_of(syncobj))
    with capture_logs() as logged:
        wait_until("a leader", alone._isLeader, SECONDS)
        assert not [event for event in logged if event["event"] == "node_local_value_read"]
        assert [alone.leads(sync=True, timeout=SECONDS) for _ in range(2)] == [True, True]
    assert [event["value"] for event in logged if event["event"] == "node_local_value_read"] == ["_isLeader"]
