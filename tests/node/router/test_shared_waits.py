"""Watchers that are woken with the same read share one execution of it."""

from tests.node.router.current_leader import leader


def test_equal_watches_share_a_read(monkeypatch):
    """Twenty watchers of two ranges cost two reads per change, and each gets its own range's events."""
    harness = leader()
    prefixes = {number: "ab"[number % 2] for number in range(2, 22)}
    for number, prefix in prefixes.items():
        harness.router.open(number, f"127.0.0.1:{50_000 + number}")
        assert harness.do(f"RAFTKV.REGISTRY.WATCH 1 0 {prefix} PREFIX", connection=number) == []
    harness.do("RAFTKV.REGISTRY.TXN THEN PUT a 1 0 THEN PUT b 2 0")
    reads, read = [], type(harness.replica.machine).read
    monkeypatch.setattr(type(harness.replica.machine), "read", lambda *given: reads.append(given) or read(*given))
    harness.commit()
    assert len(reads) == 2
    for number, prefix in prefixes.items():
        [[cursor, [[key, *_]]]] = harness.answers(number)
        assert (cursor, key) == (2, prefix.encode())


def test_a_shared_read_ends_with_the_next_entry():
    """A watcher that asks after a change, in the same loop iteration, does not get the result from before it."""
    harness = leader()
    harness.router.open(2, "127.0.0.1:50002")
    harness.router.open(3, "127.0.0.1:50003")
    harness.do("RAFTKV.REGISTRY.PUT a 1")
    harness.ask("RAFTKV.REGISTRY.WATCH 1 0 a", connection=2)
    for payload in harness.replica.log[harness.replica.applied_index :]:
        harness.apply(payload)
    harness.ask("RAFTKV.REGISTRY.WATCH 1 0 a", connection=3)
    harness.flush()
    assert harness.answers(2) == harness.answers(3) == [[2, [[b"a", b"1", 2, 2, 1, 0]]]]
