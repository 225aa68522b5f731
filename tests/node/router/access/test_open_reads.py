"""A read that was dispatched before its node learned of a revocation does not return what was written afterwards."""

import pytest

from raftkv.kv.replies import OK, Failure
from raftkv.node.router.frontend.transactions import QUEUED
from raftkv.node.router.users import control
from tests.node.router.access.users import Users

REVOKE = "ACL SETUSER app resetkeys ~calls"
NEW = [b"new"]


def shown(reply):
    if isinstance(reply, list):
        return [shown(each) for each in reply]
    return reply.code if isinstance(reply, Failure) else reply


def replies_after(change, pipeline, user="app", **settings):
    """Dispatch `pipeline` while `change` and a new value are in the log, but not applied. Return its replies."""
    harness = Users(**settings)
    writer, reader = harness.user("writer", "+@all ~*"), harness.user(user, "+@all ~* &*")
    harness.replies.clear()
    harness.do(change)
    harness.do("HSET config token new", "XADD events 1-1 token new", connection=writer)
    harness.do(*pipeline.split(", "), connection=reader)
    for _ in range(4):
        harness.commit()
        harness.confirm()
        while harness.replica.slow:
            command, done = harness.replica.slow.pop()
            done(harness.replica.machine.read(command))
    assert harness.router.idle
    assert not harness.router.front_end.connections.by_id[reader].open_reads
    return shown(harness.answers(reader))


@pytest.mark.parametrize("user", ["app", "default"])
@pytest.mark.parametrize(
    ("pipeline", "expected"),
    [
        ("HVALS config", ["NOPERM"]),
        ("GET calls, HVALS config, GET calls", [None, "NOPERM", None]),
        ("INCR calls, HVALS config", [1, "NOPERM"]),
        ("INCR calls, HVALS config, INCR calls", [1, "NOPERM", 2]),
        ("INCR calls, HGET config token, GET calls, INCR calls", [1, "NOPERM", b"1", 2]),
        ("HSET config a b, HVALS config, INCR calls", [1, "NOPERM", 1]),
        ("INCR calls, EXISTS config other, INCR calls", [1, "NOPERM", 2]),
        ("MULTI, INCR calls, EXEC, HVALS config", [OK, QUEUED, [1], "NOPERM"]),
        ("HVALS config, DEL config", ["NOPERM", "NOPERM"]),
        ("HVALS config, AUTH writer pw, HVALS config", ["NOPERM", OK, NEW]),
        ("XREAD STREAMS events 0", ["NOPERM"]),
        ("XREAD BLOCK 0 STREAMS events 0", ["NOPERM"]),
    ],
)
def test_no_route_returns_the_later_value(pipeline, expected, user):
    assert replies_after(REVOKE.replace("app", user), pipeline, user) == expected


def test_a_withdrawn_read_is_checked_too():
    assert replies_after(REVOKE, "INCR calls, HGETALL config, INCR calls", short_read_bytes=16) == [1, "NOPERM", 2]


@pytest.mark.parametrize("change", [REVOKE, "ACL DELUSER app"])
def test_applied_writes_keep_their_replies(change):
    assert replies_after(change, "INCR other, HVALS config, INCR other") == [1, "NOPERM", 2]
    assert replies_after(change, "MULTI, ECHO x, HVALS config, DEL config, EXEC")[-1] == [b"x", NEW, 1]


@pytest.mark.parametrize("change", [REVOKE, "ACL DELUSER app"])
def test_a_read_keeps_its_reply_if_its_pipeline_has_deleted_the_data(change):
    assert replies_after(change, "INCR calls, HVALS config, DEL config") == [1, NEW, 1]
    assert replies_after(change, "INCR calls, HGET config token, HDEL config token") == [1, b"new", 1]


@pytest.mark.parametrize(
    ("pipeline", "expected"),
    [
        ("SET job work, MGET job other, DEL job", [OK, [b"work", None], 1]),
        ("INCR calls, HVALS config, FLUSHDB", [1, NEW, OK]),
        ("INCR calls, HVALS config, MULTI, DEL config, EXEC", [1, NEW, OK, QUEUED, [1]]),
        ("MULTI, HVALS config, XLEN events, EXEC, DEL config", [OK, QUEUED, QUEUED, [NEW, "NOPERM"], 1]),
    ],
)
def test_other_ways_to_take_data_lose_nothing(pipeline, expected):
    assert replies_after(REVOKE, pipeline) == expected


@pytest.mark.parametrize(
    ("write", "expected"),
    [("DEL config", NEW), ("RAFTKV.EXEC 0 2 DEL config", NEW), ("INCR calls", "NOPERM"), ("UNKNOWN x", "NOPERM")],
)
def test_a_write_in_a_session_counts_like_any_other(write, expected):
    session = "ab" * 16
    pipeline = f"RAFTKV.SESSION {session}, HVALS config, RAFTKV.ONCE {session} 1 0 {write}"
    assert replies_after(REVOKE, pipeline)[1] == expected


def test_a_transaction_without_writes_is_checked():
    assert replies_after(REVOKE, "MULTI, ECHO x, HVALS config, GET calls, EXEC")[-1] == [b"x", "NOPERM", None]


def test_the_reads_of_a_discarded_transaction_are_forgotten():
    assert replies_after(REVOKE, "MULTI, HVALS config, DISCARD, MULTI, INCR calls, EXEC")[-1] == [1]


def test_a_change_that_still_allows_the_read_goes_unnoticed():
    assert replies_after("ACL SETUSER app -flushall", "INCR calls, HVALS config, INCR calls") == [1, NEW, 2]


def test_long_checks_run_in_the_background(monkeypatch):
    monkeypatch.setattr(control, "MAX_INLINE_STEPS", 0)
    monkeypatch.delattr(control, "denial")
    assert replies_after(REVOKE, "GET calls, HVALS config") == [None, "NOPERM"]
    assert replies_after(REVOKE, "MULTI, ECHO x, HVALS config, GET calls, EXEC")[-1] == [b"x", "NOPERM", None]
