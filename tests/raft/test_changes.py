"""The configurations that membership changes produce, also compared with etcd's test cases if they are available."""

import itertools
import re
from pathlib import Path
from typing import NamedTuple

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from raftkv.errors import InvalidRequest, InvariantBroken, RaftkvError
from raftkv.raft.changes import Change, begin, end
from raftkv.raft.membership import View, decode_configuration, encode_configuration
from raftkv.raft.quorum import Tally
from raftkv.raft.types import Configuration, Member
from tests.raft.etcd_notation import in_their_words, member, translated
from tests.raft.network import formed
from tests.vectors import VECTORS

CASES_THERE = 58


class Case(NamedTuple):
    """One case: a command, its changes, and the first line of what etcd made of it."""

    command: str
    changes: tuple[str, ...]
    expected: str


def _read(file: Path) -> list[Case]:
    cases, command = [], list[str]()
    lines = [line for line in file.read_text(encoding="utf-8").splitlines() if not line.startswith("#")]
    for at, line in enumerate(lines):
        if line == "----":
            cases.append(Case(command[0].split()[0], tuple(" ".join(command[1:]).split()), lines[at + 1]))
        command = [] if not line else [*command, line]
    return cases


FILES = {file.stem: _read(file) for file in sorted((VECTORS / "etcd-raft" / "confchange" / "testdata").glob("*.txt"))}
needs_vectors = pytest.mark.skipif(
    not FILES, reason=f"etcd's cases of changes are not at {VECTORS}; set RAFTKV_VECTORS"
)


def simple(before: Configuration, change: Change) -> Configuration:
    """What a change comes to when it is over."""
    after = begin(before, change)
    return end(after) if after.outgoing else after


@needs_vectors
def test_all_cases_are_read() -> None:
    """etcd has 58 cases, and every one of them is run below."""
    assert sum(map(len, FILES.values())) == CASES_THERE


@needs_vectors
@pytest.mark.parametrize("name", FILES or ["none"])
def test_the_cases_of_etcd(name: str) -> None:
    """Voters, outgoing voters, learners, learners to be, and what is refused are as there.

    Where the rules differ on purpose: here every change of voters has a joint phase, so that changing several at once is no error; and
    a change of none has no joint phase, nor has one that finds no voters. Theirs is then entered by hand, and the case goes on from it.
    """
    now = Configuration()
    for case in FILES[name]:
        change, refused = translated(case.changes, now), "=" not in case.expected
        if case.expected == "more than one voter changed without entering joint config":
            assert len(set(begin(now, change).voters) ^ set(now.voters)) > 1
            continue
        if case.expected == "can't make a zero-voter config joint" and change.voters:
            assert not begin(now, change).outgoing
            continue
        if refused:
            with pytest.raises(RaftkvError):
                end(now) if case.command == "leave-joint" else begin(now, change)
            continue
        if case.command == "leave-joint":
            now = end(now)
        elif case.command == "simple":
            now = simple(now, change)
        else:
            now = replace(begin(now, change), outgoing=now.voters)
        assert in_their_words(now) == case.expected.removesuffix(" autoleave"), case


# -- in general

NAMES = [f"n{number}" for number in range(1, 7)]
ROLES = st.dictionaries(
    st.sampled_from(NAMES), st.sampled_from(["voters", "joining", "standbys", "removed", "replaced"])
)


def change_of(roles: dict[str, str], before: Configuration) -> Change:
    """A change that gives these roles; a replaced node starts over."""
    known = {one.id for one in before.members}

    def those(role: str) -> tuple[Member, ...]:
        return tuple(member(name) for name, what in roles.items() if what == role)

    joining = (*those("joining"), *(member(name, 900) for name, what in roles.items() if what == "replaced"))
    removed = tuple(name for name, what in roles.items() if what == "removed" and name in known)
    return Change(voters=those("voters"), joining=joining, standbys=those("standbys"), removed=removed)


@given(roles=ROLES, granted=st.sets(st.sampled_from(NAMES)))
def test_no_two_quorums_decide_without_each_other(roles: dict[str, str], granted: set[str]) -> None:
    """A node that wins an election under one configuration of a change leaves too few for another one to be won under the next (thesis,
    section 4.3), where a node that has been replaced is not the one that voted."""
    before = formed("n1", "n2", "n3", "n4")
    try:
        joint = begin(before, change_of(roles, before))
    except InvalidRequest:
        assert not set(before.voters) - {
            name for name, role in roles.items() if role in ("removed", "standbys", "replaced")
        }
        return
    steps = [before, joint, *([end(joint)] if joint.outgoing else [])]
    for one, next_one in itertools.pairwise(steps):
        same = {member.id for member in one.members} & {
            new.id
            for new in next_one.members
            for old in one.members
            if (new.id, new.incarnation) == (old.id, old.incarnation)
        }
        others = dict.fromkeys(set(NAMES) - (granted & same), True)
        if View(one).tally(dict.fromkeys(granted, True)) is Tally.WON:
            assert View(next_one).tally(others) is not Tally.WON


@given(roles=ROLES)
def test_a_change_says_what_comes_of_it(roles: dict[str, str]) -> None:
    """After a change, the named nodes have their new roles, the others keep theirs, and the entry can be decoded."""
    before = formed("n1", "n2", "n3", learners=("n4",))
    change = change_of({**roles, "n1": "voters"}, before)
    after = simple(before, change)
    for name, role in {**dict.fromkeys(NAMES, ""), **roles, "n1": "voters"}.items():
        votes, learns = name in after.voters, name in after.learners
        expected = {
            "voters": (True, False),
            "joining": (name in before.voters, name not in before.voters),
            "standbys": (False, True),
            "replaced": (False, True),
            "removed": (False, False),
            "": (name in before.voters, name in before.learners),
        }
        assert (votes, learns) == expected[role]
        assert (name in after.standbys) == (role == "standbys")
        assert (votes or learns) == (name in [one.id for one in after.members])
    assert not after.outgoing
    assert not after.replaced
    assert decode_configuration(encode_configuration(after)) == after


def test_only_voters_need_a_joint_phase() -> None:
    """Learners and addresses change at once; incarnations of voters do not."""
    before = formed("n1", "n2", "n3")
    assert not begin(before, Change(joining=(member("n4"),), standbys=(member("n5"),))).outgoing
    moved = begin(before, Change(voters=(Member("n2", 0, "elsewhere:1"),)))
    assert not moved.outgoing
    assert moved.members[1] == Member("n2", 102, "elsewhere:1")
    replaced = begin(before, Change(voters=(Member("n2", 999),)))
    assert (replaced.voters, replaced.outgoing, replaced.replaced) == (before.voters, before.voters, ("n2",))
    assert replaced.members[1] == Member("n2", 999, "n2:1")


def test_demoted_voter_votes_until_the_joint_phase_ends() -> None:
    """A voter that becomes a standby is one of the outgoing half first, and a learner then."""
    joint = begin(formed("n1", "n2", "n3"), Change(standbys=(Member("n3"),)))
    assert (joint.voters, joint.outgoing) == (("n1", "n2"), ("n1", "n2", "n3"))
    assert "n3" in View(joint).voting
    after = end(joint)
    assert "n3" not in View(after).voting
    assert (after.learners, after.standbys) == (("n3",), ("n3",))


def test_the_old_self_of_a_replaced_voter_is_missed() -> None:
    """In the outgoing configuration, neither the old nor the new incarnation of a replaced voter counts."""
    view = View(begin(formed("n1", "n2", "n3"), Change(voters=(Member("n3", 999),))))
    assert not view.knows("n3", 103)
    assert view.agreed({"n1": 7, "n3": 7}) == 0
    assert view.tally({"n1": True, "n3": True}) is Tally.PENDING
    assert view.agreed({"n1": 7, "n2": 7}) == 7


@pytest.mark.parametrize(
    ("change", "why"),
    [
        (Change(removed=("n1", "n2", "n3")), "would leave no voters"),
        (Change(removed=("n9",)), "cannot remove n9: not a member; the members are n1, n2, n3"),
        (Change(removed=("n2",), standbys=(Member("n2"),)), "n2: named twice"),
        (Change(joining=(Member("n4", 104),)), "n4 is a new member and needs a peer address"),
    ],
)
def test_invalid_change_is_refused(change: Change, why: str) -> None:
    """The message says what is wrong and what to do."""
    with pytest.raises(InvalidRequest, match=re.escape(why)):
        begin(formed("n1", "n2", "n3"), change)


def test_only_a_joint_phase_can_be_left() -> None:
    """Leaving what was not entered is a bug."""
    with pytest.raises(InvariantBroken):
        end(formed("n1"))
