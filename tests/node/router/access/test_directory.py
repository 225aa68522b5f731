"""A node never falls back to open, and replicates its password file and an offline reset once."""

import pytest

from raftkv.codec.peer_messages import UsersRevision
from raftkv.kv.state_machine import KvMachine
from raftkv.node.router.users.control import CATCH_UP_MS
from raftkv.node.router.users.directory import KnownUsers
from tests.node.router.access.users import Users
from tests.node.router.memory_store import MemoryRows


def secured():
    """Return a leader whose default user has a password."""
    harness = Users()
    harness.run("ACL SETUSER default >pw")
    return harness


def follower():
    """Return a node without a state or a leader."""
    return Users(leads=False)


def test_a_lost_state_keeps_the_users():
    """Neither a state that is set aside nor a restart with an older one opens the node."""
    harness = secured()
    restarted = follower()
    restarted.router.access.start(harness.router.access.directory.known, None, None)
    harness.follow("n2", 2)
    harness.replica.machine = KvMachine(MemoryRows())
    for node in (harness, restarted):
        node.pass_time(20)
        assert node.codes("PING", "AUTH pw", "PING", connection=node.connect()) == ["NOAUTH", "ok", "ok"]


def test_a_wiped_node_closes_when_it_meets_a_peer():
    """A write that it took while cut off is never forwarded, and it serves nobody until it has the users."""
    leader, wiped = secured(), follower()
    leader.router.peer_connected("n2")
    greeting = leader.take_sent()[0][1]
    idle = wiped.connect()
    wiped.do("FLUSHALL")
    wiped.receive("n2", greeting)
    wiped.follow("n2", 2)
    assert wiped.is_closed(1)
    assert not wiped.take_sent()
    wiped.pass_time(CATCH_UP_MS)
    assert wiped.codes("PUBLISH c m", "AUTH default x", connection=idle) == ["CLUSTERDOWN"] * 2
    for payload in leader.replica.log:
        wiped.apply(payload)
    assert wiped.codes("PING", "AUTH pw", connection=idle) == ["NOAUTH", "ok"]


def test_a_wiped_node_rejects_no_user_for_good_before_it_meets_its_cluster():
    """After WRONGPASS, a client would not try the other nodes."""
    leader, wiped = secured(), follower()
    leader.run("ACL SETUSER jobs on >secret")
    wiped.router.access.start(KnownUsers(), b"pw", None)
    attempts = "AUTH wrong", "AUTH unknown secret", "AUTH jobs secret"
    assert wiped.codes(*attempts, connection=wiped.connect()) == ["WRONGPASS", "CLUSTERDOWN", "CLUSTERDOWN"]
    for payload in leader.replica.log:
        wiped.apply(payload)
    assert wiped.codes(*attempts, connection=wiped.connect()) == ["WRONGPASS", "WRONGPASS", "ok"]


def test_a_wiped_node_does_not_revive_the_password_in_its_file():
    """The file may be outdated, so its logins end when the node meets a peer, and new ones wait for the users."""
    leader, wiped = Users(), follower()
    start(leader, b"old")
    leader.run("ACL SETUSER default >new <old")
    leader.router.peer_connected("n2")
    wiped.router.access.start(KnownUsers(), b"old", None)
    early = wiped.connect()
    assert wiped.codes("AUTH old", connection=early) == ["ok"]
    wiped.receive("n2", leader.take_sent()[-1][1])
    wiped.pass_time(CATCH_UP_MS)
    assert wiped.is_closed(early)
    assert wiped.codes("AUTH old", connection=wiped.connect()) == ["CLUSTERDOWN"]
    for payload in leader.replica.log:
        wiped.apply(payload)
    assert logins(wiped, "old", "new") == ["new"]


def test_a_follower_waits_for_a_change_that_it_has_heard_of():
    """A login just after ACL SETUSER on another node is decided by the new password."""
    leader, harness = secured(), follower()
    harness.receive("n2", UsersRevision(leader.replica.applied_index))
    number = harness.connect()
    assert harness.do("AUTH pw", connection=number) == []
    for payload in leader.replica.log:
        harness.apply(payload)
    harness.flush()
    assert harness.codes("ACL WHOAMI", connection=number) == ["ok"]


def start(harness, password, reset_id=None):
    """Give the node a password file, and let it replicate what is due."""
    harness.router.access.start(KnownUsers(), password, reset_id)
    for _ in range(2):
        harness.pass_time(1000)
        harness.commit()


def logins(harness, *passwords):
    """Return which of `passwords` log in the default user."""
    return [one for one in passwords if harness.codes(f"AUTH default {one}", connection=harness.connect()) == ["ok"]]


@pytest.mark.long
def test_each_password_file_is_applied_once():
    """A new file replaces the old one's password, and a node that restarts with the old file does not bring it back."""
    harness = Users()
    start(harness, b"old")
    start(harness, b"new")
    for password in (b"old", None):
        start(harness, password)
        assert logins(harness, "old", "new") == ["new"]


def test_a_password_file_protects_its_node_in_an_older_cluster():
    """It counts at once, but nothing enters the log or goes to a peer."""
    harness = Users(version=1)
    start(harness, b"pw")
    harness.router.peer_connected("n2")
    assert logins(harness, "pw", "other") == ["pw"]
    assert len(harness.batches()) == 1
    assert not any(isinstance(message, UsersRevision) for _, message in harness.take_sent())


def test_a_reset_is_applied_once():
    """It restores the default user, keeps the others, and does not undo later changes."""
    harness = Users()
    harness.run("ACL SETUSER app", "ACL SETUSER default off -@all >lost")
    start(harness, b"new", b"id")
    assert logins(harness, "lost", "new") == ["new"]
    assert harness.run("ACL USERS", "ACL SETUSER default >more")[0] == [b"app", b"default"]
    start(harness, b"new", b"id")
    assert logins(harness, "more") == ["more"]


def test_a_lagging_node_sends_a_client_elsewhere():
    """HELLO gets no NOAUTH, which would end the client's search, from a node that cannot tell whether it needs one."""
    harness = Users()
    harness.run("ACL SETUSER app")
    harness.follow("n2", 2)
    harness.receive("n2", UsersRevision(99))
    harness.pass_time(CATCH_UP_MS)
    assert harness.codes("HELLO", "AUTH pw", "GET a", connection=harness.connect()) == ["CLUSTERDOWN"] * 3
    assert harness.codes("PING", "GET a") == ["ok", "CLUSTERDOWN"]


def test_a_pipeline_does_not_continue_after_a_refused_select():
    """Its writes would otherwise go to database 0 once the node has caught up."""
    harness = follower()
    harness.receive("n2", UsersRevision(99))
    harness.pass_time(CATCH_UP_MS)
    number = harness.connect()
    assert harness.codes("SELECT 1", "SET a 1", connection=number) == ["CLUSTERDOWN"]
    assert harness.is_closed(number)


def test_a_pipelined_request_is_checked_after_a_change_of_its_own_user():
    """A user that grants itself a command may use it in the same pipeline, and one that gives it up may not."""
    harness = Users()
    admin = harness.user("admin", "+acl ~*")
    assert harness.codes("ACL SETUSER admin +set", "SET k v", connection=admin) == ["ok", "ok"]
    assert harness.codes("ACL SETUSER admin -set", "SET k v", connection=admin) == ["ok", "NOPERM"]
