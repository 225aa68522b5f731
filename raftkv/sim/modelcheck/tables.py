"""Numbers the values that an exploration visits, and memoizes the effect of each event on them.

A core is a pure function of its value and an event, so each effect is computed once, however many cluster states
contain that node state. Values are numbered in order of discovery, which makes explorations reproducible. A set of
messages is an integer with one bit per message number.
"""

from msgspec import Struct
from msgspec.structs import asdict

from raftkv.raft.messages import Append, Message
from raftkv.raft.ready import Role
from raftkv.raft.types import Configuration, Entry, Member, NodeId
from raftkv.sim.modelcheck.invariants import History, updated_history
from raftkv.sim.modelcheck.node import Event, Facts, News, NodeState, covers, first_state, step

NODES: tuple[NodeId, ...] = ("n1", "n2", "n3")
CONFIGURATION = Configuration(tuple(Member(name, 1, f"{name}:7000") for name in NODES), NODES)


class Transition(Struct, frozen=True):
    """The effect of an event on a node: the number of its next state, the set of messages sent, and its news."""

    node: int
    sent: int
    news: tuple[News, ...]


class Tables:
    """The numbered node states, messages and histories, and the memoized transitions."""

    def __init__(self) -> None:
        self.steps = 0
        self.facts: list[Facts] = []
        self.enabled: list[tuple[Event, ...]] = []
        self.views: list[int] = []
        """For each node state, the number of its distinct `Facts`."""
        self.messages: list[Message] = []
        self.addressed = [0] * len(NODES)
        """For each node, the set of messages addressed to it."""
        self.inert: list[int] = []
        """For each node state, the messages known to have no effect and to get no response."""
        self.harmless: list[int] = []
        """For each node state, the messages known to do nothing but cause more messages, at once or after a write."""
        self.writing: list[bool] = []
        """For each node state, whether a write is pending."""
        self.histories: list[History] = []
        self.nodes: list[NodeState] = []
        self._node_numbers: dict[NodeState, int] = {}
        self._view_numbers: dict[Facts, int] = {}
        self._message_numbers: dict[Message, int] = {}
        self._history_numbers: dict[History, int] = {}
        self._prompt: dict[tuple[int, int], Transition] = {}
        self._slow: dict[tuple[int, int], Transition] = {}
        self._updated_histories: dict[tuple[int, int, News], int] = {}

    def first(self, at: int) -> int:
        """Return the number of the initial state of the node at position `at` in `NODES`."""
        return self.node(first_state(NODES[at], CONFIGURATION), Facts(Role.FOLLOWER, 0, (), (), 0))

    def node(self, state: NodeState, facts: Facts) -> int:
        """Return the number of a node state, assigning one if the state is new."""
        number = self._node_numbers.setdefault(state, len(self.nodes))
        if number == len(self.nodes):
            self.nodes.append(state)
            self.facts.append(facts)
            self.inert.append(0)
            self.harmless.append(0)
            self.writing.append(bool(state.pending))
            self.views.append(self._view_numbers.setdefault(facts, len(self._view_numbers)))
            self.enabled.append(_enabled(state, facts))
        return number

    def message(self, message: Message) -> int:
        """Return the number of a message, assigning one if the message is new."""
        number = self._message_numbers.setdefault(message, len(self.messages))
        if number == len(self.messages):
            self.messages.append(message)
            self.addressed[NODES.index(message.to)] |= 1 << number
        return number

    def history(self, history: History) -> int:
        """Return the number of a history, assigning one if the history is new."""
        number = self._history_numbers.setdefault(history, len(self.histories))
        if number == len(self.histories):
            self.histories.append(history)
        return number

    def outcome(self, node: int, event: int, slow: bool) -> Transition:
        """Return the effect of `event` on the node state with the number `node`.

        Args:
            event: An `Event`, or -1 - n for the arrival of message number n.
            slow: Whether writes stay pending instead of becoming durable at once.

        Raises:
            Violation: The node broke an invariant.
        """
        outcomes = self._slow if slow else self._prompt
        known = outcomes.get((node, event))
        if known is None:
            self.steps += 1
            after = step(self.nodes[node], Event(event) if event >= 0 else self.messages[-1 - event], prompt=not slow)
            number = self.node(after.state, after.facts)
            known = outcomes[node, event] = Transition(
                number, sum({1 << self.message(one) for one in after.sent}), after.news
            )
            if event < 0 and covers(after.state, self.nodes[node]):
                self.harmless[node] |= 1 << (-1 - event)
                if number == node and not known.sent:
                    self.inert[node] |= 1 << (-1 - event)
        return known

    def updated_history(self, history: int, at: int, news: tuple[News, ...]) -> int:
        """Return the number of the history after the `news` from the node at position `at`.

        Raises:
            Violation: The news contradicts the history.
        """
        for one in news:
            known = self._updated_histories.get((history, at, one))
            if known is None:
                known = self._updated_histories[history, at, one] = self.history(
                    updated_history(self.histories[history], NODES[at], one)
                )
            history = known
        return history

    @property
    def node_states(self) -> int:
        """The number of distinct node states."""
        return len(self.nodes)


def _enabled(state: NodeState, facts: Facts) -> tuple[Event, ...]:
    """Return the events that can happen at a node."""
    events = [Event.PERSIST] if state.pending else []
    leads = facts.role is Role.LEADER
    return (*events, Event.CRASH, *((Event.PROPOSE, Event.HEARTBEAT, Event.CHANGE) if leads else (Event.TIMEOUT,)))


# Formatting


def format_entries(entries: tuple[Entry, ...]) -> str:
    """Format entries as index@term."""
    return " ".join(f"{entry.index}@{entry.term}" for entry in entries) or "none"


def format_message(message: Message) -> str:
    """Format a message as one line."""
    facts = {name: value for name, value in asdict(message).items() if name not in ("sender", "to", "incarnation")}
    if isinstance(message, Append):
        facts["entries"] = f"[{format_entries(message.entries)}]"
    return f"{message.sender}>{message.to} {type(message).__name__} " + " ".join(
        f"{name}={value}" for name, value in facts.items()
    )


def format_facts(facts: Facts) -> str:
    """Format a node's facts as one line."""
    return (
        f"{facts.role} of term {facts.term}, log {format_entries(facts.log)}, durable {format_entries(facts.durable)}, "
        f"commit {facts.committed}"
    )
