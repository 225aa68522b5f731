"""The leader's proposals: lingering, entry size, forwarded session batches, and the log's clock."""

import pytest

from raftkv.codec.peer_messages import ForwardWrites, WritesRefused
from raftkv.errors import Busy, Unavailable
from raftkv.kv.batch import SessionBatch
from raftkv.kv.commands.table import encode_commands, parse_request
from raftkv.kv.replies import OK
from raftkv.raft.ready import Role
from tests.node.router.harness import WALL_MS, RouterHarness

THEIRS = b"\x22" * 16
OTHERS = b"\x33" * 16


def group(first: int, *lines: str, session: bytes = THEIRS) -> SessionBatch:
    """A group as another node makes it."""
    commands = [parse_request(line.encode().split()) for line in lines]
    return SessionBatch(0, session, first, first - 1, len(commands), encode_commands(commands))


def contents(harness: RouterHarness) -> list[list[tuple[bytes, int, int]]]:
    """Session, first number and count of the groups of each batch."""
    return [[(each.session, each.first, each.count) for each in batch.session_batches] for batch in harness.batches()]


OWN = b"\x01" * 16


def test_writes_during_an_append_share_the_next_batch() -> None:
    """While an entry is on its way to the disk everything is collected; the next entry carries it all."""
    harness = RouterHarness()
    harness.replica.slow_disk = True
    harness.lead()
    harness.do("INCR a")
    harness.do("INCR a")
    harness.do("INCR a")
    harness.receive("n2", ForwardWrites(group(1, "INCR b")))
    assert contents(harness) == [[(OWN, 1, 1)]]
    harness.appended()
    assert sorted(contents(harness)[1]) == [(OWN, 2, 2), (THEIRS, 1, 1)]


def test_clients_that_write_together_share_a_batch() -> None:
    """While several clients write, a batch waits for a flush without new writes, and no longer than the bound."""
    harness = RouterHarness(gather_flushes=3)
    harness.lead()
    for connection in range(2, 8):
        harness.router.open(connection, "127.0.0.1:50002")
    harness.do("INCR a")
    harness.ask("INCR a", connection=2)
    harness.do("INCR a", connection=3)
    wakes = harness.wakes
    assert wakes
    harness.do("INCR a", connection=4)
    assert contents(harness) == [[(OWN, 1, 1)]]
    harness.flush()
    assert contents(harness)[1:] == [[(OWN, 2, 3)]]
    for connection in range(5, 8):
        harness.do("INCR a", connection=connection)
    assert contents(harness)[2:] == [[(OWN, 5, 3)]]


def test_a_single_client_never_lingers() -> None:
    """A single client's writes are proposed in the flush that dispatches them."""
    harness = RouterHarness(gather_flushes=3)
    harness.lead()
    for number in range(1, 4):
        harness.do("INCR a")
        harness.commit()
        assert len(contents(harness)) == number


def test_a_full_session_batch_is_not_held_back() -> None:
    harness = RouterHarness(gather_flushes=3, session_batch_commands=4)
    harness.router.open(2, "127.0.0.1:50002")
    harness.lead()
    harness.ask("INCR a", "INCR a")
    harness.do("INCR a", "INCR a", connection=2)
    assert contents(harness) == [[(OWN, 1, 4)]]


def test_a_batch_is_bounded_and_batches_share_an_append() -> None:
    """What does not fit one batch makes several, proposed together so that they share one fsync."""
    harness = RouterHarness(session_batch_commands=2, batch_commands=4, batches_per_append=2)
    harness.replica.slow_disk = True
    harness.lead()
    harness.do(*["INCR a"] * 11)
    assert contents(harness) == [[(OWN, 1, 2), (OWN, 3, 2)], [(OWN, 5, 2), (OWN, 7, 2)]]
    harness.appended()
    assert contents(harness)[2:] == [[(OWN, 9, 2), (OWN, 11, 1)]]


def test_a_batch_is_bounded_in_bytes() -> None:
    """A group that would make the batch too large waits for the next one; a large one travels alone."""
    harness = RouterHarness(session_batch_bytes=100, batch_bytes=400)
    harness.lead()
    harness.do("SET a " + "x" * 80, "SET b " + "x" * 80, "SET c " + "x" * 1000, "SET d " + "x" * 80)
    assert contents(harness) == [[(OWN, 1, 1), (OWN, 2, 1)], [(OWN, 3, 1)], [(OWN, 4, 1)]]


def test_all_nodes_get_a_fair_share() -> None:
    """When the batch cannot hold everything, no node waits for all of another node's session batches."""
    harness = RouterHarness(session_batch_commands=1, batch_commands=3, batches_per_append=1)
    harness.replica.slow_disk = True
    harness.lead()
    harness.do("INCR x")
    harness.ask(*["INCR a"] * 6)
    for first in range(1, 7):
        harness.router.received("n2", ForwardWrites(group(first, "INCR b")), harness.now_ms)
        harness.router.received("n3", ForwardWrites(group(first, "INCR c", session=OTHERS)), harness.now_ms)
    harness.appended()
    harness.appended()
    for batch in contents(harness)[1:]:
        assert {session for session, _, _ in batch} == {OWN, THEIRS, OTHERS}


def test_the_session_batches_of_a_node_keep_their_order() -> None:
    harness = RouterHarness(session_batch_commands=1, batch_commands=2, batches_per_append=100)
    harness.lead()
    harness.ask(*["INCR a"] * 5)
    for first in range(1, 6):
        harness.router.received("n2", ForwardWrites(group(first, "INCR b")), harness.now_ms)
    harness.flush()
    order = [(session, first) for batch in contents(harness) for session, first, _ in batch]
    assert [first for session, first in order if session == THEIRS] == [1, 2, 3, 4, 5]
    assert [first for session, first in order if session == OWN] == [1, 2, 3, 4, 5]


def test_busy_leaves_everything_as_it_was() -> None:
    """If the core refuses a proposal, sequence numbers are released and forwarded session batches keep their place."""
    harness = RouterHarness()
    harness.lead()
    harness.replica.refusal = Busy("full")
    harness.ask("INCR a")
    harness.receive("n2", ForwardWrites(group(1, "INCR b")))
    harness.receive("n2", ForwardWrites(group(2, "INCR b")))
    harness.do("INCR a")
    assert harness.batches() == []
    assert harness.take_sent() == []
    harness.replica.refusal = None
    harness.pass_time(20)
    assert sorted(contents(harness)[0]) == [(OWN, 1, 2), (THEIRS, 1, 1), (THEIRS, 2, 1)]


def test_a_node_that_does_not_lead_refuses_session_batches_and_names_the_leader() -> None:
    harness = RouterHarness()
    harness.follow("n3")
    harness.receive("n2", ForwardWrites(group(5, "INCR b")))
    assert harness.take_sent() == [("n2", WritesRefused(THEIRS, 5, "not the leader", "n3"))]


def test_a_session_batch_behind_a_refused_one_is_refused_too() -> None:
    """The session is blocked until the refused session batch is resent."""
    harness = RouterHarness(max_forwarded_bytes=300)
    harness.replica.slow_disk = True
    harness.lead()
    harness.do("INCR a")
    harness.receive("n2", ForwardWrites(group(1, "SET b " + "x" * 50)))
    harness.receive("n2", ForwardWrites(group(2, "SET b " + "x" * 500)))
    harness.receive("n2", ForwardWrites(group(3, "INCR c")))
    reasons = [(value.first, value.reason) for _, value in harness.take_sent() if isinstance(value, WritesRefused)]
    assert [(number, reason.split()[-1]) for number, reason in reasons] == [(2, "leader"), (3, "gap")]
    harness.receive("n2", ForwardWrites(group(2, "INCR b")))
    harness.receive("n2", ForwardWrites(group(3, "INCR c")))
    assert harness.take_sent() == []


def test_a_first_session_batch_that_is_refused_keeps_those_after_it_out() -> None:
    """This holds even for a session that the leader does not know yet."""
    harness = RouterHarness(max_forwarded_bytes=100)
    harness.replica.slow_disk = True
    harness.lead()
    harness.do("INCR a")
    harness.receive("n3", ForwardWrites(group(1, "INCR b", session=b"\x33" * 16)))
    harness.receive("n2", ForwardWrites(group(7, "SET b " + "x" * 500)))
    harness.receive("n2", ForwardWrites(group(8, "INCR b")))
    assert [value.first for _, value in harness.take_sent() if isinstance(value, WritesRefused)] == [7, 8]


def test_a_session_batch_beyond_the_bound_is_taken_when_nothing_else_waits() -> None:
    """Otherwise it would be refused forever."""
    harness = RouterHarness(max_forwarded_bytes=100)
    harness.replica.slow_disk = True
    harness.lead()
    harness.do("INCR a")
    harness.receive("n2", ForwardWrites(group(1, "SET b " + "x" * 500)))
    assert harness.take_sent() == []


@pytest.mark.parametrize(
    "arguments",
    [
        [b"MSET", *[b"k%d" % number if number % 2 == 0 else b"x" * 38 for number in range(190)]],
        [b"ZADD", b"z", *[b"%d" % (number % 10) for number in range(1_600)]],
        [b"RPUSH", b"l", *[b"x"] * 3_900],
    ],
    ids=lambda arguments: arguments[0].decode(),
)
def test_leader_accepts_every_command_that_a_node_accepts(arguments: list[bytes]) -> None:
    """Encoding enlarges a command of the maximum size. If refused, it would be resent forever and block its node's writes."""
    limit = 4_000
    follower, leader = (
        RouterHarness(max_entry_bytes=limit, max_arguments=4_000),
        RouterHarness(max_entry_bytes=limit, max_arguments=4_000),
    )
    follower.follow()
    leader.lead()
    assert sum(map(len, arguments)) <= limit
    follower.do(arguments)
    [sent] = follower.forwarded()
    leader.receive("n2", ForwardWrites(sent))
    assert contents(leader) == [[(OWN, 1, 1)]]


def test_a_reader_who_waits_behind_long_ids_is_taken_by_the_leader() -> None:
    """A blocked stream read is still accepted after each `$` is replaced by an ID of the maximum length."""
    limit, count = 255_000, 1_000
    follower = RouterHarness(max_entry_bytes=limit, max_arguments=2 * count + 4)
    leader = RouterHarness(max_entry_bytes=limit, max_arguments=2 * count + 4)
    follower.follow()
    leader.lead()
    other = b"o" * 16
    add = [[b"xadd", b"k%0*d" % (252, number), b"%d-%d" % (2**63, 2**63), b"f", b"v"] for number in range(count)]
    follower.commit_groups(SessionBatch(0, other, 1, 0, count, encode_commands([parse_request(each) for each in add])))
    arguments = [b"XREAD", b"BLOCK", b"0", b"STREAMS", *[each[1] for each in add], *[b"$"] * count]
    assert limit - 1_000 < sum(map(len, arguments)) <= limit
    follower.do(arguments)
    follower.commit_groups(*follower.forwarded())
    again = parse_request([b"xadd", add[0][1], b"*", b"f", b"v"])
    follower.commit_groups(SessionBatch(0, other, count + 1, count, 1, encode_commands([again])))
    [sent] = follower.forwarded()
    leader.receive("n2", ForwardWrites(sent))
    assert contents(leader) == [[(OWN, 2, 1)]]


def test_a_full_window_proposes_nothing() -> None:
    """Writes that wait for the in-flight window cause no empty entries."""
    harness = RouterHarness(window_session_batches=2)
    harness.lead()
    for _ in range(3):
        harness.do("INCR a")
    for _ in range(5):
        harness.flush()
    assert len(harness.replica.log) == 2


def test_batches_committed_by_another_leader_are_not_a_gap() -> None:
    harness = RouterHarness()
    harness.lead()
    harness.receive("n2", ForwardWrites(group(1, "INCR b")))
    harness.commit()
    harness.commit_groups(group(2, "INCR b"))
    harness.receive("n2", ForwardWrites(group(3, "INCR b")))
    assert harness.take_sent() == []
    harness.commit_groups(group(9, "INCR b"))
    harness.receive("n2", ForwardWrites(group(6, "INCR b")))
    assert harness.take_sent() == []


def test_a_node_that_connects_again_may_begin_anywhere() -> None:
    """A broken connection loses session batches, and only the state machine knows the next sequence number."""
    harness = RouterHarness()
    harness.lead()
    harness.receive("n2", ForwardWrites(group(1, "INCR b")))
    harness.router.peer_disconnected("n2")
    harness.receive("n2", ForwardWrites(group(5, "INCR b")))
    assert harness.take_sent() == []


def test_a_restarted_node_begins_a_session_of_its_own() -> None:
    """Another session of the same node is not measured by the numbers of the one before."""
    harness = RouterHarness()
    harness.lead()
    harness.receive("n2", ForwardWrites(group(1, "INCR b")))
    harness.receive("n2", ForwardWrites(group(1, "INCR b", session=OTHERS)))
    harness.commit()
    assert harness.take_sent() == []
    assert harness.replica.machine.session_last(OTHERS) == 1


def test_leadership_takes_the_session_batches_of_other_nodes_along() -> None:
    """A deposed leader drops forwarded session batches, because their nodes resend them to its successor."""
    harness = RouterHarness()
    harness.replica.slow_disk = True
    harness.lead(1)
    harness.do("INCR a")
    harness.receive("n2", ForwardWrites(group(1, "INCR b")))
    harness.follow("n3", 2)
    harness.replica.appending = False
    harness.lead(3)
    sessions = {session for batch in contents(harness)[1:] for session, _, _ in batch}
    assert THEIRS not in sessions
    harness.receive("n2", ForwardWrites(group(4, "INCR b")))
    assert [value for _, value in harness.take_sent() if isinstance(value, WritesRefused)] == []


def test_a_full_disk_is_reported_to_waiting_nodes() -> None:
    """The first waiting session batch of each node is refused with the reason."""
    harness = RouterHarness()
    harness.replica.slow_disk = True
    harness.lead()
    harness.do("INCR a")
    for first in (1, 2):
        harness.receive("n2", ForwardWrites(group(first, "INCR b")))
    harness.replica.refusal = Unavailable("the disk is full")
    harness.appended()
    assert harness.take_sent() == [("n2", WritesRefused(THEIRS, 1, "the disk is full", "n1"))]
    harness.receive("n2", ForwardWrites(group(3, "INCR b")))
    assert harness.take_sent() == [("n2", WritesRefused(THEIRS, 3, "gap", "n1"))]


def test_nonsense_of_another_node_is_counted_and_dropped() -> None:
    """An invalid session batch is not proposed."""
    harness = RouterHarness()
    harness.lead()
    harness.receive("n2", ForwardWrites(SessionBatch(0, THEIRS, 0, 0, 1, b"")))
    harness.receive("n2", ForwardWrites(SessionBatch(0, THEIRS, 1, 0, 0, b"\x90")))
    harness.receive("n2", ForwardWrites(SessionBatch(7, THEIRS, 1, 0, 1, b"\x90")))
    assert harness.router.requests.refused_frames == 3
    assert harness.batches() == []


def test_deeply_nested_batch_does_not_enter_the_log() -> None:
    """A replica might fail to decode it. It and its successors get a definite refusal, and the next valid one is applied."""
    harness = RouterHarness()
    harness.lead()
    sound = group(1, "SET b 1")
    nested = b"\x91\x94" + sound.commands[2:] + b"\x91" * 500_000 + b"\xc0"  # one field more, and what a field it is
    harness.receive("n2", ForwardWrites(SessionBatch(0, THEIRS, 1, 0, 1, nested)))
    harness.receive("n2", ForwardWrites(group(2, "SET b 2")))
    harness.flush()
    harness.commit()
    refused = [(value.first, value.reason) for _, value in harness.take_sent() if isinstance(value, WritesRefused)]
    assert refused == [
        (1, "the commands are nested in more than 16 levels, or one of them is unknown to this leader"),
        (2, "gap"),
    ]
    assert harness.batches() == []
    harness.receive("n2", ForwardWrites(sound))
    harness.flush()
    harness.commit()
    assert contents(harness) == [[(THEIRS, 1, 1)]]


# The log's clock.


def test_nothing_is_stamped_before_a_majority_of_clocks_is_known() -> None:
    """After a day in which all machines were off, the log's clock would jump over whatever was written with a time to live."""
    harness = RouterHarness()
    harness.clock.forget("n2")
    harness.clock.forget("n3")
    harness.lead()
    assert harness.do("set a 1 ex 100") == []
    assert not harness.replica.log
    harness.clock.observe("n2", WALL_MS, 0)
    harness.router.tick(harness.now_ms)
    harness.flush()
    assert len(harness.replica.log) == 1


def test_batches_carry_the_leaders_stamp() -> None:
    """The stamp follows the monotonic clock, from what a majority's wall clocks say."""
    harness = RouterHarness()
    harness.lead()
    harness.do("INCR a")
    harness.now_ms += 250
    harness.do("INCR a")
    assert [batch.stamp_ms for batch in harness.batches()] == [WALL_MS + 1000, WALL_MS + 1250]


def test_an_empty_batch_is_proposed_when_something_is_due() -> None:
    """An idle leader proposes one empty batch to expire keys, and no second while that is in flight."""
    harness = RouterHarness()
    harness.lead()
    harness.do("SET a 1 PX 100", "SET b 1")
    harness.commit()
    harness.pass_time(100)
    assert len(harness.batches()) == 1
    harness.pass_time(1)
    harness.pass_time(5)
    harness.pass_time(5)
    assert [len(batch.session_batches) for batch in harness.batches()] == [1, 0]
    harness.commit()
    harness.do("EXISTS a", "EXISTS b")
    harness.confirm()
    assert harness.answers()[2:] == [0, 1]
    harness.pass_time(100)
    assert len(harness.batches()) == 2


def test_only_the_leader_lets_things_expire() -> None:
    """A follower proposes nothing, whatever is due."""
    harness = RouterHarness()
    harness.follow()
    harness.do("SET a 1 PX 100")
    harness.commit_groups(*harness.forwarded())
    harness.pass_time(500)
    assert len(harness.replica.log) == 1


def test_a_read_sees_nothing_that_is_due() -> None:
    """A linearizable read waits for the batch that deletes the keys that had expired when it arrived."""
    harness = RouterHarness()
    harness.lead()
    harness.do("SET a 1 PX 100")
    harness.commit()
    harness.now_ms += 101
    assert harness.do("GET a") == []
    assert [len(batch.session_batches) for batch in harness.batches()] == [1, 0]
    harness.confirm()
    assert harness.answers() == [OK]
    harness.commit()
    assert harness.answers() == [OK, None]


def test_a_read_does_not_wait_for_an_expiry_of_a_lost_leadership() -> None:
    """A new leader has overwritten the expiry batch. Only a read of the expired key waits for that leader's."""
    harness = RouterHarness()
    harness.lead(1)
    harness.do("SET a 1 PX 100")
    harness.commit()
    harness.now_ms += 101
    harness.do("EXISTS b", "GET a")
    context = harness.replica.contexts[-1]
    harness.router.read_index_confirmed(context, 1)
    del harness.replica.log[1:]
    harness.change(Role.FOLLOWER, "n2", 2)
    assert harness.answers() == [OK, 0]
    harness.commit_groups()
    assert harness.answers() == [OK, 0, None]
