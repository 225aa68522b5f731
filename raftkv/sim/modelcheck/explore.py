"""A bounded model checker: explores every interleaving of three Raft cores, breadth-first.

The nodes are the production core, converted to immutable values (`freeze`, `node`). A state consists of three such
values, the history that the invariants need, the set of messages ever sent, and the remaining budget of events. These
events are tried in every state: a message arrives, the oldest pending write becomes durable, a node crashes and
restarts, an election timeout expires, a leader sends heartbeats, and a leader receives a proposal. The invariants are
checked on every edge and in every state (`node`, `invariants`, `reads`). States are compared in full, not by hash. The
search is breadth-first, so a counterexample is a shortest one.

The network loses, delays, reorders and duplicates without limit: a message that was sent may arrive at any later time,
any number of times, or never. Messages therefore never leave the set, and a loss needs no event.

Three reductions keep the search small:

- A state is *covered* by another that has the same nodes and history, a superset of its messages, and at least its
  budget. Whatever can happen in the first can happen in the second, so a state covered by a visited one is skipped.
- A message that only makes its receiver send more messages leads to a covering state. It is therefore delivered at
  once, as part of the event that sent it.
- In the initial state the nodes differ only by name, so the first event is tried on one node only.

Not explored: snapshots and compaction, adding or removing members (`Bounds.changes` only demotes and promotes them),
reads by heartbeats or leases, requested leadership transfers, CheckQuorum, uncertain log tails, quarantine, different
message sizes, and hung disks. The simulator and the golden traces cover those.
"""

import time
from array import array
from collections.abc import Iterator, Sequence
from functools import lru_cache

from msgspec import Struct

from raftkv.errors import InvalidRequest, InvalidSettings
from raftkv.raft.ready import Role
from raftkv.sim.modelcheck.invariants import History, check_logs
from raftkv.sim.modelcheck.node import Event
from raftkv.sim.modelcheck.reads import FollowerReads
from raftkv.sim.modelcheck.tables import NODES, Tables, format_facts, format_message
from raftkv.sim.trace import Violation

_COUNT = len(NODES)


class Bounds(Struct, frozen=True, kw_only=True):
    """The limits of an exploration. All except `states` apply to each path, after the prefix."""

    states: int = 30_000
    """The number of distinct states at which the search stops."""
    timeouts: int = 2
    """Election timeouts. This also limits the number of elections and the growth of the term."""
    proposals: int = 1
    entries: int = 3
    """The maximum length of a log."""
    crashes: int = 1
    heartbeats: int = 1
    slow_writes: int = 1
    """How often a node without pending writes may leave a write pending, so that other events come first."""
    changes: int = 0
    """Membership changes that leaders are asked to make."""


class Counterexample(Struct, frozen=True, kw_only=True):
    """A broken rule, and the shortest path to it with one line per event."""

    rule: str
    what: str
    path: list[str]


class Exploration(Struct, frozen=True, kw_only=True):
    """The result of an exploration."""

    bounds: Bounds
    prefix: list[str]
    states: int
    """Distinct states."""
    edges: int
    depth: int
    """The largest number of events needed to reach a state."""
    complete: bool
    """Whether all states within the other bounds were explored before `Bounds.states` was reached."""
    node_states: int
    """Distinct states of a single node."""
    messages: int
    """Distinct messages."""
    steps: int
    """How often the Raft core was run."""
    elected: int
    """States whose history has an elected leader."""
    committed: int
    """States whose history has a committed entry."""
    seconds: float
    violation: Counterexample | None

    @property
    def states_per_second(self) -> float:
        """The speed of the search."""
        return self.states / max(self.seconds, 1e-9)


STARTS: dict[str, tuple[str, ...]] = {
    "start": (),
    "late vote": ("n1 timeout", "n1>n2 PreVote", "n2>n1 PreVoteResponse", "n1>n2 Vote"),
    "leader": ("elect n1 n2 n3", "settle n1 n2 n3"),
    "old leader": (
        "elect n1 n2 n3",
        "settle n1 n2 n3",
        "lose",
        "n1 propose",
        "n3 timeout",
        "elect n2 n3",
        "settle n2 n3",
    ),
    "figure 8": ("elect n1 n2", "n1 propose", "n1 crash", "lose", "elect n3 n2", "n3 crash", "lose", "elect n1 n2"),
}
"""Named prefixes from which an exploration can start.

- "start": a new cluster.
- "late vote": a vote is in flight for an election that its candidate may abandon.
- "leader": a leader has been elected.
- "old leader": a deposed leader does not know it yet, and has an entry that no other node has.
- "figure 8": step (c) of figure 8 in the Raft paper.
"""


_State = tuple[int, int, int, int, int, int, int]
"""The numbers of the three node states and of the history, the remaining budget, and the sets of sent messages and of
read index requests."""

_DIGIT = 16
_COSTS = (0, 1, _DIGIT, _DIGIT**2, _DIGIT**3, _DIGIT**5)
"""The cost of each `Event` in the budget, which is an integer with one base-16 digit per bound."""
_SLOW = _DIGIT**4
"""The cost of leaving a write pending."""


class Explorer:
    """One exploration. `begin` sets the initial state, and `run` searches from there.

    Raises:
        InvalidSettings: A bound does not fit into its digit of the budget.
    """

    def __init__(self, bounds: Bounds) -> None:
        self.bounds = bounds
        self.tables = tables = Tables()
        self.reads = FollowerReads(tables)
        one, two, three = map(tables.first, range(_COUNT))
        counts = (
            bounds.crashes,
            bounds.timeouts,
            bounds.heartbeats,
            bounds.proposals,
            bounds.changes,
            bounds.slow_writes,
        )
        if not all(0 <= count < _DIGIT for count in counts):
            raise InvalidSettings(f"the bounds of a path must be from 0 to {_DIGIT - 1}: {bounds}")
        left = sum(count * cost for count, cost in zip(counts, (*_COSTS[1:], _SLOW), strict=True))
        self._first: _State = (one, two, three, tables.history(History()), left, 0, 0)
        self._prefix: list[str] = []
        self._edges = 0
        self._found: list[_State] = []
        self._parents = array("q")
        self._actions = array("q")
        self._covered: dict[tuple[int, int, int, int], list[tuple[int, int, int]]] = {}
        self._checked: set[tuple[int, ...]] = set()

    def begin(self, prefix: Sequence[str]) -> None:
        """Start from the state that `prefix` leads to. The prefix uses no budget, and its writes are durable at once.

        Args:
            prefix: Lines of these forms:

                - ``n1 timeout``, or any other `Event`;
                - ``n1>n2 Vote``: the newest message of that type arrives;
                - ``settle n1 n2``: messages between these nodes arrive until nothing changes;
                - ``elect n1 n2``: n1 times out, and election messages between these nodes arrive until n1 leads;
                - ``lose``: all messages in flight are lost.

        Raises:
            InvalidRequest: A line is malformed, or describes something that cannot happen.
            Violation: The prefix breaks a rule.
        """
        left = self._first[4]
        for line in prefix:
            self._first = self._after_line(self._first, line)
        self._first = (*self._first[:4], left, *self._first[5:])
        self._prefix = list(prefix)

    def _after_line(self, state: _State, line: str) -> _State:
        verb, *words = line.split()
        names = [NODES.index(word) for word in words if word in NODES]
        if verb == "lose":
            return (*state[:5], 0, state[6])
        if verb == "settle" and names:
            return self._settled(state, names, "")
        if verb == "elect" and names:
            for _ in range(4):
                after = self._follow(state, names[0], Event.TIMEOUT, False)
                state = self._settled(after or state, names, "Vote")
                if self.tables.facts[state[names[0]]].role is Role.LEADER:
                    return state
        if verb in NODES and words and words[0].upper() in Event.__members__:
            return self._follow(state, NODES.index(verb), Event[words[0].upper()], False) or state
        for number, message in reversed(list(enumerate(self.tables.messages))):
            if (
                f"{message.sender}>{message.to}" == verb
                and [type(message).__name__] == words
                and state[5] >> number & 1
            ):
                return self._follow(state, NODES.index(message.to), -1 - number, False) or state
        raise InvalidRequest(f"no exploration can begin with {line!r}")

    def _settled(self, state: _State, places: Sequence[int], kind: str) -> _State:
        """Deliver all messages between the nodes at `places` whose type name contains `kind`. Return the new state."""
        names = {NODES[place] for place in places}
        for number, message in enumerate(self.tables.messages):
            wanted = {message.sender, message.to} <= names and kind in type(message).__name__
            if wanted and state[5] >> number & 1:
                after = self._follow(state, NODES.index(message.to), -1 - number, False)
                if after is not None:
                    return self._settled(after, places, kind)
        return state

    # Edges

    def _follow(self, state: _State, at: int, event: int, slow: bool) -> _State | None:
        """Return the state after `event` at node `at`, or None if nothing changes or a bound is exceeded."""
        tables = self.tables
        node = state[at]
        outcome = tables.outcome(node, event, slow)
        sent = state[5] | outcome.sent
        after = outcome.node
        if after == node and sent == state[5]:
            return None
        left = state[4] - _COSTS[event] if 0 < event < len(_COSTS) else state[4]
        if slow and not tables.writing[node]:
            if not tables.writing[after]:
                return None  # Nothing was written, so this edge equals the one without a slow write.
            left -= _SLOW
        if len(tables.facts[after].log) > self.bounds.entries:
            return None
        history = tables.updated_history(state[3], at, outcome.news) if outcome.news else state[3]
        nodes = [*state[:_COUNT]]
        nodes[at] = after
        sent = self._with_answers(nodes, sent)
        one, two, three = nodes
        if after != node:
            self._check((one, two, three))
        asked = state[6] | self.reads.sent_by(nodes, history)
        self.reads.check(nodes, asked)
        return one, two, three, history, left, sent, asked

    def _with_answers(self, nodes: list[int], sent: int) -> int:
        """Deliver every message whose only effect is to make its receiver send more, at once or after a write.

        The resulting state covers the previous one. Update `nodes` in place, and return the new set of sent messages.
        """
        tables = self.tables
        more = True
        while more:
            more = False
            for at in range(_COUNT):
                node = nodes[at]
                arriving = sent & tables.addressed[at] & ~tables.inert[node]
                while arriving:
                    lowest = arriving & -arriving
                    arriving ^= lowest
                    outcome = tables.outcome(node, -lowest.bit_length(), tables.writing[node])
                    if tables.harmless[node] & lowest and (outcome.node != node or sent | outcome.sent != sent):
                        more = True
                        sent |= outcome.sent
                        node = nodes[at] = outcome.node
        return sent

    def _check(self, nodes: tuple[int, int, int]) -> None:
        """Check the invariants between nodes, once for each distinct combination of their `Facts`."""
        views = self.tables.views
        key = tuple([views[node] for node in nodes])
        if key not in self._checked:
            self._checked.add(key)
            check_logs(NODES, [self.tables.facts[node] for node in nodes])

    def _events(self, state: _State) -> Iterator[tuple[int, int, bool]]:
        """Yield the possible edges of `state`: the node's position, an event for `Tables.outcome`, and `slow`."""
        tables, left = self.tables, state[4]
        may_be_slow = left // _SLOW % _DIGIT > 0
        for at in range(_COUNT):
            node = state[at]
            writing = tables.writing[node]
            for event in tables.enabled[node]:
                if event == Event.PERSIST or left // _COSTS[event] % _DIGIT:
                    yield at, event, writing
                    if may_be_slow and not writing:
                        yield at, event, True
            arriving = state[5] & tables.addressed[at] & ~tables.inert[node]
            while arriving:
                lowest = arriving & -arriving
                arriving ^= lowest
                yield at, -lowest.bit_length(), writing
                if may_be_slow and not writing:
                    yield at, -lowest.bit_length(), True

    def _is_covered(self, state: _State) -> bool:
        """Return whether a visited state covers `state`. If none does, record `state` as visited."""
        one, two, three, history, left, sent, asked = state
        known = self._covered.setdefault((one, two, three, history), [])
        for other_left, other_sent, other_asked in known:
            if (
                sent | other_sent == other_sent
                and asked | other_asked == other_asked
                and _has_budget_of(other_left, left)
            ):
                return True
        known.append((left, sent, asked))
        return False

    # The search

    def run(self) -> Exploration:
        """Search breadth-first until all states are explored, the state limit is reached, or a rule is broken."""
        begin = time.perf_counter()
        self._is_covered(self._first)
        self._found = found = [self._first]
        self._parents.append(-1)
        self._actions.append(-1)
        violation = None
        at, level, depth = 0, 1, 0
        while at < len(found) < self.bounds.states and violation is None:
            if at == level:
                level, depth = len(found), depth + 1
            violation = self._expand(at)
            at += 1
        return self._report(at, depth, time.perf_counter() - begin, violation)

    def _expand(self, at: int) -> Counterexample | None:
        """Follow every edge from the state with the number `at`."""
        state, found = self._found[at], self._found
        for place, event, slow in list(self._events(state)):
            if at == 0 and place > 0 and not self._prefix:
                continue
            try:
                after = self._follow(state, place, event, slow)
            except Violation as violation:
                path = [*self._path(at), self._described(state, place, event, slow)]
                return Counterexample(rule=violation.rule, what=str(violation), path=path)
            if after is None:
                continue
            self._edges += 1
            if not self._is_covered(after):
                found.append(after)
                self._parents.append(at)
                self._actions.append(_action(place, event, slow))
        return None

    def _report(self, expanded: int, depth: int, seconds: float, violation: Counterexample | None) -> Exploration:
        tables = self.tables
        elected = [bool(history.leaderships) for history in tables.histories]
        committed = [bool(history.committed) for history in tables.histories]
        return Exploration(
            bounds=self.bounds,
            prefix=self._prefix,
            states=len(self._found),
            edges=self._edges,
            depth=depth + 1,
            complete=expanded == len(self._found) and violation is None,
            node_states=tables.node_states,
            messages=len(tables.messages),
            steps=tables.steps,
            elected=sum(elected[state[3]] for state in self._found),
            committed=sum(committed[state[3]] for state in self._found),
            seconds=seconds,
            violation=violation,
        )

    # Counterexamples

    def _path(self, number: int) -> list[str]:
        """Describe the path to the state with this number, one line per event."""
        numbers = []
        while number > 0:
            numbers.append(number)
            number = self._parents[number]
        lines = list(self._prefix)
        for reached in reversed(numbers):
            before = self._found[self._parents[reached]]
            lines.append(self._described(before, *_unpack_action(self._actions[reached]), self._found[reached]))
        return lines

    def _described(self, state: _State, at: int, event: int, slow: bool, after: _State | None = None) -> str:
        tables = self.tables
        line = f"{NODES[at]} {Event(event).name.lower()}" if event >= 0 else format_message(tables.messages[-1 - event])
        if slow and event != Event.PERSIST:
            line += " (and is slow to write)"
        if after is None or after[at] == state[at]:
            return line
        return f"{line} -> {NODES[at]} {format_facts(tables.facts[after[at]])}"


@lru_cache(maxsize=4096)
def _has_budget_of(one: int, other: int) -> bool:
    """Return whether every digit of the budget `one` is at least that of `other`."""
    while other:
        if one % _DIGIT < other % _DIGIT:
            return False
        one, other = one // _DIGIT, other // _DIGIT
    return True


def _action(at: int, event: int, slow: bool) -> int:
    """Pack a node's position, an event and `slow` into one integer."""
    return ((event + (1 << 32)) * _COUNT + at) * 2 + slow


def _unpack_action(action: int) -> tuple[int, int, bool]:
    """Unpack the result of `_action`."""
    event, at = divmod(action // 2, _COUNT)
    return at, event - (1 << 32), bool(action % 2)
