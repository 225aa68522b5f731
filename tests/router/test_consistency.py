"""The levels of RAFTKV.READ and RAFTKV.ACK."""

from __future__ import annotations

import pytest

from raftkv.kv.batch import SessionBatch
from raftkv.kv.commands.table import encode_commands, parse_request
from raftkv.kv.replies import NO_ARRAY, OK, Failure, Reply
from raftkv.kv.state_machine import KvMachine
from raftkv.router.replicated import ack_levels
from tests.router.harness import Stand
from tests.router.memory_store import MemoryRows


def test_current_levels_can_be_queried() -> None:
    """Each level and each acknowledgement is told as it is written; RESET goes back to the beginning."""
    stand = Stand()
    stand.lead()
    assert stand.do("RAFTKV.READ", "RAFTKV.ACK") == [b"linearizable", b"quorum"]
    for level in ("lease", "bounded 200", "session 7", "local", "linearizable"):
        assert stand.do(f"RAFTKV.READ {level}", "RAFTKV.READ") == [OK, level.encode()]
    assert stand.do("READONLY", "RAFTKV.READ", "READWRITE", "RAFTKV.READ") == [OK, b"local", OK, b"linearizable"]
    assert stand.do("RAFTKV.ACK ALL", "RAFTKV.ACK", "RAFTKV.ACK all 50", "RAFTKV.ACK") == [OK, b"all", OK, b"all 50"]
    stand.do("RAFTKV.READ local", "RESET")
    assert stand.do("RAFTKV.READ", "RAFTKV.ACK") == [b"linearizable", b"quorum"]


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
    stand = Stand()
    stand.lead()
    refusal, read, ack = stand.do(request_, "RAFTKV.READ", "RAFTKV.ACK")
    assert isinstance(refusal, Failure)
    assert text in refusal.message
    assert (read, ack) == (b"linearizable", b"quorum")


def test_a_bounded_read_asks_only_when_the_state_may_be_too_old() -> None:
    """The time counts from when the last read index was asked for, not from when the answer came."""
    stand = Stand()
    stand.follow("n2")
    assert stand.do("RAFTKV.READ bounded 100", "GET k") == [OK]
    stand.pass_time(50)
    stand.tell_point()
    assert stand.answers() == [OK, None]
    stand.pass_time(50)
    assert stand.do("GET k") == [None]
    assert stand.questions() == []
    stand.pass_time(1)
    assert stand.do("GET k") == []
    assert len(stand.questions()) == 1


def test_a_session_reads_what_it_has_written_elsewhere() -> None:
    """A read waits until the state has the entry that was named, and asks nobody; a node that never gets it says so in time."""
    stand = Stand()
    stand.follow("n2")
    assert stand.do("RAFTKV.READ session 1", "GET k") == [OK]
    stand.commit_groups(group("SET k v"))
    assert stand.answers() == [OK, b"v"]
    stand.do("RAFTKV.READ session 1000000", "GET k")
    stand.pass_time(6_000)
    refusal = stand.answers()[-1]
    assert isinstance(refusal, Failure)
    assert refusal.code == "CLUSTERDOWN"
    assert stand.do("RAFTKV.READ session 1", "GET k") == [OK, b"v"]
    assert stand.questions() == []


def test_a_lease_will_do_only_if_it_will_for_all() -> None:
    """Reads that share a round share what they ask for."""
    stand = Stand()
    stand.lead()
    stand.router.open(2, "")
    stand.do("RAFTKV.READ lease", "GET k")
    assert stand.replica.leases == [True]
    stand.confirm()
    stand.ask("GET k")
    stand.ask("GET k", connection=2)
    stand.flush()
    assert stand.replica.leases == [True, False]


def test_a_write_waits_for_all() -> None:
    """It is answered when every voter and standby has it; the next reply waits behind it."""
    stand = Stand()
    stand.lead()
    stand.replica.elsewhere = {"n2": 0, "n3": 0}
    stand.do("RAFTKV.ACK all", "SET k v", "INCR n")
    stand.commit()
    assert stand.answers() == [OK]
    stand.replica.elsewhere, stand.replica.peer_match_indexes = {"n2": 9, "n3": 0}, [9, 0]
    stand.flush()
    assert stand.answers() == [OK]
    stand.replica.elsewhere, stand.replica.peer_match_indexes = {"n2": 9, "n3": 9}, [9, 9]
    stand.flush()
    assert stand.answers() == [OK, OK, 1]


def test_a_write_that_too_few_have_in_time_has_happened_all_the_same() -> None:
    """The error says so, and who is missing; an error of the command itself stays what it is, and so does that there was nothing to do."""
    stand = Stand()
    stand.lead()
    stand.replica.elsewhere = {"n2": 9, "n3": 0}
    stand.do("RAFTKV.ACK all", "SET k w", "INCR k", "LMPOP 1 none LEFT", "SET k x NX", "RPUSH q job", "LPOP q")
    stand.do("MULTI", "PUBLISH c m", "SET k w", "EXEC")
    stand.commit()
    stand.pass_time(5_000)
    assert stand.answers()[3:5] == [NO_ARRAY, None]
    pushed, popped, *_, transaction = stand.answers()[5:]
    assert (str(pushed).count("answered 1,"), popped) == (1, b"job")
    assert isinstance(transaction, Failure)
    assert "answered [OK]," in transaction.message
    late, wrong = stand.answers()[1:3]
    assert isinstance(late, Failure)
    assert isinstance(wrong, Failure)
    assert (late.code, wrong.code) == ("UNDERREPLICATED", "ERR")
    assert late.message.endswith("n3")
    assert stand.do("READONLY", "GET k") == [OK, b"w"]


def test_data_that_waits_for_all_is_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    """A few bytes may ask for megabytes. Where too much of such replies waits for a node that is away, the oldest leave as if their time
    were over, and only they: what is answered in a word takes no room."""
    monkeypatch.setattr(ack_levels, "KEPT_BYTES", 2500)
    stand = Stand()
    stand.router.open(2, "")
    stand.lead()
    stand.do("SET k " + "x" * 1000)
    stand.commit()
    stand.replica.elsewhere = {"n2": 0}
    stand.do("RAFTKV.ACK all", "SET other v", connection=2)
    stand.do("RAFTKV.ACK all")
    for count in (0, 0, 1, 2):
        stand.do("GETEX k")
        stand.commit()
        assert stand.answers()[2:] == [b"x" * 1000] * count
    assert stand.answers(2) == [OK]


def test_a_client_says_how_long_all_may_take() -> None:
    """Then it has an answer in the time that it has for one."""
    stand = Stand()
    stand.lead()
    stand.replica.elsewhere = {"n2": 0}
    stand.do("RAFTKV.ACK all 200", "SET k v")
    stand.commit()
    stand.pass_time(199)
    assert stand.answers() == [OK]
    stand.pass_time(1)
    late = stand.answers()[-1]
    assert isinstance(late, Failure)
    assert late.code == "UNDERREPLICATED"


def test_session_index_covers_reads() -> None:
    """A client that carries it to another node reads nothing older there than what was read here."""
    stand = Stand()
    stand.follow("n2")
    stand.commit_groups(group("SET k v"))
    assert stand.do("RAFTKV.READ local", "GET k", "RAFTKV.INDEX") == [OK, b"v", 1]


def test_the_index_stays_when_the_state_goes_back() -> None:
    """A wrong state is replaced by an older one, from which this node goes on."""
    stand = Stand()
    stand.follow("n2")
    stand.commit_groups(group("SET k v"))
    assert stand.do("RAFTKV.INDEX") == [1]
    stand.replica.machine = KvMachine(MemoryRows())
    assert stand.do("RAFTKV.INDEX") == [1]


def test_the_leaders_disk_is_enough_for_what_is_answered_ok_anyhow() -> None:
    """SET is answered when it is on the disk here, before anybody else has it; INCR is not. WAIT does not take it for committed."""
    stand = Stand()
    stand.lead()
    stand.replica.slow_disk = True
    assert stand.do("RAFTKV.ACK leader", "SET k v") == [OK]
    stand.appended()
    assert stand.answers() == [OK, OK]
    assert stand.do("RAFTKV.INDEX", "WAIT 1 0") == [1]
    stand.replica.peer_match_indexes = [1]
    stand.flush()
    assert stand.answers() == [OK, OK, 1, 1]
    stand.do("INCR n")
    stand.appended()
    assert len(stand.answers()) == 4
    stand.commit()
    assert stand.answers()[-1] == 1


def with_an_early_answer() -> Stand:
    """A leader that has acknowledged a SET which only its own disk has."""
    stand = Stand()
    stand.lead()
    stand.replica.slow_disk = True
    stand.do("RAFTKV.ACK leader", "SET k v")
    stand.appended()
    return stand


def test_a_read_after_an_early_answer_waits_for_the_write() -> None:
    """The write is not committed yet when the leader's disk has it, and the read comes after it on the connection."""
    stand = with_an_early_answer()
    stand.do("GET k")
    stand.confirm()
    assert stand.answers() == [OK, OK]
    stand.commit()
    stand.confirm()
    assert stand.answers() == [OK, OK, b"v"]


def test_write_known_only_to_a_lost_leader_overwrites_nothing() -> None:
    """A write was answered when this node had it, and the leadership was lost before anybody else did. The client may have written the key
    again since, elsewhere: when this node leads again the old write does not happen, and those behind it do."""
    stand = Stand()
    stand.lead()
    stand.replica.slow_disk = True
    stand.do("RAFTKV.ACK leader", "SET k old")
    stand.appended()
    stand.do("INCR n")
    stand.appended()
    stand.replica.log.clear()
    stand.follow("n2", term=2)
    stand.commit_groups(group("SET k new"))
    assert stand.do("READONLY", "GET k") == []  # INCR has no answer yet
    stand.lead(term=3)
    stand.appended()
    stand.commit()
    assert stand.answers()[1:] == [OK, 1, OK, b"new"]


def test_a_leader_ack_is_visible_to_its_connection_in_any_order() -> None:
    """An earlier write is answered after a later one, and the later one is still what the next read waits for."""
    stand = Stand()
    stand.lead()
    stand.replica.slow_disk = True
    stand.do("RAFTKV.ACK leader", "INCR a")
    stand.do("SET b 1")
    stand.appended()
    stand.appended()
    stand.commit(1)
    assert stand.answers() == [OK, 1, OK]
    assert stand.do("RAFTKV.INDEX") == [2]
    stand.do("GET b")
    stand.confirm()
    assert len(stand.answers()) == 4
    stand.commit()
    stand.confirm()
    assert stand.answers()[-1] == b"1"


def test_a_leader_acked_write_is_awaited_until_its_outcome_is_decided() -> None:
    """Another leader may have it all the same: then a read that would do with the state as it is does not miss what its connection has
    written, and the index is not one from before that."""
    stand = with_an_early_answer()
    stand.follow("n2", term=2)
    assert stand.do("RAFTKV.READ session 0", "GET k") == [OK]
    stand.commit()
    assert stand.answers()[-1] == b"v"
    assert stand.do("RAFTKV.INDEX") == [1]


def test_a_read_stops_waiting_for_a_lost_write() -> None:
    """The entry will never be there once one of a later leader is before its place."""
    stand = with_an_early_answer()
    stand.do("SET k w")
    stand.appended()
    stand.do("GET k")
    stand.do("READONLY", "GET k")
    assert stand.do("RAFTKV.INDEX", connection=1) == []
    stand.replica.log.clear()
    stand.follow("n2", term=2)
    stand.take_sent()
    stand.commit_groups(group("SET k new"))
    questions = stand.questions()
    assert len(questions) == 1
    stand.tell_point(questions[0])
    assert stand.answers()[3:] == [b"new", OK, b"new", 1]


def test_wait_reports_a_possibly_lost_leader_ack_once() -> None:
    """What others have at the place of the write may be something else, so that no number would be true. What is written after that is
    counted as ever."""
    stand = with_an_early_answer()
    stand.replica.log.clear()
    stand.replica.peer_match_indexes = [7, 7]
    stand.follow("n2", term=2)
    [doubt, nodes] = stand.do("WAIT 1 0", "WAIT 1 0")
    assert isinstance(doubt, Failure)
    assert doubt.code == "UNCERTAIN"
    assert nodes == 2


def test_a_pending_wait_fails_when_leadership_is_lost() -> None:
    """It would wait for ever, or be told of other writes."""
    stand = with_an_early_answer()
    assert stand.do("WAIT 1 0") == []
    stand.follow("n2", term=2)
    assert [reply.code for reply in stand.answers() if isinstance(reply, Failure)] == ["UNCERTAIN"]


def test_wait_reports_writes_of_the_next_leadership() -> None:
    """A node that leads again has acknowledged another write alone: the doubt about the first one does not make that one safe."""
    stand = with_an_early_answer()
    stand.follow("n2", term=2)
    stand.lead(term=3)
    stand.do("SET k w")
    stand.appended()
    stand.appended()
    assert [type(reply) for reply in stand.do("WAIT 1 0", "WAIT 1 0")] == [Failure]
    stand.replica.peer_match_indexes = [len(stand.replica.log)]
    stand.flush()
    assert stand.answers()[-1] == 1


def test_write_committed_as_leadership_is_lost_is_counted() -> None:
    """There is nothing to doubt."""
    stand = with_an_early_answer()
    stand.commit()
    stand.follow("n2", term=2)
    assert stand.do("WAIT 1 0") == [1]


def test_writes_that_wait_for_all_share_their_time() -> None:
    """What waits behind a write that too few had in time has no more time than it had when it came."""
    stand = Stand()
    stand.lead()
    stand.replica.elsewhere = {"n3": 0}
    stand.do("RAFTKV.ACK all", "SET k v", "GETRANGE k 0 9", "SET k w")
    stand.commit()
    stand.pass_time(5_000)
    assert [reply.code for reply in stand.answers() if isinstance(reply, Failure)] == [
        "UNDERREPLICATED",
        "OVERLOADED",
        "OVERLOADED",
    ]


def group(*lines: str) -> SessionBatch:
    """Commands of another node's client."""
    commands = [parse_request(line.encode().split()) for line in lines]
    return SessionBatch(0, b"another node's s", 1, 0, len(commands), encode_commands(commands))


@pytest.mark.parametrize(("asked", "answer"), [("WAIT 2 500", 1), ("BLPOP q 0.5", NO_ARRAY)])
def test_a_request_after_an_underreplicated_write_gets_its_full_timeout(asked: str, answer: Reply) -> None:
    """It begins when the request is dispatched, not when it arrived."""
    stand = Stand()
    stand.lead()
    stand.replica.elsewhere, stand.replica.peer_match_indexes = {"n2": 9, "n3": 0}, [9, 0]
    stand.do("RAFTKV.ACK all 1000", "SET k v", "PING", asked)
    stand.commit()
    stand.pass_time(1_000)
    stand.commit()
    stand.pass_time(499)
    assert len(stand.answers()) == 3
    stand.pass_time(1)
    assert stand.answers()[3:] == [answer]


def test_a_read_between_writes_that_too_few_have_is_answered() -> None:
    """It has written nothing that a node could lack."""
    stand = Stand()
    stand.lead()
    stand.replica.elsewhere = {"n3": 0}
    stand.do("RAFTKV.ACK all", "SET k v", "STRLEN k", "SET k w")
    stand.commit()
    stand.pass_time(5_000)
    first, length, second = stand.answers()[1:]
    assert length == 1
    assert [reply.code for reply in (first, second) if isinstance(reply, Failure)] == ["UNDERREPLICATED"] * 2


@pytest.mark.parametrize("count", [21, 1_001])
def test_a_long_transaction_reports_underreplication(count: int) -> None:
    """However many commands it has."""
    stand = Stand()
    stand.lead()
    stand.replica.elsewhere = {"n3": 0}
    stand.do("RAFTKV.ACK all", "MULTI", *["SET k v"] * count, "EXEC")
    stand.commit()
    stand.pass_time(5_000)
    told = stand.answers()[-1]
    assert isinstance(told, Failure)
    assert told.code == "UNDERREPLICATED"


def test_a_set_with_a_ttl_gets_a_leader_ack() -> None:
    """SETEX is answered OK whatever there is, as SET is."""
    stand = Stand()
    stand.lead()
    stand.replica.slow_disk = True
    stand.do("RAFTKV.ACK leader", "SETEX k 10 v")
    stand.replica.slow_disk = False
    stand.appended()
    assert stand.answers() == [OK, OK]
