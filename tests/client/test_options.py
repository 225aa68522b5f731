"""Each call runs with the options of its own view, despite shared connections and faults."""

import random
from collections.abc import Callable, Generator
from typing import Any, get_args

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from raftkv import InvalidRequest, InvalidSettings, connect
from raftkv.client import options as view_module
from raftkv.client import protocol as core_module
from raftkv.client.command import AnyCommand, read, write
from raftkv.client.load_balancing import policy_of
from raftkv.client.options import DEFAULT_VIEW, ConnectionOptions, SessionIndex, View, Writes
from raftkv.client.protocol import Broken, ClientProtocol, Close, Effect, Exchange, Open, Outcome, Pause
from raftkv.client.replies import Answer, as_is
from raftkv.client.url import Address, Settings
from raftkv.codec.resp import RequestLimits, RequestParser
from raftkv.errors import ReplyError, Unavailable, Uncertain, UnderReplicated
from tests.client.conftest import Redis
from tests.client.network import NODES, slots_of
from tests.scale import scaled

VIEWS = (
    DEFAULT_VIEW,
    View(reads="session", spread=policy_of("random")),
    View(reads="session", writes="all", spread=policy_of("round-robin")),
    View(reads="local", writes="leader", spread=policy_of("random")),
    View(reads="bounded", bound_ms=200),
    View(reads="lease", writes="all"),
)


class Nodes:
    """A log, and nodes that have applied some of it. What they answer is what the connection was told, and
    which entry that saw."""

    def __init__(self, rng: random.Random, trouble: float) -> None:
        self.rng = rng
        self.trouble = trouble
        self.now_s = 0.0
        self.newest = 0
        self.applied = dict.fromkeys(NODES, 0)
        self.wrong: list[str] = []

    def unlucky(self, share: float) -> bool:
        """Whether something goes wrong now."""
        return self.rng.random() < share * self.trouble


class Connection:
    """A connection to one of them, which carries out the steps of a flow."""

    def __init__(self, nodes: Nodes) -> None:
        self.nodes = nodes
        self.open(NODES[0])
        self.address: Address | None = None

    def open(self, address: Address) -> None:
        """Begin as nodes do: nothing is told."""
        self.address = address
        self.reads = [b"linearizable"]
        self.writes = [b"quorum"]
        self.written = 0

    def do(self, effect: Effect) -> Outcome:
        """Carry out a step."""
        nodes = self.nodes
        nodes.now_s += 0.001
        match effect:
            case Open(address):
                self.open(address)
                return Broken("refused") if nodes.unlucky(0.1) else None
            case Pause(seconds):
                nodes.now_s += seconds
            case Close():
                self.address = None
            case Exchange(data, count, timeout_s):
                answers: list[Answer] = []
                for request in RequestParser(RequestLimits()).feed(data):
                    if nodes.unlucky(0.05):
                        return Broken("reset", answers)
                    if self.reads[0] == b"session" and int(self.reads[1]) > nodes.newest and request[0] == b"GET":
                        nodes.now_s += timeout_s
                        return Broken("no answer in time", answers)
                    answers.append(self.answer(request))
                assert len(answers) == count
                return answers
        return None

    def answer(self, request: list[bytes]) -> Answer:
        """What the node answers."""
        assert self.address is not None
        name, *args = request
        match name:
            case b"HELLO":
                return {b"role": b"master" if self.address == NODES[0] else b"replica"}
            case b"ROLE":
                return [b"master"] if self.address == NODES[0] else [b"slave", NODES[0].host.encode(), NODES[0].port]
            case b"CLUSTER":
                return slots_of(NODES)
            case b"RAFTKV.SESSION":
                return b"OK"
            case b"RAFTKV.INDEX":
                return max(self.written, self.nodes.applied[self.address])
            case b"RAFTKV.READ" | b"RAFTKV.ACK":
                if args and self.nodes.unlucky(0.05):
                    return ReplyError("OVERLOADED not now")
                kept = self.reads if name == b"RAFTKV.READ" else self.writes
                kept[:] = args or kept
                return b"OK" if args else kept[0]
            case b"RAFTKV.ONCE" | b"SET":
                return self.write()
            case _:
                return self.read()

    def write(self) -> Answer:
        """How a write was acknowledged, and its entry."""
        nodes = self.nodes
        if nodes.unlucky(0.1):
            return ReplyError("CLUSTERDOWN not now")
        nodes.newest += 1
        self.written = nodes.applied[self.address or NODES[0]] = nodes.newest
        if self.writes[0] == b"all" and nodes.unlucky(0.3):
            return ReplyError("UNDERREPLICATED it has happened")
        return [self.writes[0], nodes.newest]

    def read(self) -> Answer:
        """How it was read, and the newest entry that the node had."""
        nodes = self.nodes
        address = self.address or NODES[0]
        if nodes.unlucky(0.1):
            return ReplyError("CLUSTERDOWN behind")
        least = {b"session": int(self.reads[-1]) if self.reads[0] == b"session" else 0, b"local": 0, b"bounded": 0}
        applied = max(nodes.applied[address], least.get(self.reads[0], nodes.newest))
        nodes.applied[address] = nodes.rng.randint(applied, nodes.newest)
        return [self.reads[0], nodes.applied[address]]


class Program:
    """Calls on one place of the pool, each in another view. What it was told in a session must be no older than what the client knew."""

    known = 0
    """The newest entry that the client has been told of in a session, or wrote."""

    def __init__(self, nodes: Nodes, core: ClientProtocol) -> None:
        self.nodes = nodes
        self.core = core
        self.slot = core.slot()
        self.connection = Connection(nodes)

    def steps(self, calls: int) -> Generator[None]:
        """All calls, a step at a time; now and then one is cancelled."""
        rng = self.nodes.rng
        for _ in range(calls):
            view = rng.choice(VIEWS)
            commands: list[AnyCommand] = [
                write(as_is, "SET", "k", "v") if rng.random() < 0.4 else read(as_is, "GET", "k")
                for _ in range(rng.randint(1, 3))
            ]
            if (
                self.slot.address is not None and rng.random() < 0.5
            ):  # as the pool does with a place that another call had
                self.slot.target = self.core.target(commands, view)
                if self.slot.target != self.slot.address:
                    self.slot.address = None
            known = Program.known
            flow = self.core.perform(self.slot, commands, 1.0, view)
            outcome: Outcome = None
            while True:
                try:
                    effect = flow.send(outcome)
                except StopIteration as stop:
                    self.check(view, stop.value, known)
                    break
                if self.nodes.unlucky(0.02):
                    flow.close()
                    self.slot.address = None
                    break
                outcome = self.connection.do(effect)
                yield

    def check(self, view: View, outcomes: list[object], known: int) -> None:
        """Compare what was told with what was `known` when the call began."""
        wrong = self.nodes.wrong
        for outcome in outcomes:
            match outcome:
                case [bytes(how), int(entry)]:
                    if how.decode() not in (view.reads, view.writes) and (view.reads, how) != (
                        "session",
                        b"linearizable",
                    ):
                        wrong.append(f"{view} was answered by {how!r}")
                    if how == b"session" and entry < known:
                        wrong.append(f"a session read entry {entry} when the client knew {known}")
                    if how.decode() in get_args(Writes) or view.reads == "session":
                        Program.known = max(Program.known, entry)
                case Unavailable() | Uncertain() | UnderReplicated():
                    pass
                case _:
                    wrong.append(f"{view} was told {outcome!r}")


def run(seed: int, trouble: float) -> list[str]:
    """Three programs that share a client; what was wrong."""
    rng = random.Random(seed)
    nodes = Nodes(rng, trouble)
    core = ClientProtocol(Settings(addresses=NODES[:1]), lambda: nodes.now_s, rng, rng.randbytes)
    Program.known = 0
    running = [Program(nodes, core).steps(20) for _ in range(3)]
    while running:
        steps = rng.choice(running)
        if next(steps, "over") == "over":
            running.remove(steps)
    return nodes.wrong


@pytest.mark.long
@given(seed=st.integers(0, 2**32), trouble=st.sampled_from([0.0, 0.3, 1.0]))
@example(seed=1386, trouble=1.0)  # a node refused a read, and told an index from before it
@example(seed=463, trouble=1.0)  # a read was answered, and the connection broke before its index was
@settings(max_examples=scaled(100), deadline=None)
def test_each_call_has_what_its_view_asks_for(seed: int, trouble: float) -> None:
    """No call is done as another one wanted it, and a session never goes back behind what its client has written or read."""
    assert run(seed, trouble) == []


def test_an_entry_that_went_with_its_leader_is_not_waited_for_twice() -> None:
    """If a write acknowledged by the leader alone is lost, the session stops waiting for its index."""
    nodes = Nodes(random.Random(1), 0.0)
    program = Program(
        nodes, ClientProtocol(Settings(addresses=NODES), lambda: nodes.now_s, nodes.rng, nodes.rng.randbytes)
    )
    program.core.session_index.index = 1000
    flow = program.core.perform(program.slot, [read(as_is, "GET", "k")], 4.0, View(reads="session"))
    told: list[object] = []
    outcome: Outcome = None
    while not told:
        try:
            outcome = program.connection.do(flow.send(outcome))
        except StopIteration as stop:
            told = stop.value
    assert told == [[b"linearizable", 0]]
    assert program.core.session_index.index == 0


def tell_a_new_connection_nothing(patch: pytest.MonkeyPatch) -> None:
    """What the last connection was told is taken for what this one knows."""
    told = ConnectionOptions()
    patch.setattr(core_module, "ConnectionOptions", lambda: told)


def believe_what_was_not_confirmed(patch: pytest.MonkeyPatch) -> None:
    """Commands count although the connection did not take what it was told before them."""
    patch.setattr(ReplyError, "__ne__", lambda self, other: other != b"OK")


def forget_writes_without_an_index(patch: pytest.MonkeyPatch) -> None:
    """A write whose entry nobody told is as if it had not been."""
    patch.setattr(SessionIndex, "lose", lambda self: None)


def take_any_index(patch: pytest.MonkeyPatch) -> None:
    """An index counts that was asked for before a write was answered without one."""

    def faulty(self: SessionIndex, index: int, lost: int) -> None:
        self.index = max(index, self.index or 0)

    patch.setattr(SessionIndex, "learn", faulty)


def say_only_what_is_special(patch: pytest.MonkeyPatch) -> None:
    """Who asks for nothing special tells the connection nothing, and has what was there."""
    request = view_module.reads_request

    def faulty(view: View, seen: SessionIndex) -> tuple[bytes, ...]:
        return faulty.last if view == DEFAULT_VIEW else request(view, seen)  # type: ignore[attr-defined]

    faulty.last = (b"RAFTKV.READ", b"local")  # type: ignore[attr-defined]
    patch.setattr(core_module, "reads_request", faulty)


PLANTS: tuple[Callable[[pytest.MonkeyPatch], None], ...] = (
    tell_a_new_connection_nothing,
    believe_what_was_not_confirmed,
    forget_writes_without_an_index,
    take_any_index,
    say_only_what_is_special,
)


@pytest.mark.parametrize("plant", PLANTS, ids=lambda plant: plant.__name__)
def test_the_runs_catch_a_broken_rule(
    monkeypatch: pytest.MonkeyPatch, plant: Callable[[pytest.MonkeyPatch], None]
) -> None:
    """A client with this fault does not pass the runs that the real one passes."""
    plant(monkeypatch)
    assert any(run(seed, 1.0) for seed in range(200))


def test_a_view_is_checked_where_it_is_made() -> None:
    """A level or policy that there is not is refused at once; views can be combined, and leave the client as it was."""
    with connect("raftkv://n1") as client:
        view = client.reading("bounded", 0.2).writing("all").spreading("random").within(1)
        assert (view._view.reads, view._view.bound_ms, view._view.writes) == ("bounded", 200, "all")
        assert client._view == DEFAULT_VIEW
        wrongs: tuple[Callable[[], Any], ...] = (
            lambda: client.reading("sometimes"),  # type: ignore[arg-type]
            lambda: client.reading("bounded"),
            lambda: client.reading("local", 1),
            lambda: client.reading("bounded", -1),
            lambda: client.writing("one"),  # type: ignore[arg-type]
            lambda: client.spreading("around"),
        )
        for wrong in wrongs:
            with pytest.raises(InvalidSettings):
                wrong()


def test_a_redis_promises_nothing_that_it_does_not_know(redis_server: Redis) -> None:
    """A view is refused, before anything happens; without one all is as ever."""
    with connect(redis_server.url) as client:
        for view in (
            client.writing("all"),
            client.writing("leader"),
            client.reading("session"),
            client.spreading("random"),
        ):
            with pytest.raises(InvalidRequest, match="not raftkv"):
                view.pipeline().set("k", "v").get("k").execute()
        assert client.get("k") is None
        assert client.set("k", "v")
