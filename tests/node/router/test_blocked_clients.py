"""Blocking pops, in virtual time: parking, wake-ups, and how a wait ends."""

import msgspec
import pytest

from raftkv.codec.peer_messages import ForwardWrites
from raftkv.kv.batch import FORMAT_VERSION, Batch, SessionBatch, encode_batch
from raftkv.kv.commands.sessions import GAP, NO_SESSION
from raftkv.kv.commands.table import encode_commands, parse_request
from raftkv.kv.replies import NO_ARRAY, OK, Failure, Pushes, Reply, Simple
from raftkv.node.router.frontend.blocked_clients import UNBLOCKED
from raftkv.node.router.frontend.stopping import STOPPING
from raftkv.node.router.overload.control import OVERLOADED
from raftkv.node.router.replicated.requests import REBUILDING
from tests.node.router.blocking_node import OTHER_SESSION, Node, added, in_session, numbered

WRONG_TYPE = Failure("WRONGTYPE", "Operation against a key holding the wrong kind of value")


@pytest.fixture
def node() -> Node:
    """One."""
    return Node()


def test_a_pop_that_finds_an_element_does_not_wait(node: Node) -> None:
    """It is answered by its first attempt, from the first of its keys that has an element."""
    node.run("RPUSH b 1 2 3 4")
    assert node.run("BLPOP a b 0", "BRPOP b a 0") == [[b"b", b"1"], [b"b", b"4"]]
    assert node.run("BLMOVE b a LEFT RIGHT 0", "BRPOPLPUSH b a 0") == [b"2", b"3"]
    assert node.run("BLMPOP 0 2 b a LEFT COUNT 5") == [[b"a", [b"3", b"2"]]]


@pytest.mark.parametrize(
    ("wait", "push", "answer"),
    [
        ("BLPOP a b 0", "RPUSH b x y", [b"b", b"x"]),
        ("BRPOP a b 0", "LPUSH a x y", [b"a", b"x"]),
        ("BLMOVE a b LEFT LEFT 0", "RPUSH a x", b"x"),
        ("BRPOPLPUSH a b 0", "RPUSH a x", b"x"),
        ("BLMPOP 0 2 a b RIGHT COUNT 2", "RPUSH b x y z", [b"b", [b"z", b"y"]]),
    ],
)
def test_a_waiter_gets_what_is_pushed(node: Node, wait: str, push: str, answer: Reply) -> None:
    """A client that waits for a key is answered when somebody pushes there, here or at another node."""
    assert node.run(wait) == []
    assert node.run(push, connection=2)
    assert node.answers() == [answer]
    node.run("DEL a b")
    node.replies.clear()
    node.run(wait)
    node.other(push)
    node.settle()
    assert node.answers() == [answer]
    assert node.router.idle


def test_nothing_is_dispatched_after_a_blocked_command(node: Node) -> None:
    """What the client asks behind it waits with it, and is done when it has been answered, with all its time."""
    node.run("SET a 1", "BLPOP q 0", "INCR a", "GET a", "PING")
    assert node.answers() == [OK]
    node.pass_time(60_000)
    assert node.run("GET a", connection=2) == []
    node.confirm()
    assert node.answers(2) == [b"1"]
    node.run("RPUSH q x", connection=2)
    node.confirm()
    assert node.answers()[1:4] == [[b"q", b"x"], 2, b"2"]


def test_a_waiter_receives_published_messages(node: Node) -> None:
    """In RESP3 a client who waits hears messages meanwhile, and the answer comes in its place."""
    node.run("HELLO 3", "SUBSCRIBE c", "BLPOP q 0")
    node.replies.clear()
    node.run("PUBLISH c hi", connection=2)
    assert node.answers() == [Pushes(((b"message", b"c", b"hi"),))]
    node.run("RPUSH q x", connection=2)
    assert node.answers()[1:] == [[b"q", b"x"]]


def test_waiters_are_served_in_the_order_of_waiting(node: Node) -> None:
    """One element serves the first; three that come together serve the next three, one after the other, and nobody else tries."""
    for connection in (3, 1, 4, 2):
        node.run("BLPOP q 0", connection=connection)
    node.other("RPUSH q a")
    assert node.attempts() == 1
    node.settle()
    assert [node.answers(number) for number in (3, 1, 4, 2)] == [[[b"q", b"a"]], [], [], []]
    node.other("RPUSH q b c d e")
    node.settle()
    assert [node.answers(number)[-1:] for number in (1, 4, 2)] == [[[b"q", b"b"]], [[b"q", b"c"]], [[b"q", b"d"]]]
    assert node.router.counts().blocked == 0


def test_a_waiter_whose_element_is_taken_by_another_goes_on_in_its_place(node: Node) -> None:
    """Its attempt finds nothing, it is told nothing, and the next element is its own, before those who came later."""
    node.run("BLPOP q 0")
    node.run("BLPOP q 0", connection=2)
    for _ in range(5):
        node.other("RPUSH q x", "LPOP q")
        node.settle()
        assert node.answers() == node.answers(2) == []
    node.other("RPUSH q y")
    node.settle()
    assert (node.answers(), node.answers(2)) == ([[b"q", b"y"]], [])


def test_a_push_between_the_attempt_and_its_answer_is_not_lost(node: Node) -> None:
    """An attempt that finds nothing, and a push in the very next entry, are applied in one turn: the waiter tries again."""
    node.ask("BLPOP q 0")
    node.flush()
    [attempt] = node.replica.log
    node.apply(attempt)
    node.other("RPUSH q x")
    node.settle()
    assert node.answers() == [[b"q", b"x"]]


def test_a_push_in_the_entry_of_the_attempt_is_not_lost(node: Node) -> None:
    """Also when the push comes behind the attempt in the same entry."""
    node.ask("BLPOP q 0")
    node.ask("RPUSH q x", connection=2)
    node.settle()
    assert (node.answers(), node.answers(2)) == ([[b"q", b"x"]], [1])


def test_entries_that_were_skipped_may_have_pushed(node: Node) -> None:
    """When the state jumps ahead, waiters try again, though nobody said that their key has gained anything."""
    node.run("BLPOP q 0")
    node.run("BLPOP q 0", connection=2)
    group = SessionBatch(0, OTHER_SESSION, 1, 0, 1, encode_commands([parse_request([b"RPUSH", b"q", b"x", b"y"])]))
    node.replica.log.append(encode_batch(Batch(FORMAT_VERSION, 1, 1, [group])))
    node.replica.machine.apply(node.replica.applied_index + 1, 1, node.replica.log[-1])
    node.router.snapshot_installed(node.now_ms)
    node.settle()
    assert (node.answers(), node.answers(2)) == ([[b"q", b"x"]], [[b"q", b"y"]])


def test_time_ends_waiting(node: Node) -> None:
    """The timeout counts from the turn of the command, in milliseconds rounded up; the answer is the nil of an array, also of BLMOVE."""
    node.run("BLPOP q 0.2")
    node.run("BLMOVE q r LEFT LEFT 1", connection=2)
    node.run("BLPOP q 0", connection=3)
    node.pass_time(199)
    assert node.answers() == []
    node.pass_time(1)
    assert node.answers() == [NO_ARRAY]
    node.pass_time(1000)
    assert node.answers(2) == [NO_ARRAY]
    node.pass_time(10**9)
    assert node.answers(3) == []
    assert node.router.counts().blocked == 1


def test_an_attempt_under_way_outlives_the_timeout(node: Node) -> None:
    """When the time ends while an attempt is under way, its outcome decides: an element is given, nothing is nil, and only once."""
    for lines, answer in ((["RPUSH q x"], [b"q", b"x"]), (["RPUSH q x", "LPOP q"], NO_ARRAY)):
        node.replies.clear()
        node.run("BLPOP q 1")
        node.other(*lines)
        node.pass_time(2000)
        assert node.answers() == []
        node.settle()
        assert node.answers() == [answer]
        node.pass_time(2000)
        node.other("RPUSH q y")
        node.settle()
        assert node.answers() == [answer]
        node.run("DEL q", connection=2)


def test_a_client_can_be_unblocked(node: Node) -> None:
    """CLIENT UNBLOCK ends the waiting of a connection as a timeout does, or with an error, and says whether it was waiting."""
    node.run("BLPOP q 0")
    assert node.run("CLIENT UNBLOCK 1", "CLIENT UNBLOCK 1", "CLIENT UNBLOCK 99", connection=2) == [1, 0, 0]
    assert node.answers() == [NO_ARRAY]
    node.run("BLPOP q 0")
    assert node.run("CLIENT UNBLOCK 1 ERROR", connection=2) == [1]
    assert node.answers()[1:] == [UNBLOCKED]
    node.run("BLPOP q 0")
    node.other("RPUSH q x")
    assert node.do("CLIENT UNBLOCK 1 timeout", connection=2) == [1]
    node.settle()
    assert node.answers()[2:] == [[b"q", b"x"]]


@pytest.mark.parametrize(("wait", "answer"), [("BLPOP q 0", NO_ARRAY), ("WAIT 9 0", 1)])
def test_a_client_unblocked_by_a_transaction_continues(node: Node, wait: str, answer: Reply) -> None:
    """What it asked behind is dispatched at once, also when the transaction's reply is made only as it leaves."""
    node.run("SET k x")
    node.run(wait, "PING")
    node.run("MULTI", "GET k", "CLIENT UNBLOCK 1", "EXEC", connection=2)
    assert node.answers(2)[-1] == [b"x", 1]
    assert node.answers()[1:] == [answer, Simple("PONG")]


def test_queue_entries_are_bounded() -> None:
    """A place takes far more than the name of its key, and counts among what the node holds until the client is answered or gone."""
    node = Node(max_bytes=30_000)
    many = " ".join(f"k{number}" for number in range(15))
    assert node.run(f"BLPOP {many} 0") == []
    [refused, pong] = node.run(f"BLPOP {many} 0", "PING", connection=2)
    assert isinstance(refused, Failure)
    assert (refused.code, pong) == ("OVERLOADED", Simple("PONG"))
    node.run("RPUSH k3 x", connection=3)
    assert node.answers() == [[b"k3", b"x"]]
    assert node.run(f"BLPOP {many} 0", connection=2) == []
    node.router.closed(2)
    assert node.run(f"BLPOP {many} 0", connection=3) == []


def test_another_type_wakes_nobody(node: Node) -> None:
    """A key of another type is an error at first, and not there for who waits already, also beside a key that has an element."""
    node.run("SET s x")
    assert node.run("BLPOP s q 0") == [WRONG_TYPE]
    node.run("BLPOP k q 0", connection=2)
    node.run("SET k x")
    node.run("RPUSH q y")
    assert node.answers(2) == [[b"q", b"y"]]
    node.run("BLMOVE q s LEFT LEFT 0", connection=3)
    node.run("RPUSH q z")
    assert node.answers(3) == [WRONG_TYPE]
    assert node.run("LLEN q") == []
    node.confirm()
    assert node.answers()[-1] == 1


def test_an_element_that_one_cannot_take_is_for_the_next(node: Node) -> None:
    """When an attempt ends in an error, a client that waits behind it is served."""
    node.run("SET s x")
    node.run("BLMOVE q s LEFT LEFT 0")
    node.run("BLPOP q 0", connection=2)
    node.other("RPUSH q x")
    node.settle()
    assert (node.answers()[1:], node.answers(2)) == ([WRONG_TYPE], [[b"q", b"x"]])


def test_a_client_that_leaves_makes_room_for_the_next(node: Node) -> None:
    """Parked or trying: the next in line gets the element, unless the attempt had left and takes it with it."""
    for number in (1, 2, 3):
        node.run("BLPOP q 0", connection=number)
    node.router.closed(1)
    node.router.received(
        "n2",
        ForwardWrites(
            SessionBatch(0, OTHER_SESSION, 1, 0, 1, encode_commands([parse_request([b"RPUSH", b"q", b"x"])]))
        ),
        0,
    )
    node.flush()
    payload = node.replica.log[-1]
    node.apply(payload)
    node.router.closed(2)
    node.settle()
    assert (node.answers(2), node.answers(3)) == ([], [[b"q", b"x"]])
    assert node.router.idle
    assert node.router.counts().clients == 3


def test_an_attempt_that_has_left_is_what_it_is(node: Node) -> None:
    """The element that it takes for a client who is gone goes to nobody, as in Redis when a reply cannot be written."""
    node.run("BLPOP q 0")
    node.other("RPUSH q x y")
    assert node.attempts() == 1
    node.router.closed(1)
    node.run("BLPOP q 0", connection=2)
    assert node.answers(2) == [[b"q", b"y"]]


def test_workers_that_disconnect_during_a_stall_lose_only_one_job(node: Node) -> None:
    for number in (1, 2, 3):
        node.run("BLPOP q 0", connection=number)
    node.other("RPUSH q a b c")
    for number in (1, 2, 3):
        node.router.closed(number)
    node.settle()
    assert node.run("LPOP q 3", connection=4) == [[b"b", b"c"]]


def test_a_client_that_sends_nothing_more_does_not_wait(node: Node) -> None:
    """It is disconnected when it would wait, now or later; who gets an element at once is answered."""
    node.run("BLPOP q 0")
    node.router.ended(1)
    node.flush()
    assert node.deliveries[-1] == (1, [], 2, True)
    node.ask("BLPOP q 0", connection=2)
    node.router.ended(2)
    node.settle()
    assert node.deliveries[-1] == (2, [], 2, True)
    node.run("RPUSH q x", connection=3)
    node.ask("BLPOP q 0", connection=3)
    node.router.ended(3)
    node.settle()
    assert node.answers(3) == [1, [b"q", b"x"]]
    assert node.router.counts().blocked == 0


def test_an_element_is_not_taken_for_a_client_who_has_ended(node: Node) -> None:
    """What comes in the turn in which it is disconnected is for the next in line."""
    for number in (1, 2):
        node.run("BLPOP q 0", connection=number)
    node.router.ended(1)
    node.other("RPUSH q x")
    node.settle()
    assert (node.answers(), node.answers(2)) == ([], [[b"q", b"x"]])


def test_a_node_that_stops_lets_nobody_wait(node: Node) -> None:
    """raftkv's clients, which send RAFTKV.SHARDS, are sent to another node. An attempt in flight is answered first."""
    for connection in (1, 2, 3):
        node.run("RAFTKV.SHARDS", connection=connection)
    node.replies.clear()
    node.run("BLPOP q 0")
    node.run("BLPOP r 0", connection=2)
    node.ask("BLPOP p 0", connection=3)
    node.flush()
    assert not node.router.drain()
    node.settle()
    assert (node.answers(), node.answers(2), node.answers(3)) == ([STOPPING], [STOPPING], [STOPPING])
    assert node.run("BLPOP q 0") == [STOPPING]
    assert node.router.drain()


def test_a_node_that_cannot_serve_lets_nobody_wait(node: Node) -> None:
    """Without a state, and without a leader for as long as a request may take, a client that waits is told so; a shorter time it does not
    notice."""
    node.run("BLPOP q 0")
    node.replica.ready_to_serve = False
    node.pass_time(1)
    assert node.answers() == [REBUILDING]
    node.replica.ready_to_serve = True
    node.run("BLPOP q 0")
    node.follow(None, 2)
    for _ in range(49):
        node.pass_time(100)
    assert len(node.answers()) == 1
    node.follow("n2", 2)
    node.pass_time(100)
    node.follow(None, 3)
    for _ in range(60):
        node.pass_time(100)
    assert node.answers()[1:] == [Failure("CLUSTERDOWN", "there was no leader for 5 s; the request did not happen")]


def test_a_waiter_survives_a_change_of_leader(node: Node) -> None:
    """Parked or trying, it is served under the new leader, once: the attempt is sent again under its number."""
    node.run("BLPOP q 0")
    node.run("BLPOP q 0", connection=2)
    node.other("RPUSH q x y")
    node.follow("n2", 2)
    [group] = node.forwarded()
    node.follow("n3", 3)
    [again] = node.forwarded()
    assert again == group
    node.commit_groups(again)
    node.commit_groups(*node.forwarded(), again)
    assert (node.answers(), node.answers(2)) == ([[b"q", b"x"]], [[b"q", b"y"]])


def test_an_unsent_attempt_has_the_deadline_of_a_request(node: Node) -> None:
    """It gets a definite error."""
    node.follow(None, 2)
    node.ask("BLPOP q 0")
    node.flush()
    node.pass_time(5000)
    assert node.answers() == [Failure("CLUSTERDOWN", "there was no leader for 5 s; the request did not happen")]
    assert node.router.idle


def test_waiters_count_among_what_is_held(node: Node) -> None:
    """A node that holds as many requests as it may refuses another one, waiting or not."""
    small = Node(max_commands=2)
    small.run("BLPOP q 0")
    small.run("BLPOP q 0", connection=2)
    assert small.run("BLPOP q 0", connection=3) == [OVERLOADED]
    small.router.closed(1)
    assert small.run("PING", connection=3)


@pytest.mark.long
def test_the_memory_of_deadlines_is_bounded(node: Node) -> None:
    """Waiters with long timeouts that are served at once leave nothing behind."""
    for _ in range(1000):
        node.run("BLPOP q 3600")
        node.run("RPUSH q x", connection=2)
    assert len(node.router.front_end.blocked._deadlines) < 100
    assert not node.router.front_end.blocked._queues


def test_blocking_command_ends_a_run_of_writes(node: Node) -> None:
    """In one piece with other writes it takes its turn; those behind it come after its answer."""
    node.run("RPUSH q a", "BLPOP q 0", "RPUSH q b", "BLPOP q 0", "BLPOP q 0.5", "RPUSH q c")
    assert node.answers() == [1, [b"q", b"a"], 1, [b"q", b"b"]]
    node.pass_time(500)
    node.settle()
    assert node.answers()[4:] == [NO_ARRAY, 1]


def test_a_pop_that_is_too_large_is_refused() -> None:
    """As any other write, with the limit named."""
    small = Node(max_entry_bytes=100)
    [reply] = small.run("BLPOP " + "k " * 120 + "0")
    assert isinstance(reply, Failure)
    assert "max_entry_bytes is 100" in reply.message


def test_nothing_waits_in_a_transaction(node: Node) -> None:
    """Inside of MULTI a pop that finds nothing answers nil at once, and what is published is delivered when the transaction is done."""
    node.run("SUBSCRIBE c", connection=2)
    node.run("MULTI", "BLPOP q 0", "BLMOVE q r LEFT LEFT 0", "RPUSH q x", "BLPOP q 0", "PUBLISH c hi", "SUBSCRIBE d")
    assert node.answers()[-1] == Failure("ERR", "Command not allowed inside a transaction")
    node.run("EXEC")
    node.run("MULTI", "BLPOP q 0", "BLMOVE q r LEFT LEFT 0", "RPUSH q x", "BLPOP q 0", "PUBLISH c hi", "EXEC")
    assert node.answers()[-1] == [NO_ARRAY, None, 1, [b"q", b"x"], 1]
    assert node.answers(2)[-1] == Pushes(((b"message", b"c", b"hi"),))


def test_a_transaction_that_pushes_wakes_who_waits(node: Node) -> None:
    """As any push does; what the transaction has taken away again is not there for it."""
    node.run("BLPOP q 0")
    node.run("MULTI", "RPUSH q x", "LPOP q", "EXEC", connection=2)
    assert node.answers() == []
    node.run("MULTI", "RPUSH q y", "EXEC", connection=2)
    assert node.answers() == [[b"q", b"y"]]


# Pops that are numbered in a session of their client.


def test_a_numbered_pop_waits_like_any() -> None:
    """It stands in line, is woken, and what it is given is kept under its number: another node, or this one, is told the same."""
    node = in_session()
    assert node.run(numbered(1, "BLPOP q r 0"), "PING") == []
    assert node.router.counts().blocked == 1
    node.other("RPUSH r x y")
    node.settle()
    assert node.answers() == [[b"r", b"x"], Simple("PONG")]
    assert node.run(numbered(1, "BLPOP q r 0"), numbered(2, "BRPOP r 0"), connection=2) == [[b"r", b"x"], [b"r", b"y"]]
    assert node.router.idle


def test_a_numbered_pop_waits_behind_writes_of_its_pipeline() -> None:
    """It is not dispatched with them, as if there were no time to wait, and what is behind it comes after it."""
    node = in_session()
    assert node.run(numbered(1, "SET a b"), numbered(2, "BLPOP q 2"), numbered(3, "SET a c")) == [OK]
    assert node.router.counts().blocked == 1
    node.other("RPUSH q x")
    node.settle()
    assert node.answers() == [OK, [b"q", b"x"], OK]


@pytest.mark.parametrize(
    ("ending", "answer"), [("time", NO_ARRAY), ("CLIENT UNBLOCK 1", NO_ARRAY), ("CLIENT UNBLOCK 1 ERROR", UNBLOCKED)]
)
def test_the_end_of_a_numbered_pop_uses_its_number_up(ending: str, answer: Reply) -> None:
    """Who is told of no element gets none later: an attempt that another node has under way finds the number used."""
    node = in_session()
    node.run(numbered(1, "BLPOP q 1"))
    if ending == "time":
        node.pass_time(1000)
    else:
        node.do(ending, connection=2)
    assert node.answers() == []
    node.settle()
    assert node.answers() == [answer]
    node.other("RPUSH q x", numbered(1, "BLPOP q 1"))
    assert node.run(numbered(2, "LPOP q"), connection=3) == [b"x"]


def test_an_element_goes_before_the_end_of_a_numbered_pop() -> None:
    """When the time ends while an attempt is under way that finds nothing, there is one more, and what it finds is given."""
    node = in_session()
    node.run(numbered(1, "BLPOP q 1"))
    node.other("RPUSH q x", "LPOP q")
    node.pass_time(1000)
    node.apply(node.replica.log[-1])
    node.ask("RPUSH q y", connection=2)
    node.settle()
    assert node.answers() == [[b"q", b"y"]]


def test_a_refusal_leaves_the_number_of_a_pop_free() -> None:
    """A node that stops sends its waiters to others, where they go on with the same number."""
    node = in_session()
    node.run(numbered(1, "BLPOP q 0"))
    node.ask(numbered(1, "BLPOP q 0"), connection=2)
    node.flush()
    node.router.drain()
    node.settle()
    assert (node.answers(), node.answers(2)) == ([STOPPING], [STOPPING])
    node.other("RPUSH q x", numbered(1, "BLPOP q 0"))
    assert node.replica.machine.read(parse_request([b"LLEN", b"q"])) == 0


def test_a_waiter_gets_what_another_node_popped_for_it() -> None:
    """Its old node does not know yet that it has gone, and takes an element in its name. It is told at once at the new one, though another
    client is before it in the line for the key."""
    node = in_session()
    node.run("BLPOP q 0", connection=2)
    node.run(numbered(1, "BLPOP q 0"))
    node.other("RPUSH q x", numbered(1, "BLPOP q 0"))
    node.settle()
    assert (node.answers(), node.answers(2)) == ([[b"q", b"x"]], [])
    node.other("RPUSH q y")
    node.settle()
    assert node.answers(2) == [[b"q", b"y"]]
    assert not node.router.front_end.blocked._queues


def test_whose_waiting_has_ended_elsewhere_keeps_nobody_from_an_element() -> None:
    """It is told of nothing as it was there, and what is pushed is for the next in line."""
    node = in_session()
    node.run(numbered(1, "BLMOVE q r LEFT LEFT 0"))
    node.run("BLPOP q 0", connection=2)
    asked = parse_request(numbered(1, "BLMOVE q r LEFT LEFT 1").encode().split())
    last = encode_commands([msgspec.structs.replace(asked, waits=False)])  # its time is over at another node
    node.commit_groups(SessionBatch(0, OTHER_SESSION, 1, 0, 1, last))
    node.others = 1
    node.other("RPUSH q x")
    node.settle()
    assert (node.answers(), node.answers(2)) == ([None], [[b"q", b"x"]])
    assert node.run(numbered(1, "BLMOVE q r LEFT LEFT 0"), connection=3) == [None]
    assert node.router.idle


def test_a_session_that_is_gone_ends_the_waiting() -> None:
    """The client is told so, and the element is for the next."""
    node = in_session()
    node.run(f"RAFTKV.ONCE {'00' * 16} 1 0 BLPOP q 0", numbered(2, "BLPOP q 0"))
    assert node.answers() == [NO_SESSION, GAP]


# Readers of streams, who take nothing away.


def test_every_reader_of_a_stream_gets_what_is_added(node: Node) -> None:
    """Those who wait for a stream all try at once when something is added, here or at another node, and all are answered."""
    for connection in (1, 2, 3):
        assert node.run("XREAD BLOCK 0 STREAMS r s 0 5", connection=connection) == []
    node.other("XADD s 5-0 f old")
    assert node.attempts() == 3
    node.settle()
    assert node.router.counts().blocked == 3
    node.other("XADD s 6-0 f v")
    node.settle()
    assert [node.answers(number) for number in (1, 2, 3)] == [[added(b"s", (b"6-0", [b"f", b"v"]))]] * 3
    assert node.router.idle
    assert not node.router.front_end.blocked._readers


def test_a_reader_of_what_is_new_misses_nothing(node: Node) -> None:
    """A client that waits for what comes behind the last entry gets everything that is added after its first attempt: also what comes between that
    attempt and the next one, and whatever is deleted."""
    node.run("XADD s 5-0 f old")
    node.ask("XREAD BLOCK 0 STREAMS s none $ $")
    node.flush()
    attempt = node.replica.log[-1]
    node.apply(attempt)
    node.other("XADD s 6-0 f v", "XDEL s 5-0", "XADD s 7-0 f w")
    node.settle()
    assert node.answers()[1:] == [added(b"s", (b"6-0", [b"f", b"v"]), (b"7-0", [b"f", b"w"]))]


def test_a_reader_of_what_is_new_is_not_answered_with_what_was_there(node: Node) -> None:
    """Another attempt, after what was added is gone again, looks behind the same entry as the first."""
    node.run("XADD s 5-0 f old")
    node.run("XREAD BLOCK 100 STREAMS s $")
    for _ in range(2):
        node.other("XADD s * f v", "DEL s", "XADD s 1-0 f lower")
        node.settle()
        assert node.answers()[1:] == []
        node.other("DEL s")
        node.settle()
    node.pass_time(100)
    node.settle()
    assert node.answers()[1:] == [NO_ARRAY]


def test_readers_and_those_who_pop_do_not_wait_for_one_another(node: Node) -> None:
    """At one key some wait for a list and some for a stream: an attempt of one kind keeps nobody of the other from trying."""
    node.run("BLPOP k 0")
    node.run("XREAD BLOCK 0 STREAMS k 0", connection=2)
    node.run("BLPOP k 0", connection=3)
    node.other("XADD k 1-0 f v")
    assert node.attempts() == 2
    node.settle()
    assert (node.answers(), node.answers(2), node.answers(3)) == ([], [added(b"k", (b"1-0", [b"f", b"v"]))], [])
    node.other("DEL k", "RPUSH k x")
    node.settle()
    assert (node.answers(), node.answers(3)) == ([[b"k", b"x"]], [])


def test_a_reader_who_goes_away_wakes_nobody(node: Node) -> None:
    """It would have taken nothing away, so there is no more to try for than before."""
    node.run("XREAD BLOCK 0 STREAMS k other 5 0", connection=2)
    node.run("BLPOP k 0", connection=3)
    node.run("XREAD BLOCK 0 STREAMS other 0", connection=4)
    node.other("XADD k 1-0 f v")
    assert node.attempts() == 2
    node.commit()
    before = node.attempts()
    node.other("XADD other 1-0 f v", "DEL other")
    assert node.attempts() == before + 2
    node.router.closed(2)
    node.flush()
    assert node.attempts() == before + 2
    node.settle()
    assert node.router.counts().blocked == 2


def test_readers_try_when_entries_were_skipped(node: Node) -> None:
    """When the state jumps ahead, all of them try, since nobody told them what was added."""
    node.run("XREAD BLOCK 0 STREAMS s $")
    node.run("XREAD BLOCK 0 STREAMS s 0", connection=2)
    group = SessionBatch(0, OTHER_SESSION, 1, 0, 1, encode_commands([parse_request(b"XADD s 1-0 f v".split())]))
    node.replica.log.append(encode_batch(Batch(FORMAT_VERSION, 1, 1, [group])))
    node.replica.machine.apply(node.replica.applied_index + 1, 1, node.replica.log[-1])
    node.router.snapshot_installed(node.now_ms)
    node.settle()
    assert [node.answers(number) for number in (1, 2)] == [[added(b"s", (b"1-0", [b"f", b"v"]))]] * 2


def test_a_reader_in_a_transaction_does_not_wait(node: Node) -> None:
    """There, and behind what is there already, XREAD with BLOCK answers at once; so does one that is refused."""
    node.run("SET text x")
    node.run("MULTI", "XREAD BLOCK 0 STREAMS s $", "XADD s 1-0 f v", "XREAD BLOCK 0 STREAMS s 0", "EXEC")
    assert node.answers()[-1] == [NO_ARRAY, b"1-0", added(b"s", (b"1-0", [b"f", b"v"]))]
    assert node.run("XREAD BLOCK 0 STREAMS s 0") == [added(b"s", (b"1-0", [b"f", b"v"]))]
    assert node.run("XREAD BLOCK 0 STREAMS text 0") == [WRONG_TYPE]
    assert node.run("XREAD BLOCK 0 STREAMS s x") == [
        Failure("ERR", "Invalid stream ID specified as stream command argument")
    ]
    assert node.router.counts().blocked == 0


def test_key_watchers_are_notified_like_waiters(node: Node) -> None:
    """Of elements that came, and whenever it may be that some did."""
    told: list[int] = []
    node.router.watch({b"s": lambda: told.append(node.replica.machine.applied_index)})
    node.run("XADD s 1-0 f v")
    assert told == [node.replica.machine.applied_index], "it can be read"
    node.run("XADD another 1-0 f v")
    assert len(told) == 1
    node.run("FLUSHALL")
    assert len(told) == 2
    node.router.snapshot_installed(node.now_ms)
    assert len(told) == 3
