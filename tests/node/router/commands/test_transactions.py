"""MULTI, EXEC, DISCARD, WATCH and UNWATCH on one router: Redis's replies, order, limits and outcomes."""

import pytest

from raftkv.kv.commands.table import decode_logged, parse_request
from raftkv.kv.commands.transactions import REPLY_OMITTED, Transaction
from raftkv.kv.replies import NO_ARRAY, OK, Failure, Pushes, Reply, Simple
from raftkv.node.router.frontend import exec_reply
from raftkv.node.router.frontend.transactions import ABORTED, NOT_INSIDE, QUEUED, UNWATCHED
from raftkv.node.router.overload.limits import ARGUMENT_BYTES, IDLE_MS
from raftkv.raft.ready import Role
from tests.node.router.harness import RouterHarness

PONG = Simple("PONG")
OVERLOADED = "OVERLOADED"


def err(message: str, code: str = "ERR") -> Failure:
    """An error reply."""
    return Failure(code, message)


def leading(**settings: int) -> RouterHarness:
    """A harness that leads."""
    harness = RouterHarness(**settings)
    harness.lead()
    return harness


def ask(harness: RouterHarness, *lines: str | list[bytes], connection: int = 1) -> list[Reply]:
    """Submit requests in one piece and let the cluster work until nothing moves; what was answered since."""
    before = len(harness.answers(connection))
    harness.do(*lines, connection=connection)
    settle(harness)
    return harness.answers(connection)[before:]


def settle(harness: RouterHarness) -> None:
    """Commit and confirm everything."""
    while len(harness.replica.log) > harness.replica.applied_index or harness.replica.contexts:
        harness.commit()
        harness.confirm()


def codes(replies: list[Reply]) -> list[Reply | str]:
    """The replies, failures by their codes."""
    return [reply.code if isinstance(reply, Failure) else reply for reply in replies]


EXCHANGES: dict[str, list[tuple[str, Reply]]] = {
    "nothing begun": [
        ("EXEC", err("EXEC without MULTI")),
        ("DISCARD", err("DISCARD without MULTI")),
        ("UNWATCH", OK),
        ("WATCH", err("wrong number of arguments for 'watch' command")),
        ("MULTI x", err("wrong number of arguments for 'multi' command")),
        ("EXEC x", err("Transaction discarded because of: wrong number of arguments for 'exec' command", "EXECABORT")),
        ("DISCARD x", err("wrong number of arguments for 'discard' command")),
        ("UNWATCH x", err("wrong number of arguments for 'unwatch' command")),
        ("GET a", None),
    ],
    "empty": [("MULTI", OK), ("EXEC", []), ("EXEC", err("EXEC without MULTI"))],
    "nested": [("MULTI", OK), ("MULTI", err("MULTI calls can not be nested")), ("SET a 1", QUEUED), ("EXEC", [OK])],
    "watch inside": [("MULTI", OK), ("WATCH a", err("WATCH inside MULTI is not allowed")), ("EXEC", [])],
    "unwatch inside": [("MULTI", OK), ("UNWATCH", QUEUED), ("GET a", QUEUED), ("EXEC", [OK, None])],
    "unknown": [
        ("MULTI", OK),
        ("SET a 1", QUEUED),
        ("NONSENSE 1", err("unknown command 'NONSENSE', with args beginning with: '1' ")),
        ("SET a 2", QUEUED),
        ("EXEC", ABORTED),
        ("GET a", None),
    ],
    "arity": [
        ("MULTI", OK),
        ("GET", err("wrong number of arguments for 'get' command")),
        ("EXEC", ABORTED),
        ("PING", PONG),
    ],
    "exec with arguments": [
        ("MULTI", OK),
        ("SET a 1", QUEUED),
        ("EXEC x", err("Transaction discarded because of: wrong number of arguments for 'exec' command", "EXECABORT")),
        ("EXEC", err("EXEC without MULTI")),
        ("GET a", None),
    ],
    "discard with arguments": [
        ("MULTI", OK),
        ("DISCARD x", err("wrong number of arguments for 'discard' command")),
        ("EXEC", ABORTED),
    ],
    "discard": [
        ("MULTI", OK),
        ("SET a 1", QUEUED),
        ("DISCARD", OK),
        ("GET a", None),
        ("EXEC", err("EXEC without MULTI")),
    ],
    "errors of arguments and of values": [
        ("MULTI", OK),
        ("SET a 1 EX x", QUEUED),
        ("SET a x", QUEUED),
        ("INCR a", QUEUED),
        ("GET a", QUEUED),
        (
            "EXEC",
            [err("value is not an integer or out of range"), OK, err("value is not an integer or out of range"), b"x"],
        ),
    ],
    "what concerns the connection": [
        ("MULTI", OK),
        ("PING", QUEUED),
        ("CLIENT SETNAME me", QUEUED),
        ("INCR a", QUEUED),
        ("CLIENT GETNAME", QUEUED),
        ("SELECT 16", QUEUED),
        ("ECHO x", QUEUED),
        ("INCR a", QUEUED),
        ("EXEC", [PONG, OK, 1, b"me", err("DB index is out of range"), b"x", 2]),
    ],
    "nothing but what concerns the connection": [
        ("MULTI", OK),
        ("PING", QUEUED),
        ("ECHO x", QUEUED),
        ("EXEC", [PONG, b"x"]),
    ],
    "what would change how replies are read": [("MULTI", OK), ("HELLO 3", NOT_INSIDE), ("EXEC", ABORTED)],
    "what puts others between the replies": [("MULTI", OK), ("MONITOR", NOT_INSIDE), ("EXEC", ABORTED)],
    "a change of leader": [("MULTI", OK), ("RAFTKV.TRANSFER", NOT_INSIDE), ("EXEC", ABORTED)],
    "quit": [("MULTI", OK), ("SET a 1", QUEUED), ("QUIT", OK)],
}


@pytest.mark.parametrize("name", EXCHANGES)
def test_replies_are_those_of_redis(name: str) -> None:
    """Each request by itself, and all of them in one piece, get these replies."""
    lines = [line for line, _ in EXCHANGES[name]]
    expected = [reply for _, reply in EXCHANGES[name]]
    harness = leading()
    assert [reply for line in lines for reply in ask(harness, line)] == expected
    harness = leading()
    assert ask(harness, *lines) == expected


def test_a_transaction_is_one_command_of_the_log() -> None:
    """With what stands around it in a pipeline it is issued as one run of writes, and answered in its place."""
    harness = leading()
    assert harness.do("SET a 1", "MULTI", "INCR a", "GET a", "EXEC", "SET b 1", "INCR b") == []
    [batch] = harness.batches()
    [group] = batch.session_batches
    assert [type(command) is Transaction for command in decode_logged(group.commands)] == [False, True, False, False]
    harness.commit()
    assert harness.answers() == [OK, OK, QUEUED, QUEUED, [2, b"2"], OK, 2]


def test_a_transaction_waits_for_the_reads_before_it_and_reads_wait_for_it() -> None:
    """Its order on the connection is that of a write."""
    harness = leading()
    assert harness.do("GET a", "MULTI", "SET a 1", "EXEC", "GET a") == []
    assert harness.batches() == []
    harness.confirm()
    assert len(harness.batches()) == 1
    assert harness.replica.contexts == []
    settle(harness)
    assert harness.answers() == [None, OK, QUEUED, [OK], b"1"]


def test_a_change_of_what_is_watched_stops_the_transaction() -> None:
    """By another client, or by this one; and everything is forgotten with EXEC."""
    for changer in (1, 2):
        harness = leading()
        harness.router.open(2, "")
        assert ask(harness, "WATCH a b") == [OK]
        ask(harness, "SET b 1", connection=changer)
        assert ask(harness, "MULTI", "SET a 2", "EXEC", "GET a") == [OK, QUEUED, NO_ARRAY, None]
        assert ask(harness, "MULTI", "SET a 2", "EXEC") == [OK, QUEUED, [OK]]


def test_transaction_commits_if_watched_keys_are_unchanged() -> None:
    """Also when there is nothing in it, and when it is all sent in one piece."""
    harness = leading()
    assert ask(harness, "SET a 1", "WATCH a", "GET a", "MULTI", "INCR a", "EXEC") == [OK, OK, b"1", OK, QUEUED, [2]]
    assert ask(harness, "WATCH a", "SET a 1", "MULTI", "EXEC") == [OK, OK, OK, NO_ARRAY]
    assert ask(harness, "WATCH a", "MULTI", "PING", "EXEC") == [OK, OK, QUEUED, [PONG]]


@pytest.mark.parametrize("forget", [["UNWATCH"], ["MULTI", "DISCARD"], ["MULTI", "EXEC x"], ["MULTI", "GET", "EXEC"]])
def test_unwatched_key_may_change(forget: list[str]) -> None:
    """UNWATCH, DISCARD and every end of a transaction forget what was watched; also when WATCH has not even been answered then."""
    for pieces in (1, 2):
        harness = leading()
        if pieces == 1:
            ask(harness, "WATCH a", *forget)
        else:
            ask(harness, "WATCH a")
            ask(harness, *forget)
        assert ask(harness, "SET a 1", "MULTI", "INCR a", "EXEC")[-1] == [2]


def test_a_key_watched_again_is_watched_since_the_first_time() -> None:
    """A second WATCH does not make a change in between undone."""
    harness = leading()
    ask(harness, "WATCH a")
    ask(harness, "SET a 1")
    ask(harness, "WATCH a")
    assert ask(harness, "MULTI", "INCR a", "EXEC")[-1] == NO_ARRAY


@pytest.mark.parametrize(
    ("between", "answer"),
    [([], UNWATCHED), (["GET a"], UNWATCHED), (["WATCH a"], NO_ARRAY), (["UNWATCH"], [OK]), (["MULTI", "EXEC"], [OK])],
)
def test_a_watch_that_failed_stops_the_transaction(between: list[str], answer: Reply) -> None:
    """A client that ignored the failed reply must not be treated as one that watches nothing."""
    harness = RouterHarness(timeout_ms=100)
    harness.do("WATCH a")
    harness.pass_time(200)
    assert codes(harness.answers()) == ["CLUSTERDOWN"]
    harness.lead()
    assert ask(harness, *between, "MULTI", "SET a 1", "EXEC", "EXISTS a")[-2:] == [answer, int(answer == [OK])]
    assert ask(harness, "MULTI", "SET a 1", "EXEC") == [OK, QUEUED, [OK]]


def test_a_node_that_follows_executes_transactions() -> None:
    """A node that follows asks for a read point for WATCH, and forwards EXEC as a write, which it sends again under the same number."""
    harness = RouterHarness()
    harness.follow("n2")
    harness.do("WATCH a", "MULTI", "INCR a", "EXEC")
    [question] = harness.questions()
    harness.tell_point(question)
    [group] = harness.forwarded()
    harness.follow("n3", term=2)
    assert harness.forwarded() == [group]
    harness.commit_groups(group, group)
    assert harness.answers() == [OK, OK, QUEUED, [1]]


def test_a_local_connection_watches_what_it_sees() -> None:
    """A READONLY connection learns the revision from the state of its node; the transaction is checked where it is applied all the same."""
    harness = leading()
    assert ask(harness, "READONLY", "WATCH a", "MULTI", "INCR a", "EXEC") == [OK, OK, OK, QUEUED, [1]]
    harness.router.open(2, "")
    harness.ask("SET a 5", connection=2)
    harness.do("WATCH a", "MULTI", "INCR a", "EXEC")  # in one piece, and another's write is on its way ahead of it
    settle(harness)
    assert harness.answers()[-1] == NO_ARRAY
    ask(harness, "WATCH a")
    ask(harness, "SET a 7", connection=2)
    assert ask(harness, "MULTI", "INCR a", "EXEC")[-1] == NO_ARRAY


def test_a_transaction_has_the_deadline_of_its_exec() -> None:
    """What was queued long ago is not late; EXEC without an answer in time may have happened."""
    harness = leading(timeout_ms=100)
    assert ask(harness, "MULTI", "INCR a") == [OK, QUEUED]
    harness.pass_time(1000)
    assert ask(harness, "EXEC") == [[1]]
    harness.do("MULTI", "INCR a", "EXEC")
    harness.pass_time(200)
    assert codes(harness.answers()[-3:]) == [OK, QUEUED, "UNCERTAIN"]
    harness = RouterHarness(timeout_ms=100)
    harness.do("MULTI", "INCR a", "EXEC")
    harness.pass_time(200)
    assert codes(harness.answers()) == [OK, QUEUED, "CLUSTERDOWN"]


def test_a_node_that_serves_nothing_takes_no_transaction() -> None:
    """Requests after MULTI are refused, and so is EXEC; what was watched and queued is forgotten."""
    harness = leading()
    ask(harness, "MULTI", "SET a 1")
    harness.replica.ready_to_serve = False
    down = "CLUSTERDOWN"
    assert codes(ask(harness, "SET b 1", "EXEC", "MULTI", "EXEC", "WATCH a")) == [down, "EXECABORT", OK, down, down]
    harness.replica.ready_to_serve = True
    assert ask(harness, "EXEC", "GET a", "MULTI", "GET b", "EXEC") == [
        err("EXEC without MULTI"),
        None,
        OK,
        QUEUED,
        UNWATCHED,
    ]


def test_a_transaction_is_as_large_as_an_entry_at_most() -> None:
    """What is queued beyond that is refused with the limit named, is not kept, and nothing of the transaction is done."""
    harness = leading(max_entry_bytes=1000)
    refusal = err("the transaction has more than 1000 bytes (max_entry_bytes); it was not executed")
    value = "x" * 400
    assert ask(harness, "MULTI", f"SET a {value}", f"SET b {value}", f"SET c {value}") == [OK, QUEUED, QUEUED, refusal]
    assert (
        harness.router.front_end.dispatcher.transactions.quota.totals.commands,
        harness.router.front_end.dispatcher.transactions.quota.totals.held_bytes,
    ) == (
        0,
        0,
    )
    assert ask(harness, "SET d 1", "EXEC", "EXISTS a b d") == [QUEUED, ABORTED, 0]
    assert ask(harness, "MULTI", "SET a " + "x" * 994, "EXEC", "GET a") == [OK, QUEUED, [OK], b"x" * 994]
    many = ["MULTI", *["INCR n"] * 48]
    assert ask(harness, *many, "EXEC")[-1] == [*range(1, 49)]
    assert ask(harness, *many, "INCR n", "EXEC")[-2:] == [refusal, ABORTED]
    keys = [b"%d%s" % (number, b"k" * 100) for number in range(8)]
    assert ask(harness, [b"WATCH", *keys[:6]], "MULTI", f"SET a {value}", "EXEC") == [OK, OK, QUEUED, refusal]
    ask(harness, [b"WATCH", *keys[:6]])
    assert ask(harness, "MULTI", f"SET a {value}", "EXEC", "EXISTS a") == [OK, refusal, ABORTED, 1]
    assert ask(harness, [b"WATCH", *keys, b"k" * 100], "MULTI", "SET a 1", "EXEC") == [refusal, OK, QUEUED, UNWATCHED]


@pytest.mark.parametrize(("line", "most"), [("SET n 1", 16), ("INCR n", 8), ("SADD s" + " m" * 30, 2)])
def test_a_transaction_takes_a_bounded_time(line: str, most: int) -> None:
    """One command more is refused with what would do, and nothing of the transaction is done. What a command takes goes by its kind and by
    how many arguments it has."""
    harness = leading(transaction_sets=16)
    refusal = err("the transaction exceeds the limit of 16 SETs or 8 other commands; it was not executed")
    assert len(ask(harness, "MULTI", *[line] * most, "EXEC")) == most + 2
    assert isinstance(harness.answers()[-1], list)
    assert ask(harness, "MULTI", *[line] * (most + 1), "EXEC")[-2:] == [refusal, ABORTED]


MANY = 2000


def heard(harness: RouterHarness) -> list[Reply]:
    """The messages that connection 2 has received after its subscription."""
    return [push[2] for pushes in harness.answers(2)[1:] for push in pushes.messages]


def publishing(*writes: str) -> RouterHarness:
    """A harness with a subscriber, on which a long transaction has just begun to publish."""
    harness = leading()
    harness.router.open(2, "")
    ask(harness, "SUBSCRIBE c", connection=2)
    harness.do("MULTI", *writes, *(f"PUBLISH c {number}" for number in range(MANY)), "EXEC", "PUBLISH c last", "GET n")
    harness.commit()
    assert 0 < len(heard(harness)) < MANY
    return harness


@pytest.mark.parametrize("writes", [[], ["INCR n"]], ids=["alone", "with a write"])
def test_many_local_commands_take_several_loop_iterations(writes: list[str]) -> None:
    """Other clients are served meanwhile, and the connection's later requests wait."""
    harness = publishing(*writes)
    harness.router.open(3, "")
    assert harness.do("PING", connection=3) + harness.do(connection=3) == [PONG]
    for _ in range(10):
        harness.flush()
    settle(harness)
    assert heard(harness) == [*(b"%d" % number for number in range(MANY)), b"last"]
    assert harness.answers()[-3:] == [[1] * (len(writes) + MANY), 1, b"1" if writes else None]


def test_a_long_transaction_publishes_all_though_its_client_is_gone() -> None:
    """Its writes have been applied."""
    harness = publishing("INCR n")
    harness.router.closed(1)
    for _ in range(10):
        harness.flush()
    assert heard(harness) == [b"%d" % number for number in range(MANY)]


def test_pipelined_transactions_publish_in_order() -> None:
    """One entry applies both."""
    harness = leading()
    harness.router.open(2, "")
    ask(harness, "SUBSCRIBE c", connection=2)
    ask(harness, "MULTI", "INCR n", *["PUBLISH c a"] * MANY, "EXEC", "MULTI", "INCR n", "PUBLISH c b", "EXEC")
    for _ in range(10):
        harness.flush()
    assert heard(harness) == [b"a"] * MANY + [b"b"]
    assert harness.answers()[-1] == [2, 1]


def test_the_replies_of_local_commands_are_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    """A short request such as INFO has a long reply."""
    monkeypatch.setattr(exec_reply, "MAX_REPLY_BYTES", 150)
    text = "x" * 100
    replies = ask(leading(), "MULTI", f"ECHO {text}", f"ECHO {text}", "INFO", "PING", "EXEC")[-1]
    assert replies == [text.encode(), REPLY_OMITTED, REPLY_OMITTED, PONG]


def test_a_transaction_whose_encoding_is_too_large_is_refused_by_exec() -> None:
    """What the arguments did not tell is told before anything is proposed, and the connection goes on."""
    harness = leading(max_entry_bytes=200)
    ask(harness, "MULTI", *["SET a 1"] * 8)
    harness.router.front_end.dispatcher.transactions._settings = leading(max_entry_bytes=20).settings
    assert codes(ask(harness, "EXEC", "GET a")) == ["ERR", None]


def test_queued_commands_and_watches_count_toward_the_memory_limit() -> None:
    """Until EXEC it takes from the room of other transactions, then from that of requests; and nothing is left of it in the end."""
    harness = leading(max_bytes=2000)
    account = harness.router.front_end.dispatcher.transactions.quota.totals
    harness.router.open(2, "")
    for line in ("WATCH a", "MULTI", "SET b " + "x" * 500, "INCR n"):
        ask(harness, line)
    assert (account.commands, account.held_bytes) == (
        2,
        (1 + 160) + (504 + 3 * ARGUMENT_BYTES) + (5 + 2 * ARGUMENT_BYTES),
    )
    harness.pass_time(IDLE_MS)
    assert codes(ask(harness, "MULTI", "SET c " + "x" * 600, "EXEC", connection=2)) == [OK, OVERLOADED, "EXECABORT"]
    assert codes(ask(harness, "WATCH " + "k" * 600, connection=2)) == [OVERLOADED]
    harness.do("EXEC")
    assert (account.commands, account.held_bytes) == (0, 0)
    assert harness.router.front_end.overload.bytes > 500
    settle(harness)
    assert harness.answers()[-1] == [OK, 1]
    assert (harness.router.front_end.overload.commands, harness.router.front_end.overload.bytes) == (0, 0)
    assert ask(harness, "SET c " + "x" * 1600, connection=2) == [OK]


def test_a_client_that_leaves_gives_back_what_it_held() -> None:
    """In the middle of MULTI, and while its transaction is on its way, which runs on."""
    harness = leading()
    account = harness.router.front_end.dispatcher.transactions.quota.totals
    ask(harness, "WATCH a", "MULTI", "SET b 1")
    harness.router.closed(1)
    assert (account.commands, account.held_bytes) == (0, 0)
    harness.router.open(2, "")
    harness.do("WATCH a", "MULTI", "INCR b", "EXEC", connection=2)
    harness.confirm()
    assert len(harness.batches()) == 1
    harness.router.closed(2)
    assert (
        harness.router.front_end.overload.commands,
        harness.router.front_end.overload.bytes,
        account.held_bytes,
    ) == (
        0,
        0,
        0,
    )
    settle(harness)
    harness.router.open(3, "")
    assert ask(harness, "GET b", connection=3) == [b"1"]


def test_an_abandoned_transaction_is_over() -> None:
    """Resetting a connection leaves MULTI and drops its watches."""
    harness = leading()
    ask(harness, "WATCH a", "MULTI", "SET b 1")
    connection = harness.router.front_end.connections.by_id[1]
    assert connection.transaction.queued == 1
    connection.transaction.abandon()
    assert connection.transaction.queued == -1
    assert harness.router.front_end.dispatcher.transactions.quota.totals.held_bytes == 0
    assert ask(harness, "SET a 1", "EXEC") == [OK, err("EXEC without MULTI")]
    assert ask(harness, "MULTI", "GET b", "EXEC") == [OK, QUEUED, [None]]


@pytest.mark.parametrize("cut", range(1, 5))
def test_an_overloaded_node_executes_no_part_of_a_transaction_on_its_own(cut: int) -> None:
    """Wherever a pipeline is cut into pieces, of which one finds the node full: what was between MULTI and EXEC is all done or not at all,
    and what follows EXEC is executed again."""
    lines = ["MULTI", "SET a 1", "SET b 1", "SET c 1", "EXEC"]
    for full in range(3):
        harness = leading(max_bytes=2000)
        harness.replica.slow_disk = True
        harness.do("SET w 1")
        pieces = [["GET w", *lines[:cut]], lines[cut:], ["SET d 1"]]
        for number, piece in enumerate(pieces):
            if number == full:
                harness.router.open(2, "")
                harness.router.output_full(2)
                harness.ask("SET big " + "x" * 1990, connection=2)
                harness.router.tick(harness.now_ms)
            harness.ask(*piece)
            if number == full:
                harness.router.closed(2)
        harness.flush()
        harness.replica.slow_disk = False
        harness.appended()
        settle(harness)
        answers = codes(harness.answers())
        assert len(answers) == len(["SET w 1", "GET w", *lines, "SET d 1"])
        executed = full == 2 or (full == 0 and cut == 1)  # a MULTI alone is not refused
        assert ([OK, OK, OK] in answers) is executed
        assert ask(harness, "EXISTS a b c", "EXISTS d") == [3 if executed else 0, 0 if full == 2 else 1]


def test_requests_inside_are_answered_in_their_order() -> None:
    """QUEUED waits for the replies before it like any other."""
    harness = leading()
    assert harness.do("SET a 1", "MULTI", "SET b 1", "DISCARD") == []
    harness.commit()
    assert harness.answers() == [OK, OK, QUEUED, OK]


def test_quit_inside_waits_for_what_is_before_it() -> None:
    """It ends the connection when everything before it has been answered."""
    harness = leading()
    assert harness.do("SET a 1", "MULTI", "SET b 1", "QUIT") == []
    harness.commit()
    assert [close for *_, close in harness.deliveries] == [True]
    assert harness.answers() == [OK, OK, QUEUED, OK]


def test_a_transaction_survives_the_loss_of_the_lead() -> None:
    """It is sent again under its number to the next leader, and answered once."""
    harness = leading()
    harness.do("MULTI", "INCR a", "EXEC")
    [batch] = harness.batches()
    harness.replica.log.clear()
    harness.change(Role.FOLLOWER, "n2", 2)
    assert harness.forwarded() == list(batch.session_batches)
    harness.commit_groups(*batch.session_batches)
    assert harness.answers() == [OK, QUEUED, [1]]


def test_connection_commands_do_not_run_while_an_entry_is_applied(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """It is executed when the replies leave, so that a failure in it cannot reach the machine."""
    harness = leading()
    harness.do("MULTI", "PING", "INCR a", "EXEC")

    attended: list[object] = []

    def execute(*args: object) -> Reply:
        attended.append(args)
        return PONG

    monkeypatch.setattr(harness.router.front_end.dispatcher.transactions, "_execute_local", execute)
    for payload in harness.replica.log:
        harness.apply(payload)
    assert attended == []
    harness.flush()
    assert len(attended) == 1
    assert harness.answers()[-1] == [PONG, 1]


@pytest.mark.parametrize("applied", [False, True])
def test_transaction_publishes_even_if_its_client_has_disconnected(applied: bool) -> None:
    """A transaction is applied whole if its client disconnects while EXEC or its reply is in flight."""
    harness = leading()
    harness.router.open(2, "")
    harness.do("SUBSCRIBE c", connection=2)
    harness.do("MULTI", "INCR a", "PUBLISH c 1", "PING", "EXEC", "MULTI", "INCR a", "PUBLISH c 2", "EXEC")
    if applied:
        for payload in harness.replica.log:
            harness.apply(payload)
    harness.router.closed(1)
    assert len(harness.answers(2)) == 1
    settle(harness)
    harness.flush()
    heard = [message for pushes in harness.answers(2)[1:] if isinstance(pushes, Pushes) for message in pushes.messages]
    assert heard == [(b"message", b"c", b"1"), (b"message", b"c", b"2")]
    assert harness.replica.machine.read(parse_request([b"GET", b"a"])) == b"2"


def test_aborted_transaction_publishes_nothing() -> None:
    """It never left before its client did, or what it watched has changed."""
    harness = leading()
    harness.router.open(2, "")
    harness.do("SUBSCRIBE c", connection=2)
    ask(harness, "WATCH a")
    ask(harness, "SET a 1")
    harness.do("MULTI", "INCR a", "PUBLISH c 1", "EXEC")
    harness.follow(None, 2)
    harness.router.open(3, "")
    harness.do("MULTI", "INCR a", "PUBLISH c 1", "EXEC", connection=3)
    harness.router.closed(1)
    harness.router.closed(3)
    harness.lead(3)
    settle(harness)
    assert [type(reply).__name__ for reply in harness.answers(2)] == ["Pushes"]
