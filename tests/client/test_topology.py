"""Read routing: load-balancing policies, node health and address discovery."""

import random
from collections import Counter

import pytest

from raftkv.client.load_balancing import Candidate, policy_of
from raftkv.client.topology import BACKOFF_S, HALF_LIFE_S, MAX_BACKOFF_S, REFRESH_S, SLOW_S, Topology
from raftkv.client.url import Address, parse_url
from raftkv.errors import InvalidSettings

A, B, C, D = NODES = tuple(Address(host, 7001) for host in "abcd")
THREE = NODES[:3]


def choices(policy: str, *latencies_s: float, count: int = 3000) -> Counter[str]:
    """How often `policy` chooses each node."""
    found = policy_of(policy)
    assert found is not None
    rng = random.Random(1)
    nodes = [Candidate(address, latency_s) for address, latency_s in zip(NODES, latencies_s, strict=False)]
    return Counter(found.choose(nodes, turn, rng).address.host for turn in range(count))


def test_round_robin_and_random() -> None:
    """In turn each has exactly its share, at random about that."""
    assert choices("round-robin", 0, 0, 0) == {"a": 1000, "b": 1000, "c": 1000}
    assert all(900 < share < 1100 for share in choices("random", 0, 0, 0).values())


def test_by_weight() -> None:
    """Weights name a host, or a host and port. The default is 1, and 0 means last resort."""
    shares = choices("weighted:a=4,b:7001=0", 0, 0, 0)
    assert 2300 < shares["a"] < 2500
    assert (shares["b"], shares["a"] + shares["c"]) == (0, 3000)
    assert choices("weighted:a=0", 0) == {"a": 3000}


def test_by_latency() -> None:
    """The faster of two that are drawn: the slowest gets nothing, and the fastest not everything."""
    shares = choices("least-latency", 0.001, 0.002, 0.003)
    assert 1900 < shares["a"] < 2100
    assert (shares["c"], shares["a"] + shares["b"]) == (0, 3000)
    assert choices("least-latency", 0.5) == {"a": 3000}


def test_by_place() -> None:
    """Those that are near, in turn; the others when there is none of them."""
    assert choices("near:b,c:7001", 0, 0, 0, 0) == {"b": 1500, "c": 1500}
    assert choices("near:d", 0, 0, 0) == {"a": 1000, "b": 1000, "c": 1000}


@pytest.mark.parametrize(
    "text", ["", "best", "random:a", "weighted", "weighted:a", "weighted:a=x", "weighted:=1", "near", "near:a,,b"]
)
def test_unknown_policy_is_refused(text: str) -> None:
    """In a URL too, by an error that names it."""
    with pytest.raises(InvalidSettings):
        policy_of(text)
    with pytest.raises(InvalidSettings):
        parse_url(f"raftkv://a?spread={text}")


def test_a_url_says_how_reads_are_spread() -> None:
    """With the same words; without them the leader is asked."""
    assert parse_url("raftkv://a?spread=near:b:7001,c").spread == policy_of("near:b:7001,c")
    assert parse_url("raftkv://a").spread is parse_url("raftkv://a?spread=leader").spread is None


class Spread:
    """Reads that are spread in turn, by a clock that the test moves."""

    def __init__(self) -> None:
        self.topology = Topology(THREE)
        self.now_s = 100.0

    def ask(self, count: int = 30, failing: str = "", slow: str = "", slow_s: float = 1.0) -> Counter[str]:
        """How many reads each node is asked, of which some fail and some are slow."""
        policy = policy_of("round-robin")
        assert policy is not None
        asked: Counter[str] = Counter()
        for _ in range(count):
            address = self.topology.spread(policy, self.now_s, random.Random(1))
            asked[address.host] += 1
            if address.host in failing:
                self.topology.failed(address, self.now_s)
            else:
                self.topology.answered(address, self.now_s, slow_s if address.host in slow else 0.001)
        return asked


def test_a_node_that_fails_leaves_the_rotation_and_returns() -> None:
    """One read tries it when it has rested, longer each time that this fails; when it is answered the node has its share again."""
    spread = Spread()
    assert spread.ask() == {"a": 10, "b": 10, "c": 10}
    rested_s = []
    for _ in range(6):
        assert spread.ask(failing="b")["b"] == 1
        began_s = spread.now_s
        while not spread.topology.worth_following(B, spread.now_s):
            spread.now_s += 0.25
        rested_s.append(spread.now_s - began_s)
    assert rested_s == [BACKOFF_S, 2 * BACKOFF_S, 4 * BACKOFF_S, *[MAX_BACKOFF_S] * 3]
    assert spread.ask() == {"a": 10, "b": 10, "c": 10}


def test_a_node_that_has_rested_is_tried_by_one_call() -> None:
    """It may hang: then the others do not wait for it as well."""
    spread = Spread()
    spread.topology.failed(B, spread.now_s)
    spread.now_s += BACKOFF_S
    policy = policy_of("random")
    assert policy is not None
    rng = random.Random(1)
    assert Counter(spread.topology.spread(policy, spread.now_s, rng) for _ in range(30))[B] == 1


def test_a_node_that_is_slow_leaves_the_rotation_and_returns() -> None:
    """Slow is what takes many times as long as the fastest, and long enough to be noticed; a little slower is as good."""
    spread = Spread()
    assert spread.ask(slow="c", slow_s=SLOW_S / 2) == {"a": 10, "b": 10, "c": 10}
    assert spread.ask(slow="c")["c"] < 3
    spread.now_s += BACKOFF_S
    assert spread.ask() == {"a": 10, "b": 10, "c": 10}


def test_a_node_that_was_slow_once_is_not_slow_for_ever() -> None:
    """What it took counts for less as time passes, so that the policy that prefers the fastest asks it again."""
    topology = Topology(THREE)
    policy = policy_of("least-latency")
    assert policy is not None
    for address, took_s in zip(THREE, (0.001, 0.002, 0.02), strict=True):
        topology.answered(address, 0.0, took_s)
    rng = random.Random(1)
    assert C not in {topology.spread(policy, 0.0, rng) for _ in range(50)}
    for address in (A, B):
        topology.answered(address, 6 * HALF_LIFE_S, 0.002)
    assert C in {topology.spread(policy, 6 * HALF_LIFE_S, rng) for _ in range(50)}


def test_when_all_rest_one_is_asked_all_the_same() -> None:
    """That which has rested for longest."""
    spread = Spread()
    for number, address in enumerate((B, C, A)):
        spread.topology.failed(address, spread.now_s + number / 10)
    policy = policy_of("round-robin")
    assert policy is not None
    assert spread.topology.spread(policy, spread.now_s + 0.3, random.Random(1)) == B


def test_members_are_trusted_in_the_world_of_the_url_only() -> None:
    """Discovered members are used only if one address is also in the URL. The URL's nodes and former members come last."""
    topology = Topology((A, B))
    topology.update_members((C, D), 0)
    assert topology.members == (A, B)
    assert not topology.refresh_due(REFRESH_S)
    topology.update_members((B, C), 0)
    assert (topology.members, topology.addresses) == ((B, C), (B, C, A))
    assert topology.refresh_due(REFRESH_S)
    topology.update_members((C, D), 0)
    assert (topology.members, topology.addresses) == ((C, D), (C, D, B, A))
    for address in (C, D):
        topology.failed(address, 0)
    assert topology.pick(0) in (A, B)
    topology.update_members((), REFRESH_S)
    assert topology.members == (C, D)
    assert topology.refresh_due(2 * REFRESH_S)


def test_a_name_is_in_the_world_that_it_leads_to() -> None:
    """Host names in the URL are resolved before they are compared with advertised addresses."""
    names = (Address("node-1", 7001), Address("node-2", 7001))
    topology = Topology(names)
    topology.resolved(names[0], A)
    topology.update_members(THREE, 0)
    assert (topology.members, topology.addresses) == (THREE, (*THREE, *names))


def test_former_members_do_not_pile_up() -> None:
    """However often nodes are replaced, the URL's addresses are kept and few others."""
    topology = Topology((A,))
    for number in range(100):
        topology.update_members((topology.members[0], Address("n", number + 1)), 0)
        topology.update_members((Address("n", number + 1),), 0)
    assert len(topology.addresses) < 20
    assert topology.addresses[-1] == A


def test_a_client_that_is_to_stay_asks_nobody_else() -> None:
    """Without discovery, the client contacts only the nodes in its URL, even if another leads."""
    topology = Topology((A,), discover=False)
    assert not topology.refresh_due(0.0)
    topology.update_members([A, B, C], 0.0)
    assert topology.addresses == (A,)
    assert not topology.worth_following(B, 0.0)
    assert not topology.refresh_due(REFRESH_S * 2)


def dialed(topology, count, choose=Topology.pick):
    """The addresses that an outage tries. Each dial takes a second, and so outlasts the previous address's backoff."""
    tried = []
    for second in range(100, 100 + count):
        tried.append(choose(topology, second))
        topology.failed(tried[-1], second + 1)
    return tried


def test_each_address_is_tried_once_in_an_outage_whatever_has_failed_before():
    topology = Topology((D,))
    topology.adopt(THREE, 0)
    for second in range(0, 50, 10):
        topology.failed(D, second)
    topology.answered(A, 60)
    assert dialed(topology, 4) == [A, B, D, C]


def test_members_that_failed_in_earlier_outages_come_before_the_url():
    topology = Topology((D,))
    topology.adopt(THREE, 0)
    for member in THREE:
        topology.failed(member, 0)
    topology.answered(A, 10)
    topology.failed(A, 100)
    assert topology.pick(100) in (B, C)


@pytest.mark.parametrize("size", [3, 5, 12])
@pytest.mark.parametrize("policy", [None, "round-robin", "random"])
def test_the_url_is_tried_after_two_members_of_any_cluster(size, policy):
    topology, rng = Topology((D,)), random.Random(1)
    topology.adopt([Address(f"10.0.0.{number}", 7001) for number in range(size)], 0)
    choose = (lambda topology, now_s: topology.spread(policy_of(policy), now_s, rng)) if policy else Topology.pick
    assert dialed(topology, 3, choose)[-1] == D


def test_a_stale_url_costs_one_dial_while_a_majority_may_run():
    members = [Address(f"10.0.0.{number}", 7001) for number in range(5)]
    topology = Topology(NODES)
    topology.adopt(members, 0)
    topology.set_leader(members[0])
    assert [address in members for address in dialed(topology, 4)].count(False) == 1
