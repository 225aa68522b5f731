"""The invariants between the nodes of an exploration (Raft paper, figure 3), and the history that they need.

`History` is part of each explored state. It records who led each term and what is committed. It only grows, and
survives crashes.
"""

from collections.abc import Iterator, Sequence

from msgspec import Struct

from raftkv.raft.membership import View, decode_configuration
from raftkv.raft.types import Configuration, Entry, EntryKind, NodeId, Term
from raftkv.sim.modelcheck.node import Elected, Facts, News
from raftkv.sim.trace import Violation


class Leadership(Struct, frozen=True):
    """The leader of `term`, and its log at the time of the election."""

    term: Term
    node: NodeId
    log: tuple[Entry, ...]


class CommittedEntry(Struct, frozen=True):
    """A committed entry, and the term in which the commit was first seen."""

    entry: Entry
    seen: Term


class History(Struct, frozen=True):
    """All elections and commits so far."""

    leaderships: tuple[Leadership, ...] = ()
    committed: tuple[CommittedEntry, ...] = ()


def updated_history(history: History, node: NodeId, news: News) -> History:
    """Return `history` extended by the `news` from `node`.

    Raises:
        Violation: The news contradicts the history.
    """
    if isinstance(news, Elected):
        leadership = Leadership(news.term, node, news.log)
        for other in history.leaderships:
            if other.term == leadership.term and other.node != node:
                raise Violation(
                    "election safety", f"{other.node} and {node} were both elected in term {leadership.term}"
                )
        for commit in history.committed:
            _check_complete(leadership, commit)
        leaderships = {other.term: other for other in (*history.leaderships, leadership)}
        return History(tuple(leaderships[term] for term in sorted(leaderships)), history.committed)
    committed = list(history.committed)
    for entry in news.entries:
        known = committed[entry.index - 1].entry if entry.index <= len(committed) else None
        if known is None:
            commit = CommittedEntry(entry, news.term)
            for leadership in history.leaderships:
                _check_complete(leadership, commit)
            committed.append(commit)
        elif known != entry:
            raise Violation("state machine safety", f"{node} commits {entry.id}, and {known.id} was committed there")
    return History(history.leaderships, tuple(committed))


def _check_complete(leadership: Leadership, commit: CommittedEntry) -> None:
    entry = commit.entry
    if commit.seen < leadership.term and leadership.log[entry.index - 1 : entry.index] != (entry,):
        raise Violation(
            "leader completeness",
            f"{leadership.node} was elected in term {leadership.term} without {entry.id}, "
            f"committed in term {commit.seen}",
        )


def check_logs(nodes: Sequence[NodeId], facts: Sequence[Facts]) -> None:
    """Check log matching between all nodes, and that each node's last committed entry is durable on a quorum.

    Raises:
        Violation: One of these does not hold.
    """
    for at, one in enumerate(facts):
        for other_at in range(at + 1, len(facts)):
            _check_matching(nodes[at], one.log, nodes[other_at], facts[other_at].log)
        if one.committed:
            entry = one.log[one.committed - 1]
            copies = {
                node: 1
                for node, other in zip(nodes, facts, strict=True)
                if entry in other.durable or entry in other.lost
            }
            if not any(view.agreed(copies) for view in _views(nodes, one.log)):
                raise Violation(
                    "commit has a quorum",
                    f"{nodes[at]} takes {entry.id} for committed; it is durable at {len(copies)} nodes",
                )


def _views(nodes: Sequence[NodeId], log: tuple[Entry, ...]) -> Iterator[View]:
    """Yield the configurations by which a leader with this log may have counted. Initially, all nodes vote."""
    yield View(Configuration(voters=tuple(nodes)))
    for entry in log:
        if entry.kind is EntryKind.CONFIGURATION:
            yield View(decode_configuration(entry.payload))


def _check_matching(one: NodeId, log: tuple[Entry, ...], other: NodeId, other_log: tuple[Entry, ...]) -> None:
    for last in range(min(len(log), len(other_log)), 0, -1):
        if log[last - 1].term == other_log[last - 1].term:
            if log[:last] != other_log[:last]:
                raise Violation("log matching", f"{one} and {other} both hold {log[last - 1].id} and differ before it")
            return
