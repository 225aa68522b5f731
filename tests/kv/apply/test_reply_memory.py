"""Applying an entry and reading need a bounded amount of memory, however long the replies are."""

import tracemalloc

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from raftkv.kv.apply import deferral
from raftkv.kv.apply.deferral import DEFERRED
from raftkv.kv.apply.local_state import LocalState
from raftkv.kv.commands.sessions import Once, OpenSession
from raftkv.kv.commands.table import encode_commands, parse_request
from raftkv.kv.commands.transactions import Transaction
from raftkv.kv.replies import OK, Failure, Named, Pairs, SetReply, Simple, data_bytes, encode_replies
from raftkv.kv.sessions import DROPPED, FORGOTTEN, LIMITS
from tests.kv.driver import SESSION, Driver, arguments, group, rows_of
from tests.scale import scaled

MIB = 1 << 20
OTHER = b"another session!"
LONG, SHORT = bytes(2 * MIB), bytes(16_000)


def encoded(*requests):
    return encode_commands([parse_request(arguments(request)) for request in requests])


def transaction(*requests):
    return Transaction((), encoded(*requests))


def filled(version):
    driver = Driver(version=version)
    driver.write([b"MSET", b"long", LONG, b"short", SHORT, b"medium", bytes(MIB // 2)], OpenSession(OTHER))
    return driver


BURSTS = {
    "transactions": [transaction("GET long", "INCR n")] * 60,
    "short values": [transaction(*["GET short"] * 100)] * 60,
    "retries": [Once(OTHER, 1, 0, encoded("GETEX medium"))] * 200,
}


@pytest.mark.parametrize("kind", BURSTS)
def test_replaying_a_burst_of_version_9_holds_few_replies_and_writes_the_same_rows(kind):
    driver = filled(9)
    assert data_bytes(driver.write(*BURSTS[kind])) > 90 * MIB
    replica = Driver()
    replica.machine.local = LocalState()  # as at a start
    replica.follow(driver.log[:-1])
    tracemalloc.start()
    try:
        replica.follow(driver.log)
        assert tracemalloc.get_traced_memory()[1] < 16 * MIB
    finally:
        tracemalloc.stop()
    assert rows_of(replica.store) == rows_of(driver.store)


def test_replies_are_dropped_only_after_their_session_has_stored_them():
    driver = filled(9)
    driver.machine.local = LocalState()
    sent = [group(OTHER, number, ["GETEX medium"]) for number in range(1, 5)]
    assert [each.replies == [DROPPED] for each in driver.groups(*sent)] == [False, False, True, True]
    assert driver.machine.stored_replies(OTHER, 4, 1) == [bytes(MIB // 2)]
    assert [each.replies == [DROPPED] for each in driver.groups(*sent)] == [False, False, True, True]


def test_a_node_keeps_its_own_replies_while_it_has_room_and_every_short_one():
    driver = filled(9)
    driver.machine.local.keeps_reply = lambda session, kept_bytes: session == SESSION and kept_bytes < 3 * MIB
    requests = ["GETEX long"] * 3 + ["SET a b GET"] * 2
    foreign, own = driver.groups(group(OTHER, 1, requests), group(SESSION, driver.next, requests))
    assert foreign.replies == [DROPPED] * 3 + [None, b"b"]
    assert own.replies == [LONG, LONG, DROPPED, b"b", b"b"]
    assert driver.machine.stored_replies(OTHER, 1, 5) == [FORGOTTEN] * 3 + [None, b"b"]


@pytest.mark.parametrize("key", ["long", "medium"])
@pytest.mark.parametrize("restarts", [False, True])
def test_commands_are_deferred_until_their_node_has_acknowledged_its_replies(key, restarts):
    """In entries of their own, whether or not their replies are stored."""
    driver, replies = filled(10), []
    while DEFERRED not in replies:
        assert data_bytes(replies) < LIMITS.unacknowledged_bytes + len(LONG)
        driver = Driver(driver.store) if restarts else driver
        replies += driver.groups(group(OTHER, len(replies) + 1, [f"GETEX {key}"]))[0].replies
    assert data_bytes(replies) >= LIMITS.unacknowledged_bytes - len(LONG)
    assert driver.write("INCR n") == [1]
    [again] = driver.groups(group(OTHER, len(replies) + 1, [f"GETEX {key}"], floor=len(replies)))
    assert again.replies == replies[:1]


def test_a_session_batch_ends_at_the_limit_but_not_before_an_unconditional_write():
    fitting = LIMITS.unacknowledged_bytes // len(LONG)
    replies = filled(10).write(*["GETEX long"] * fitting, "SET a b", "INCR n", "SET a c")
    assert replies == [LONG] * fitting + [OK, DEFERRED, DEFERRED]


@pytest.mark.parametrize(("version", "applied"), [(9, 6), (10, 2)])
@pytest.mark.parametrize("key", ["long", "list"])
def test_an_entry_that_has_handled_much_data_takes_no_further_command(monkeypatch, key, version, applied):
    driver = filled(version)
    driver.write([b"RPUSH", b"list", LONG])
    monkeypatch.setattr(deferral, "ENTRY_BYTES", 3 * MIB)
    results = driver.groups(*[group(bytes([number]) * 16, 1, [f"COPY {key} {number}"]) for number in range(6)])
    assert [each.replies for each in results] == [[1]] * applied + [[DEFERRED]] * (6 - applied)


def test_a_plain_set_lets_no_other_command_into_an_entry_that_has_ended(monkeypatch):
    driver = filled(10)
    monkeypatch.setattr(deferral, "ENTRY_BYTES", MIB)
    assert driver.write("COPY long copy", "SET a b", "INCR n") == [1, OK, DEFERRED]


_FLAT = (
    st.none() | st.integers(-9, 9) | st.binary() | st.sampled_from([OK, Simple("x" * 2000), Failure("E", "y" * 2000)])
)


def _nested(inner):
    pairs = st.lists(st.tuples(inner, inner))
    return st.one_of(
        st.lists(inner),
        st.dictionaries(st.binary(), inner),
        st.lists(inner).map(SetReply),
        pairs.map(Pairs),
        pairs.map(Named),
    )


@settings(max_examples=scaled(200))
@given(st.recursive(_FLAT, _nested, max_leaves=10))
def test_no_reply_is_encoded_in_less_than_its_data(reply):
    assert data_bytes(reply) <= len(encode_replies([reply]))


@pytest.fixture(scope="module")
def collections():
    """Each has 3,000 elements and 600 KB, and one read may hold 300 KB."""
    driver = Driver()
    parts = [b"%0200d" % number for number in range(3000)]
    driver.write([b"RPUSH", b"list", *parts], [b"SADD", b"set", *parts], [b"SADD", b"one", parts[0]])
    driver.write([b"HSET", b"hash", *(each for part in parts for each in (part, part))])
    driver.write([b"ZADD", b"zset", *(each for part in parts for each in (b"1", part))])
    driver.write(*([b"XADD", b"stream", b"*", b"f", part] for part in parts))
    driver.write([b"SET", b"weight1", bytes(200_000)], "RPUSH twice 1 1")
    driver.machine.local.max_read_bytes = 300_000
    return driver.machine


@pytest.mark.parametrize(
    "text",
    [
        *("LRANGE list 0 -1", "SMEMBERS set", "SUNION set one", "HGETALL hash", "HKEYS hash", "HVALS hash"),
        *("ZRANGE zset 0 -1", "ZUNION 1 zset", "XRANGE stream - +", "XREAD STREAMS stream 0", "SORT_RO list ALPHA"),
        *("SORT_RO twice BY weight* ALPHA", "MGET weight1 weight1"),
    ],
)
def test_a_read_that_collects_too_much_is_refused(collections, text):
    reply = collections.view().read(parse_request(arguments(text)))
    assert isinstance(reply, Failure)
    assert "300000 bytes" in reply.message


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("LPOS list missing", None),
        ("SINTERCARD 2 set set", 3000),
        ("ZINTERCARD 2 zset zset", 3000),
        ("ZLEXCOUNT zset - +", 3000),
        ("LPOS list missing COUNT 0", []),
        ("SDIFF set set", SetReply([])),
    ],
)
def test_a_read_may_visit_more_than_it_may_collect(collections, text, expected):
    assert collections.view().read(parse_request(arguments(text))) == expected


@pytest.mark.parametrize("text", ["MEMORY USAGE hash SAMPLES 0", "HRANDFIELD hash 500", "SRANDMEMBER set 1000"])
def test_a_summary_or_sample_of_a_large_collection_is_not_refused(collections, text):
    assert isinstance(collections.view().read(parse_request(arguments(text))), int | list | SetReply)
