"""The router's fast path is indistinguishable from the general path."""

import gc
import random
from collections.abc import Callable

import pytest

from raftkv.errors import Unavailable
from raftkv.kv.command import MAX_KEY_BYTES
from raftkv.kv.replies import OK, Failure
from raftkv.node.router.connection import Connection
from raftkv.node.router.frontend.fast_path import FastPath
from raftkv.node.router.frontend.issuer import OVERLOADED
from tests.node.router.harness import RouterHarness
from tests.scale import scaled

SEEDS = scaled(300)

SESSION = "ab" * 16

USUAL = (
    *(
        "SET a 1",
        "SET a text",
        "GET a",
        "INCR a",
        "INCR b",
        "get b",
        "MGET a b",
        "LPUSH l x",
        "LRANGE l 0 -1",
        "DEL a l",
        "SPOP s",
    ),
    *("SET a " + "z" * 9000, "CLIENT LIST"),
)

OTHERS = (
    *(
        "APPEND a more",
        "SETRANGE a 3 x",
        "GET",
        "SET a",
        "NOSUCH a",
        "HGET a f",
        "GET a b",
        "KEYS *",
        "SADD s m",
        "PEXPIRE a 50",
    ),
    *("GET " + "k" * 70_000, "PING", "MULTI", "EXEC", "DISCARD", "WATCH a", "UNWATCH", "QUIT", "RESET"),
    *(
        "SUBSCRIBE news",
        "UNSUBSCRIBE",
        "PUBLISH news hello",
        "MONITOR",
        "HELLO 3",
        "HELLO 2",
        "BLPOP l 0.5",
        "BLPOP l 0",
    ),
    *(
        "CLIENT REPLY SKIP",
        "CLIENT REPLY OFF",
        "CLIENT REPLY ON",
        "CLIENT LIST",
        "CLIENT UNBLOCK 1",
        "CLIENT KILL ID 2",
    ),
    *("READONLY", "READWRITE", "RAFTKV.READ bounded 100", "RAFTKV.READ session 3", "WAIT 1 10", "WAIT 2 0"),
    *(
        "RAFTKV.ACK leader",
        "RAFTKV.ACK quorum",
        "RAFTKV.ACK all 100",
        "RAFTKV.INDEX",
        "INFO commandstats",
        "INFO stats",
    ),
    *(f"RAFTKV.SESSION {SESSION}", f"RAFTKV.ONCE {SESSION} 1 0 INCR a", f"RAFTKV.ONCE {SESSION} 2 1 BLPOP l 0.2"),
)


class Run:
    """A random run of three clients at a node that leads, follows and loses its leader, with a slow disk, replies that cannot be handed
    over, and snapshots."""

    def __init__(self, seed: int) -> None:
        self.rng = rng = random.Random(seed)
        self.harness = RouterHarness(
            max_commands=rng.choice((8, 4000)),
            max_bytes=rng.choice((4000, 1 << 20)),
            max_entry_bytes=8000,
            timeout_ms=800,
        )
        self.harness.lead()
        self.clients = (1, 2, 3)
        for client in self.clients[1:]:
            self.harness.router.open(client, f"127.0.0.1:{50_000 + client}")
        self.others = rng.sample(OTHERS, rng.randrange(2, 7))
        self.term = 1

    def ask(self) -> None:
        """Mostly one request at a time."""
        pool = self.others if self.rng.random() < 0.2 else USUAL
        self.harness.ask(
            *self.rng.choices(pool, k=self.rng.choice((1, 1, 1, 1, 1, 3))), connection=self.rng.choice(self.clients)
        )

    def change_role(self) -> None:
        """Another term."""
        self.term += 1
        if self.rng.random() < 0.5:
            self.harness.lead(self.term)
        else:
            self.harness.follow(self.rng.choice((None, "n2")), self.term)

    def reconnect(self) -> None:
        """A client goes, and another comes."""
        client = self.rng.choice(self.clients)
        self.harness.router.closed(client)
        self.harness.router.open(client, f"127.0.0.1:{50_000 + client}")

    def skip_entries(self) -> None:
        """A snapshot brings what is in the log."""
        replica = self.harness.replica
        for payload in replica.log[replica.applied_index :]:
            replica.machine.apply(replica.applied_index + 1, replica.term, payload)
        self.harness.router.snapshot_installed(self.harness.now_ms)

    def trouble(self) -> None:
        """Something that happens now and then."""
        rng, harness = self.rng, self.harness
        match rng.randrange(9):
            case 0:
                self.change_role()
            case 1:
                self.reconnect()
            case 2:
                self.skip_entries()
            case 3:
                harness.replica.ready_to_serve = rng.random() < 0.7
            case 4:
                harness.replica.slow_disk = rng.random() < 0.5
            case 5:
                harness.broken = {rng.choice(self.clients)} if rng.random() < 0.4 else set()
            case 6:
                harness.router.ended(rng.choice(self.clients))
            case 7:
                harness.replica.refusal = Unavailable("no space") if rng.random() < 0.5 else None
            case 8:
                harness.replica.elsewhere = {"n2": rng.randrange(harness.replica.applied_index + 2)}

    def go(self) -> list[object]:
        """What was delivered in each step, and what the router holds and has counted behind it."""
        rng, harness = self.rng, self.harness
        steps: tuple[Callable[[], object], ...] = (
            *(harness.flush, harness.commit, harness.confirm) * 3,
            *(harness.appended, lambda: harness.commit(1), lambda: harness.pass_time(rng.choice((1, 100, 900)))),
            lambda: harness.router.output_full(rng.choice(self.clients)),
            *(lambda: harness.router.output_drained(rng.choice(self.clients)),) * 2,
        )
        seen: list[object] = []
        for _ in range(rng.randrange(20, 150)):
            rng.choices((self.ask, rng.choice(steps), self.trouble), (55, 40, 3))[0]()
            delivered = {client: len(replies) for client, replies in harness.replies.items()}
            seen.append((delivered, harness.router.counts()))
        stopping = (
            harness.router.drain,
            self.ask,
            self.ask,
            harness.commit,
            harness.confirm,
            harness.router.drain,
            harness.flush,
        )
        seen += [step() for step in stopping]
        return [*seen, harness.router.counts(), harness.replies, harness.pushes, harness.replica.log]


@pytest.mark.long
def test_both_paths_look_the_same(monkeypatch: pytest.MonkeyPatch) -> None:
    """Clients are answered the same, in the same order and at the same time, and the same is counted, held and written to the log, if every
    request goes the long way."""
    for module in ("frontend.front_end", "overload.loop_budget"):  # only the general path limits slow commands
        monkeypatch.setattr(f"raftkv.node.router.{module}.SLOW_COMMANDS_PER_ITERATION", 1 << 30)
    short = [Run(seed).go() for seed in range(SEEDS)]
    monkeypatch.setattr(FastPath, "dispatch", lambda self, asked, now_ms: asked)
    for seed, found in enumerate(short):
        assert Run(seed).go() == found, f"seed {seed}"


TOGETHER = (
    *(
        "SET {0} 1",
        "GET {0}",
        "INCR {0}",
        "get {0}",
        "MGET {0} {0}:l",
        "LPUSH {0}:l x",
        "DEL {0}",
        "SET {0} " + "z" * 9000,
    ),
    *(
        "GET",
        "NOSUCH",
        "PING",
        "MULTI",
        "EXEC",
        "WATCH {0}",
        "HELLO 3",
        "HELLO 2",
        "CLIENT REPLY SKIP",
        "READONLY",
        "READWRITE",
    ),
    *("RAFTKV.ACK leader", "QUIT"),
)


@pytest.mark.parametrize("seed", range(40))
def test_submit_each_matches_separate_submits(seed: int) -> None:
    """Clients who ask in the same iteration of the loop are answered as if each had been the only one, whichever of them asks for what."""
    clients = range(2, 10)
    rng = random.Random(seed)
    rounds = [
        [(client, rng.choice(TOGETHER).format(f"key:{client}").encode().split()) for client in clients]
        for _ in range(20)
    ]

    def answers(*, together: bool) -> list[object]:
        harness = RouterHarness(max_entry_bytes=8000)
        harness.lead()
        for client in clients:
            harness.router.open(client, f"127.0.0.1:{50_000 + client}")
        for asked in rounds:
            for some in [asked] if together else [[one] for one in asked]:
                harness.router.submit_each(some, harness.now_ms)
            for _ in range(3):
                harness.flush()
                harness.commit()
                harness.confirm()
        assert harness.router.counts().held == 0
        return [harness.replies, harness.router.counts()]

    assert answers(together=True) == answers(together=False)


@pytest.mark.parametrize(
    "bound", [{"max_commands": 3}, {"max_bytes": 3_700, "max_entry_bytes": 3_000}], ids=["commands", "bytes"]
)
def test_requests_submitted_together_share_the_memory_budget(bound: dict[str, int]) -> None:
    """Requests beyond the count are refused. Those beyond the bytes cause backpressure."""
    harness = RouterHarness(**bound)
    harness.lead()
    clients = range(2, 8)
    for client in clients:
        harness.router.open(client, "")
    harness.router.submit_each([(client, [b"SET", b"a", bytes(1_000)]) for client in clients], harness.now_ms)
    harness.flush()
    assert harness.router.front_end.overload.is_full() == ("max_bytes" in bound)
    harness.commit()
    beyond = OK if "max_bytes" in bound else OVERLOADED
    assert [harness.replies[client] for client in clients] == [[OK]] * 3 + [[beyond]] * 3


def test_a_key_that_is_too_long_is_refused_however_long_a_short_request_may_be() -> None:
    """The short way does not look at keys."""
    harness = RouterHarness(large_write_cost=1 << 20)
    harness.lead()
    harness.do("SET raises version")
    harness.commit()
    assert [type(reply) for reply in harness.do(f"SET {'k' * (MAX_KEY_BYTES + 1)} 1")] == [Failure]


def test_a_second_request_waits_for_the_fast_request() -> None:
    """A read behind a single write is answered after it, and sees it."""
    harness = RouterHarness()
    harness.lead()
    harness.ask("SET a 1")
    harness.flush()
    harness.ask("GET a")
    harness.flush()
    assert not harness.replies
    harness.commit()
    harness.confirm()
    assert harness.replies[1] == [OK, b"1"]


def test_the_fast_path_is_taken(monkeypatch: pytest.MonkeyPatch) -> None:
    """A client who asks for one thing after the other needs no place in an order, whatever it has asked for before."""
    harness = RouterHarness()
    harness.lead()
    harness.do("RAFTKV.ACK leader", "RAFTKV.ACK quorum")
    monkeypatch.setattr(Connection, "charge", lambda *_: pytest.fail("took the general path"))
    for line in ("SET a 1", "INCR a", "LPUSH l x"):
        harness.ask(line)
        harness.flush()
        harness.commit()
    assert len(harness.replies[1]) == 5


def test_a_ready_reply_precedes_later_pushes() -> None:
    """A client that is disconnected in the turn in which it is answered, by a request that had to wait for other replies to leave, gets its own reply first."""
    harness = RouterHarness()
    harness.lead()
    harness.router.open(2, "127.0.0.1:50002")
    harness.ask("SET a 1")
    harness.flush()
    harness.ask("PING", "HELLO 3", "CLIENT KILL ID 1", connection=2)
    harness.commit()
    assert harness.replies[2][-1] == 1
    assert harness.replies[1] == [OK]


def test_fast_reply_does_not_overtake_an_earlier_push() -> None:
    """A reply that is made at once does not overtake what the client is told of others."""
    harness = RouterHarness()
    harness.lead()
    harness.router.open(2, "127.0.0.1:50002")
    harness.do("READONLY", "MONITOR")
    harness.ask("GET other", connection=2)
    harness.ask("GET a")
    harness.flush()
    *_, shown, answered = harness.replies[1]
    assert "other" in str(shown)
    assert answered is None


def test_a_router_that_is_dropped_while_a_client_waits_leaves_nothing_behind() -> None:
    """A process may run many nodes one after the other, and need not have answered all their clients."""
    harness = RouterHarness()
    harness.lead()
    harness.router.open(2, "of the router that is dropped")
    harness.ask("SET a 1", connection=2)
    del harness
    gc.collect()
    assert not [
        each
        for each in gc.get_objects()
        if type(each) is Connection and each.address == "of the router that is dropped"
    ]
