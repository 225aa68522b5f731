"""A pop that may be in the log waits for its outcome. Other writes time out."""

import pytest

from raftkv.kv.commands.table import SPECS
from raftkv.kv.replies import Failure
from raftkv.node.router.replicated.session import LATE, LOST
from tests.node.router.harness import RouterHarness
from tests.node.router.overload.sessions import once
from tests.node.router.writes.pops import POPS


def stalled(*pipelines, database=0):
    """Return a leader whose log has held `pipelines` for a minute. Each of its keys holds a job."""
    harness = RouterHarness()
    harness.lead()
    harness.do("DEL k", f"SELECT {database}")  # the first entry raises the machine version
    harness.commit()
    harness.do(
        "RPUSH l job",
        "SADD s job",
        "ZADD z 1 job",
        "SET k job",
        "HSET h f job",
        "XADD x 1 f job",
        "XGROUP CREATE x g 0",
    )
    harness.commit()
    harness.replies.clear()
    for pipeline in pipelines:
        harness.do(*pipeline.split("; "))
    for _ in range(2):
        harness.pass_time(30_000)
    return harness


@pytest.mark.parametrize("database", [0, 1])
@pytest.mark.parametrize("pop", POPS)
def test_a_pop_delivers_its_element_after_a_stall(pop, database):
    """It gets no error meanwhile."""
    harness = stalled(pop, database=database)
    harness.commit()
    assert not any(isinstance(reply, Failure) for reply in harness.answers())
    assert "job" in repr(harness.answers()[-1])
    assert harness.router.idle


def test_every_pop_command_is_covered():
    """A new one must set `pops` in its class."""
    names = {name for name in SPECS if "pop" in name or "getdel" in name}
    assert names <= {pop.split()[0].lower() for pop in POPS}


@pytest.mark.parametrize("write", ["SET k v NX", "DEL l", "MULTI; DEL l; GET k; INCR n; EXEC", once("LPOP l")])
def test_other_writes_time_out(write):
    """A client session gets the reply to its pop by retrying."""
    assert stalled(write).answers()[-1] == LATE


def test_a_pipeline_times_out_up_to_its_first_pop():
    """Later replies cannot be delivered before that of the pop, so they need no error."""
    harness = stalled("INCR n; LPOP l; INCR n", "INCR n")
    assert harness.answers() == [LATE]
    harness.commit()
    assert harness.answers() == [LATE, b"job", 2, 3]


def test_a_waiting_pop_does_not_hold_up_the_timeouts_of_other_clients():
    """Not even in its own session batch."""
    harness = stalled()
    harness.router.open(2, "")
    harness.ask("LPOP l")
    harness.do("INCR n", connection=2)
    harness.pass_time(5_000)
    assert harness.replies == {2: [LATE]}


def test_a_pop_is_delivered_through_a_new_leader():
    """Its first leader was cut off."""
    harness = stalled("BRPOP l 1")
    harness.follow(None, 2)
    harness.pass_time(10_000)
    harness.take_sent()
    harness.follow("n2", 2)
    harness.commit_groups(*harness.forwarded())
    assert harness.answers() == [[b"l", b"job"]]


def test_a_pop_that_was_never_sent_is_refused():
    """Its client can try another node."""
    harness = RouterHarness()
    harness.do("LPOP l")
    harness.pass_time(5_000)
    assert harness.answers()[0].code == "CLUSTERDOWN"


def test_the_outcome_is_lost_with_the_session():
    """After ten minutes, a resent pop could be applied twice."""
    harness = stalled("LPOP l")
    harness.pass_time(harness.settings.session_renewal_ms)
    assert harness.answers() == [LOST]
