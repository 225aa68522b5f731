"""The write session: session batches, sequence numbers, retries and outcomes."""

import pytest

from raftkv.codec.peer_messages import WritesRefused
from raftkv.errors import Busy, InvariantBroken, Unavailable
from raftkv.kv.batch import SessionBatch
from raftkv.kv.commands.strings import MAX_STRING_BYTES, Set
from raftkv.kv.commands.table import decode_logged
from raftkv.kv.replies import OK, Failure
from raftkv.kv.state_machine import KvMachine, SessionBatchReplies
from raftkv.raft.ready import Role
from tests.node.router.harness import RouterHarness
from tests.node.router.memory_store import MemoryRows

SESSION = b"\x01" * 16
SECOND_SESSION = b"\x02" * 16


def code(reply: object) -> str:
    """The first word of an error."""
    assert isinstance(reply, Failure)
    return reply.code


def spans(groups: list[SessionBatch]) -> list[tuple[int, int]]:
    """First number and count of each group."""
    return [(group.first, group.count) for group in groups]


def rejected(first: int, problem: str, session: bytes = SESSION) -> list[SessionBatchReplies]:
    """What the machine says of a group that it did not apply."""
    assert problem in ("gap", "unknown_session")
    return [SessionBatchReplies(session, first, [], "gap" if problem == "gap" else "unknown_session")]


# Groups.


def test_session_batches_number_the_commands_of_the_session_without_gaps() -> None:
    """Consecutive groups carry consecutive numbers of one session, and what was answered as their floor."""
    harness = RouterHarness()
    harness.follow()
    harness.do("SET a 1", "SET b 2")
    (first,) = harness.forwarded()
    assert (first.session, first.machine, first.first, first.floor, first.count) == (SESSION, 0, 1, 0, 2)
    assert decode_logged(first.commands) == [Set(b"a", b"1"), Set(b"b", b"2")]
    harness.do("SET c 3")
    (second,) = harness.forwarded()
    assert (second.first, second.floor, second.count) == (3, 0, 1)
    harness.commit_groups(first)
    harness.do("SET d 4")
    (third,) = harness.forwarded()
    assert (third.first, third.floor, third.count) == (4, 2, 1)


def test_commands_of_many_connections_share_a_session_batch() -> None:
    """One group carries what all clients asked for during an iteration, and each client gets its own replies."""
    harness = RouterHarness()
    harness.follow()
    harness.router.open(2, "")
    harness.ask("SET a 1", "INCR n")
    harness.ask("INCR n", connection=2)
    harness.do("INCR n")
    (group,) = harness.forwarded()
    assert group.count == 4
    harness.commit_groups(group)
    assert harness.answers(1) == [OK, 1, 3]
    assert harness.answers(2) == [2]


def test_a_session_batch_is_bounded_in_number() -> None:
    """A long pipeline is cut into groups of at most `session_batch_commands`."""
    harness = RouterHarness(session_batch_commands=3)
    harness.follow()
    harness.do(*["INCR a"] * 7)
    assert spans(harness.forwarded()) == [(1, 3), (4, 3), (7, 1)]


def test_a_session_batch_is_bounded_in_bytes() -> None:
    """A group is closed before it exceeds `session_batch_bytes`; one command that is larger makes a group of its own."""
    harness = RouterHarness(session_batch_bytes=100)
    harness.follow()
    harness.do("SET a " + "x" * 30, "SET b " + "x" * 30, "SET c " + "x" * 300, "SET d " + "x" * 60, "SET e 1")
    assert spans(harness.forwarded()) == [(1, 2), (3, 1), (4, 2)]


def test_a_session_batch_of_many_short_arguments_has_room_in_an_entry() -> None:
    """They take more when they are encoded than they say. A leader would refuse what is too large, again and again."""
    harness = RouterHarness(max_entry_bytes=3000, session_batch_bytes=3000, max_bytes=1 << 20)
    harness.follow()
    harness.do(*([b"MSET", *[b"a", b""] * 100] for _ in range(12)))
    groups = harness.forwarded()
    assert sum(group.count for group in groups) == 12
    assert 1 < len(groups) < 6
    assert all(len(group.commands) <= 3000 for group in groups)


def test_writes_collect_into_larger_batches_while_others_are_in_flight() -> None:
    """At most `session_batches_ahead` groups are on their way to the leader; the rest collects."""
    harness = RouterHarness(session_batches_ahead=2)
    harness.follow()
    for _ in range(5):
        harness.do("INCR a")
    first, second = harness.forwarded()
    harness.commit_groups(first)
    assert spans(harness.forwarded()) == [(3, 3)]
    harness.commit_groups(second)
    assert harness.answers() == [1, 2]


def test_a_command_larger_than_an_entry_is_refused() -> None:
    """The error names the limit, and the commands around it go on."""
    harness = RouterHarness(max_entry_bytes=1000)
    harness.lead()
    harness.do("SET a 1", [b"SET", b"b", b"x" * 1000], "INCR a")
    harness.commit()
    assert harness.answers() == [OK, Failure("ERR", "the command has 1004 bytes; max_entry_bytes is 1000"), 2]


@pytest.mark.long
def test_the_largest_value_has_room_with_a_key_of_64_kib() -> None:
    """A string that APPEND may make can also be set."""
    harness = RouterHarness()
    harness.lead()
    harness.do("SET raises version")
    harness.commit()
    harness.do([b"SET", b"k" * (64 << 10), b"v" * MAX_STRING_BYTES])
    harness.commit()
    assert harness.answers() == [OK, OK]


# Sending again.


def test_another_leader_is_sent_everything_unanswered_from_the_lowest() -> None:
    """After a change of leader the same groups go out again, in order, before anything new."""
    harness = RouterHarness(session_batch_commands=1)
    harness.follow("n2", 1)
    harness.do("INCR a", "INCR a", "INCR a")
    groups = harness.forwarded()
    harness.commit_groups(groups[0])
    harness.change(Role.FOLLOWER, None, 2)
    harness.do("INCR a")
    assert harness.take_sent() == []
    harness.follow("n3", 2)
    sent = harness.take_sent()
    assert [node for node, _ in sent] == ["n3"] * 3
    harness.sent = sent
    again = harness.forwarded()
    assert again[:2] == groups[1:]
    assert spans(again[2:]) == [(4, 1)]


def test_a_retry_applies_once() -> None:
    """A session batch that is sent twice is applied and answered once (rules exactly-once and resend-keeps-session)."""
    harness = RouterHarness()
    harness.follow("n2", 1)
    harness.do("INCR a")
    (group,) = harness.forwarded()
    harness.follow("n3", 2)
    (again,) = harness.forwarded()
    assert again == group
    harness.commit_groups(group, again)
    harness.commit_groups(again)
    assert harness.answers() == [1]
    harness.do("INCR a")
    harness.commit_groups(*harness.forwarded())
    assert harness.answers() == [1, 2]


def test_a_new_leader_proposes_its_own_unanswered_session_batches_first() -> None:
    """A node that becomes leader puts its groups in flight into its own batch, before new ones."""
    harness = RouterHarness()
    harness.follow("n2", 1)
    harness.do("INCR a")
    (group,) = harness.forwarded()
    harness.ask("INCR a")
    harness.lead(2)
    (batch,) = harness.batches()
    assert batch.session_batches[0] == group
    assert spans(batch.session_batches) == [(1, 1), (2, 1)]
    harness.commit()
    assert harness.answers() == [1, 2]


def test_a_deposed_leader_forwards_what_it_had_proposed() -> None:
    """What was proposed and not applied goes to the next leader under the same numbers."""
    harness = RouterHarness()
    harness.lead(1)
    harness.do("INCR a", "INCR a")
    (batch,) = harness.batches()
    harness.replica.log.clear()
    harness.follow("n2", 2)
    assert harness.forwarded() == batch.session_batches


def test_a_new_connection_to_the_leader_is_sent_everything_unanswered() -> None:
    """A broken connection may have lost anything, so everything goes out again, from the lowest."""
    harness = RouterHarness(session_batch_commands=1)
    harness.follow()
    harness.do("INCR a", "INCR a")
    groups = harness.forwarded()
    harness.reachable.clear()
    harness.router.peer_disconnected("n2")
    harness.do("INCR b")
    harness.pass_time(50)
    assert harness.take_sent() == []
    harness.reachable.add("n2")
    harness.router.peer_connected("n2")
    harness.flush()
    again = harness.forwarded()
    assert again[:2] == groups
    assert spans(again[2:]) == [(3, 1)]


def test_a_session_batch_that_could_not_leave_is_unmade() -> None:
    """When nothing can be sent the commands keep waiting without numbers, and later ones may share their group."""
    harness = RouterHarness()
    harness.reachable.clear()
    harness.follow()
    harness.do("INCR a")
    harness.do("INCR a")
    harness.reachable.add("n2")
    harness.router.peer_connected("n2")
    harness.flush()
    assert spans(harness.forwarded()) == [(1, 2)]


def test_a_refused_session_batch_is_sent_again_with_those_after_it() -> None:
    """A refusal holds everything back for a moment; then the refused group and its followers go out, and nothing new before them."""
    harness = RouterHarness(session_batch_commands=1)
    harness.follow()
    harness.do("INCR a", "INCR a", "INCR a")
    groups = harness.forwarded()
    harness.receive("n2", WritesRefused(SESSION, 2, "busy", "n2"))
    harness.receive("n2", WritesRefused(SESSION, 3, "gap", "n2"))
    harness.do("INCR a")
    assert harness.take_sent() == []
    harness.pass_time(harness.settings.retry_ms)
    again = harness.forwarded()
    assert again[:2] == groups[1:]
    assert spans(again[2:]) == [(4, 1)]


def test_refusals_in_a_row_are_answered_with_longer_pauses() -> None:
    """The pause doubles up to its bound, and is short again after an answer."""
    harness = RouterHarness(retry_ms=10, max_retry_ms=40)
    harness.follow()
    harness.do("INCR a")
    (group,) = harness.forwarded()
    for pause_ms in (10, 20, 40, 40):
        harness.receive("n2", WritesRefused(SESSION, 1, "busy", "n2"))
        harness.pass_time(pause_ms - 1)
        assert harness.take_sent() == []
        harness.pass_time(1)
        assert harness.forwarded() == [group]
    harness.commit_groups(group)
    harness.do("INCR a")
    harness.take_sent()
    harness.receive("n2", WritesRefused(SESSION, 2, "busy", "n2"))
    harness.pass_time(10)
    assert spans(harness.forwarded()) == [(2, 1)]


def test_a_refusal_of_what_is_answered_or_of_another_session_is_ignored() -> None:
    """A late refusal holds nothing back."""
    harness = RouterHarness()
    harness.follow()
    harness.do("INCR a")
    harness.commit_groups(*harness.forwarded())
    harness.receive("n2", WritesRefused(SESSION, 1, "busy", "n2"))
    harness.receive("n2", WritesRefused(SECOND_SESSION, 1, "busy", "n2"))
    harness.do("INCR a")
    assert spans(harness.forwarded()) == [(2, 1)]


def test_a_gap_in_the_log_makes_everything_go_out_again() -> None:
    """When an earlier group was lost on its way, the machine rejects the later one, and both go out again."""
    harness = RouterHarness(session_batch_commands=1)
    harness.follow()
    harness.do("INCR a", "INCR a")
    first, second = harness.forwarded()
    harness.commit_groups(first)
    harness.do("INCR a")
    (third,) = harness.forwarded()
    harness.commit_groups(third)
    assert harness.answers() == [1]
    harness.pass_time(harness.settings.retry_ms)
    assert harness.forwarded() == [second, third]
    harness.commit_groups(second, third)
    assert harness.answers() == [1, 2, 3]


def test_a_lost_first_session_batch_is_a_gap_too() -> None:
    """As long as number 1 is on its way, a machine that does not know the session has not lost anything."""
    harness = RouterHarness(session_batch_commands=1)
    harness.follow()
    harness.do("INCR a", "INCR a")
    first, second = harness.forwarded()
    harness.commit_groups(second)
    assert harness.answers() == []
    harness.pass_time(harness.settings.retry_ms)
    assert harness.forwarded() == [first, second]
    harness.commit_groups(first, second)
    assert harness.answers() == [1, 2]


def test_silence_makes_everything_go_out_again() -> None:
    """What was forwarded and not answered for `stall_ms` is taken for lost."""
    harness = RouterHarness(stall_ms=500)
    harness.follow()
    harness.do("INCR a")
    (group,) = harness.forwarded()
    harness.pass_time(499)
    assert harness.take_sent() == []
    harness.pass_time(1)
    assert harness.forwarded() == [group]


def test_a_leader_does_not_propose_again_what_is_in_its_log() -> None:
    """The leader's own log loses nothing, so silence changes nothing there."""
    harness = RouterHarness(stall_ms=500)
    harness.lead()
    harness.do("INCR a")
    harness.pass_time(3000)
    assert len(harness.batches()) == 1


# Outcomes.


def test_a_write_that_never_left_fails_definitely() -> None:
    """Without a leader a write waits for its time, then fails with CLUSTERDOWN and can never happen."""
    harness = RouterHarness(timeout_ms=1000)
    harness.change(Role.FOLLOWER, None, 1)
    harness.do("SET a 1")
    harness.pass_time(999)
    assert harness.answers() == []
    harness.pass_time(1)
    assert [code(reply) for reply in harness.answers()] == ["CLUSTERDOWN"]
    harness.lead(2)
    assert harness.batches() == []
    harness.do("SET b 2")
    (batch,) = harness.batches()
    assert spans(batch.session_batches) == [(1, 1)]


def test_a_write_that_left_and_met_silence_is_uncertain() -> None:
    """A write that may be anywhere gets UNCERTAIN when its time is over, and keeps its place in the session."""
    harness = RouterHarness(timeout_ms=1000, stall_ms=5000)
    harness.follow()
    harness.do("INCR a")
    (group,) = harness.forwarded()
    harness.pass_time(1000)
    assert [code(reply) for reply in harness.answers()] == ["UNCERTAIN"]
    harness.do("INCR a")
    (second,) = harness.forwarded()
    assert (second.first, second.floor) == (2, 0)
    harness.follow("n3", 2)
    assert harness.forwarded() == [group, second]
    harness.commit_groups(group, second)
    assert harness.answers()[1:] == [2]


def test_the_writes_of_a_connection_expire_in_their_order() -> None:
    """Of a pipeline of which only a part left, the part that left is UNCERTAIN and the rest CLUSTERDOWN, in order."""
    harness = RouterHarness(timeout_ms=1000, session_batch_commands=2, session_batches_ahead=1)
    harness.follow()
    harness.do("INCR a", "INCR a", "INCR a")
    harness.pass_time(1000)
    assert [code(reply) for reply in harness.answers()] == ["UNCERTAIN", "UNCERTAIN", "CLUSTERDOWN"]


def test_only_overdue_writes_time_out() -> None:
    """Clients of one group have their own deadlines."""
    harness = RouterHarness(timeout_ms=1000, session_batches_ahead=1, stall_ms=9000)
    harness.router.open(2, "")
    harness.do("INCR a")
    harness.now_ms += 600
    harness.do("INCR b", connection=2)
    harness.follow()
    assert spans(harness.forwarded()) == [(1, 2)]
    harness.pass_time(400)
    assert [code(reply) for reply in harness.answers(1)] == ["UNCERTAIN"]
    assert harness.answers(2) == []
    harness.pass_time(600)
    assert [code(reply) for reply in harness.answers(2)] == ["UNCERTAIN"]


def test_write_queued_after_a_late_write_is_refused_at_its_own_deadline() -> None:
    """Requests queued behind one that ran out of time are not started when they are late themselves."""
    harness = RouterHarness(timeout_ms=1000)
    harness.change(Role.FOLLOWER, None, 1)
    harness.do("SET a 1", "GET a", "SET b 1")
    harness.pass_time(1000)
    assert [code(reply) for reply in harness.answers()] == ["CLUSTERDOWN"] * 3


def test_a_busy_leader_keeps_its_writes_until_it_may_propose() -> None:
    """Busy is waited out; when that takes too long, CLUSTERDOWN says that nothing happened."""
    harness = RouterHarness(timeout_ms=1000)
    harness.lead()
    harness.replica.refusal = Busy("too much is in flight")
    harness.do("INCR a")
    harness.pass_time(500)
    harness.replica.refusal = None
    harness.pass_time(20)
    harness.commit()
    assert harness.answers() == [1]
    harness.replica.refusal = Busy("too much is in flight")
    harness.do("INCR a")
    harness.pass_time(1000)
    assert [code(reply) for reply in harness.answers()[1:]] == ["CLUSTERDOWN"]
    harness.replica.refusal = None
    harness.do("INCR a")
    assert spans(harness.batches()[-1].session_batches) == [(2, 1)]


def test_a_leader_that_cannot_write_says_so_at_once() -> None:
    """Unavailable (the disk is full) is told to the clients in its own words; nothing happened."""
    harness = RouterHarness()
    harness.lead()
    harness.replica.refusal = Unavailable("the disk of the leader is full")
    assert harness.do("INCR a") == [Failure("CLUSTERDOWN", "the disk of the leader is full")]


def test_write_that_the_leader_would_refuse_is_refused_at_once() -> None:
    """When the leader has told that it takes no writes, what has not left is refused with its reason, until it takes writes again."""
    harness = RouterHarness()
    harness.follow()
    harness.do("INCR a")
    (group,) = harness.forwarded()
    harness.receive("n2", WritesRefused(SESSION, 1, "the disk is full", "n2"))
    harness.router.peer_refuses_writes("n2", "the disk is full")
    harness.router.open(2, "")
    assert harness.do("INCR b", connection=2) == [Failure("CLUSTERDOWN", "the disk is full")]
    harness.pass_time(10)
    assert harness.take_sent() == []
    harness.router.peer_refuses_writes("n2", "")
    harness.flush()
    assert harness.forwarded() == [group]
    harness.do("INCR b", connection=2)
    assert spans(harness.forwarded()) == [(2, 1)]


def test_only_the_leaders_trouble_counts() -> None:
    """That another node takes no writes is no reason to refuse any."""
    harness = RouterHarness()
    harness.follow("n2", 1)
    harness.router.peer_refuses_writes("n3", "the disk is full")
    harness.do("INCR a")
    assert spans(harness.forwarded()) == [(1, 1)]
    harness.router.peer_refuses_writes("n2", "the disk is full")
    harness.follow("n1", 2)
    harness.router.peer_disconnected("n3")
    harness.follow("n3", 3)
    assert spans(harness.forwarded()) == [(1, 1)]


def test_a_client_that_leaves_takes_its_unsent_writes_along() -> None:
    """Writes without a number are dropped with their client; those on their way run on."""
    harness = RouterHarness(session_batches_ahead=1)
    harness.router.open(2, "")
    harness.follow()
    harness.do("INCR a")
    harness.do("INCR a")
    harness.do("INCR b", connection=2)
    harness.router.closed(1)
    (group,) = harness.forwarded()
    harness.commit_groups(group)
    (rest,) = harness.forwarded()
    assert spans([rest]) == [(2, 1)]
    harness.commit_groups(rest)
    assert harness.answers(1) == []
    assert harness.answers(2) == [1]
    assert harness.replica.machine.session_last(SESSION) == 2


def test_a_client_that_leaves_while_nothing_can_be_sent_is_forgotten() -> None:
    """Unsent writes of clients that left do not pile up while there is no leader."""
    harness = RouterHarness()
    harness.change(Role.FOLLOWER, None, 1)
    harness.do("INCR a", "INCR a")
    harness.router.closed(1)
    harness.pass_time(20)
    assert harness.router.counts().queued == 0
    assert harness.router.idle


# The session.


def test_a_session_that_the_machine_forgot_ends_with_uncertain() -> None:
    """What was in flight under a lost session may have happened; the next write opens a new session."""
    harness = RouterHarness()
    harness.follow()
    harness.do("INCR a")
    harness.commit_groups(*harness.forwarded())
    harness.do("INCR a")
    harness.take_sent()
    harness.router.applied(9, rejected(2, "unknown_session"), harness.now_ms)
    harness.flush()
    assert [code(reply) for reply in harness.answers()[1:]] == ["UNCERTAIN"]
    harness.do("INCR a")
    (group,) = harness.forwarded()
    assert (group.session, group.first) == (SECOND_SESSION, 1)


def test_a_machine_that_lost_what_it_had_answered_ends_the_session() -> None:
    """A gap before the lowest group in flight cannot be filled, so the session is given up rather than tried for ever."""
    harness = RouterHarness()
    harness.follow()
    harness.do("INCR a")
    harness.commit_groups(*harness.forwarded())
    harness.do("INCR a")
    harness.take_sent()
    harness.router.applied(9, rejected(2, "gap"), harness.now_ms)
    harness.flush()
    assert [code(reply) for reply in harness.answers()[1:]] == ["UNCERTAIN"]


def test_late_words_about_an_old_session_or_an_old_session_batch_change_nothing() -> None:
    """Answers to groups that are answered, and to other sessions, are ignored."""
    harness = RouterHarness()
    harness.follow()
    harness.do("INCR a")
    (group,) = harness.forwarded()
    harness.commit_groups(group)
    harness.do("INCR a")
    (second,) = harness.forwarded()
    harness.router.applied(7, rejected(1, "unknown_session"), harness.now_ms)
    harness.router.applied(8, rejected(2, "gap", SECOND_SESSION), harness.now_ms)
    harness.commit_groups(second)
    assert harness.answers() == [1, 2]


def test_an_idle_session_is_replaced_before_the_machine_forgets_it() -> None:
    """After a long silence the next write opens a new session, so that no client ever meets a forgotten one."""
    harness = RouterHarness(session_renewal_ms=60_000)
    harness.follow()
    harness.do("INCR a")
    harness.commit_groups(*harness.forwarded())
    harness.now_ms += 60_000
    harness.do("INCR a")
    (group,) = harness.forwarded()
    assert (group.session, group.first) == (SESSION, 2)
    harness.commit_groups(group)
    harness.now_ms += 60_001
    harness.do("INCR a")
    (group,) = harness.forwarded()
    assert (group.session, group.first) == (SECOND_SESSION, 1)


def test_a_session_batch_is_not_sent_again_when_the_machine_may_have_forgotten_the_session() -> None:
    """A first group that went out long ago (a machine was suspended) is given up: it could open the session a second time."""
    harness = RouterHarness(session_renewal_ms=60_000)
    harness.follow()
    harness.do("INCR a")
    harness.take_sent()
    harness.now_ms += 60_001
    harness.router.peer_connected("n2")
    harness.flush()
    assert harness.take_sent() == []
    assert [code(reply) for reply in harness.answers()] == ["UNCERTAIN"]


def test_the_window_is_bounded() -> None:
    """No more groups are in flight than the machine keeps replies of."""
    harness = RouterHarness(window_session_batches=3, session_batch_commands=1, session_batches_ahead=100)
    harness.follow()
    harness.do(*["INCR a"] * 5)
    groups = harness.forwarded()
    assert spans(groups) == [(1, 1), (2, 1), (3, 1)]
    harness.commit_groups(groups[0])
    assert spans(harness.forwarded()) == [(4, 1)]


def test_a_machine_that_answers_part_of_a_session_batch_stops_the_node() -> None:
    """Replies that do not fit the group are a bug that must not reach clients."""
    harness = RouterHarness()
    harness.follow()
    harness.do("INCR a", "INCR a")
    harness.take_sent()
    with pytest.raises(InvariantBroken):
        harness.router.applied(1, [SessionBatchReplies(SESSION, 1, [1])], harness.now_ms)


# A snapshot takes the place of the state.


def jump(harness: RouterHarness, *groups: SessionBatch) -> None:
    """The state becomes one that has applied `groups`, whose entries this node never saw."""
    other = RouterHarness()
    other.follow()
    for group in groups:
        other.commit_groups(group)
    harness.replica.machine = KvMachine(other.replica.rows)
    harness.router.snapshot_installed(harness.now_ms)
    harness.flush()


def test_replies_that_a_snapshot_jumped_over_are_looked_up() -> None:
    """What the new state has applied is answered with the replies that the session keeps; the rest goes out again."""
    harness = RouterHarness(session_batch_commands=2)
    harness.follow()
    harness.do("INCR a", "INCR a", "INCR a", "INCR a", "INCR a")
    first, second, third = harness.forwarded()
    jump(harness, first, second)
    assert harness.answers() == [1, 2, 3, 4]
    assert harness.forwarded() == [third]
    harness.commit_groups(third)
    assert harness.answers() == [1, 2, 3, 4, 5]


def test_replies_that_are_not_kept_any_more_leave_the_outcome_open() -> None:
    """A write that was applied and whose reply nobody keeps is UNCERTAIN."""
    harness = RouterHarness()
    harness.follow()
    harness.do("INCR a")
    (first,) = harness.forwarded()
    harness.do("INCR a")
    (second,) = harness.forwarded()
    jump(harness, first, SessionBatch(0, SESSION, 2, 1, 1, second.commands))
    assert [code(reply) for reply in harness.answers()[:1]] == ["UNCERTAIN"]
    assert harness.answers()[1:] == [2]


def test_a_state_that_does_not_know_a_new_session_yet_changes_nothing() -> None:
    """A session whose first group is on its way is opened by sending it again."""
    harness = RouterHarness()
    harness.follow()
    harness.do("INCR a")
    (group,) = harness.forwarded()
    jump(harness)
    assert harness.answers() == []
    assert harness.forwarded() == [group]


def test_a_state_that_does_not_know_an_old_session_ends_it() -> None:
    """If the new state has forgotten a session that the old one knew, what was in flight may have happened."""
    harness = RouterHarness()
    harness.follow()
    harness.do("INCR a")
    harness.commit_groups(*harness.forwarded())
    harness.do("INCR a")
    harness.take_sent()
    harness.replica.machine = KvMachine(MemoryRows())
    harness.router.snapshot_installed(harness.now_ms)
    harness.flush()
    assert [code(reply) for reply in harness.answers()[1:]] == ["UNCERTAIN"]
