"""CLIENT TRACKING follows the keys that a script reads, even if it does not declare them."""

import pytest

from raftkv.kv.replies import OK
from tests.node.router.caching_node import ALL, Caching, changed, script

READ_K = [b"EVAL_RO", b"return redis.call('get', 'k')", b"0"]
LIBRARY = b"""#!lua name=lib
redis.register_function{function_name='f', flags={'no-writes'}, callback=function() return redis.call('get', 'k') end}"""


@pytest.mark.parametrize(
    "requests",
    [
        [READ_K],
        ["MULTI", READ_K, "EXEC"],
        [[b"FUNCTION", b"LOAD", LIBRARY], "FCALL_RO f 1 declared argument"],
        [script("redis.call('select', 1) redis.call('mget', 'j', 'k')", "declared")],
        [script("redis.pcall('xread', 'streams', 'k', 0)")],
    ],
)
def test_an_undeclared_key_is_tracked(requests):
    node = Caching()
    node.run(*requests)
    assert node.write("SET other 1") == []
    assert node.write("SET k new") == [changed("k")]


@pytest.mark.parametrize("options", ["", "BCAST PREFIX k"])
def test_a_change_in_the_same_entry_is_invalidated_after_the_reply(options):
    received = Caching(options).run(READ_K, "SET k new")
    assert (received[0], received[-1]) == (b"old", changed("k"))


def test_a_script_is_not_tracked_without_opting_in():
    node = Caching("OPTIN")
    node.run(READ_K)
    assert node.write("SET k new") == []
    node.run("CLIENT CACHING YES", READ_K)
    assert node.write("SET k newer") == [changed("k")]


def test_the_scripts_of_other_clients_reveal_no_keys():
    node = Caching()
    assert node.run("ACL SETUSER u on nopass ~k* +@all", "AUTH u x") == [OK, OK]
    node.ask(script("redis.call('get', 'secret')"), script("redis.call('get', KEYS[1])", "k2"), connection=2)
    node.run(READ_K)
    assert node.write("MSET secret 1 k2 1 k 1") == [changed("k")]


def test_a_script_that_reads_very_many_keys_is_tracked_in_slices():
    node = Caching(invalidation_bytes=2_000)
    assert node.run(script("for i = 1, 100 do redis.call('get', i) end return 1")) == [1]
    assert not any(node.drain())
    assert node.write("SET 77 new") == [changed("77")]


@pytest.mark.parametrize(("key", "reads_first"), [("k", True), ("k", False), ("other", True)])
def test_a_read_is_ordered_against_another_clients_script_in_its_entry(key, reads_first):
    node = Caching()
    requests = {1: ["MULTI", "GET k", "EXEC"], 2: [script("for i = 1, 20 do redis.call('set', KEYS[1], i) end", key)]}
    for connection in (1, 2) if reads_first else (2, 1):
        node.ask(*requests[connection], connection=connection)
    node.flush()
    node.settle()
    assert node.batches()[-1].effects
    is_outdated = key == "k" and reads_first
    assert (changed("k") in node.take()) == is_outdated
    assert (changed("k") in node.write("SET k new")) != is_outdated


def test_scripts_with_equal_arguments_are_tracked_apart():
    node = Caching()
    node.ask(script("redis.call('get', 'j')"), connection=2)
    node.run(READ_K)
    assert node.write("MSET j 1 k 1") == [changed("k")]


def test_a_script_that_reads_is_tracked_by_its_declared_keys_too():
    node = Caching()
    node.run(script("redis.call('get', 'j')", "k"))
    assert node.write("SET k new") == [changed("k")]


def test_noloop_holders_that_renew_in_one_entry_hear_only_of_other_writers():
    renew = "redis.call('get', KEYS[1]) redis.call('set', KEYS[1], 1) return redis.call('exists', KEYS[1])"
    node = Caching("OPTOUT NOLOOP")
    node.run("HELLO 3", "CLIENT TRACKING ON OPTOUT NOLOOP", connection=3)
    for _ in range(2):
        node.ask(script(renew, "j"), connection=3)
        assert node.run(script(renew, "k")) == node.take(3) == [1]
    assert node.write("DEL k") == [changed("k")]


def test_a_script_that_a_snapshot_skipped_empties_the_cache_after_its_reply():
    node = Caching()
    node.do(READ_K)
    node.replica.machine.apply(len(node.replica.log), 1, node.replica.log[-1])
    node.router.state_replaced()
    node.flush()
    node.router.requests.snapshot_installed(node.now_ms)  # the reply comes after the snapshot's own invalidation
    node.flush()
    assert node.take() == [ALL, b"old", ALL]
