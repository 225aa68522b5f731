"""WATCH of a missing key ignores the deletion of other keys, and never misses a change of its own."""

import random

import pytest

from raftkv.kv.replies import NO_ARRAY
from raftkv.kv.restore import begin_restored_state
from raftkv.kv.rows.databases import SPACES, Space
from raftkv.kv.state import deletions
from raftkv.kv.state.deletions import KEYS_PER_BUCKET
from raftkv.kv.state_machine import KvMachine
from raftkv.sim.workloads.bank import BYSTANDER
from tests.kv.commands.transaction_client import Client, transaction

LIVES = [
    ["set {} 1", "del {}"], ["set {} 1 px 1"], ["rpush {} a", "lpop {}"], ["set {} 1", "rename {} elsewhere"],
    ["hset {} f v", "hpexpire {} 1 fields 1 f"], ["set {} 1", "move {} 1"],
]  # fmt: skip


def share_one_bucket(patch):
    patch.setattr(Space, "deletion_key", lambda space, key: b"d00")


def come_and_go(client, key, life=LIVES[0]):
    client.write(*(form.format(key) for form in life), "del elsewhere")
    client.pass_ms(2)


def is_aborted(client, watches):
    return client.do(transaction(watches=watches)) == [NO_ARRAY]


def test_a_watch_fails_only_if_its_own_key_came_and_went(monkeypatch):
    """Watches of all ages agree with a model, whatever ends the keys, and across restarts."""
    share_one_bucket(monkeypatch)
    client, rng, watches, outcomes = Client(), random.Random(0), {}, set()
    for step in range(150):
        key = f"k{rng.randrange(KEYS_PER_BUCKET - 1)}"
        come_and_go(client, key, rng.choice(LIVES[:-1]) if step else LIVES[-1])
        watches = {each: changed or each[0] == key.encode() for each, changed in watches.items()}
        watches.setdefault(*client.watch(b"k%d" % rng.randrange(KEYS_PER_BUCKET)), False)
        client.machine = KvMachine(client.store)
        watch = rng.choice([*watches][-20:])
        assert is_aborted(client, (watch,)) == watches[watch]
        outcomes.add(watches[watch])
    assert outcomes == {False, True}


def test_a_key_that_is_deleted_often_displaces_no_other(monkeypatch):
    """A queue is deleted each time that it is emptied."""
    share_one_bucket(monkeypatch)
    client = Client()
    watches = client.watch(b"job")
    for _ in range(2 * KEYS_PER_BUCKET):
        client.write("rpush queue a", "lpop queue")
    assert not is_aborted(client, watches)


def test_a_deletion_that_is_no_longer_listed_still_aborts():
    """The bucket's row stays bounded, and later watches are exact."""
    with pytest.MonkeyPatch.context() as patch:
        share_one_bucket(patch)
        client, sizes = Client(), []
        watches = client.watch(b"k0")
        for number in range(2 * KEYS_PER_BUCKET):
            come_and_go(client, f"k{number}")
            assert is_aborted(client, watches)
            sizes.append(len(client.store.get(b"d00")))
        assert sizes[-1] == sizes[KEYS_PER_BUCKET - 1]
        watches = client.watch(b"k0")
        for number in range(KEYS_PER_BUCKET):
            come_and_go(client, f"other{number}")
        assert not is_aborted(client, watches)


def test_version_4_aborts_for_the_whole_bucket():
    """A watch that spans the upgrade still sees the deletions before it."""
    assert SPACES[0].deletion_key(BYSTANDER) == SPACES[0].deletion_key(b"key:0")
    client = Client(version=4)
    early, bystander = client.watch(b"key:0"), client.watch(BYSTANDER)
    come_and_go(client, "key:0")
    assert is_aborted(client, bystander)
    late = client.watch(b"key:0")
    client.version = 5
    come_and_go(client, BYSTANDER.decode())
    assert (is_aborted(client, early), is_aborted(client, late)) == (True, False)


def test_a_restore_aborts_the_watch_of_a_missing_key():
    """The key may have been written after the backup."""
    client = Client()
    client.write("set other 1")
    watches = client.watch(b"k")
    begin_restored_state(client.store, client.now_ms * 1000, b"configuration")
    client = Client(client.store)
    assert (is_aborted(client, watches), is_aborted(client, client.watch(b"k"))) == (True, False)


def test_a_hash_is_found_only_at_the_start_of_a_record():
    """The bytes of a revision may equal it."""
    hashed = deletions.with_deletion(None, b"k", 0)[16:22]
    assert deletions.last_of_key(deletions.with_deletion(None, b"other", int.from_bytes(hashed)), b"k") == 0
