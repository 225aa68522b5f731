"""A node that has lost its majority still answers local reads, but not with what has expired."""

import pytest

from raftkv import ReplicatedDict, Unavailable
from raftkv.kv.commands.table import parse_request
from raftkv.kv.reads.leaderless import WithoutExpired
from raftkv_cli.devcluster.processes import HOST, Ports
from tests.kv.driver import Driver, arguments
from tests.objects.conftest import DEADLINE_SECONDS, eventually


def test_a_read_at_a_later_clock_hides_what_has_expired():
    """It changes nothing in the state."""
    driver = Driver()
    driver.write("HSET h old 1 kept 2", "HPEXPIRE h 10 FIELDS 1 old", "SET k v PX 10")

    def later(request):
        return driver.machine.read(WithoutExpired(parse_request(arguments(request)), driver.machine.clock_ms + 11))

    assert (later("GET k"), later("HGET h old"), later("HLEN h")) == (None, None, 1)
    assert (later("HGETALL h"), later("HSCAN h 0 NOVALUES")[1]) == ({b"kept": b"2"}, [b"kept"])
    assert (driver.read("GET k"), driver.read("HLEN h")) == (b"v", 2)


def check_reads(node):
    sessions, local = ReplicatedDict(node, "sessions"), node.client.reading("local")
    eventually(lambda: "old" not in sessions and local.get("token") is None)
    assert (sessions.get("old"), len(sessions), sorted(sessions)) == (None, 2, ["kept", "long"])
    assert sessions.copy() == {"kept": 1, "long": 2}
    assert b"old" not in local.execute("HSCAN", "sessions", 0)[1] + local.execute("HRANDFIELD", "sessions", 3)
    assert sessions.ttl("long") < 999
    with pytest.raises(KeyError):
        sessions.ttl("old")


@pytest.mark.long
def test_expired_items_are_hidden_without_a_majority(make_node):
    """In the host and an attached process, from their caches too, and after a restart. Session reads refuse instead."""
    members = {f"n{number}": f"{HOST}:{port}" for number, port in enumerate(Ports.free(2).peer)}

    def member(name, **settings):
        return make_node(name, name=name, peer=members[name], client=None, cluster=members, **settings)

    host, other = member("n0", shared=True).start(serving=False), member("n1").start()
    host.wait(DEADLINE_SECONDS)
    attached = member("n0", shared=True).start()
    session = host.client.reading("session")
    sessions = ReplicatedDict(attached, "sessions")
    sessions["kept"] = 1
    sessions.set("long", 2, ttl=1000)
    sessions.set("old", 3, ttl=2)
    host.client.set("token", 1, px=2000)
    assert session.exists("sessions")
    for node in (host, attached):
        assert ReplicatedDict(node, "sessions").get("old") in (3, None)  # fills the caches
    other.close()
    check_reads(attached)
    check_reads(host)
    assert session.get("missing") is None
    with pytest.raises(Unavailable):
        session.within(0.2).hget("sessions", "old")

    attached.close()
    host.close()
    check_reads(member("n0").start(serving=False))
