"""Which messages and loop iterations a linearizable read takes on three whole nodes."""

from collections import Counter

import pytest
import structlog
from msgspec.structs import replace

from raftkv.node.driver import Driver
from raftkv.node.peer_events import PeerEvents
from raftkv_bench.resp import encode
from tests.node.lockstep import Lockstep

pytestmark = pytest.mark.long


@pytest.fixture
def cluster(tmp_path):
    with structlog.testing.capture_logs(), Lockstep(tmp_path) as running:
        yield running


def pass_heartbeats(cluster):
    for _ in range(3):
        cluster.now_ms += 100
        for node in cluster.nodes.values():
            node.wake()
        cluster.settle()


def events_of_a_read(cluster):
    """Count the messages by their type, and the loop iterations, of the second of two reads."""
    events, received, run_iteration = Counter(), PeerEvents.received, Driver.run_iteration
    cluster.ask([encode(b"GET", b"key")])
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(PeerEvents, "received", lambda *got: (events.update([type(got[2]).__name__]), received(*got)))
        patch.setattr(Driver, "run_iteration", lambda driver: (events.update(["iteration"]), run_iteration(driver)))
        assert cluster.ask([encode(b"GET", b"key")]) == [b"$-1\r\n"]
    return events


def test_a_read_takes_one_witness_and_one_iteration(cluster):
    pass_heartbeats(cluster)
    assert events_of_a_read(cluster) == {"TermRequest": 1, "TermResponse": 1, "iteration": 1}


def test_a_pipeline_is_answered_without_waiting_for_a_tick(cluster):
    pass_heartbeats(cluster)
    assert cluster.ask([encode(b"GET", b"key") * 2]) == [b"$-1\r\n" * 2]


def test_one_voter_of_an_earlier_release_keeps_the_heartbeats(cluster):
    health = next(node for node in cluster.nodes.values() if node is not cluster.leader).node.health
    own_report = health.own_report
    health.own_report = lambda digests: replace(own_report(digests), confirms_terms=False)
    pass_heartbeats(cluster)
    assert events_of_a_read(cluster).keys() == {"Heartbeat", "HeartbeatResponse", "iteration"}
