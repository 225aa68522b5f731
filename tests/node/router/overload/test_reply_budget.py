"""Long replies wait while other clients have left theirs unread, and short ones do not."""

import pytest

from raftkv.kv.replies import Named, Pairs, SetReply, Simple, Verbatim, data_bytes
from raftkv.kv.sessions import LIMITS
from raftkv.node.router.frontend.exec_reply import NO_MEMORY
from raftkv.node.router.frontend.stopping import STOPPING
from raftkv.node.router.overload.limits import (
    BACKGROUND_READS,
    READ_BYTES_PER_ITERATION,
    REPLY_PARTS,
    REPLY_RESERVE_FACTOR,
    RESUMED_READS,
)
from raftkv.node.router.overload.reply_budget import ReplyBudget, estimate_bytes, is_longer
from tests.node.router.harness import RouterHarness

BUDGET = 1 << 20
LONG = bytes(BUDGET // REPLY_PARTS + 1)
HUGE = bytes(LIMITS.unacknowledged_bytes)
PAUSED = (101, 102, 103, 104)


@pytest.fixture
def node():
    return leader()


def leader():
    """A leader with a long and a short value, and the connections 1 to 5."""
    node = RouterHarness(reply_budget_bytes=BUDGET)
    node.lead()
    node.ask([b"MSET", b"long", LONG, b"short", b"v"])
    settle(node)
    node.replies.clear()
    for number in range(2, 6):
        node.router.open(number, "127.0.0.1:50002")
    return node


def settle(node):
    for _ in range(8):
        node.flush()
        node.commit()
        if node.router.requests.reads.indexes.is_asking:
            node.confirm()


def hold(node, clients):
    for number in PAUSED[:clients]:
        node.router.reply_budget.hold(number, BUDGET)


def release(node):
    for number in PAUSED:
        node.router.reply_budget.release(number)
    settle(node)


def test_one_client_cannot_use_up_the_budget(node):
    hold(node, 1)
    node.ask("GET long")
    settle(node)
    assert node.answers() == [LONG]


def test_a_long_read_waits_in_its_pipeline_while_short_requests_are_served(node):
    hold(node, 2)
    node.ask("GET short", "GET long", "GET short")
    node.ask("STRLEN long", "GETDEL short", connection=2)
    settle(node)
    assert (node.answers(), node.answers(2)) == ([b"v"], [len(LONG), b"v"])
    release(node)
    assert node.answers() == [b"v", LONG, None]


def test_a_single_request_waits_too_and_does_not_time_out(node):
    hold(node, 2)
    node.router.submit_each([(1, [b"GET", b"long"])], node.now_ms)
    settle(node)
    node.pass_time(10 * node.settings.timeout_ms)
    assert not node.answers()
    release(node)
    assert node.answers() == [LONG]


def test_slow_reads_wait_and_resume_a_few_at_a_time_in_order(node):
    hold(node, 2)
    for number in range(1, 6):
        node.ask("KEYS *", connection=number)
    settle(node)
    while node.replica.slow:
        assert len(node.replica.slow) <= BACKGROUND_READS
        node.replica.slow.pop(0)[1]([LONG])
        node.flush()
    node.router.closed(1)
    settle(node)
    assert (node.replies, node.replica.slow) == ({}, [])
    release(node)
    while node.replica.slow:
        assert len(node.replica.slow) <= RESUMED_READS
        node.replica.slow.pop(0)[1]([LONG])
        settle(node)
    assert list(node.replies.items()) == [(number, [[LONG]]) for number in range(2, 6)]
    assert not node.router.reply_budget.has_readers


def test_writes_that_return_values_wait_once_the_budget_is_exhausted(node):
    hold(node, 4)
    node.router.submit_each([(number, [b"GETEX", b"long"]) for number in (1, 2)], node.now_ms)
    node.ask("INCR count", "GET short", connection=3)
    settle(node)
    assert node.replies == {3: [1, b"v"]}
    release(node)
    assert (node.answers(1), node.answers(2)) == ([LONG], [LONG])


def test_a_reply_does_not_queue_behind_much_longer_ones(node):
    node.ask([b"SET", b"medium", LONG[1:]])
    hold(node, 2)
    node.ask("GET long", connection=2)
    settle(node)
    node.ask("GET medium", connection=3)
    settle(node)
    assert (node.answers(2), node.answers(3)) == ([], [LONG[1:]])


@pytest.mark.parametrize("hangs_up_first", [False, True])
def test_a_waiting_write_does_not_happen_once_its_client_has_hung_up(node, hangs_up_first):
    hold(node, 4)
    node.ask("INCR count", "GETDEL short", "INCR count", connection=2)
    if not hangs_up_first:
        settle(node)
    node.router.ended(2)
    settle(node)
    release(node)
    node.ask("MGET count short")
    settle(node)
    assert (node.answers(2), node.answers(1)) == ([1], [[b"1", b"v"]])


def test_clients_that_hang_keep_nobody_waiting_while_the_reserve_has_room():
    budget, fitting = ReplyBudget(100), 2 * REPLY_RESERVE_FACTOR
    for client in range(fitting + 2):
        assert not budget.is_tight
        budget.hold(client, 50)
        budget.set_aside(client, 50)
        budget.hold(client, 50)
    assert budget.is_tight
    budget.release(0)
    budget.set_aside(fitting, 50)
    assert not budget.is_tight


def test_waiting_requests_do_not_delay_a_shutdown(node):
    hold(node, 4)
    node.ask("GET long")
    node.ask("GETEX long", connection=2)
    settle(node)
    for elapsed_ms in (0, 60_000):
        node.router.drain(elapsed_ms)
        node.flush()
    assert (node.answers(1), node.answers(2)) == ([STOPPING], [STOPPING])


def test_a_charge_lasts_until_the_whole_reply_is_read():
    budget = ReplyBudget(100)
    for client, size in ((1, 50), (2, 50), (1, 1)):
        budget.hold(client, size)
    assert budget.is_tight
    budget.release(1)
    assert not budget.is_tight


@pytest.mark.parametrize(
    "wrap",
    [
        lambda value: value,
        lambda value: [1, [value]],
        lambda value: {b"field": value},
        lambda value: SetReply([value]),
        lambda value: Pairs([(b"field", value)]),
        lambda value: Named([(b"field", [value])]),
    ],
)
def test_nested_replies_are_measured(wrap):
    assert (is_longer(wrap(b"v"), 1000), is_longer(wrap(bytes(1001)), 1000)) == (False, True)
    assert 1001 <= estimate_bytes(wrap(bytes(1001))) < 1300


@pytest.mark.parametrize("reply", [[7, [[b"key", LONG, 1, 1, 1, 0]] * 20], [b"field", LONG] * 20])
def test_an_estimate_does_not_skip_the_values(reply):
    assert estimate_bytes(reply) > 15 * len(LONG)


def test_text_is_measured():
    assert is_longer(Verbatim(LONG), len(LONG) - 1)


def test_a_local_command_waits_only_if_its_reply_is_long(node):
    hold(node, 4)
    node.ask("ECHO short", [b"ECHO", LONG], "ECHO later")
    node.ask("PING", connection=2)
    settle(node)
    assert (node.answers(), node.answers(2)) == ([b"short"], [Simple("PONG")])
    release(node)
    assert node.answers() == [b"short", LONG, b"later"]


@pytest.mark.parametrize("write", ["RAFTKV.TASK.CLAIM 1 1 1 queue name", "RAFTKV.TASK.TAKE 1 p 1"])
def test_claims_of_tasks_wait_for_the_budget(node, write):
    hold(node, 4)
    node.ask(write)
    settle(node)
    assert not node.answers()
    release(node)
    assert node.answers()


@pytest.mark.parametrize(
    "read",
    [
        "RAFTKV.REGISTRY.WATCH 1 0 key",
        "RAFTKV.REGISTRY.STREAM 1 0 key",
        "RAFTKV.REGISTRY.HISTORY 1 key",
        "RAFTKV.REGISTRY.RANGE key",
        "RAFTKV.HWATCH hash {cursor} 0",
        "RAFTKV.TASK.SHOW task",
    ],
)
def test_one_iteration_answers_only_as_many_clients_as_it_may_read_for(node, read):
    value = bytes(READ_BYTES_PER_ITERATION // 4)
    node.ask("RAFTKV.HTRACK hash", [b"HSET", b"hash", b"field", value], [b"RAFTKV.REGISTRY.PUT", b"key", value])
    node.ask([b"RAFTKV.TASK.ENQUEUE", b"task", b"queue", b"name", value])
    settle(node)
    cursor, clients = node.answers()[0], range(10, 18)
    for number in clients:
        node.router.open(number, "127.0.0.1:50002")
        node.ask(read.format(cursor=cursor), connection=number)
    node.flush()
    if node.router.requests.reads.indexes.is_asking:
        node.confirm()
    assert 0 < sum(bool(node.answers(number)) for number in clients) < len(clients)
    settle(node)
    assert all(data_bytes(node.answers(number)) > len(value) for number in clients)


def burst(node, *requests, clients=range(2, 6)):
    """Send `requests` from several clients, whose replies each exceed the limit of the log."""
    node.ask([b"SET", b"huge", HUGE])
    settle(node)
    node.replies.clear()
    for number in clients:
        node.ask(*requests, connection=number)
    node.flush()


@pytest.mark.parametrize("requests", [["GETEX huge"], ["MULTI", "GET huge", "EXEC"], ["INCR n", "GETEX huge"]])
def test_writes_that_were_issued_together_wait_once_their_replies_exhaust_the_budget(node, requests):
    """Other clients' writes pass them, and they do not time out."""
    burst(node, *requests)
    hold(node, 4)
    settle(node)
    node.ask("INCR other", "GET other")
    settle(node)
    node.pass_time(10 * node.settings.timeout_ms)
    settle(node)
    assert node.answers() == [1, b"1"]
    assert [data_bytes(node.answers(number)) > len(HUGE) for number in range(2, 6)] == [True, False, False, False]
    release(node)
    assert all(data_bytes(node.answers(number)) > len(HUGE) for number in range(2, 6))


def test_a_write_does_not_overtake_its_connections_waiting_one(node):
    burst(node, "GETEX huge")
    node.ask("DEL huge", connection=5)
    hold(node, 4)
    settle(node)
    assert not node.answers(5)
    release(node)
    assert node.answers(5) == [HUGE, 1]


def test_readers_that_one_write_wakes_wait_for_the_budget(node):
    for number in range(2, 6):
        node.ask("XREAD BLOCK 0 STREAMS stream 0", connection=number)
    settle(node)
    hold(node, 4)
    node.ask([b"XADD", b"stream", b"1", b"field", HUGE])
    settle(node)
    assert node.replies == {1: [b"1-0"]}
    release(node)
    assert all(data_bytes(node.answers(number)) > len(HUGE) for number in range(2, 6))


def test_a_queued_pop_does_not_happen_once_its_client_has_hung_up(node):
    burst(node, "GETEX huge", clients=[2])
    node.ask("GETDEL short", connection=3)
    hold(node, 4)
    settle(node)
    node.router.ended(3)
    node.pass_time(20)
    release(node)
    node.ask("GET short")
    settle(node)
    assert (node.answers(3), node.answers()) == ([], [b"v"])


@pytest.mark.long
def test_transactions_of_local_commands_share_the_budget(node):
    for number in range(1, 6):
        node.ask("MULTI", *["COMMAND DOCS"] * 25, "PING", "EXEC", connection=number)
    for _ in range(20):
        node.flush()
    executed = [node.answers(number)[-1] for number in range(1, 6)]
    assert any(NO_MEMORY in replies for replies in executed)
    assert all(replies[-1] == Simple("PONG") for replies in executed)
    assert not node.router.reply_budget.is_tight
