"""A member that returns with a new data directory, as in a rolling restart that adds `journalFile`."""

import tempfile
from contextlib import ExitStack

import pytest

from raftkv.objects.syncobj import SyncObjConf
from raftkv.objects.syncobj.member import Member
from raftkv.raft.leader import Leader
from raftkv_cli.polling import wait_until
from tests.objects.syncobj.conftest import QUICK, SECONDS, Counter, addresses
from tests.objects.syncobj.membership import all_vote

pytestmark = pytest.mark.long


def votes(counter):
    return counter._SyncObj__engine.member.node.state.is_committed_member


def ready(counter):
    wait_until("it is ready", counter.isReady, SECONDS)
    return counter


@pytest.mark.parametrize("has_grown", [False, True], ids=["fixed", "grown"])
def test_a_rolling_restart_gives_a_cluster_files(make, tmp_path, has_grown):
    places = addresses(3)

    def start(place, others=places, **conf):
        return make(own=place, others=others, dynamicMembershipChange=has_grown, **conf)

    counters = {places[0]: ready(start(places[0], []))} if has_grown else {}
    counters |= {place: start(place) for place in places if place not in counters}
    assert counters[places[0]].add(sync=True, timeout=SECONDS) == 1
    wait_until("all vote", lambda: all_vote(counters[places[0]], 3), SECONDS)
    for place in reversed(places):
        counters[place].destroy_synchronous()
        counters[place] = ready(start(place, journalFile=str(tmp_path / place)))
        assert votes(counters[place])
    for counter in counters.values():
        counter.destroy_synchronous()
    pair = [start(place, journalFile=str(tmp_path / place)) for place in places[:2]]
    assert pair[0].add(sync=True, timeout=SECONDS) == 2


def test_a_node_that_is_not_admitted_says_why_it_is_not_ready_also_after_a_restart(make, tmp_path, monkeypatch, caplog):
    monkeypatch.setattr(Member, "_replace_wiped_members", lambda member: None)
    places = addresses(3)
    counters = [make(own=place, others=places) for place in places]
    last = [ready(counter) for counter in counters][-1]
    for _ in range(2):
        last.destroy_synchronous()
        caplog.clear()
        last = make(own=places[-1], others=places, journalFile=str(tmp_path / "journal"))
        wait_until("it says why", lambda: "has not admitted" in caplog.text, SECONDS)
        assert not last.isReady()
    last.destroy_synchronous()
    assert votes(ready(make(own=places[-1], others=places))), "the advice works"


def test_a_new_member_is_ready_before_it_votes(make, tmp_path, monkeypatch):
    monkeypatch.setattr(Leader, "_promote_learners", lambda leader: None)
    first = ready(make(dynamicMembershipChange=True))
    new = make(others=[first.selfNode], journalFile=str(tmp_path / "journal"), dynamicMembershipChange=True)
    assert not votes(ready(new))


def test_a_member_that_had_joined_is_not_ready_before_it_votes_again(monkeypatch):
    places = addresses(3)
    with tempfile.TemporaryDirectory() as folder, ExitStack() as stack:

        def start(place, others, **conf):
            counter = Counter(place, others, conf=SyncObjConf(**QUICK, dynamicMembershipChange=True, **conf))
            stack.callback(counter.destroy_synchronous)
            return counter

        ready(start(places[0], []))
        ready(start(places[1], places[:1]))
        ready(start(places[2], places)).destroy_synchronous()
        monkeypatch.setattr(Leader, "_promote_learners", lambda leader: None)
        back = start(places[2], places, journalFile=f"{folder}/journal")
        engine = back._SyncObj__engine
        wait_until("it is a learner", lambda: back.isReady() or "kept up" in engine._missing_vote, SECONDS)
        assert not back.isReady(), "ready without a vote"
