"""CLIENT TRACKING on one router. Connection 1 caches, and connection 2 writes."""

from itertools import chain

import pytest

from raftkv.kv.replies import OK, Failure
from raftkv.node.router.tracking import commands
from tests.node.router.caching_node import ALL, Caching, changed, names_in, script
from tests.node.router.harness import RouterHarness


@pytest.mark.parametrize(
    "write",
    ["SET k new", "DEL k", "APPEND k x", "RENAME k j", "EXPIRE k 9", "MOVE k 1", script("redis.call('del','k')")],
)
def test_a_change_invalidates_a_cached_key_once(write):
    node = Caching()
    assert node.run("GET k") == [b"old"]
    assert node.write("SET other 1") == []
    assert node.write(write) == [changed("k")]
    assert node.write("SET k again") == []


@pytest.mark.parametrize("write", ["FLUSHALL", "FLUSHDB"])
def test_a_flush_invalidates_everything_without_names(write):
    node = Caching()
    node.run("GET k")
    assert node.write(write) == [ALL]


@pytest.mark.parametrize("cause", ["swap", "snapshot", "partition"])
def test_after_unknown_changes_the_tracked_keys_are_named_too(cause):
    node = Caching(invalidation_bytes=1_000)
    node.run("MGET a b c")
    if cause == "swap":
        node.do("SWAPDB 0 1", connection=2)
        node.commit()
    elif cause == "snapshot":
        node.router.snapshot_installed(node.now_ms)
    else:
        node.pass_time(1)
        node.pass_time(4_000)
    slices = [pushes for pushes in (node.take(), *node.drain()) if pushes]
    assert slices == [[ALL, changed("a", "b", "c")]]
    assert not node.router.tracking.keys.size_bytes


def test_a_name_stands_for_the_key_in_every_database():
    node = Caching()
    node.run("SELECT 3", "GET k")
    assert node.write("SELECT 3", "SET k new") == [changed("k")]


def test_an_invalidation_follows_the_reply_of_a_background_read():
    node = Caching()
    node.write("SADD s " + " ".join(map(str, range(3000))))
    node.do("SMEMBERS s")
    node.confirm()
    (command, done), view = node.replica.slow.pop(), node.replica.machine.view()
    assert node.write("DEL s") == []
    done(view.read(command))
    node.flush()
    assert node.take()[1:] == [changed("s")]


def test_an_invalidation_follows_a_reply_that_was_ready_but_not_delivered():
    node = Caching()
    node.run("READONLY")
    node.do("SET k new", connection=2)
    node.ask("GET k")
    node.commit()
    assert node.take() == [b"old", changed("k")]


LOGGED_READS = {
    "transaction": ["MULTI", "PTTL k", "GET k", "EXEC"],
    "between writes": ["SET a 1", "GET k", "SET b 1"],
    "script": [script("return redis.call('get', KEYS[1])", "k")],
    "native transaction": ["RAFTKV.EXEC 0 2 GET k"],
}


@pytest.mark.parametrize("write", ["SET k new", "FLUSHALL"])
@pytest.mark.parametrize("name", LOGGED_READS)
def test_a_read_in_the_log_is_invalidated_by_its_own_entry_and_by_later_ones(name, write):
    node = Caching()
    node.ask(*LOGGED_READS[name])
    assert changed("k") in node.write(write)[len(LOGGED_READS[name]) :]
    assert len(node.run(*LOGGED_READS[name])) == len(LOGGED_READS[name])
    assert node.write("SET k newer") == [changed("k")]


def test_a_short_read_between_writes_is_logged_and_invalidated_after_its_reply():
    node = Caching()
    node.do("RPUSH l a", "LRANGE l 0 -1", "RPUSH l b", "LRANGE m 0 -1", "SET x 1")
    node.commit(1)
    assert node.take() == [1, [b"a"], 2, [], OK, changed("l")]
    assert node.write("RPUSH m a") == [changed("m")]


def test_a_logged_read_that_turns_out_to_be_long_is_invalidated_after_its_reply():
    node = Caching()
    pushed, elements, *rest = node.run("RPUSH l" + " a" * 3000, "LRANGE l 0 -1", "DEL l")
    assert (pushed, len(elements)) == (3000, 3000)
    assert changed("l") in rest


def test_a_reply_that_waits_for_all_nodes_is_invalidated_by_the_entries_meanwhile():
    node = Caching()
    node.replica.elsewhere = {"n2": 0}
    node.run("RAFTKV.ACK all", "MULTI", "GET k", "SET a 1", "EXEC")
    assert node.write("SET k new") == []
    node.replica.elsewhere, node.replica.peer_match_indexes = {}, [9]
    node.flush()
    assert node.take() == [[b"old", OK], changed("k")]


def test_a_read_that_waits_for_its_index_delays_no_invalidation_and_stays_tracked():
    node = Caching()
    node.run("GET k")
    node.do("GET k")
    assert node.write("SET k new") == [changed("k")]
    node.confirm()
    assert node.take() == [b"new"]
    assert node.write("SET k newer") == [changed("k")]


def test_invalidations_leave_before_the_reply_to_the_write():
    node = Caching()
    node.run("GET k")
    node.write("SET k new")
    assert [connection for connection, *_ in node.deliveries[-2:]] == [1, 2]


@pytest.mark.parametrize("call", ["FCALL", "FCALL_RO"])
def test_functions_are_tracked_and_invalidate(call):
    library = b"""#!lua name=prices
    local function get(keys) return redis.call('get', keys[1]) end
    redis.register_function{function_name='get', callback=get, flags={'no-writes'}}
    redis.register_function('drop', function(keys) return redis.call('del', keys[1]) end)"""
    node = Caching()
    node.write([b"FUNCTION", b"LOAD", library])
    assert node.run(f"{call} get 1 k") == [b"old"]
    assert node.write("FCALL drop 1 k") == [changed("k")]


def test_a_script_that_reads_nothing_is_not_tracked():
    node = Caching()
    node.run(script("redis.call('set', 'other', 1)", "k"))
    assert node.write("SET k new") == []


@pytest.mark.parametrize(("mode", "word", "tracked"), [("OPTIN", "YES", "a"), ("OPTOUT", "NO", "b")])
@pytest.mark.parametrize("read", [["GET a"], ["MULTI", "PING", "GET a", "EXEC"]])
def test_caching_applies_to_the_next_command_or_transaction(mode, word, tracked, read):
    node = Caching(mode)
    node.run(f"CLIENT CACHING {word}", *read, "GET b")
    assert node.write("MSET a 1 b 1") == [changed(tracked)]


def test_pipelined_cache_misses_and_other_reads_share_one_entry():
    node = Caching("OPTIN")
    before = len(node.replica.log)
    node.run(*["CLIENT CACHING YES", "MULTI", "PTTL k", "GET k", "EXEC", "HGETALL h"] * 3)
    assert len(node.replica.log) == before + 1


def test_a_read_is_tracked_although_its_caching_was_refused_for_overload():
    node = Caching("OPTIN", max_commands=2)
    node.do("SET a 1", "SET b 1")
    assert node.run("CLIENT CACHING YES")[-1].code == "OVERLOADED"
    node.run("GET k")
    assert node.write("SET k new") == [changed("k")]


@pytest.mark.parametrize("line", ["CLIENT CACHING YES", "CLIENT TRACKING ON"])
def test_a_transaction_cannot_change_what_is_tracked(line):
    assert Caching("OPTIN").run("MULTI", line, "GET k", "EXEC")[-1].code == "EXECABORT"


@pytest.mark.parametrize("write", ["SET {} 1", "SET {} 1 EX 9", "APPEND {} 1"])
@pytest.mark.parametrize("mode", ["", "BCAST PREFIX k"])
def test_noloop_is_silent_only_for_the_sole_writer_of_a_key(mode, write):
    node = Caching(f"NOLOOP {mode}")
    node.run("MGET k k2")
    own = [write.format("k")] * 3
    node.ask(*own)
    assert node.write(write.format("k2"))[3:] == [changed("k2")]
    node.ask(*own)
    assert node.write(write.format("k"))[3:] == [changed("k")]
    node.run("GET k")
    node.ask(write.format("k"), connection=2)
    assert node.run(*own)[3:] == [changed("k")]


@pytest.mark.parametrize("level", ["leader", "all"])
def test_noloop_holds_at_every_ack_level(level):
    node = Caching("NOLOOP")
    node.run(f"RAFTKV.ACK {level}", "GET k")
    node.do("SET k own")
    node.appended()
    assert node.write("SET j 1") == [OK]


def test_a_transaction_that_is_undone_invalidates_nothing(monkeypatch):
    monkeypatch.setattr("raftkv.kv.commands.transactions.MAX_REPLY_BYTES", 100)
    node = Caching("NOLOOP")
    node.run("GET k")
    node.ask("SET k " + "x" * 200)
    assert node.write("MULTI", "GETSET k other", "EXEC") == [OK]
    assert node.take(2)[-1].code == "ERR"


@pytest.mark.parametrize("name", LOGGED_READS)
def test_a_change_before_a_read_in_the_same_entry_invalidates_nothing(name):
    node = Caching()
    node.ask("SET k new", connection=2)
    assert changed("k") not in node.run(*LOGGED_READS[name])
    assert node.write("SET k newer") == [changed("k")]


@pytest.mark.parametrize("form", ["{}", "MULTI,{},EXEC"])
@pytest.mark.parametrize(
    ("lines", "at_once", "later"),
    [("SET k 1,GET k", 0, 1), ("GET k,SET k 1", 1, 0), ("SET k 1,GET k,SET k 2,GET k", 1, 1)],
)
def test_the_order_of_a_clients_reads_and_writes_decides(form, lines, at_once, later):
    node = Caching()
    assert node.run(*form.format(lines).split(",")).count(changed("k")) == at_once
    assert node.write("SET k new").count(changed("k")) == later


@pytest.mark.parametrize("mode", ["", "BCAST"])
def test_one_invalidation_covers_all_replies_before_it(mode):
    node = Caching(mode)
    node.run("GET k")
    node.ask("MULTI", "GET k", "EXEC")
    assert node.write("SET k new")[2:] == [[b"old"], changed("k")]


@pytest.mark.parametrize("expiring", [["SET e 1 PX 5"], ["HSET e f 1 g 1", "HPEXPIRE e 5 FIELDS 1 f"]])
def test_noloop_hears_of_what_expires_in_its_own_entry(expiring):
    node = Caching("NOLOOP")
    node.write(*expiring)
    node.run("EXISTS e k")
    node.now_ms += 50
    assert node.run("SET k own") == [OK, changed("e")]


def test_broadcasts_name_only_the_keys_that_the_user_may_read():
    node = Caching("BCAST PREFIX a PREFIX bb")
    assert node.write("MSET a1 1 b 1 bb 1 a2 1") == [changed("a1", "a2"), changed("bb")]
    node.run("ACL SETUSER ann on nopass +@all ~a1", connection=2)
    assert node.run("AUTH ann any") == [OK]
    assert node.write("MSET a1 2 a2 2") == [changed("a1")]


def test_a_denied_read_is_not_tracked():
    node = Caching()
    node.run("ACL SETUSER ann on nopass +@all ~a", connection=2)
    assert node.run("AUTH ann any", "GET k")[1].code == "NOPERM"
    assert node.write("SET k new") == []


def test_invalidations_are_redirected_until_the_receiver_leaves():
    node = Caching("REDIRECT 3")
    node.run("SUBSCRIBE __redis__:invalidate", connection=3)
    node.run("MGET k j")
    assert node.write("SET k new") == []
    assert node.take(3) == [("message", b"__redis__:invalidate", [b"k"])]
    node.router.closed(3)
    assert node.write("SET j new") == [("tracking-redir-broken", 3)]
    assert b" flags=tR " in node.run("CLIENT INFO")[0].text


def test_a_snapshot_invalidates_everything():
    node = Caching()
    node.router.snapshot_installed(node.now_ms)
    node.flush()
    assert node.take() == [ALL]


def test_a_node_without_a_state_invalidates_everything():
    node = Caching()
    node.replica.ready_to_serve = False
    node.pass_time(100)
    assert node.take() == [ALL]


@pytest.mark.parametrize("lags", [False, True])
def test_a_node_that_is_not_known_to_be_current_keeps_emptying_caches(lags):
    node = Caching(timeout_ms=300_000)
    for _ in range(20):
        node.pass_time(500)
        node.confirm()
    assert node.take() == []
    for ticks in (9, 2):
        for _ in range(ticks):
            node.pass_time(500)
            if lags:
                node.confirm(node.replica.applied_index + 1)
        assert ALL in node.take()


def test_a_backlog_of_expired_keys_invalidates_everything():
    node = Caching()
    node.write(*[f"SET e{number} 1 PX 5" for number in range(300)], "PEXPIRE k 9")
    node.run("GET k")
    node.pass_time(1_500)
    node.commit(1)
    node.pass_time(100)
    assert node.take() == [ALL, changed("k")]


def test_the_table_evicts_by_invalidating():
    node = Caching(max_tracking_bytes=1_600)
    assert node.run("MGET a b c d")[1:] == [changed("a")]
    node.write("CONFIG SET tracking-table-max-keys 2")
    assert node.run("GET e") == [None, changed("c")]
    assert b"tracking_total_keys:2\r" in node.run("INFO stats")[0].text


MANY = sorted(f"k{number}" for number in range(3_100))
READ_MANY = "EXISTS " + " ".join(MANY)
WRITE_MANY = "MSET " + " 1 ".join(MANY) + " 1"


@pytest.mark.parametrize(("budget", "count"), [(1_000, 4), (1 << 30, 1)])
def test_each_slice_after_unknown_changes_is_the_null_and_one_message(budget, count):
    """The client may have cached a reply with several of those keys since the previous slice."""
    node = Caching(invalidation_bytes=budget)
    node.run(READ_MANY)
    node.drain()
    slices = [pushes for pushes in (node.write("SWAPDB 1 2"), *node.drain()) if pushes]
    assert [null for null, _ in slices] == [ALL] * count
    assert names_in(named for _, named in slices) == MANY


def test_an_unrelated_large_write_invalidates_nothing():
    node = Caching(invalidation_bytes=1_000)
    node.run("GET k")
    assert node.write(WRITE_MANY) == []
    assert node.write("SET k new") == [changed("k")]


@pytest.mark.parametrize("mode", ["", "BCAST"])
def test_many_changes_are_named_in_slices_which_a_small_change_overtakes(mode):
    node = Caching(mode, invalidation_bytes=50_000)
    assert node.run("GET k") + node.run(READ_MANY) == [b"old", 0]
    assert not any(node.drain())
    first, second = node.write(WRITE_MANY), node.write("SET k new")
    assert ALL in first
    first.remove(ALL)
    assert len(names_in(first)) < len(MANY)
    assert changed("k") in second
    assert names_in(chain(first, second, *node.drain())) == ["k", *MANY]


@pytest.mark.parametrize(("mode", "unrelated"), [("", ""), ("BCAST PREFIX k", "BCAST PREFIX other")])
@pytest.mark.parametrize("count", [10, 30])
def test_only_a_client_whose_keys_are_named_after_the_writers_reply_gets_the_null(mode, unrelated, count):
    node = Caching(mode, invalidation_bytes=1_000)
    keys = [f"k{number:050}" for number in range(count)]
    reads = [f"GET {key}" for key in keys]
    node.run(*reads)
    node.run("HELLO 3", f"CLIENT TRACKING ON NOLOOP {mode}", *reads, connection=2)
    node.run("HELLO 3", f"CLIENT TRACKING ON {unrelated}", "GET other", connection=3)
    pushes = node.write("MSET " + " 1 ".join(keys) + " 1")
    assert node.take(2) == [OK]
    assert ALL in pushes
    pushes.remove(ALL)
    assert names_in(chain(pushes, *node.drain())) == keys
    assert node.take(2) == node.take(3) == []


@pytest.mark.parametrize(("count", "expected"), [(1, changed(MANY[-1])), (20, ALL)])
def test_changes_that_precede_the_delivery_of_a_large_read_are_invalidated_with_it(count, expected):
    node = Caching(invalidation_bytes=1_000)
    node.ask("MULTI", READ_MANY, "EXEC")
    assert node.write("MSET " + " 1 ".join(MANY[-count:]) + " 1")[2:] == [[0], expected]


def test_a_key_that_changes_while_a_large_read_enters_the_table_is_invalidated():
    node = Caching(invalidation_bytes=1_000)
    node.run(READ_MANY)
    assert node.write(f"SET {MANY[-1]} 1") == [changed(MANY[-1])]
    assert not any(node.drain())


@pytest.mark.parametrize("mode", ["", "BCAST"])
def test_slices_end_for_a_client_that_stops_tracking(mode):
    node = Caching(mode, invalidation_bytes=1_000)
    node.run("CLIENT TRACKING ON", connection=3)
    node.run(READ_MANY)
    node.write(WRITE_MANY)
    node.run("CLIENT TRACKING OFF")
    assert not any(node.drain())
    assert not node.router.tracking.keys.items


@pytest.mark.parametrize("mode", ["", "BCAST"])
def test_a_backlog_that_takes_too_much_memory_is_replaced_by_the_null(mode):
    node = Caching(mode, invalidation_bytes=1_000, max_tracking_bytes=100_000)
    pushes = node.write(WRITE_MANY) if mode else node.run(READ_MANY)
    node.flush()
    assert (pushes + node.take())[-1] == ALL
    assert not node.router.tracking.backlog.size_bytes


@pytest.mark.long
def test_a_backlog_that_takes_too_long_adds_the_null_and_still_names_its_keys():
    node = Caching(invalidation_bytes=1_000)
    node.run(READ_MANY)
    node.drain()
    pushes = node.write(WRITE_MANY)
    pushes.remove(ALL)
    for _ in range(9):
        assert ALL not in pushes
        node.pass_time(500)
        node.confirm()
        pushes += node.take()
    pushes.remove(ALL)
    assert names_in(chain(pushes, *node.drain())) == MANY


def test_authors_are_kept_only_for_recent_batches():
    node = Caching("NOLOOP")
    for _ in range(3):
        node.run("SET k own")
    assert len(node.replica.machine.local.authors) == 1


@pytest.mark.parametrize("mode", ["", "BCAST"])
@pytest.mark.parametrize("end", ["CLIENT TRACKING OFF", "RESET", "QUIT"])
def test_nothing_is_left_after_the_last_tracking_client(mode, end):
    node = Caching(mode)
    node.run("GET k")
    node.run("GET j", end)
    assert node.write("MSET k 1 j 1") == []
    node.pass_time(9_000)
    tracking = node.router.tracking
    assert not (tracking.keys.size_bytes)
    assert not (tracking.prefixes.items)
    assert not (tracking._pending.by_key)
    assert not (node.replica.machine.local.last_accesses)
    assert not (node.replica.contexts)


def test_prefixes_are_limited(monkeypatch):
    monkeypatch.setattr(commands, "MAX_PREFIXES", 2)
    node = Caching("BCAST PREFIX a")
    assert node.run("CLIENT TRACKING ON BCAST PREFIX " + "b" * 1025)[0].code == "ERR"
    assert node.run("CLIENT TRACKING ON BCAST PREFIX b PREFIX c")[0].code == "OVERLOADED"


def test_without_the_setting_tracking_is_refused_and_reported_once():
    node, reported = RouterHarness(), []
    node.router.tracking.on_first_refusal = reported.append
    refusal = Failure("ERR", "client-side caching (CLIENT TRACKING) is not supported without the setting emulate_redis")
    assert node.do("CLIENT TRACKING ON", "CLIENT TRACKING ON BCAST", "CONFIG GET tracking*") == [refusal, refusal, {}]
    assert reported == ["127.0.0.1:50001"]
