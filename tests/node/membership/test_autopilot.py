"""When the autopilot removes a member or transfers leadership, and that it does neither too early nor repeatedly."""

import itertools
from collections.abc import Callable

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from raftkv.codec.attendance import AttendanceRecord, MemberKind
from raftkv.codec.peer_messages import Health
from raftkv.node.membership.attendance import Attendance
from raftkv.node.membership.autopilot import (
    RETRY_MS,
    SLOW_US,
    Autopilot,
    AutopilotPolicy,
    AutopilotSettings,
    MemberState,
    Step,
)
from raftkv.node.membership.votes import Votes
from raftkv.raft import Role
from raftkv.raft.changes import Change
from raftkv.raft.config import Config
from raftkv.raft.messages import AppendResponse, HeartbeatResponse, TimeoutNow
from raftkv.raft.quorum import majority
from raftkv.raft.types import NodeId
from tests.node.replica.single_replica import SingleReplica, noops

EVALUATE_MS = 100
DEAD_MS, MOVE_MS = 20_000, 10_000
SETTINGS = AutopilotSettings(remove_after_ms=DEAD_MS, min_voters=3, move_after_ms=MOVE_MS)

WELL = MemberState(votes=True, heard=True, fit=True, fsync_us=1_000, priority=10)
GONE = MemberState(votes=True, heard=False)
SLOW = replace(WELL, fsync_us=8 * SLOW_US)
PREFERRED = replace(WELL, priority=20)

Members = dict[NodeId, MemberState]


class Flight:
    """A pilot of n1, whose time passes as the test says."""

    def __init__(self, settings: AutopilotSettings = SETTINGS) -> None:
        self.pilot = AutopilotPolicy("n1", settings)
        self.now_ms = 1_000_000
        self.term = 1

    def fly(self, ms: int, *others: MemberState, own: MemberState = WELL) -> list[Step]:
        """What n1 would do after `ms` in which it and the others, n2 and so on, were like this."""
        members = {f"n{number}": state for number, state in enumerate((own, *others), 1)}
        steps: list[Step] = []
        for _ in range(ms // EVALUATE_MS):
            self.now_ms += EVALUATE_MS
            steps = self.pilot.plan(self.now_ms, self.term, members)
        return steps

    def due(self, ms: int, *others: MemberState, own: MemberState = WELL) -> list[tuple[str, NodeId]]:
        """The steps among them that are due."""
        return [(step.action, step.node) for step in self.fly(ms, *others, own=own) if step.in_ms == 0]


# -- Removing.


def test_a_leader_that_stood_still_blames_nobody() -> None:
    """The whole cluster was frozen for longer than a dead member is kept: none is heard in the first moment, and none is removed for it."""
    flight = Flight()
    flight.fly(1_000, WELL, WELL, WELL, WELL)
    flight.now_ms += 2 * DEAD_MS
    assert flight.due(1_000, WELL, WELL, WELL, GONE) == []
    assert flight.due(DEAD_MS, WELL, WELL, WELL, GONE) == [("remove", "n5")]


@pytest.mark.parametrize(
    ("others", "removed"),
    [
        ([WELL, WELL, GONE], ["n4"]),
        ([WELL, GONE], []),
        ([WELL, GONE, GONE, WELL], ["n3", "n4"]),
        ([WELL, WELL, replace(GONE, votes=False)], ["n4"]),
        ([WELL, WELL, replace(WELL, fit=False)], []),
    ],
    ids=["one of four", "one of three", "two of five", "a standby", "one that is ill"],
)
def test_member_silent_for_the_grace_period_is_removed(others: list[MemberState], removed: list[NodeId]) -> None:
    """Not before, never a voter of the last three, and never one that can be heard, however it is."""
    flight = Flight()
    assert flight.due(DEAD_MS, *others) == []
    assert flight.due(EVALUATE_MS, *others) == [("remove", node) for node in removed]


def test_member_that_cannot_be_removed_is_shown_with_the_reason() -> None:
    """An operator sees why a dead voter is not removed."""
    [step] = Flight().fly(2 * DEAD_MS, WELL, GONE)
    assert (step.node, step.in_ms) == ("n3", None)
    assert "3 voters must remain" in step.reason


def test_a_response_restarts_the_grace_period() -> None:
    """One look in which a member was heard is enough, and so is another term: what a leader before has noticed counts for nothing."""
    flight = Flight()
    flight.fly(DEAD_MS, WELL, WELL, GONE)
    flight.fly(EVALUATE_MS, WELL, WELL, WELL)
    assert flight.due(DEAD_MS - EVALUATE_MS, WELL, WELL, GONE) == []
    flight.term += 1
    assert flight.due(DEAD_MS, WELL, WELL, GONE) == []
    assert flight.due(EVALUATE_MS, WELL, WELL, GONE) == [("remove", "n4")]


def test_no_removal_leaves_less_room_for_failures() -> None:
    """For every number of voters, minimum, and number that is up: as many of those that are up may fail afterwards as before, or more."""
    for voters, least in itertools.product(range(2, 10), range(1, 10)):
        for up in range(majority(voters), voters):
            flight = Flight(replace(SETTINGS, min_voters=least))
            flight.fly(EVALUATE_MS, *[WELL] * (voters - 1))
            due = flight.due(DEAD_MS, *[WELL] * (up - 1), *[GONE] * (voters - up))
            assert bool(due) is (voters > least)
            if due:
                assert up - majority(voters - 1) >= up - majority(voters)


# -- Moving the leadership.


@pytest.mark.parametrize(
    ("own", "others", "to"),
    [
        (WELL, [WELL, WELL], None),
        (SLOW, [WELL, WELL], "n2"),
        (SLOW, [SLOW, WELL], "n3"),
        (SLOW, [SLOW, SLOW], None),
        (replace(WELL, fsync_us=SLOW_US - 1), [replace(WELL, fsync_us=1), WELL], None),
        (WELL, [WELL, PREFERRED], "n3"),
        (PREFERRED, [WELL, PREFERRED], None),
        (WELL, [WELL, replace(PREFERRED, fsync_us=SLOW.fsync_us)], None),
        (WELL, [WELL, replace(PREFERRED, fit=False)], None),
        (WELL, [WELL, replace(PREFERRED, heard=False)], None),
        (replace(SLOW, priority=20), [WELL, PREFERRED], "n3"),
        (replace(SLOW, priority=20), [WELL, WELL], "n2"),
        (WELL, [PREFERRED, replace(WELL, priority=30)], "n3"),
    ],
    ids=[
        "all alike", "a slow disk", "to a quick one", "all slow", "quick enough", "a priority", "the same priority", "preferred but slow",
        "preferred but not fit", "preferred but silent", "slow, to the preferred", "a slow disk outweighs a priority", "the highest",
    ],
)  # fmt: skip
def test_the_leadership_moves_after_a_while(own: MemberState, others: list[MemberState], to: NodeId | None) -> None:
    """Away from a disk that is much slower, and to a higher priority that is well; not before there was reason to for long enough."""
    flight = Flight()
    assert flight.due(MOVE_MS, *others, own=own) == []
    assert flight.due(EVALUATE_MS, *others, own=own) == ([] if to is None else [("lead", to)])


BLINKS = [(SLOW, WELL, (WELL, WELL)), (WELL, PREFERRED, (WELL, replace(PREFERRED, fit=False)))]


@pytest.mark.parametrize(("own", "other", "blink"), BLINKS, ids=["the disk is quick once", "the other is behind once"])
def test_a_reason_that_comes_and_goes_moves_nothing(
    own: MemberState, other: MemberState, blink: tuple[MemberState, MemberState]
) -> None:
    """It has to hold without a break."""
    flight = Flight()
    for _ in range(20):
        assert flight.due(MOVE_MS - EVALUATE_MS, other, WELL, own=own) == []
        assert flight.due(EVALUATE_MS, blink[1], WELL, own=blink[0]) == []


def test_each_move_doubles_the_time_until_the_next() -> None:
    """So leadership that keeps coming back, or a successor that never takes over, costs clients less and less; an hour later it is
    forgotten."""
    flight = Flight()
    waits = []
    for _ in range(5):
        flight.term += 1
        begun_ms = flight.now_ms
        while not flight.due(EVALUATE_MS, PREFERRED, WELL):
            pass
        waits.append((flight.now_ms - begun_ms - EVALUATE_MS) // MOVE_MS)
        flight.pilot.moved(flight.now_ms)
    assert waits == [1, 2, 4, 8, 16]
    flight.now_ms += 3_600_000
    flight.term += 1
    assert flight.due(MOVE_MS + EVALUATE_MS, PREFERRED, WELL) == [("lead", "n2")]


_CONDITIONS = st.builds(
    MemberState, st.just(True), st.just(True), st.booleans(), st.integers(0, 10 * SLOW_US), st.integers(1, 4)
)


@given(st.lists(_CONDITIONS, min_size=2, max_size=7))
def test_nodes_that_stay_as_they_are_do_not_pass_the_leadership_round(conditions: list[MemberState]) -> None:
    """Wherever it begins, it comes to rest at a node that is as good as any, and no node has it twice."""
    members: Members = {f"n{number}": state for number, state in enumerate(conditions, 1)}
    leader, led = "n1", {"n1"}
    while True:
        own = {**members, leader: replace(members[leader], fit=True)}
        pilot = AutopilotPolicy(leader, AutopilotSettings(move_after_ms=0))
        steps = [step for step in pilot.plan(0, 1, own) if step.in_ms == 0]
        if not steps:
            return
        leader = steps[0].node
        assert leader not in led
        led.add(leader)


# -- Carrying it out.


class Leading:
    """A real replica n1 that leads n2 and n3, and its autopilot."""

    def __init__(self, config: Config | None = None) -> None:
        self.single = SingleReplica(noops(3), config=config)
        self.single.lead()
        self.told: dict[NodeId, Health] = {}
        settings = AutopilotSettings(remove_after_ms=DEAD_MS, min_voters=1, move_after_ms=MOVE_MS)
        attendance = Attendance(
            self.single.replica.raft,
            MemberKind.INITIAL,
            AttendanceRecord(),
            1_000,
            lambda *_: True,
            self.told.__contains__,
            self.told.get,
        )
        votes = Votes(self.single.replica, 0, self.told.get, attendance)
        self.autopilot = Autopilot(self.single.replica, settings, self.told.get, lambda: 7, attendance, votes)
        self.now_ms = 0
        for node in ("n1", "n2", "n3"):
            self.told[node] = Health((), 0, 4, None, "", leader_priority=10)

    def answer(self, *nodes: NodeId) -> None:
        """These say that they have all of the log."""
        raft = self.single.replica.raft
        for node in nodes:
            self.single.replica.receive(node, AppendResponse(node, "n1", raft.term, int(node[1:]), raft.last_index))
        self.single.replica.process_ready(0)
        self.single.persist()

    def pass_time(self, ms: int, *heard: NodeId, until: Callable[[], object] = lambda: False) -> None:
        """`heard` answer all the while."""
        raft = self.single.replica.raft
        for _ in range(ms // EVALUATE_MS):
            if until():
                return
            self.now_ms += EVALUATE_MS
            self.single.tick(5)
            self.single.persist()
            for node in heard:
                self.single.replica.receive(node, HeartbeatResponse(node, "n1", raft.term, int(node[1:]), 0))
            self.autopilot.tick(self.now_ms)

    @property
    def members(self) -> tuple[NodeId, ...]:
        return self.single.replica.raft.configuration.voters


def test_a_leader_removes_a_dead_member_and_reports_it() -> None:
    """The change is begun as an operator would, and another step waits until it is over."""
    leading = Leading()
    leading.answer("n2")
    leading.pass_time(DEAD_MS + 2 * EVALUATE_MS, "n2")
    assert leading.members == ("n1", "n2")
    done = leading.autopilot.last
    assert done is not None
    assert (done.action, done.node, done.wall_ms) == ("remove", "n3", 7)
    assert "has been silent" in done.reason


def test_a_paused_leader_says_what_it_would_do_and_does_nothing() -> None:
    """The pause is stored in the configuration, so it also binds the next leader."""
    leading = Leading()
    leading.answer("n2")
    leading.single.replica.propose_change(Change(autopilot_paused=True))
    leading.answer("n2")
    leading.pass_time(2 * DEAD_MS, "n2")
    assert [(step.action, step.node, step.in_ms) for step in leading.autopilot.steps] == [("remove", "n3", 0)]
    assert (leading.members, leading.autopilot.last) == (("n1", "n2", "n3"), None)
    leading.single.replica.propose_change(Change(autopilot_paused=False))
    leading.answer("n2")
    leading.pass_time(EVALUATE_MS, "n2")
    assert leading.members == ("n1", "n2")


@pytest.mark.parametrize(
    "ill", [{"quarantined": "lost"}, {"refusing_writes": "full"}, {}], ids=["without a state", "disk full", "well"]
)
def test_leadership_moves_to_a_preferred_healthy_node(ill: dict[str, str]) -> None:
    """Not to a node that has no state or takes no writes."""
    leading = Leading()
    leading.told["n3"] = replace(leading.told["n3"], leader_priority=11, **ill)
    leading.answer("n2", "n3")
    leading.pass_time(MOVE_MS + 2 * EVALUATE_MS, "n2", "n3")
    asked = [to for to, message in leading.single.sent if isinstance(message, TimeoutNow)]
    assert asked == ([] if ill else ["n3"])


def test_a_step_that_is_refused_is_tried_again_after_a_rest() -> None:
    """The reason is logged once for each try, and nothing counts as done."""
    leading = Leading()
    leading.answer("n2")
    leading.pass_time(DEAD_MS, "n2")
    tries = 0

    def refuse(change: Change) -> None:
        nonlocal tries
        tries += 1
        leading.single.replica.raft.propose_change(Change(removed=("nobody",)))

    leading.single.replica.propose_change = refuse  # type: ignore[method-assign, assignment]
    leading.pass_time(2 * RETRY_MS, "n2")
    assert (tries, leading.autopilot.last) == (2, None)


def test_a_node_that_does_not_lead_does_nothing() -> None:
    """It has no plans either."""
    leading = Leading()
    leading.answer("n2")
    leading.pass_time(DEAD_MS // 2, "n2")
    assert leading.autopilot.steps
    leading.pass_time(DEAD_MS)
    assert (leading.autopilot.steps, leading.autopilot.last) == ([], None)


@pytest.mark.parametrize("began", range(13))
def test_member_that_answers_every_heartbeat_is_never_missing(began: int) -> None:
    """This holds even just after CheckQuorum has reset the core's record of active peers."""
    leading = Leading(Config(election_ticks=26, heartbeat_ticks=2, lease_ticks=20))
    replica = leading.single.replica
    leading.answer("n2", "n3")
    for heartbeat in range(500):
        replica.tick(2)
        if heartbeat >= began:
            leading.autopilot.tick(40 * heartbeat)
        assert leading.autopilot.steps == []
        leading.single.persist()
        for node in ("n2", "n3"):
            replica.receive(node, HeartbeatResponse(node, "n1", replica.term, int(node[1:]), 0))
    assert replica.role is Role.LEADER
