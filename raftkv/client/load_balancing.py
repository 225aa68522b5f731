"""Load-balancing policies, which choose the node for the next read.

::

    round-robin                         each node in turn
    random                              a random node
    least-latency                       the faster of two random nodes, which avoids overloading the fastest
    weighted:10.0.0.1=3,10.0.0.2=0      in proportion to the weights; the default is 1, and 0 means last resort
    near:10.0.0.1,10.0.0.2:7001         the named nodes in turn, or the others if none of these is healthy
    leader                              no load balancing

A node is named by host or by host:port. Policies are stateless. `Topology` tracks which nodes are healthy and passes
those in.
"""

import random
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Final, NamedTuple, Protocol

from raftkv.client.address import Address
from raftkv.errors import InvalidSettings


class Candidate(NamedTuple):
    """A healthy node and its recent latency, which is 0 if unknown."""

    address: Address
    latency_s: float


class Policy(Protocol):
    """A load-balancing policy."""

    def choose(self, nodes: Sequence[Candidate], turn: int, rng: random.Random) -> Candidate:
        """Return one of `nodes`, which is not empty. `turn` increases with each choice that the client makes."""


class RoundRobin:
    """Choose each node in turn."""

    def choose(self, nodes: Sequence[Candidate], turn: int, rng: random.Random) -> Candidate:
        return nodes[turn % len(nodes)]


class RandomChoice:
    """Choose a node uniformly at random."""

    def choose(self, nodes: Sequence[Candidate], turn: int, rng: random.Random) -> Candidate:
        return rng.choice(nodes)


class LeastLatency:
    """Choose the faster of two random nodes (Mitzenmacher, The Power of Two Choices in Randomized Load Balancing)."""

    def choose(self, nodes: Sequence[Candidate], turn: int, rng: random.Random) -> Candidate:
        return min(rng.sample(nodes, min(2, len(nodes))), key=lambda node: node.latency_s)


@dataclass(frozen=True)
class Weighted:
    """Choose at random in proportion to `weights`, keyed by host or host:port. Other nodes have weight 1."""

    weights: dict[str, float]

    def choose(self, nodes: Sequence[Candidate], turn: int, rng: random.Random) -> Candidate:
        weights = [self._weight(node.address) for node in nodes]
        return rng.choices(nodes, weights if any(weights) else None)[0]

    def _weight(self, address: Address) -> float:
        return self.weights.get(str(address), self.weights.get(address.host, 1.0))


@dataclass(frozen=True)
class Near:
    """Choose the nodes in `names` in turn, or the other nodes if none of those is healthy."""

    names: frozenset[str]

    def choose(self, nodes: Sequence[Candidate], turn: int, rng: random.Random) -> Candidate:
        near = [node for node in nodes if self.names & {str(node.address), node.address.host}]
        return RoundRobin().choose(near or nodes, turn, rng)


def _weighted(text: str) -> Policy:
    weights = {}
    for part in text.split(","):
        name, _, number = part.rpartition("=")
        if not (name and number.isascii() and number.isdecimal()):
            raise InvalidSettings(f"invalid weight {part!r}; write host=number, as in weighted:10.0.0.1=3,10.0.0.2=1")
        weights[name] = float(number)
    return Weighted(weights)


def _near(text: str) -> Policy:
    names = frozenset(text.split(","))
    if "" in names:
        raise InvalidSettings("near needs a list of nodes, as in near:10.0.0.1,10.0.0.2")
    return Near(names)


_SIMPLE: Final[dict[str, Policy | None]] = {
    "leader": None,
    "round-robin": RoundRobin(),
    "random": RandomChoice(),
    "least-latency": LeastLatency(),
}
_WITH_NODES: Final[dict[str, Callable[[str], Policy]]] = {"weighted": _weighted, "near": _near}


def policy_of(text: str) -> Policy | None:
    """Parse a policy. Return None for ``leader``.

    Raises:
        InvalidSettings: The policy is unknown or its node list is malformed.
    """
    name, colon, nodes = text.partition(":")
    if not colon and name in _SIMPLE:
        return _SIMPLE[name]
    if name in _WITH_NODES:
        return _WITH_NODES[name](nodes)
    raise InvalidSettings(f"unknown spread policy {text!r}; choose from {', '.join((*_SIMPLE, *_WITH_NODES))}")
