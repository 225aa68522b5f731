"""Keyspace notifications and INFO's keyspace counters: what depends on the log, the node and the time."""

import pytest

from tests.node.router.notifying_node import SUBSCRIBER, NotifyingNode


@pytest.fixture
def node():
    """A node at version 2, with a subscriber of all events."""
    made = NotifyingNode()
    made.run("DEL first-entry")
    made.run("PSUBSCRIBE __keyevent@*", connection=SUBSCRIBER)
    return made


def test_a_config_set_at_another_node_applies_from_the_next_command(node):
    """Even within one entry."""
    node.other("SET a 1", "CONFIG SET notify-keyspace-events EA", "SET b 1", "SET b 2")
    assert node.events() == ["0 set b", "0 set b"]
    assert node.run("CONFIG GET notify-keyspace-events") == [{b"notify-keyspace-events": b"AE"}]
    node.run([b"CONFIG", b"SET", b"notify-keyspace-events", b""], "SET c 1")
    assert node.events() == []


def test_the_setting_applies_until_config_set_and_changes_no_row(node):
    """A node with notifications has the same digest as one without."""
    plain = NotifyingNode()
    plain.run("DEL first-entry")
    node.replica.machine.local.notification_flags = "$E"
    for each in (node, plain):
        each.run("SET a 1", "RPUSH l x", "SET a 2")
    assert node.events() == ["0 set a", "0 set a"]
    assert node.replica.machine.digest == plain.replica.machine.digest
    node.run("CONFIG SET notify-keyspace-events El", "SET a 1", "RPUSH l x")
    assert node.events() == ["0 rpush l"]


def test_keys_and_fields_expire_once_without_a_client(node):
    """The event names the database in which the key is by then."""
    node.run("CONFIG SET notify-keyspace-events Exhg", "SELECT 4", "SET a 1 PX 50", "HSET h f 1 g 2")
    node.run("HPEXPIRE h 100 FIELDS 1 f", "HPEXPIRE h 200 FIELDS 1 g", "SWAPDB 4 5")
    assert node.events() == ["4 expire a", "4 hset h", "4 hexpire h", "4 hexpire h"]
    for expected in (["5 expired a"], ["5 hexpired h"], [], ["5 hexpired h", "5 del h"], []):
        node.wait(60)
        assert node.events() == expected


def test_a_key_that_is_overwritten_before_it_is_deleted_has_expired(node):
    """One entry deletes only 256 expired keys."""
    node.run("CONFIG SET notify-keyspace-events Ex", *(f"SET k{number:03} 1 PX 10" for number in range(300)))
    node.now_ms += 100
    node.run("SET k299 2")
    node.wait(100)
    assert sorted(node.events()) == [f"0 expired k{number:03}" for number in range(300)]


def test_rolled_back_or_repeated_write_has_no_event(node):
    """A transaction whose guard fails, and the retry of a session's command."""
    session = "0" * 32
    node.run("CONFIG SET notify-keyspace-events EA", "MULTI", "SET a 1", "RAFTKV.LOCK.CHECK lock 1", "EXEC")
    node.run(f"RAFTKV.SESSION {session}", *[f"RAFTKV.ONCE {session} 1 0 INCR n"] * 2)
    assert node.events() == ["0 incrby n"]


def test_a_snapshot_disconnects_only_the_subscribers_of_notifications(node):
    """They have missed the events of the skipped entries."""
    node.run("CONFIG SET notify-keyspace-events EA")
    node.run("SUBSCRIBE news", "PSUBSCRIBE news.*", connection=3)
    node.run("PSUBSCRIBE *", connection=4)
    node.router.snapshot_installed(node.now_ms)
    assert [number for number, _, _, closed in node.deliveries if closed] == [SUBSCRIBER, 4]


def test_the_repair_of_a_diverged_state_disconnects_subscribers():
    """No entry is skipped, but the events of the old state may have been wrong."""
    node = NotifyingNode()
    node.run("DEL first-entry")
    node.run("CONFIG SET notify-keyspace-events EA")
    node.run("PSUBSCRIBE __keyevent@*", connection=SUBSCRIBER)
    node.router.state_replaced()
    assert [number for number, _, _, closed in node.deliveries if closed] == [SUBSCRIBER]


@pytest.mark.parametrize(("value", "error"), [("Z", "Invalid event class character"), ("Km", "key miss events")])
def test_invalid_flags_are_refused(node, value, error):
    """The error names the cause."""
    assert error in node.run(f"CONFIG SET notify-keyspace-events {value}")[0].message


def test_info_counts_hits_misses_and_expired_keys_until_resetstat(node):
    """Reads count once, in the log or not, and only at their client's node. Writes do not count."""

    def counters():
        fields = dict(line.split(":") for line in node.run("INFO stats")[0].text.decode().splitlines()[1:])
        return [int(fields[name]) for name in ("keyspace_hits", "keyspace_misses", "expired_keys")]

    node.run("SET a 1", "GET a", "INCR n", "SET b 1 PX 10", "MULTI", "GET none", "EXEC")
    node.other("GET a", "GET none")
    node.run("GET a", "MGET a none", "HGET none f")
    node.confirm()
    node.wait(50)
    assert counters() == [3, 3, 1]
    node.run("CONFIG RESETSTAT")
    assert counters() == [0, 0, 0]
