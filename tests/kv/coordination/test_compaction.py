"""RAFTKV.COMPACT drops the changes that are kept for watches, and RAFTKV.DROPREPLIES the replies kept for retries."""

from raftkv.kv.commands.sessions import REPLY_LOST
from raftkv.kv.coordination import hash_feeds, history
from raftkv.kv.sessions import FORGOTTEN
from tests.kv.driver import Driver, group, rows_of


def compact(driver, revision=0, change=0, after=b""):
    return driver.run([b"RAFTKV.COMPACT", b"%d" % revision, b"%d" % change, after])


def holds(driver, value):
    return any(value in row or value in name for name, row in rows_of(driver.store))


def test_past_values_go_and_later_changes_stay():
    driver = Driver()
    driver.write("RAFTKV.HTRACK h", "HSET h secret secret", "HDEL h secret")
    driver.write("RAFTKV.REGISTRY.PUT secret secret", "RAFTKV.REGISTRY.DELETE secret")
    revision, change, _ = compact(driver)
    driver.write("HSET h f later", "RAFTKV.REGISTRY.PUT k later")
    assert holds(driver, b"secret")
    assert compact(driver, revision, change)[2] is None
    assert not holds(driver, b"secret")
    assert driver.run(f"RAFTKV.HWATCH h {change} 0")[1] == [[b"f", b"later"]]
    assert [event[1] for event in driver.run(f"RAFTKV.REGISTRY.WATCH {revision} 0 k")[1]] == [b"later"]
    for lagging in (f"RAFTKV.HWATCH h {change - 1} 0", f"RAFTKV.REGISTRY.WATCH {revision - 1} 0 secret"):
        assert driver.run(lagging).code == "COMPACTED"


def test_a_registry_watch_passes_the_dropped_events_unless_one_was_in_its_range():
    driver = Driver()
    for key in ("quiet/a", "busy/a", "busy/b"):
        driver.run(f"RAFTKV.REGISTRY.PUT {key} x")
        compact(driver, *compact(driver)[:2])
    driver.write("RAFTKV.REGISTRY.PUT quiet/a later", "RAFTKV.REGISTRY.PUT busy/a later")
    for since, keys in ((2, "quiet/ PREFIX"), (3, "busy/a")):
        assert [event[1] for event in driver.run(f"RAFTKV.REGISTRY.WATCH {since} 0 {keys}")[1]] == [b"later"]
    for since, keys in ((1, "quiet/ PREFIX"), (2, "busy/a"), (3, "busy/ PREFIX"), (3, "bu PREFIX")):
        reply = driver.run(f"RAFTKV.REGISTRY.WATCH {since} 0 {keys}")
        assert getattr(reply, "code", reply) == "COMPACTED"


def test_each_command_drops_a_bounded_part_until_nothing_is_left(monkeypatch):
    """The newest revision goes too, and so do the changes of a hash that was flushed."""
    driver = Driver()
    for number in range(6):
        driver.write(f"RAFTKV.HTRACK h{number % 2}", f"HSET h{number % 2} f secret", "RAFTKV.REGISTRY.PUT k secret")
    driver.write("FLUSHALL", "RAFTKV.REGISTRY.PUT k public", "RAFTKV.REGISTRY.PUT secret x")
    driver.run("RAFTKV.REGISTRY.DELETE secret")
    revision, change, _ = compact(driver)
    monkeypatch.setattr(history, "TRIM_EVENTS", 4)
    monkeypatch.setattr(hash_feeds, "MAX_CHANGES_PER_ENTRY", 3)
    after, commands = b"", 0
    while after is not None and commands < 20:
        after, commands = compact(driver, revision, change, after)[2], commands + 1
    assert (5 < commands < 20, holds(driver, b"secret")) == (True, False)
    assert driver.run("RAFTKV.REGISTRY.PUT k next") == revision + 1
    assert driver.run(f"RAFTKV.REGISTRY.WATCH {revision} 0 k")[0] == revision + 1


def once(session, request):
    return f"RAFTKV.ONCE {session * 32} 1 0 {request}"


def test_the_replies_of_sessions_that_stay_idle_are_dropped():
    """Those of clients and of nodes, and from a restarted machine too. No retry is applied again."""
    driver = Driver()
    driver.write("RPUSH jobs secret kept last", f"RAFTKV.SESSION {'a' * 32}", f"RAFTKV.SESSION {'b' * 32}")
    pop = group(b"another node's..", 1, [once("a", "LPOP jobs")])
    assert driver.groups(pop)[0].replies == [b"secret"]
    before_ms = driver.run("RAFTKV.DROPREPLIES 0")
    driver.pass_ms(1)
    assert [driver.run(once("b", "LPOP jobs")), holds(driver, b"secret")] == [b"kept", True]
    driver.run(f"RAFTKV.DROPREPLIES {before_ms}")
    assert not holds(driver, b"secret")
    restarted = Driver()
    restarted.follow(driver.log)
    for each in (driver, Driver(restarted.store)):
        assert each.groups(pop)[0].replies == [FORGOTTEN]
        assert each.write(once("a", "LPOP jobs"), once("b", "LPOP jobs"), "LLEN jobs") == [REPLY_LOST, b"kept", 1]
