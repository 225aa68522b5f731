"""The levels of RAFTKV.READ and RAFTKV.ACK."""

import pytest

from raftkv.kv.batch import SessionBatch
from raftkv.kv.commands.table import encode_commands, parse_request
from raftkv.kv.replies import NO_ARRAY, OK, Failure, Reply
from raftkv.kv.state_machine import KvMachine
from raftkv.node.router.replicated import ack_levels
from tests.node.router.harness import RouterHarness
from tests.node.router.memory_store import MemoryRows


def test_current_levels_can_be_queried() -> None:
    """Each level and each acknowledgement is told as it is written; RESET goes back to the beginning."""
    harness = RouterHarness()
    harness.lead()
    assert harness.do("RAFTKV.READ", "RAFTKV.ACK") == [b"linearizable", b"quorum"]
    for level in ("lease", "bounded 200", "session 7", "local", "linearizable"):
        assert harness.do(f"RAFTKV.READ {level}", "RAFTKV.READ") == [OK, level.encode()]
    assert harness.do("READONLY", "RAFTKV.READ", "READWRITE", "RAFTKV.READ") == [OK, b"local", OK, b"linearizable"]
    assert harness.do("RAFTKV.ACK ALL", "RAFTKV.ACK", "RAFTKV.ACK all 50", "RAFTKV.ACK") == [OK, b"all", OK, b"all 50"]
    harness.do("RAFTKV.READ local", "RESET")
    assert harness.do("RAFTKV.READ", "RAFTKV.ACK") == [b"linearizable", b"quorum"]


@pytest.mark.parametrize(
    ("request_", "text"),
    [
        ("RAFTKV.READ sometimes", "not one of linearizable, lease, bounded, session, local"),
        ("RAFTKV.READ bounded", "bounded takes a number"),
        ("RAFTKV.READ bounded x", "not an integer"),
        ("RAFTKV.READ session -1", "non-negative"),
        ("RAFTKV.READ local 5", "local takes no argument"),
        ("RAFTKV.ACK one", "not one of quorum, all, leader"),
        ("RAFTKV.ACK all 3 4", "at most one number"),
        ("RAFTKV.ACK all -1", "non-negative"),
        ("RAFTKV.ACK quorum 3", "no argument"),
    ],
)
def test_unknown_level_is_refused(request_: str, text: str) -> None:
    """And what held goes on to hold."""
    harness = RouterHarness()
    harness.lead()
    refusal, read, ack = harness.do(request_, "RAFTKV.READ", "RAFTKV.ACK")
    assert isinstance(refusal, Failure)
    assert text in refusal.message
    assert (read, ack) == (b"linearizable", b"quorum")


def test_a_bounded_read_asks_only_when_the_state_may_be_too_old() -> None:
    """The time counts from when the last read index was asked for, not from when the answer came."""
    harness = RouterHarness()
    harness.follow("n2")
    assert harness.do("RAFTKV.READ bounded 100", "GET k") == [OK]
    harness.pass_time(50)
    harness.tell_point()
    assert harness.answers() == [OK, None]
    harness.pass_time(50)
    assert harness.do("GET k") == [None]
    assert harness.questions() == []
    harness.pass_time(1)
    assert harness.do("GET k") == []
    assert len(harness.questions()) == 1


def test_a_session_reads_what_it_has_written_elsewhere() -> None:
    """A read waits until the state has the entry that was named, and asks nobody; a node that never gets it says so in time."""
    harness = RouterHarness()
    harness.follow("n2")
    assert harness.do("RAFTKV.READ session 1", "GET k") == [OK]
    harness.commit_groups(group("SET k v"))
    assert harness.answers() == [OK, b"v"]
    harness.do("RAFTKV.READ session 1000000", "GET k")
    harness.pass_time(6_000)
    refusal = harness.answers()[-1]
    assert isinstance(refusal, Failure)
    assert refusal.code == "CLUSTERDOWN"
    assert harness.do("RAFTKV.READ session 1", "GET k") == [OK, b"v"]
    assert harness.questions() == []


def test_a_lease_will_do_only_if_it_will_for_all() -> None:
    """Reads that share a round share what they ask for."""
    harness = RouterHarness()
    harness.lead()
    harness.router.open(2, "")
    harness.do("RAFTKV.READ lease", "GET k")
    assert harness.replica.leases == [True]
    harness.confirm()
    harness.ask("GET k")
    harness.ask("GET k", connection=2)
    harness.flush()
    assert harness.replica.leases == [True, False]


def test_a_write_waits_for_all() -> None:
    """It is answered when every voter and standby has it; the next reply waits behind it."""
    harness = RouterHarness()
    harness.lead()
    harness.replica.elsewhere = {"n2": 0, "n3": 0}
    harness.do("RAFTKV.ACK all", "SET k v", "INCR n")
    harness.commit()
    assert harness.answers() == [OK]
    harness.replica.elsewhere, harness.replica.peer_match_indexes = {"n2": 9, "n3": 0}, [9, 0]
    harness.flush()
    assert harness.answers() == [OK]
    harness.replica.elsewhere, harness.replica.peer_match_indexes = {"n2": 9, "n3": 9}, [9, 9]
    harness.flush()
    assert harness.answers() == [OK, OK, 1]


def test_a_write_that_too_few_have_in_time_has_happened_all_the_same() -> None:
    """The error says so, and who is missing; an error of the command itself stays what it is, and so does that there was nothing to do."""
    harness = RouterHarness()
    harness.lead()
    harness.replica.elsewhere = {"n2": 9, "n3": 0}
    harness.do("RAFTKV.ACK all", "SET k w", "INCR k", "LMPOP 1 none LEFT", "SET k x NX", "RPUSH q job", "LPOP q")
    harness.do("MULTI", "PUBLISH c m", "SET k w", "EXEC")
    harness.commit()
    harness.pass_time(5_000)
    assert harness.answers()[3:5] == [NO_ARRAY, None]
    pushed, popped, *_, transaction = harness.answers()[5:]
    assert (str(pushed).count("answered 1,"), popped) == (1, b"job")
    assert isinstance(transaction, Failure)
    assert "answered [OK]," in transaction.message
    late, wrong = harness.answers()[1:3]
    assert isinstance(late, Failure)
    assert isinstance(wrong, Failure)
    assert (late.code, wrong.code) == ("UNDERREPLICATED", "ERR")
    assert late.message.endswith("n3")
    assert harness.do("READONLY", "GET k") == [OK, b"w"]


def test_data_that_waits_for_all_is_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    """A few bytes may ask for megabytes. Where too much of such replies waits for a node that is away, the oldest leave as if their time
    were over, and only they: what is answered in a word takes no room."""
    monkeypatch.setattr(ack_levels, "KEPT_BYTES", 2500)
    harness = RouterHarness()
    harness.router.open(2, "")
    harness.lead()
    harness.do("SET k " + "x" * 1000)
    harness.commit()
    harness.replica.elsewhere = {"n2": 0}
    harness.do("RAFTKV.ACK all", "SET other v", connection=2)
    harness.do("RAFTKV.ACK all")
    for count in (0, 0, 1, 2):
        harness.do("GETEX k")
        harness.commit()
        assert harness.answers()[2:] == [b"x" * 1000] * count
    assert harness.answers(2) == [OK]


def test_a_client_says_how_long_all_may_take() -> None:
    """Then it has an answer in the time that it has for one."""
    harness = RouterHarness()
    harness.lead()
    harness.replica.elsewhere = {"n2": 0}
    harness.do("RAFTKV.ACK all 200", "SET k v")
    harness.commit()
    harness.pass_time(199)
    assert harness.answers() == [OK]
    harness.pass_time(1)
    late = harness.answers()[-1]
    assert isinstance(late, Failure)
    assert late.code == "UNDERREPLICATED"


def test_session_index_covers_reads() -> None:
    """A client that carries it to another node reads nothing older there than what was read here."""
    harness = RouterHarness()
    harness.follow("n2")
    harness.commit_groups(group("SET k v"))
    assert harness.do("RAFTKV.READ local", "GET k", "RAFTKV.INDEX") == [OK, b"v", 1]


def test_the_index_stays_when_the_state_goes_back() -> None:
    """A wrong state is replaced by an older one, from which this node goes on."""
    harness = RouterHarness()
    harness.follow("n2")
    harness.commit_groups(group("SET k v"))
    assert harness.do("RAFTKV.INDEX") == [1]
    harness.replica.machine = KvMachine(MemoryRows())
    assert harness.do("RAFTKV.INDEX") == [1]


def test_the_leaders_disk_is_enough_for_what_is_answered_ok_anyhow() -> None:
    """SET is answered when it is on the disk here, before anybody else has it; INCR is not. WAIT does not take it for committed."""
    harness = RouterHarness()
    harness.lead()
    harness.replica.slow_disk = True
    assert harness.do("RAFTKV.ACK leader", "SET k v") == [OK]
    harness.appended()
    assert harness.answers() == [OK, OK]
    assert harness.do("RAFTKV.INDEX", "WAIT 1 0") == [1]
    harness.replica.peer_match_indexes = [1]
    harness.flush()
    assert harness.answers() == [OK, OK, 1, 1]
    harness.do("INCR n")
    harness.appended()
    assert len(harness.answers()) == 4
    harness.commit()
    assert harness.answers()[-1] == 1


def with_an_early_answer() -> RouterHarness:
    """A leader that has acknowledged a SET which only its own disk has."""
    harness = RouterHarness()
    harness.lead()
    harness.replica.slow_disk = True
    harness.do("RAFTKV.ACK leader", "SET k v")
    harness.appended()
    return harness


def test_a_read_after_an_early_answer_waits_for_the_write() -> None:
    """The write is not committed yet when the leader's disk has it, and the read comes after it on the connection."""
    harness = with_an_early_answer()
    harness.do("GET k")
    harness.confirm()
    assert harness.answers() == [OK, OK]
    harness.commit()
    harness.confirm()
    assert harness.answers() == [OK, OK, b"v"]


def test_write_known_only_to_a_lost_leader_overwrites_nothing() -> None:
    """A write was answered when this node had it, and the leadership was lost before anybody else did. The client may have written the key
    again since, elsewhere: when this node leads again the old write does not happen, and those behind it do."""
    harness = RouterHarness()
    harness.lead()
    harness.replica.slow_disk = True
    harness.do("RAFTKV.ACK leader", "SET k old")
    harness.appended()
    harness.do("INCR n")
    harness.appended()
    harness.replica.log.clear()
    harness.follow("n2", term=2)
    harness.commit_groups(group("SET k new"))
    assert harness.do("READONLY", "GET k") == []  # INCR has no answer yet
    harness.lead(term=3)
    harness.appended()
    harness.commit()
    assert harness.answers()[1:] == [OK, 1, OK, b"new"]


def test_a_leader_ack_is_visible_to_its_connection_in_any_order() -> None:
    """An earlier write is answered after a later one, and the later one is still what the next read waits for."""
    harness = RouterHarness()
    harness.lead()
    harness.replica.slow_disk = True
    harness.do("RAFTKV.ACK leader", "INCR a")
    harness.do("SET b 1")
    harness.appended()
    harness.appended()
    harness.commit(1)
    assert harness.answers() == [OK, 1, OK]
    assert harness.do("RAFTKV.INDEX") == [2]
    harness.do("GET b")
    harness.confirm()
    assert len(harness.answers()) == 4
    harness.commit()
    harness.confirm()
    assert harness.answers()[-1] == b"1"


def test_a_leader_acked_write_is_awaited_until_its_outcome_is_decided() -> None:
    """Another leader may have it all the same: then a read that would do with the state as it is does not miss what its connection has
    written, and the index is not one from before that."""
    harness = with_an_early_answer()
    harness.follow("n2", term=2)
    assert harness.do("RAFTKV.READ session 0", "GET k") == [OK]
    harness.commit()
    assert harness.answers()[-1] == b"v"
    assert harness.do("RAFTKV.INDEX") == [1]


def test_a_read_stops_waiting_for_a_lost_write() -> None:
    """The entry will never be there once one of a later leader is before its place."""
    harness = with_an_early_answer()
    harness.do("SET k w")
    harness.appended()
    harness.do("GET k")
    harness.do("READONLY", "GET k")
    assert harness.do("RAFTKV.INDEX", connection=1) == []
    harness.replica.log.clear()
    harness.follow("n2", term=2)
    harness.take_sent()
    harness.commit_groups(group("SET k new"))
    questions = harness.questions()
    assert len(questions) == 1
    harness.tell_point(questions[0])
    assert harness.answers()[3:] == [b"new", OK, b"new", 1]


def test_wait_reports_a_possibly_lost_leader_ack_once() -> None:
    """What others have at the place of the write may be something else, so that no number would be true. What is written after that is
    counted as ever."""
    harness = with_an_early_answer()
    harness.replica.log.clear()
    harness.replica.peer_match_indexes = [7, 7]
    harness.follow("n2", term=2)
    [doubt, nodes] = harness.do("WAIT 1 0", "WAIT 1 0")
    assert isinstance(doubt, Failure)
    assert doubt.code == "UNCERTAIN"
    assert nodes == 2


def test_a_pending_wait_fails_when_leadership_is_lost() -> None:
    """It would wait for ever, or be told of other writes."""
    harness = with_an_early_answer()
    assert harness.do("WAIT 1 0") == []
    harness.follow("n2", term=2)
    assert [reply.code for reply in harness.answers() if isinstance(reply, Failure)] == ["UNCERTAIN"]


def test_wait_reports_writes_of_the_next_leadership() -> None:
    """A node that leads again has acknowledged another write alone: the doubt about the first one does not make that one safe."""
    harness = with_an_early_answer()
    harness.follow("n2", term=2)
    harness.lead(term=3)
    harness.do("SET k w")
    harness.appended()
    harness.appended()
    assert [type(reply) for reply in harness.do("WAIT 1 0", "WAIT 1 0")] == [Failure]
    harness.replica.peer_match_indexes = [len(harness.replica.log)]
    harness.flush()
    assert harness.answers()[-1] == 1


def test_write_committed_as_leadership_is_lost_is_counted() -> None:
    """There is nothing to doubt."""
    harness = with_an_early_answer()
    harness.commit()
    harness.follow("n2", term=2)
    assert harness.do("WAIT 1 0") == [1]


def test_writes_that_wait_for_all_share_their_time() -> None:
    """What waits behind a write that too few had in time has no more time than it had when it came."""
    harness = RouterHarness()
    harness.lead()
    harness.replica.elsewhere = {"n3": 0}
    harness.do("RAFTKV.ACK all", "SET k v", "GETRANGE k 0 9", "SET k w")
    harness.commit()
    harness.pass_time(5_000)
    assert [reply.code for reply in harness.answers() if isinstance(reply, Failure)] == [
        "UNDERREPLICATED",
        "CLUSTERDOWN",
        "CLUSTERDOWN",
    ]


def group(*lines: str) -> SessionBatch:
    """Commands of another node's client."""
    commands = [parse_request(line.encode().split()) for line in lines]
    return SessionBatch(0, b"another node's s", 1, 0, len(commands), encode_commands(commands))


@pytest.mark.parametrize(("asked", "answer"), [("WAIT 2 500", 1), ("BLPOP q 0.5", NO_ARRAY)])
def test_a_request_after_an_underreplicated_write_gets_its_full_timeout(asked: str, answer: Reply) -> None:
    """It begins when the request is dispatched, not when it arrived."""
    harness = RouterHarness()
    harness.lead()
    harness.replica.elsewhere, harness.replica.peer_match_indexes = {"n2": 9, "n3": 0}, [9, 0]
    harness.do("RAFTKV.ACK all 1000", "SET k v", "PING", asked)
    harness.commit()
    harness.pass_time(1_000)
    harness.commit()
    harness.pass_time(499)
    assert len(harness.answers()) == 3
    harness.pass_time(1)
    assert harness.answers()[3:] == [answer]


def test_a_read_between_writes_that_too_few_have_is_answered() -> None:
    """It has written nothing that a node could lack."""
    harness = RouterHarness()
    harness.lead()
    harness.replica.elsewhere = {"n3": 0}
    harness.do("RAFTKV.ACK all", "SET k v", "STRLEN k", "SET k w")
    harness.commit()
    harness.pass_time(5_000)
    first, length, second = harness.answers()[1:]
    assert length == 1
    assert [reply.code for reply in (first, second) if isinstance(reply, Failure)] == ["UNDERREPLICATED"] * 2


@pytest.mark.parametrize("count", [21, 1_001])
def test_a_long_transaction_reports_underreplication(count: int) -> None:
    """However many commands it has."""
    harness = RouterHarness()
    harness.lead()
    harness.replica.elsewhere = {"n3": 0}
    harness.do("RAFTKV.ACK all", "MULTI", *["SET k v"] * count, "EXEC")
    harness.commit()
    harness.pass_time(5_000)
    told = harness.answers()[-1]
    assert isinstance(told, Failure)
    assert told.code == "UNDERREPLICATED"


def test_a_set_with_a_ttl_gets_a_leader_ack() -> None:
    """SETEX is answered OK whatever there is, as SET is."""
    harness = RouterHarness()
    harness.lead()
    harness.replica.slow_disk = True
    harness.do("RAFTKV.ACK leader", "SETEX k 10 v")
    harness.replica.slow_disk = False
    harness.appended()
    assert harness.answers() == [OK, OK]
