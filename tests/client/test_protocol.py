"""The sans-I/O core of the clients: the requests that it sends and how it handles replies."""

import random

import pytest

from raftkv.client.command import AnyCommand, Kind, Value, blocking, read, write
from raftkv.client.load_balancing import policy_of
from raftkv.client.options import DEFAULT_VIEW, View
from raftkv.client.pipeline import any_command
from raftkv.client.protocol import Broken, Effect, Exchange, Outcome, Pause, choose_slot, kind_of
from raftkv.client.replies import Answer, ReplyReader, as_done, as_integer, as_is, as_string_or_none
from raftkv.client.topology import MAX_BACKOFF_S, REFRESH_S, Topology
from raftkv.client.transaction import Attempt
from raftkv.client.url import Address
from raftkv.codec.resp import encode_reply
from raftkv.errors import Busy, InvalidRequest, ReplyError, Unavailable, Uncertain
from raftkv.kv.commands.table import SPECS
from raftkv.node.router.frontend.commands.command import describe
from tests.client.network import NODES, Line, World, drive
from tests.client.scripted_nodes import GET, INCR, ClientHarness


def test_a_pop_goes_on_waiting_at_another_node() -> None:
    """When the node dies at which it waits, another is asked under the same number, for what is left of the timeout."""
    harness = ClientHarness()
    harness.script = lambda request: b"OK" if request[0] == b"RAFTKV.SESSION" else wait(request)
    asked: list[tuple[bytes, float]] = []

    def wait(request: list[bytes]) -> Answer:
        asked.append((request[2], float(request[-1])))
        if len(asked) == 3:
            return [b"q", b"x"]
        harness.world.now_s += 10.0
        raise ConnectionResetError("the node died")

    assert harness.do(blocking(as_is, 30.0, "BLPOP", "q")) == [[b"q", b"x"]]
    assert [number for number, _ in asked] == [b"1"] * 3
    assert [round(waits_s / 10) for _, waits_s in asked] == [3, 2, 1]


def test_a_write_opens_a_session_and_is_numbered_in_it() -> None:
    """The session is opened once, before the first write; a read needs none."""
    harness = ClientHarness()
    assert harness.do(GET) == [None]
    assert [name for name in harness.names() if name not in ("HELLO", "ROLE", "CLUSTER")] == ["GET"]
    harness.asked.clear()
    assert harness.do(INCR) + harness.do(INCR) == [1, 2]
    assert harness.names() == ["RAFTKV.SESSION", "INCR #1", "INCR #2"]
    assert [request[3] for request in harness.asked[1:]] == [b"0", b"1"]


def test_the_leader_is_followed() -> None:
    """A node that does not lead names the leader, and the next connections go there at once; no more when it fails."""
    harness = ClientHarness()
    harness.world.leader = NODES[2]
    harness.do(GET)
    assert harness.line.address == NODES[2]
    harness.opened.clear()
    harness.do(GET, slot=harness.core.slot())
    assert harness.opened == [NODES[2]]
    harness.refusing = {NODES[2]}
    harness.opened.clear()
    assert harness.do(GET, slot=harness.core.slot()) == [None]
    assert harness.opened[0] == NODES[2]
    assert harness.line.address in NODES[:2]


def test_only_a_leader_with_a_known_address_is_followed() -> None:
    """An advertised address may lead to another machine from the client's network."""
    harness = ClientHarness()
    harness.world.leader = Address("127.0.0.1", 7001)
    assert harness.do(GET) == [None]
    assert set(harness.opened) <= set(NODES)
    assert len(harness.opened) == 1


def test_members_that_come_are_known_when_those_of_the_url_are_gone() -> None:
    """The client discovers new members, and keeps working without the node in its URL."""
    harness = ClientHarness()
    harness.core.topology = Topology(NODES[:1])
    harness.world.members = NODES[:1]
    assert harness.do(INCR) == [1]
    harness.world.members = NODES[:2]
    harness.world.now_s += REFRESH_S
    assert harness.do(INCR) == [2]
    harness.world.members, harness.world.leader, harness.refusing = NODES[1:], NODES[1], {NODES[0]}
    harness.world.down = {NODES[0]}
    assert harness.do(INCR) == [3]
    harness.world.now_s += REFRESH_S
    assert harness.do(INCR) == [4]
    harness.world.members, harness.world.leader, harness.refusing = NODES[2:], NODES[2], set(NODES[:2])
    harness.world.down = set(NODES[:2])
    assert harness.do(INCR) == [5]
    assert harness.line.address == NODES[2]


def test_members_are_asked_for_once_a_second_and_not_by_all() -> None:
    """It costs a request, whatever the number of calls and connections."""
    harness = ClientHarness()
    idle_slots = [harness.core.slot() for _ in range(3)]
    for _ in range(5):
        for slot in idle_slots:
            harness.do(GET, slot=slot)
    assert harness.names().count("CLUSTER") == 1
    harness.world.now_s += REFRESH_S
    waiting = [harness.core.perform(slot, [GET], 5.0) for slot in idle_slots]
    sent = [flow.send(None) for flow in waiting]
    assert [b"CLUSTER" in effect.data for effect in sent if isinstance(effect, Exchange)] == [True, False, False]


def test_a_node_that_leads_no_more_is_left() -> None:
    """After a leadership transfer, the next call goes to the new leader."""
    harness = ClientHarness()
    harness.do(GET)
    harness.world.leader = NODES[1]
    harness.world.now_s += REFRESH_S
    harness.do(GET)
    assert harness.core.target([INCR], DEFAULT_VIEW) == NODES[1]


def test_a_place_is_found_that_is_connected_to_the_right_node() -> None:
    """Otherwise the pool takes an unconnected slot, a new one, or the least recently used."""
    idle_slots = [ClientHarness().core.slot() for _ in range(4)]
    for slot, address in zip(idle_slots, (NODES[0], NODES[1], NODES[0], None), strict=True):
        slot.address = address
    assert choose_slot(idle_slots, None, room=True) == 3
    assert choose_slot(idle_slots, NODES[0], room=True) == 2
    assert choose_slot(idle_slots, NODES[2], room=True) == 3
    assert choose_slot(idle_slots[:3], NODES[2], room=True) is None
    assert choose_slot(idle_slots[:3], NODES[2], room=False) == 0
    assert choose_slot([], None, room=True) is None


def test_a_read_that_a_node_refuses_goes_to_another() -> None:
    """Where reads are spread, a node that is behind is left alone, and asked again later."""
    harness = ClientHarness()
    view = View(spread=policy_of("round-robin"))
    behind = NODES[1]

    def script(request: list[bytes]) -> Answer:
        return (
            ReplyError("CLUSTERDOWN this node is behind")
            if request[0] == b"GET" and harness.line.address == behind
            else b"1"
        )

    def served() -> set[Address | None]:
        found = set()
        for _ in range(6):
            slot = harness.core.slot()
            slot.target = harness.core.target([GET], view)
            assert harness.drive(harness.core.perform(slot, [GET], 5.0, view)) == [b"1"]
            found.add(harness.line.address)
        return found

    harness.do(GET)
    harness.script = script
    assert served() == {NODES[0], NODES[2]}
    behind = NODES[0]
    harness.world.now_s += MAX_BACKOFF_S
    assert served() == {NODES[1], NODES[2]}


@pytest.mark.parametrize("cluster", [b"c2", b""])
def test_a_node_of_another_cluster_is_asked_nothing(cluster: bytes) -> None:
    """One that has the address of a former member, or a Redis there: the client waits for its own cluster, and says why."""
    harness = ClientHarness()
    world = harness.world
    assert harness.do(INCR) == [1]
    world.clusters[NODES[1]] = cluster
    world.down = {NODES[0], NODES[2]}
    harness.do(GET, timeout_s=0.1)  # notices that its connection is gone
    harness.asked.clear()
    [outcome] = harness.do(INCR)
    assert isinstance(outcome, Unavailable)
    assert set(harness.names()) == {"HELLO"}
    world.clusters = dict.fromkeys(NODES, cluster)
    world.down = set()
    assert "the client belongs to the cluster c1" in str(harness.do(INCR))
    world.clusters = dict.fromkeys(NODES, b"c1")
    assert harness.do(INCR) == [2]


def reconnects(harness: ClientHarness, **fields: Answer) -> bool:
    """Restart all nodes with these fields in their HELLO replies, and return whether the client uses them."""
    harness.world.down = set(NODES)
    harness.do(GET, timeout_s=0.1)
    harness.world.down = set()
    harness.world.origin = {name.encode(): value for name, value in fields.items()}
    return harness.do(GET) == [None]


def test_a_cluster_that_was_created_again_is_refused() -> None:
    """So are its nodes before they have formed it. A restored cluster and ephemeral nodes are accepted."""
    harness = ClientHarness()
    assert reconnects(harness, founding=b"f1", epoch=0)
    assert not reconnects(harness, founding=b"", epoch=0)
    assert not reconnects(harness, founding=b"f2", epoch=0)
    assert reconnects(harness, founding=b"f1", epoch=0)
    assert reconnects(harness)
    assert reconnects(harness, founding=b"f3", epoch=7)
    assert not reconnects(harness, founding=b"f2", epoch=0)


def test_a_client_that_connected_while_the_cluster_formed_learns_its_unique_id() -> None:
    """It asks again when it refreshes the member list."""
    harness = ClientHarness()
    assert reconnects(harness, founding=b"", epoch=0)
    harness.world.origin[b"founding"] = b"f1"
    harness.world.now_s += 3_600
    assert harness.do(GET) == [None]
    assert not reconnects(harness, founding=b"f2", epoch=0)


def test_nodes_without_a_cluster_id_are_all_accepted() -> None:
    """Redis servers have none. Once a node reports an id, the client is bound to that cluster."""
    harness = ClientHarness()
    harness.world.clusters = {NODES[0]: b"", NODES[1]: b"", NODES[2]: b"c1"}
    for down in ({NODES[1], NODES[2]}, {NODES[0], NODES[2]}, {NODES[0], NODES[1]}):
        harness.world.down = down
        assert harness.do(GET) == [None]
    assert harness.core.cluster == b"c1"


@pytest.mark.long
def test_a_pipeline_is_sent_in_pieces_that_keep_its_order() -> None:
    """Writes and the reads behind them leave together; a write waits for the reads in front of it."""
    harness = ClientHarness()
    pieces: list[int] = []
    step = harness.step

    def counting(effect: Effect) -> Outcome:
        if isinstance(effect, Exchange) and b"ONCE" in effect.data:
            pieces.append(effect.count)
        return step(effect)

    harness.step = counting  # type: ignore[method-assign]
    assert harness.do(INCR, INCR, GET, GET, INCR, GET) == [1, 2, b"2", b"2", 3, b"3"]
    assert pieces == [4, 2]
    pieces.clear()
    assert harness.do(*[INCR] * 1100) == list(range(4, 1104))
    assert pieces == [512, 512, 76]


def test_writes_that_the_leader_alone_acknowledges_keep_their_order() -> None:
    """A node refuses the second of three and takes the third: what the last one wrote is what stays."""
    harness = ClientHarness()
    refused: list[bytes] = []

    def refuse_one(request: list[bytes]) -> Answer:
        if request[0] in (b"RAFTKV.READ", b"RAFTKV.ACK"):
            return b"OK"
        if b"second" in request and not refused:
            refused.append(request[0])
            return ReplyError("OVERLOADED not now")
        return harness.world.answer(NODES[0], request)

    harness.script = refuse_one
    writes: list[AnyCommand] = [write(as_done, "SET", "k", value) for value in ("first", "second", "third")]
    assert harness.drive(harness.core.perform(harness.slot, writes, 5.0, View(writes="leader"))) == [True] * 3
    assert refused
    assert harness.do(read(as_string_or_none, "GET", "k")) == [b"third"]


@pytest.mark.parametrize(("options", "early"), [(("EX", 9), True), (("NX",), False), (("ifeq", "old"), False)])
def test_only_what_is_answered_ok_anyhow_goes_without_its_number(options: tuple[Value, ...], early: bool) -> None:
    """The leader alone acknowledges no other write, so one whose connection breaks can be asked for again."""
    harness = ClientHarness()
    command: AnyCommand = write(as_is, "SET", "k", "v", *options)
    harness.drive(harness.core.perform(harness.slot, [command], 5.0, View(writes="leader")))
    assert (b"SET" in [request[0] for request in harness.asked]) is early


def test_unanswered_writes_are_resent_with_their_sequence_numbers() -> None:
    """A connection breaks after two of four answers: the other two are sent again, one of which had been applied."""
    harness = ClientHarness()
    harness.do(INCR)
    harness.asked.clear()
    step = harness.step
    broken: list[bool] = []

    def breaking(effect: Effect) -> Outcome:
        outcome = step(effect)
        if isinstance(effect, Exchange) and isinstance(outcome, list) and effect.count == 4 and not broken:
            broken.append(True)
            harness.line.address = None
            return Broken("reset", outcome[:2])
        return outcome

    harness.step = breaking  # type: ignore[method-assign]
    assert harness.do(INCR, INCR, INCR, INCR) == [2, 3, 4, 5]
    assert [name for name in harness.names() if "#" in name] == [
        "INCR #2",
        "INCR #3",
        "INCR #4",
        "INCR #5",
        "INCR #4",
        "INCR #5",
    ]
    assert [request[3] for request in harness.asked if request[0] == b"RAFTKV.ONCE"][-2:] == [b"3", b"3"]


def test_write_refused_until_the_deadline_fails_definitely() -> None:
    """CLUSTERDOWN ends in `Unavailable`, OVERLOADED in `Busy`, and their number is used again; the time is kept."""
    for text, kind in (("CLUSTERDOWN no leader", Unavailable), ("OVERLOADED later", Busy)):
        harness = ClientHarness()
        harness.do(INCR)
        session = harness.slot.session.name

        def refuse(request: list[bytes], text: str = text) -> Answer:
            return ReplyError(text)

        harness.script = refuse
        began_s = harness.world.now_s
        [outcome] = harness.do(INCR, timeout_s=2.0)
        assert isinstance(outcome, kind)
        assert "did not happen" in str(outcome)
        assert 2.0 <= harness.world.now_s - began_s < 2.5
        harness.script = None
        assert harness.do(INCR) == [2]
        assert harness.slot.session.name == session


def test_unanswered_write_is_uncertain_and_ends_its_session() -> None:
    """The write may happen at any time, so its number must never mean another."""
    harness = ClientHarness()
    harness.do(INCR)
    session = harness.slot.session.name

    def breaking(request: list[bytes]) -> Answer:
        raise ConnectionResetError("reset")

    harness.script = breaking
    [outcome] = harness.do(INCR, timeout_s=1.0)
    assert isinstance(outcome, Uncertain)
    assert not outcome.definite
    harness.script = None
    assert harness.do(INCR) == [2]
    assert harness.slot.session.name != session


def test_a_read_that_is_never_answered_did_not_happen() -> None:
    """A read has no effect, so its failure is definite."""

    def breaking(request: list[bytes]) -> Answer:
        raise ConnectionResetError("reset")

    [outcome] = ClientHarness(breaking).do(GET, timeout_s=1.0)
    assert isinstance(outcome, Unavailable)
    assert outcome.definite


def test_an_opening_without_an_answer_is_not_repeated_under_its_name() -> None:
    """It may still take effect, and bring back a session that was used and forgotten in between."""
    harness = ClientHarness()
    failures = iter([ConnectionResetError("reset"), "UNCERTAIN late", "CLUSTERDOWN no leader"])

    def failing(request: list[bytes]) -> Answer:
        failure = next(failures, None)
        if failure is None:
            harness.script = None
            return harness.world.apply(request)
        if isinstance(failure, OSError):
            raise failure
        return ReplyError(str(failure))

    harness.script = failing
    assert harness.do(INCR) == [1]
    opened = [request[1] for request in harness.asked if request[0] == b"RAFTKV.SESSION"]
    assert len(opened) == len(set(opened)) == 4


def test_a_session_that_was_forgotten_is_replaced() -> None:
    """A write that had not been sent before goes on in another session; one whose outcome was open stays uncertain."""
    harness = ClientHarness()
    harness.do(INCR)
    harness.world.forget()
    assert harness.do(INCR, INCR) == [1, 2]
    asked: list[bytes] = []

    def forgetting(request: list[bytes]) -> Answer:
        asked.append(request[2])
        if len(asked) == 1:
            raise ConnectionResetError("reset")
        harness.script = None
        return ReplyError("NOSESSION gone")

    harness.script = forgetting
    [outcome] = harness.do(INCR)
    assert isinstance(outcome, Uncertain)
    assert "session was lost" in str(outcome)
    assert harness.do(INCR) == [3]


def test_a_number_that_was_used_up_without_a_trace_ends_the_session() -> None:
    """A node may refuse a command in words of its own before it is in the log. The next write is refused for the gap, and goes on in
    another session."""
    harness = ClientHarness()
    harness.do(INCR)

    def too_large(request: list[bytes]) -> Answer:
        harness.script = None
        return ReplyError("ERR the command has 9 bytes; max_entry_bytes is 8")

    harness.script = too_large
    [outcome] = harness.do(INCR)
    assert isinstance(outcome, ReplyError)
    session = harness.slot.session.name
    assert harness.do(INCR) == [2]
    assert harness.slot.session.name != session


def test_errors_of_a_command_are_its_outcome() -> None:
    """An error is told at once, and the commands behind it have their own outcomes."""
    harness = ClientHarness()
    wrong: AnyCommand = write(as_integer, "INCR", "text")
    outcomes = harness.do(write(as_done, "SET", "text", "x"), wrong, INCR, write(as_integer, "NONSENSE"))
    assert [type(outcome) for outcome in outcomes] == [bool, ReplyError, int, ReplyError]
    assert isinstance(outcomes[1], ReplyError)
    assert outcomes[1].code == "ERR"
    assert harness.do(INCR) == [2]


def test_a_command_that_the_node_lacks_is_asked_about_again() -> None:
    """After an upgrade it may be a write, which must go into the session."""
    harness = ClientHarness()
    for _ in range(2):
        harness.do(any_command(("NONSENSE", "n")))
    assert harness.asked.count([b"COMMAND", b"INFO", b"NONSENSE"]) == 2


def test_the_kind_of_an_unknown_command_is_asked_once() -> None:
    """`execute` sends a write in the session and a read plainly, and asks a node which it is, once for each name."""
    harness = ClientHarness()
    commands = [any_command((name, "n")) for name in ("INCR", "get", "INCR")]
    assert harness.do(*commands) == [1, b"1", 2]
    assert harness.do(*commands) == [3, b"3", 4]
    told = [request for request in harness.asked if request[0] == b"COMMAND"]
    assert told == [[b"COMMAND", b"INFO", b"INCR", b"GET"]]
    assert [name for name in harness.names() if name[:4] in ("INCR", "get")] == [
        "INCR #1",
        "get",
        "INCR #2",
        "INCR #3",
        "get",
        "INCR #4",
    ]


@pytest.mark.parametrize(
    ("name", "kind"),
    [
        ("xgroup", Kind.WRITE),
        ("xinfo", Kind.READ),
        ("function", Kind.OTHER),
        ("client", Kind.OTHER),
        ("xreadgroup", Kind.BLOCKING),
    ],
)
def test_the_kind_of_a_container_is_that_of_what_it_has_for_keys(name: str, kind: Kind) -> None:
    reader = ReplyReader()
    reader.feed(encode_reply(describe(SPECS[name]), 3))
    answers: list[Answer] = []
    reader.take(answers, 1)
    assert kind_of(answers[0]) is kind


@pytest.mark.parametrize("name", ["multi", "WATCH", "Subscribe", "hello", "SELECT"])
def test_a_command_that_changes_a_connection_is_refused(name: str) -> None:
    """Connections are shared by calls, so none may leave them different."""
    with pytest.raises(InvalidRequest, match="state of a connection"):
        any_command((name, "x"))
    with pytest.raises(InvalidRequest, match="needs the name"):
        any_command(())
    with pytest.raises(InvalidRequest, match="state of a connection"):
        any_command(("client", "tracking", "ON"))
    assert any_command(("CLIENT", "ID")).name == "CLIENT"


def test_a_rejected_login_fails_at_once() -> None:
    """A wrong password is wrong at every node."""
    harness = ClientHarness()
    step = harness.step

    def denying(effect: Effect) -> Outcome:
        return [ReplyError("WRONGPASS no")] if isinstance(effect, Exchange) else step(effect)

    harness.step = denying  # type: ignore[method-assign]
    with pytest.raises(ReplyError, match="WRONGPASS"):
        harness.do(GET)
    assert len(harness.opened) == 1
    assert harness.slot.address is None


def test_a_node_that_hangs_is_not_waited_for_to_the_end() -> None:
    """A read, and a write in a session, give a node half of the time that is left and then ask another."""
    patience: list[float] = []

    def waits(kind: Kind) -> float:
        harness = ClientHarness()
        harness.do(INCR)
        step = harness.step

        def hanging(effect: Effect) -> Outcome:
            if isinstance(effect, Exchange) and not patience:
                patience.append(effect.timeout_s)
                harness.world.now_s += effect.timeout_s
                harness.line.address = None
                return Broken("timeout")
            return step(effect)

        harness.step = hanging  # type: ignore[method-assign]
        harness.do(GET if kind is Kind.READ else INCR, timeout_s=4.0)
        return patience.pop()

    assert 1.9 < waits(Kind.READ) <= 2.0
    assert 1.9 < waits(Kind.WRITE) <= 2.0


def test_nothing_is_asked_when_no_node_can_be_reached() -> None:
    """Every node has its turn, then all again after pauses that grow, until the time is over."""
    harness = ClientHarness()
    harness.refusing = set(NODES)
    pauses: list[float] = []
    step = harness.step

    def pausing(effect: Effect) -> Outcome:
        if isinstance(effect, Pause):
            pauses.append(effect.seconds)
        return step(effect)

    harness.step = pausing  # type: ignore[method-assign]
    [outcome] = harness.do(INCR, timeout_s=3.0)
    assert isinstance(outcome, Unavailable)
    assert "refused" in str(outcome)
    assert set(harness.opened[:3]) == set(NODES)
    assert max(pauses) > 0.15
    assert harness.asked == []


def test_a_call_ends_with_its_node() -> None:
    """If no node is left to try, the current attempt's outcome is final."""
    for refuses, kind in ((True, Unavailable), (False, Uncertain)):
        harness = ClientHarness()
        harness.do(INCR)

        def ending(request: list[bytes], harness: ClientHarness = harness, refuses: bool = refuses) -> Answer:
            harness.core.ended = "the node has stopped"
            if refuses:
                return ReplyError("CLUSTERDOWN stopping")
            raise ConnectionResetError("reset")

        harness.script = ending
        began_s = harness.world.now_s
        [outcome] = harness.do(INCR, timeout_s=3600.0)
        assert isinstance(outcome, kind)
        assert str(outcome).startswith("the node has stopped; INCR")
        assert harness.world.now_s - began_s < 1.0


def test_a_cancelled_call_abandons_its_connection_and_session() -> None:
    """The answers to what was sent may come, and must not be taken for those of the next call."""
    harness = ClientHarness()
    harness.do(INCR)
    session = harness.slot.session.name
    flow = harness.core.perform(harness.slot, [INCR], 5.0)
    assert isinstance(flow.send(None), Exchange)
    flow.close()
    assert harness.slot.address is None
    assert harness.slot.session.name != session


def test_nodes_without_sessions_are_sent_plain_writes() -> None:
    """Where RAFTKV.SESSION is unknown, a write is sent once, and is uncertain when no answer comes."""
    harness = ClientHarness()
    harness.world.sessions = False
    assert harness.do(INCR, INCR) == [1, 2]
    assert harness.core.sessions is False
    harness.asked.clear()
    step = harness.step

    def breaking(effect: Effect) -> Outcome:
        outcome = step(effect)
        return Broken("reset") if isinstance(effect, Exchange) and b"INCR" in effect.data else outcome

    harness.step = breaking  # type: ignore[method-assign]
    [outcome] = harness.do(INCR)
    assert isinstance(outcome, Uncertain)
    assert harness.names() == ["INCR"]


def test_a_flow_that_is_carried_out_alone_ends() -> None:
    """The network of the property tests carries out a call as the shells do."""
    world = World(random.Random(3))
    core = world.core()
    assert drive(Line(world), core.perform(core.slot(), [INCR, GET], 1.0)) == [1, b"1"]


def test_cancelling_while_a_session_opens_abandons_its_id() -> None:
    """The request may take effect after the nodes have forgotten the session, so the id must not be reused."""
    harness = ClientHarness()
    harness.do(GET)
    session = harness.slot.session.name
    flow = harness.core.perform(harness.slot, [INCR], 5.0)
    effect = flow.send(None)
    assert isinstance(effect, Exchange)
    assert b"RAFTKV.SESSION" in effect.data
    flow.close()
    assert harness.slot.session.name != session


@pytest.mark.parametrize(
    ("command", "answer", "error"),
    [
        (INCR, "UNCERTAIN it may still happen", Uncertain),
        (GET, "UNCERTAIN it may still happen", Unavailable),
        (INCR, "CLUSTERDOWN there was no leader", Unavailable),
        (INCR, "WRONGTYPE Operation against a key", ReplyError),
    ],
)
def test_commands_on_a_watching_connection_report_their_outcome(
    command: AnyCommand, answer: str, error: type[Exception]
) -> None:
    """A node that does not know what became of a write does not say that it did not happen."""
    harness = ClientHarness()
    harness.world.sessions = False
    attempt = Attempt(harness.core, harness.slot, (b"k",), 5.0)
    harness.script = lambda request: (
        b"OK" if request[0] == b"WATCH" else ReplyError("ERR unknown command 'RAFTKV.REVISIONS'")
    )
    assert harness.drive(attempt.begin()) == []
    harness.script = lambda request: ReplyError(answer)
    [outcome] = harness.drive(attempt.look(command))
    assert type(outcome) is error


def test_a_transaction_that_watches_nothing_reads_on_any_connection() -> None:
    """Nothing binds it to one: it connects when it has none, and asks another node when that breaks."""
    harness = ClientHarness()
    assert harness.drive(Attempt(harness.core, harness.core.slot(), (), 5.0).look(GET)) == [None]
