"""The registry and its history, on one state machine."""

from raftkv.kv.coordination import history
from raftkv.kv.replies import NO_ARRAY
from tests.kv.driver import Driver


def test_each_command_of_a_batch_has_its_own_revision():
    """Later commands of the batch see the earlier ones in their ranges."""
    driver = Driver()
    driver.run("RAFTKV.REGISTRY.PUT s/b old")
    replies = driver.write(
        "RAFTKV.REGISTRY.PUT s/c 1",
        "RAFTKV.REGISTRY.PUT s/a 2",
        "RAFTKV.REGISTRY.PUT t 3",
        "RAFTKV.REGISTRY.DELETE s/ PREFIX",
        "RAFTKV.REGISTRY.DELETE s/ PREFIX",
    )
    assert replies == [3, 4, 5, [6, 3], [6, 0]]
    cursor, events = driver.run("RAFTKV.REGISTRY.WATCH 3 0 s/ PREFIX")
    assert cursor == 6
    assert [(event[0], event[3], event[4]) for event in events] == [
        (b"s/a", 4, 1),
        (b"s/a", 6, 0),
        (b"s/b", 6, 0),
        (b"s/c", 6, 0),
    ]
    assert driver.run("RAFTKV.REGISTRY.WATCH 6 0 s/ PREFIX") == NO_ARRAY


def test_a_transaction_takes_one_branch_or_does_nothing():
    """A failing operation undoes the earlier ones."""
    driver = Driver()
    create = "RAFTKV.REGISTRY.TXN IF k CREATE = 0 THEN PUT k v 0 ELSE RANGE k l"
    assert driver.run(create) == [2, 1, [1]]
    assert driver.run(create) == [2, 0, [[0, [[b"k", b"v", 2, 2, 1, 0]]]]]
    assert driver.run("RAFTKV.REGISTRY.TXN THEN PUT a 1 0 THEN PUT b 1 9").code == "NOLEASE"
    assert driver.run("RAFTKV.REGISTRY.RANGE a END z LIMIT 5") == [2, 0, [[b"k", b"v", 2, 2, 1, 0]]]


def test_the_history_is_bounded_and_read_in_pages(monkeypatch):
    """A cursor that is too old gets an error; the oldest valid one gets every later event once."""
    monkeypatch.setattr(history, "MAX_EVENTS", 20)
    monkeypatch.setattr(history, "PAGE_EVENTS", 5)
    driver = Driver()
    driver.write(*[f"RAFTKV.REGISTRY.PUT k {number}" for number in range(50)])
    assert getattr(driver.run("RAFTKV.REGISTRY.WATCH 30 0 k"), "code", None) == "COMPACTED"
    cursor, seen = 31, []
    while (reply := driver.run(f"RAFTKV.REGISTRY.WATCH {cursor} 0 k")) != NO_ARRAY:
        cursor = reply[0]
        seen += [event[3] for event in reply[1]]
    assert seen == list(range(32, 52))
