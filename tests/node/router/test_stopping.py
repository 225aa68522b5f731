"""A stopping node closes the connections of Redis clients between their pipelines, and refuses raftkv's own clients."""

from types import SimpleNamespace

import pytest

from raftkv.kv.replies import OK, Simple
from raftkv.node.router.frontend.stopping import FINISH_MS, STOPPING, WRITE_BUFFER_BYTES
from tests.node.router.access.users import Users
from tests.node.router.harness import RouterHarness


def leader():
    node = RouterHarness()
    node.lead()
    return node


def open_socket(node, **state):
    """Open connection 2 with a socket."""
    idle = {"input_bytes": 0, "burst_bytes": 0, "preceding_bytes": 0, "is_read": True}
    node.router.open(2, "", SimpleNamespace(**idle | state))


def open_after_full_buffer(node):
    open_socket(node, burst_bytes=WRITE_BUFFER_BYTES, preceding_bytes=WRITE_BUFFER_BYTES)


def stop_during_request(node):
    """Leave connection 1 idle, before the next poll would close it."""
    node.do("GET n")
    node.router.drain()
    assert settle(node) == ([None], False)


def settle(node, *requests, connection=1):
    """Return the connection's replies, and whether it has been closed."""
    node.ask(*requests, connection=connection)
    for _ in range(4):
        node.flush()
        node.confirm()
        node.commit()
    return node.replies.pop(connection, []), any(close for one, _, _, close in node.deliveries if one == connection)


@pytest.mark.parametrize("request_", ["BRPOP q 0", "BLMOVE q r LEFT RIGHT 0", "XREAD BLOCK 0 STREAMS s $"])
def test_a_blocked_client_is_disconnected(request_):
    node = leader()
    settle(node, request_)
    node.router.drain()
    assert settle(node) == ([], True)
    assert node.router.drain()


@pytest.mark.parametrize("requests", [["INCR n"], ["GET n"], ["PUBLISH c m", "INCR n"], ["MULTI", "INCR n", "EXEC"]])
def test_a_new_pipeline_closes_its_connection_without_any_effect(requests):
    node = leader()
    node.router.open(2, "")
    settle(node, "SUBSCRIBE c", connection=2)
    stop_during_request(node)
    assert settle(node, *requests) == ([], True)
    assert (node.replica.log, node.answers(2)) == ([], [])


def test_a_connection_with_a_discarded_request_is_closed_when_the_drain_ends():
    node = leader()
    stop_during_request(node)
    node.ask("INCR n")
    assert node.router.drain()
    assert node.deliveries[-1][-1]


def test_local_commands_are_still_answered():
    node = leader()
    stop_during_request(node)
    assert settle(node, "PING", "PUBLISH c m") == ([Simple("PONG"), 0], False)


def test_a_pipeline_in_flight_is_finished():
    node = leader()
    node.do("INCR n", "GET n")
    node.router.drain()
    assert settle(node, "INCR n") == ([1, b"1", 2], False)
    assert settle(node, "INCR n") == ([], True)


def test_a_pipeline_that_takes_too_long_is_refused_and_not_closed():
    node = leader()
    node.do("INCR n")
    node.router.drain(FINISH_MS)
    assert settle(node, "INCR n") == ([1, STOPPING], False)
    assert settle(node, "INCR n") == ([STOPPING], False)


def test_a_wait_at_the_end_of_a_pipeline_gets_the_error():
    node = leader()
    assert settle(node, "INCR n", "BRPOP q 0") == ([1], False)
    node.router.drain()
    assert settle(node) == ([STOPPING], False)


def test_nothing_is_served_after_a_refusal():
    node = leader()
    settle(node, "BRPOP q 0", "INCR n")
    node.router.drain()
    assert settle(node) == ([STOPPING, STOPPING], False)


def test_an_idle_connection_is_closed_while_others_are_still_served():
    node = leader()
    open_socket(node)
    node.do("INCR n")
    assert not node.router.drain()
    assert settle(node, connection=2) == ([], True)
    assert settle(node) == ([1], False)


def test_a_subscriber_stays_connected():
    node = leader()
    settle(node, "SUBSCRIBE +switch-master")
    node.router.drain(FINISH_MS)
    assert settle(node) == ([], False)


@pytest.mark.parametrize("state", [{"input_bytes": 1}, {"is_read": False}])
def test_a_connection_with_waiting_input_is_not_idle(state):
    node = leader()
    open_socket(node, **state)
    node.router.drain(FINISH_MS)
    assert settle(node, connection=2) == ([], False)


def test_a_request_that_is_followed_by_more_input_is_served():
    node = leader()
    open_socket(node, input_bytes=1)
    node.router.drain()
    assert settle(node, "INCR n", connection=2) == ([1], False)


def test_a_pipeline_may_pause_after_a_full_buffer_while_the_node_serves():
    node = leader()
    open_after_full_buffer(node)
    node.router.drain()
    assert settle(node, "INCR n", connection=2) == ([1], False)
    node.router.front_end.stop_serving()
    assert settle(node, connection=2) == ([], True)


def test_a_large_request_after_an_answered_exec_closes_the_connection():
    node = leader()
    open_after_full_buffer(node)
    large = "SET k " + "x" * WRITE_BUFFER_BYTES
    node.do("MULTI", large, "EXEC", connection=2)
    node.router.drain()
    assert settle(node, connection=2) == ([OK, Simple("QUEUED"), [OK]], False)
    assert settle(node, large, connection=2) == ([], True)
    assert len(node.replica.log) == 1


@pytest.mark.parametrize(("rule", "name", "code"), [("-client", "redis-py", "NOPERM"), ("+client", "a\x7f", "ERR")])
def test_a_refused_library_name_still_marks_a_redis_client(rule, name, code):
    node = Users()
    settle(node, f"ACL SETUSER jobs on >secret ~* +@read +@write {rule} +client|info")
    settle(node, "HELLO 3 AUTH jobs secret")
    (refusal, info), _ = settle(node, f"client SetInfo LIB-NAME {name}", "CLIENT INFO")
    assert refusal.code == code
    assert b"lib-name= " in info.text
    assert settle(node, "BRPOP q 0") == ([], False)
    node.router.drain()
    assert settle(node) == ([], True)


def test_a_client_that_sends_hello_and_no_library_name_is_disconnected():
    node = leader()
    settle(node, "HELLO 3", "ROLE")
    node.router.drain()
    assert settle(node) == ([], True)


@pytest.mark.parametrize("greeting", ["RAFTKV.SHARDS", "RAFTKV.READ"])
@pytest.mark.parametrize("request_", ["INCR n", "BRPOP q 0"])
def test_raftkvs_clients_keep_their_definite_error(greeting, request_):
    node = leader()
    settle(node, greeting)
    node.router.drain()
    assert settle(node, request_) == ([STOPPING], False)


def test_ioredis_is_disconnected_after_the_requests_in_flight():
    node = leader()
    settle(node, "HELLO 3", "CLIENT SETINFO LIB-NAME ioredis")
    node.do("INCR n")
    node.router.drain()
    node.do("INCR n")
    assert settle(node, "PING") == ([1], True)
    assert len(node.replica.log) == 1


@pytest.mark.parametrize("is_answered", [False, True])
def test_ioredis_is_refused_while_it_watches(is_answered):
    """It would resend the transaction without its WATCH, and overwrite another client's update."""
    node = leader()
    settle(node, "CLIENT SETINFO LIB-NAME ioredis")
    node.do("WATCH n")
    if is_answered:
        node.confirm()
    node.router.drain()
    assert settle(node, "GET n") == ([OK, STOPPING], False)


def test_ioredis_is_refused_after_multi():
    """It would resend the command outside the transaction."""
    node = leader()
    settle(node, "CLIENT SETINFO LIB-NAME ioredis", "MULTI")
    node.router.drain()
    assert settle(node, "INCR n") == ([STOPPING], False)


def test_a_worker_that_waits_after_storing_a_large_result_is_disconnected():
    node = leader()
    open_after_full_buffer(node)
    settle(node, "BRPOP q 0", connection=2)
    node.router.drain()
    assert settle(node, connection=2) == ([], True)


def with_popped_job():
    node = leader()
    node.router.open(2, "")
    settle(node, "LPUSH q job", connection=2)
    assert settle(node, "BRPOP q 0") == ([[b"q", b"job"]], False)
    return node


def test_a_worker_can_record_the_job_that_it_has_just_popped():
    node = with_popped_job()
    assert not node.router.drain()
    assert settle(node, "SET unacked job", connection=2) == ([OK], False)
    assert settle(node, "BRPOP q 0") == ([], True)
    assert node.router.drain()
    assert settle(node, connection=2) == ([], True)


def test_a_long_job_does_not_hold_up_the_stop():
    assert with_popped_job().router.drain(FINISH_MS // 2)
