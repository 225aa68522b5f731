"""Translates membership changes and configurations to and from the notation of etcd's test data."""

from raftkv.raft.changes import Change
from raftkv.raft.types import Configuration, Member


def member(name: str, incarnation: int = 0) -> Member:
    """A member, or what a change says of one."""
    return Member(name, incarnation or 100 + int(name[1:]), f"{name}:1")


def translated(changes: tuple[str, ...], before: Configuration) -> Change:
    """Their list of steps as one change: the last word on a node counts. Node 0 is nobody, and an update (u) says nothing here. A learner
    of theirs stays one, as our standbys do. Who is no member is not removed: that is an error here, and passed over there."""
    last = {f"n{change[1:]}": change[0] for change in changes if change[1:] != "0" and change[0] != "u"}
    known = {one.id for one in before.members}
    return Change(
        voters=tuple(member(name) for name, what in last.items() if what == "v"),
        standbys=tuple(member(name) for name, what in last.items() if what == "l"),
        removed=tuple(name for name, what in last.items() if what == "r" and name in known),
    )


def in_their_words(configuration: Configuration) -> str:
    """``voters=(2 3)&&(1) learners=(4) learners_next=(1)``"""

    def numbers(names: set[str]) -> str:
        return f"({' '.join(sorted((name[1:] for name in names), key=int))})"

    outgoing, learners = set(configuration.outgoing), set(configuration.learners)
    words = f"voters={numbers(set(configuration.voters))}{'&&' + numbers(outgoing) if outgoing else ''}"
    words += f" learners={numbers(learners - outgoing)}" if learners - outgoing else ""
    return words + (f" learners_next={numbers(learners & outgoing)}" if learners & outgoing else "")
