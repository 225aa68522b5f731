"""Linearizable reads at the leader and at other nodes, local reads, slow reads."""

import pytest

from raftkv.codec.peer_messages import ReadIndexRequest, ReadIndexResponse, ReadsRefused
from raftkv.errors import Busy
from raftkv.kv.commands.generic import RandomKey
from raftkv.kv.commands.table import parse_request
from raftkv.kv.replies import OK, Failure, Reply
from raftkv.kv.state.keyspace import MAX_INLINE_ELEMENTS
from raftkv.kv.state_machine import KvMachine
from raftkv.node.router.replicated import read_execution
from raftkv.raft.ready import Role
from tests.node.router.harness import WALL_MS, RouterHarness
from tests.node.router.memory_store import MemoryRows


def code(reply: Reply) -> str:
    """The first word of an error."""
    assert isinstance(reply, Failure)
    return reply.code


def with_value(lead: bool = True, **settings: int) -> RouterHarness:
    """A harness whose machine holds a=1."""
    harness = RouterHarness(**settings)
    harness.lead()
    harness.do("SET a 1")
    harness.commit()
    harness.replies.clear()
    if not lead:
        harness.follow("n2", 2)
    return harness


def points(harness: RouterHarness) -> list[tuple[str, int, int]]:
    """The read indexes that other nodes were told since the last call: the node, its question and the index. Nothing else was sent."""
    found = []
    for node, value in harness.take_sent():
        assert isinstance(value, ReadIndexResponse)
        found.append((node, value.id, value.index))
    return found


# At the leader.


def test_all_waiting_reads_share_a_round() -> None:
    """Reads of all clients, and the questions of other nodes, that come in during an iteration need one read index."""
    harness = with_value()
    harness.router.open(2, "")
    harness.ask("GET a")
    harness.ask("GET b", connection=2)
    harness.receive("n2", ReadIndexRequest(7))
    assert len(harness.replica.contexts) == 1
    harness.confirm()
    assert (harness.answers(1), harness.answers(2)) == ([b"1"], [None])
    assert points(harness) == [("n2", 7, 1)]


def test_a_read_is_not_served_before_its_round_is_confirmed() -> None:
    """No read runs without a read index, whatever has been applied (rule read-after-first-commit)."""
    harness = with_value()
    harness.do("GET a")
    harness.do("INCR b", connection=1)
    assert harness.answers() == []
    harness.appended()
    harness.pass_time(20)
    assert harness.answers() == []


def test_a_read_waits_until_its_point_is_applied() -> None:
    """A confirmed read runs only once its read index is applied."""
    harness = with_value()
    harness.router.open(2, "")
    harness.do("INCR a")
    harness.do("GET a", connection=2)
    harness.confirm(index=2)
    assert harness.answers(2) == []
    harness.commit()
    assert harness.answers(2) == [b"2"]


def test_a_number_of_a_round_is_never_used_again() -> None:
    """A late confirmation of a cancelled round is ignored (rule unique-read-id)."""
    harness = with_value()
    harness.do("GET a")
    (old,) = harness.replica.contexts
    harness.change(Role.FOLLOWER, None, 2)
    harness.lead(3)
    assert old not in harness.replica.contexts[1:]
    harness.router.read_index_confirmed(old, 1)
    harness.flush()
    assert harness.answers() == []


def test_reads_of_a_lost_leadership_are_asked_of_the_next_leader() -> None:
    """A deposed leader asks its successor for a read index for its own reads, and refuses the requests of other nodes."""
    harness = with_value()
    harness.ask("GET a")
    harness.receive("n2", ReadIndexRequest(7))
    harness.receive("n3", ReadIndexRequest(8))
    harness.follow("n3", 2)
    *refused, (leader, question) = harness.take_sent()
    assert refused == [
        ("n2", ReadsRefused(7, "not the leader any more")),
        ("n3", ReadsRefused(8, "not the leader any more")),
    ]
    assert leader == "n3"
    assert isinstance(question, ReadIndexRequest)


def test_a_confirmed_read_survives_the_leadership() -> None:
    """A confirmed read index stays valid after the leader steps down."""
    harness = with_value()
    harness.router.open(2, "")
    harness.do("INCR a")
    harness.do("GET a", connection=2)
    harness.confirm(index=2)
    harness.change(Role.FOLLOWER, None, 2)
    assert harness.answers(2) == []
    harness.commit()
    assert harness.answers(2) == [b"2"]


def test_a_node_that_does_not_lead_gives_no_read_index() -> None:
    """What it knows to be committed may be old; the same holds for a leader without a state."""
    harness = with_value(lead=False)
    harness.receive("n3", ReadIndexRequest(7))
    assert harness.take_sent() == [("n3", ReadsRefused(7, "not the leader"))]
    harness.lead(3)
    harness.replica.ready_to_serve = False
    harness.receive("n3", ReadIndexRequest(8))
    assert harness.take_sent() == [("n3", ReadsRefused(8, "not the leader"))]


def test_a_read_index_is_given_when_a_round_is_confirmed() -> None:
    """The leader replies after a round that began after the request, regardless of its own applied index."""
    harness = with_value()
    harness.do("GET a")
    harness.receive("n2", ReadIndexRequest(7))
    assert points(harness) == []
    harness.confirm()
    assert points(harness) == []
    harness.confirm(index=5)
    assert points(harness) == [("n2", 7, 5)]


def test_a_leader_keeps_one_question_of_each_node() -> None:
    """A node's new read index request replaces its previous one, which bounds the leader's memory."""
    harness = with_value()
    harness.do("GET a")
    for number in (1, 2, 3):
        harness.receive("n2", ReadIndexRequest(number))
    harness.confirm()
    harness.confirm()
    assert points(harness) == [("n2", 3, 1)]


def test_a_read_index_covers_expired_keys() -> None:
    """The read index is committed, and includes the deletion of every key that had expired at the time of the request."""
    harness = with_value()
    harness.do("SET b 1 PX 1000")
    harness.commit()
    harness.now_ms += 1001
    harness.receive("n2", ReadIndexRequest(7))
    harness.confirm()
    assert points(harness) == []
    harness.commit()
    assert points(harness) == [("n2", 7, 3)]


def test_time_to_live_counts_from_the_leaders_clock() -> None:
    """TTL moves although nothing is written: the leader counts it from its own stamp."""
    harness = with_value()
    harness.do("SET b 1 PX 10000")
    harness.commit()
    harness.now_ms += 4000
    harness.do("PTTL b")
    harness.confirm()
    assert harness.answers() == [OK, 6000]


# At another node.


def test_reads_of_an_iteration_share_a_question() -> None:
    """A follower requests one read index for all of its clients, and serves them from its own state."""
    harness = with_value(lead=False)
    harness.router.open(2, "")
    harness.ask("GET a", "GET b")
    harness.ask("EXISTS a", connection=2)
    harness.flush()
    (question,) = harness.questions()
    assert harness.answers(1) == harness.answers(2) == []
    harness.tell_point(question)
    assert (harness.answers(1), harness.answers(2)) == ([b"1", None], [1])
    assert harness.take_sent() == []


def test_a_node_reads_when_it_has_applied_the_point() -> None:
    """A follower's read waits until the read index is applied."""
    harness = with_value(lead=False)
    harness.router.open(2, "")
    harness.do("INCR a", connection=2)
    (group,) = harness.forwarded()
    harness.do("GET a")
    harness.tell_point(index=2)
    assert harness.answers() == []
    harness.commit_groups(group)
    assert harness.answers() == [b"2"]


def test_reads_that_come_in_later_need_a_later_question() -> None:
    """A read index covers only the reads that arrived before it was requested. Later ones share the next request."""
    harness = with_value(lead=False)
    harness.router.open(2, "")
    harness.do("GET a")
    (first,) = harness.questions()
    harness.do("GET a", connection=2)
    harness.do("GET b")
    assert harness.questions() == []
    harness.tell_point(first)
    assert (harness.answers(1), harness.answers(2)) == ([b"1"], [])
    (second,) = harness.questions()
    harness.tell_point(first)
    assert (harness.answers(1), harness.answers(2)) == ([b"1"], [])
    harness.tell_point(second)
    assert (harness.answers(1), harness.answers(2)) == ([b"1", None], [b"1"])


def test_time_to_live_counts_from_the_leaders_clock_at_every_node() -> None:
    """The read index reply carries the leader's clock."""
    harness = with_value()
    harness.do("SET b 1 PX 10000")
    harness.commit()
    harness.receive("n2", ReadIndexRequest(7))
    harness.now_ms += 500
    harness.confirm()
    [(_, told)] = harness.take_sent()
    assert told == ReadIndexResponse(7, 2, WALL_MS + 1000)
    harness.follow("n2", 2)
    harness.do("PTTL b")
    harness.tell_point(clock_ms=WALL_MS + 5000)
    assert harness.answers() == [OK, 6000]


def test_a_node_that_is_behind_says_so() -> None:
    """A node that fails to apply a read index in time refuses reads at once until it has caught up."""
    harness = with_value(lead=False, timeout_ms=1000)
    for number in (2, 3):
        harness.router.open(number, "")
    harness.do("GET a")
    harness.tell_point(index=3)
    harness.pass_time(900)
    assert harness.answers() == []
    harness.do("GET a", connection=2)
    harness.tell_point(index=4)
    harness.pass_time(100)
    behind = Failure("CLUSTERDOWN", "this node is behind: it has applied entry 1 and needs 3; ask another node")
    assert harness.answers() == [behind]
    assert [code(reply) for reply in harness.answers(2)] == ["CLUSTERDOWN"]
    assert [code(reply) for reply in harness.do("GET a")] == ["CLUSTERDOWN"]
    assert harness.do("READONLY", "GET a", connection=3) == [OK, b"1"]
    assert harness.take_sent() == []
    for _ in range(3):
        harness.commit_groups()
    harness.do("GET a")
    harness.tell_point()
    assert harness.answers()[2:] == [b"1"]


def test_a_read_that_came_to_ask_late_says_nothing_of_the_state() -> None:
    """A read that spent its timeout waiting for a leader does not mark the node as lagging."""
    harness = with_value(lead=False, timeout_ms=1000)
    harness.router.open(2, "")
    harness.follow(None, 2)
    harness.do("GET a")
    harness.pass_time(990)
    harness.follow("n2", 2)
    harness.tell_point(index=2)
    harness.do("GET a", connection=2)
    harness.tell_point(index=2)
    harness.pass_time(10)
    assert harness.answers() == [
        Failure("CLUSTERDOWN", "this node is behind: it has applied entry 1 and needs 2; ask another node")
    ]
    assert harness.answers(2) == []
    harness.commit_groups()
    assert harness.answers(2) == [b"1"]


def test_large_replies_are_spread_over_iterations(monkeypatch: pytest.MonkeyPatch) -> None:
    """Replies of one pipeline are made in portions, so that a client cannot make the node hold them all at once."""
    monkeypatch.setattr(read_execution, "READ_BYTES_PER_CLIENT", 1000)
    harness = with_value()
    harness.do("SET b " + "x" * 600)
    harness.commit()
    harness.deliveries.clear()
    harness.do(*["GET b"] * 5)
    wakes = harness.wakes
    harness.confirm()
    assert len(harness.deliveries[-1][1]) == 2
    assert harness.wakes > wakes
    harness.flush()
    harness.flush()
    assert [len(replies) for _, replies, _, _ in harness.deliveries] == [2, 2, 1]


def test_ready_reads_wait_when_the_state_is_replaced_by_an_older_one(monkeypatch: pytest.MonkeyPatch) -> None:
    """The repair of a diverged state may lower the applied index. Queued reads wait until it has caught up."""
    monkeypatch.setattr(read_execution, "READ_BYTES_PER_CLIENT", 1000)
    harness = with_value()
    for value in ("x" * 600, "y" * 600):
        harness.do(f"SET b {value}")
        harness.commit()
    harness.replies.clear()
    harness.do(*["GET b"] * 5)
    harness.confirm()
    assert harness.answers() == [b"y" * 600] * 2
    log = harness.replica.log
    machine = harness.replica.machine = KvMachine(MemoryRows())
    for index, payload in enumerate(log[:-1], start=1):
        machine.apply(index, 1, payload)
    harness.flush()
    assert len(harness.answers()) == 2
    machine.apply(len(log), 1, log[-1])
    harness.flush()
    harness.flush()
    assert harness.answers() == [b"y" * 600] * 5


def test_ready_reads_time_out_on_an_older_state(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Without a leader the state may never catch up. Later reads succeed once it has."""
    monkeypatch.setattr(read_execution, "READ_BYTES_PER_CLIENT", 1000)
    harness = with_value(timeout_ms=100)
    harness.do("SET b " + "x" * 600)
    harness.commit()
    harness.replies.clear()
    harness.do(*["GET b"] * 5)
    harness.confirm()
    machine = harness.replica.machine = KvMachine(MemoryRows())
    harness.pass_time(99)
    assert len(harness.answers()) == 2
    harness.pass_time(1)
    assert [reply.code for reply in harness.answers()[2:] if isinstance(reply, Failure)] == ["CLUSTERDOWN"] * 3
    for index, payload in enumerate(harness.replica.log, start=1):
        machine.apply(index, 1, payload)
    harness.do("GET b")
    harness.confirm()
    assert harness.answers()[5:] == [b"x" * 600]


def test_remote_read_request_does_not_delay_local_reads(monkeypatch: pytest.MonkeyPatch) -> None:
    """The leader's state went back after it gave another node a read index. Local reads are still answered."""
    monkeypatch.setattr(read_execution, "READ_BYTES_PER_CLIENT", 1000)
    harness = RouterHarness()
    harness.lead()
    for letter in "xy":
        harness.do(f"SET big {letter * 600}")
        harness.commit()
    harness.receive("n2", ReadIndexRequest(7, False))
    harness.confirm()
    harness.replica.machine = machine = KvMachine(MemoryRows())
    machine.apply(1, 1, harness.replica.log[0])
    harness.follow(None, term=2)
    harness.router.open(2, "127.0.0.1:2")
    harness.do("READONLY", connection=2)
    harness.do(*["GET big"] * 5, connection=2)
    for _ in range(5):
        harness.flush()
    assert harness.answers(2) == [OK, *[b"x" * 600] * 5]


def test_a_question_that_is_refused_is_asked_again_after_a_pause() -> None:
    """A refused read index request is retried with a new id until the timeout."""
    harness = with_value(lead=False, timeout_ms=100)
    harness.do("GET a")
    (first,) = harness.questions()
    harness.receive("n2", ReadsRefused(first, "not the leader"))
    assert harness.take_sent() == []
    harness.pass_time(10)
    (second,) = harness.questions()
    assert second != first
    harness.tell_point(first)
    assert harness.answers() == []
    harness.receive("n2", ReadsRefused(first, "not the leader"))
    harness.receive("n2", ReadsRefused(second, "not the leader"))
    harness.pass_time(90)
    assert [code(reply) for reply in harness.answers()] == ["CLUSTERDOWN"]


def test_a_new_leader_and_a_new_connection_are_asked_again() -> None:
    """A read index request may be lost with its leader or connection. A late reply to the old request is ignored."""
    harness = with_value(lead=False)
    harness.do("GET a")
    (first,) = harness.questions()
    harness.follow("n3", 3)
    (second,) = harness.questions()
    harness.router.peer_disconnected("n3")
    harness.router.peer_connected("n3")
    harness.flush()
    (third,) = harness.questions()
    assert len({first, second, third}) == 3
    harness.tell_point(first)
    assert harness.answers() == []
    harness.tell_point(third)
    assert harness.answers() == [b"1"]


def test_a_node_that_cannot_be_reached_is_asked_after_a_pause() -> None:
    """A read index request that could not be sent is retried."""
    harness = with_value(lead=False)
    harness.reachable.clear()
    harness.do("GET a")
    harness.reachable.add("n2")
    harness.flush()
    assert harness.take_sent() == []
    harness.pass_time(harness.settings.retry_ms)
    assert len(harness.questions()) == 1


def test_silence_makes_a_node_ask_again() -> None:
    """A read index request is resent after `stall_ms` without a reply."""
    harness = RouterHarness(stall_ms=500)
    harness.follow()
    harness.do("GET a")
    (first,) = harness.questions()
    harness.pass_time(499)
    assert harness.questions() == []
    harness.pass_time(1)
    (second,) = harness.questions()
    assert second != first


def test_two_processes_never_use_the_same_numbers() -> None:
    """The numbers of a process begin at a place that its random session determines."""
    harness = RouterHarness()
    harness.follow()
    harness.do("GET a")
    assert harness.questions() == [(int.from_bytes(b"\x01" * 6) << 15) + 1]


def test_a_read_without_a_leader_fails_when_its_time_is_over() -> None:
    """A read has no effect, so its failure is definite; meanwhile it waits."""
    harness = RouterHarness(timeout_ms=1000)
    harness.change(Role.FOLLOWER, None, 1)
    harness.do("GET a")
    harness.pass_time(999)
    assert harness.answers() == []
    harness.pass_time(1)
    assert [code(reply) for reply in harness.answers()] == ["CLUSTERDOWN"]


def test_a_read_that_failed_late_takes_no_answer() -> None:
    """A read index that arrives after the deadline is ignored, and the other replies stay in order."""
    harness = with_value(lead=False, timeout_ms=1000, stall_ms=5000)
    harness.router.open(2, "")
    harness.ask("GET a", "GET b")
    harness.now_ms += 500
    harness.ask("GET a", connection=2)
    harness.flush()
    (question,) = harness.questions()
    harness.pass_time(500)
    assert [code(reply) for reply in harness.answers(1)] == ["CLUSTERDOWN", "CLUSTERDOWN"]
    harness.tell_point(question)
    assert harness.answers(2) == [b"1"]
    assert len(harness.answers(1)) == 2


def test_a_client_that_leaves_takes_its_reads_along() -> None:
    """Reads of a client that left are not executed, and those of others keep their replies."""
    harness = with_value(lead=False)
    harness.router.open(2, "")
    harness.ask("GET a", "GET b")
    harness.ask("GET a", connection=2)
    harness.flush()
    harness.router.closed(1)
    harness.tell_point()
    assert (harness.answers(1), harness.answers(2)) == ([], [b"1"])
    assert harness.router.idle


# Local reads.


def test_a_readonly_connection_reads_the_local_state_at_once() -> None:
    """After READONLY no leader is asked; after READWRITE it is again."""
    harness = with_value(lead=False)
    assert harness.do("READONLY", "GET a", "EXISTS a") == [OK, b"1", 1]
    assert harness.take_sent() == []
    assert harness.do("READWRITE", "GET a") == [OK]
    assert len(harness.questions()) == 1


def test_local_reads_keep_the_order_of_the_connection() -> None:
    """A local read waits for the writes before it, and therefore sees them."""
    harness = with_value(lead=False)
    assert harness.do("READONLY", "INCR a", "GET a", "PING") == [OK]
    harness.commit_groups(*harness.forwarded())
    assert harness.answers()[1:3] == [2, b"2"]


def test_local_reads_need_no_leader() -> None:
    """Also while there is no leader the local state is read."""
    harness = with_value(lead=False)
    harness.change(Role.FOLLOWER, None, 3)
    assert harness.do("READONLY", "GET a") == [OK, b"1"]


# Slow reads.


def test_a_slow_read_runs_away_from_the_loop() -> None:
    """A slow read is executed elsewhere once its point is applied; what follows on its connection waits for it, other connections do
    not."""
    harness = with_value()
    harness.router.open(2, "")
    harness.ask("DBSIZE", "GET a", "DBSIZE")
    harness.do("GET a", connection=2)
    harness.confirm()
    assert harness.answers(2) == [b"1"]
    ((command, done),) = harness.replica.slow
    assert command.slow
    assert harness.answers(1) == []
    wakes = harness.wakes
    done(17)
    assert harness.wakes == wakes + 1
    harness.flush()
    assert harness.answers(1) == [17, b"1"]
    (_, (_, done)) = harness.replica.slow
    done(18)
    harness.flush()
    assert harness.answers(1) == [17, b"1", 18]


def test_a_read_that_turns_out_to_take_long_runs_away_from_the_loop() -> None:
    """A read that meets too many elements is executed elsewhere, and what follows on its connection is answered behind it."""
    harness = with_value()
    harness.do([b"RPUSH", b"l", *[b"x"] * (MAX_INLINE_ELEMENTS + 1)])
    harness.commit()
    harness.replies.clear()
    harness.do("LRANGE l 0 9", "LRANGE l 0 -1", "GET a")
    harness.confirm()
    assert harness.answers() == [[b"x"] * 10]
    harness.flush()
    ((command, done),) = harness.replica.slow
    assert command == parse_request([b"lrange", b"l", b"0", b"-1"])
    done([b"y"])
    harness.flush()
    assert harness.answers() == [[b"x"] * 10, [b"y"], b"1"]


def test_random_numbers_are_drawn_where_the_request_comes_in() -> None:
    """Each command gets a new random number, from a sequence that the node's session determines."""

    def numbers(session: int) -> list[int]:
        harness = RouterHarness(session=session)
        harness.router.open(2, "")
        for connection in (1, 2):
            harness.do("READONLY", "RANDOMKEY", connection=connection)
        return [command.number for command, _ in harness.replica.slow if isinstance(command, RandomKey)]

    assert numbers(1) == numbers(1)
    assert len({0, *numbers(1), *numbers(7)}) == 5


def test_a_slow_read_that_was_given_up_answers_nobody() -> None:
    """The result is dropped if the client has already got an error for the lost state."""
    harness = with_value()
    harness.do("DBSIZE")
    harness.confirm()
    ((_, done),) = harness.replica.slow
    harness.replica.ready_to_serve = False
    harness.pass_time(100)
    assert [code(reply) for reply in harness.answers()] == ["CLUSTERDOWN"]
    done(1)
    harness.flush()
    assert len(harness.answers()) == 1


def test_writes_that_are_refused_do_not_hold_up_reads() -> None:
    """A leader that is busy with writes still serves reads of other connections."""
    harness = with_value()
    harness.router.open(2, "")
    harness.replica.refusal = Busy("full")
    harness.do("INCR a")
    harness.do("GET a", connection=2)
    harness.confirm()
    assert harness.answers(2) == [b"1"]


# The order of reads on a connection.


def test_a_later_round_does_not_overtake_reads_of_the_same_connection() -> None:
    """What a connection asks for while its earlier reads are executed elsewhere sees no older state than they do, and waits for them."""
    harness = with_value()
    harness.do("DBSIZE")
    harness.confirm()
    harness.do("GET a")
    harness.confirm()
    assert harness.answers() == []
    ((_, done),) = harness.replica.slow
    done(1)
    harness.flush()
    assert harness.answers() == [1, b"1"]


def test_the_rest_of_large_reads_keeps_its_place(monkeypatch: pytest.MonkeyPatch) -> None:
    """If large replies defer some reads to the next loop iteration, the reads after them wait too."""
    monkeypatch.setattr(read_execution, "READ_BYTES_PER_CLIENT", 50)
    harness = with_value()
    harness.do([b"SET", b"big", b"x" * 60])
    harness.commit()
    harness.replies.clear()
    harness.ask("GET big", "GET big")
    harness.ask("GET a")
    harness.flush()
    harness.confirm()
    assert harness.answers() == [b"x" * 60]
    harness.flush()
    assert harness.answers() == [b"x" * 60, b"x" * 60]
    harness.flush()
    assert harness.answers() == [b"x" * 60, b"x" * 60, b"1"]


def test_a_short_read_does_not_wait_for_many_long_ones(monkeypatch: pytest.MonkeyPatch) -> None:
    """A new read runs in the first loop iteration after its round, however many long pipelines are unfinished."""
    monkeypatch.setattr(read_execution, "READ_BYTES_PER_CLIENT", 50)
    monkeypatch.setattr(read_execution, "READ_BYTES_PER_ITERATION", 120)
    harness = with_value()
    harness.do([b"SET", b"big", b"x" * 60])
    harness.commit()
    for connection in range(2, 12):
        harness.router.open(connection, "")
        harness.ask(*["GET big"] * 5, connection=connection)
    harness.flush()
    harness.confirm()
    harness.router.open(12, "")
    harness.do("GET a", connection=12)
    harness.confirm()
    assert harness.answers(12) == [b"1"]
    for _ in range(50):
        harness.flush()
    assert all(len(harness.answers(connection)) == 5 for connection in range(2, 12))
