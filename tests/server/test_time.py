"""A node and its time: ticks come before what happens after them, and a node that has nothing to wait for is woken up seldom."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any
from unittest.mock import Mock, call

import pytest

from raftkv.codec.peer_messages import PeerMessage, Quarantine
from raftkv.kv.log_clock import LogClock
from raftkv.node.driver import NEWS_MS, Turns
from raftkv.raft import Role
from raftkv.server import server
from raftkv.server.scheduler import Pace
from raftkv.server.server import Server
from raftkv.server.settings import Address, NodeSettings

ADDRESS = Address("127.0.0.1", 1)
TICK_MS = 20
HEARTBEAT_TICKS = 5
MATTERS = ("tick", "receive", "peer_lost", "pump", "resume_apply")


class Stage(Server):
    """A node of which only the driving is real: the clock is the test's, and it notes what the replica and the event loop are told."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.now_ms = 10_000
        monkeypatch.setattr(server, "monotonic_ms", lambda: self.now_ms)
        super().__init__(NodeSettings(name="n1", data_dir=Path("data"), client=ADDRESS, peer=ADDRESS, private=True))
        self.timers: list[tuple[float, Mock]] = []
        self._loop: Any = Mock(call_later=self._set_timer)
        self.replica: Any = Mock(idle=True)
        self.replica.has_work = self.replica.apply_deferred = False
        self.replica.raft.committed = 0
        self.replica.raft.role = Role.LEADER
        self.untold: set[int] = set()
        self.replica.raft.has_news = self.untold.__contains__
        self.replica.raft.config.election_ticks = 50
        self._replica = self.replica
        self._router: Any = Mock(awaited_match_index=0)
        self._reporter: Any = Mock()
        self._old_copy: Any = Mock()
        others: Any = Mock()
        self.replica.raft.membership.view.configuration.voters = ("n1",)
        clock, wall = LogClock("n1"), lambda: self.now_ms
        self._turns = Turns(
            self.replica,
            self._router,
            clock,
            others,
            self,
            wall,
            others,
            others,
            tick_ms=TICK_MS,
            heartbeat_ticks=HEARTBEAT_TICKS,
        )
        self._turns.begin(self.now_ms)
        self.outbox = Mock()
        self._pace = Pace(self._loop, lambda: self.now_ms, self._guarded)
        self.log: Any = Mock()
        self.log.stay.return_value = None
        self._pace.drive(self.replica, self._turns, self.log, Mock(), (self.outbox,))

    def _set_timer(self, seconds: float, act: Callable[..., None], *arguments: object) -> Mock:
        handle = Mock(act=partial(act, *arguments))
        self.timers.append((seconds, handle))
        return handle

    @property
    def happened(self) -> list[str]:
        """What the replica was told that matters to its time."""
        calls = [(name, arguments) for name, arguments, _ in self.replica.method_calls if name in MATTERS]
        return [f"{arguments[0]} ticks" if name == "tick" else name for name, arguments in calls]


@pytest.fixture
def stage(monkeypatch: pytest.MonkeyPatch) -> Stage:
    """A node at its first moment."""
    return Stage(monkeypatch)


VALUE: PeerMessage = Quarantine(1, "")


def test_time_passes_before_a_message_is_taken(stage: Stage) -> None:
    """A message meets a core that knows what time it is: a promise that it makes must not begin, and so end, in the past."""
    stage.now_ms += 3 * TICK_MS + 1
    stage._received("n2", VALUE)
    stage._received("n2", VALUE)
    assert stage.happened == ["3 ticks", "receive", "receive"]


def test_time_passes_before_a_connection_is_lost(stage: Stage) -> None:
    """The delay that sets the survivors apart begins when the connection broke, not when the core was ticked last."""
    stage.now_ms += 4 * TICK_MS
    stage._peer_disconnected("n2")
    assert stage.happened == ["4 ticks", "peer_lost"]


def test_time_passes_before_requests_are_handled(stage: Stage) -> None:
    """A leader that slept knows how long before it answers."""
    stage.now_ms += 60 * TICK_MS
    stage._pace.work()
    assert stage.happened == ["60 ticks", "pump"]


def test_time_passes_before_the_second_half_of_a_turn(stage: Stage) -> None:
    """The node may have slept while its log was seen to, and asks its core for read points after that."""

    def sleep() -> None:
        stage.now_ms += 60 * TICK_MS

    stage.replica.apply_deferred = True
    stage.log.stay.side_effect = sleep
    stage._pace.work()
    assert stage.happened == ["pump", "60 ticks", "resume_apply"]


def test_a_calm_node_is_woken_up_for_heartbeats_only(stage: Stage) -> None:
    """In calm times the timer is set to the next heartbeat, counting what has passed of the time to it, else to the next tick."""
    stage._pace.tick_later()
    stage.now_ms += 2 * TICK_MS + 5
    stage._pace._tick()
    stage.replica.idle = False
    stage._pace._tick()
    stage.now_ms += HEARTBEAT_TICKS * TICK_MS
    stage.replica.idle = True
    stage._pace._tick()
    assert [round(seconds * 1000) for seconds, _ in stage.timers] == [100, 55, 15, 95]


def test_a_calm_node_that_loses_its_calm_does_not_sleep_on(stage: Stage) -> None:
    """When something begins to wait for the next tick, the timer that was set to a heartbeat is set to that tick."""
    stage._pace.tick_later()
    stage._pace.work()
    assert len(stage.timers) == 1
    stage.now_ms += TICK_MS // 2
    stage.replica.idle = False
    stage._peer_disconnected("n2")
    stage._pace.work()
    [(_, first), (seconds, second)] = stage.timers
    assert first.cancel.mock_calls == [call()]
    assert seconds == pytest.approx(0.01)
    stage._pace.work()
    assert (len(stage.timers), second.cancel.mock_calls) == (2, [])


def test_the_timer_ends_with_the_node(stage: Stage) -> None:
    """A node that has stopped sets no timer any more."""
    stage._stopping = True
    stage._pace._tick()
    assert stage.timers == []


def test_what_is_to_be_told_leaves_at_the_end_of_the_turn(stage: Stage) -> None:
    """It takes no turn of its own, unless it is to be told outside of one."""
    stage.replica.process_ready.side_effect = lambda now_ms: stage._pace.flush_soon()
    stage._pace.work()
    assert stage.outbox.mock_calls == [call.flush()]
    assert stage._loop.call_soon.mock_calls == []
    stage._pace.flush_soon()
    stage._pace.flush_soon()
    assert stage._loop.call_soon.mock_calls == [call(stage._pace.work)]


def test_a_follower_applies_when_the_leader_has_its_answer(stage: Stage) -> None:
    """What the leader waits for leaves before the node does what nobody else waits for."""
    happened: list[str] = []

    def note(what: str, result: object = None) -> Callable[..., object]:
        def noted(*arguments: object) -> object:
            happened.append(what)
            return result

        return noted

    stage.replica.apply_deferred = True
    stage.replica.process_ready.side_effect = note("pump")
    stage.log.stay.side_effect = note("log", 7)
    stage.replica.persisted.side_effect = note("acknowledge")
    stage.outbox.flush.side_effect = note("send")
    stage.replica.resume_apply.side_effect = note("apply")
    stage._router.flush.side_effect = note("answer")
    stage._pace.work()
    assert happened == [
        "process_ready",
        "send",
        "log",
        "acknowledge",
        "send",
        "apply",
        "answer",
        "send",
        "log",
        "acknowledge",
        "send",
    ]


@pytest.mark.parametrize("told", [False, True])
def test_what_a_request_brings_about_at_once_is_answered_in_its_turn(stage: Stage, told: bool) -> None:
    """As a read is where the leader need ask nobody. If all that it brought about is messages, the router has nothing to do."""
    stage.replica.has_work = True
    stage.replica.process_ready.return_value = told
    stage._pace.work()
    assert len(stage.replica.process_ready.mock_calls) == 2
    assert len(stage._router.flush.mock_calls) == 1 + told


def test_others_hear_what_is_committed_though_nothing_is_appended(stage: Stage) -> None:
    """The timer for that is set once, and again when there is more."""
    raft = stage.replica.raft
    raft.committed = 7
    stage.untold.add(7)
    stage._pace.work()
    stage._pace.work()
    assert [seconds for seconds, _ in stage.timers] == [NEWS_MS / 1000]
    stage.timers[0][1].act()
    assert raft.tell_commit.mock_calls == [call()]
    stage._pace.work()
    assert [seconds for seconds, _ in stage.timers] == [NEWS_MS / 1000] * 2


def test_what_an_append_has_told_is_not_told_again(stage: Stage) -> None:
    """What was committed after the timer was set has its own time: while one write follows the other, each brings the news of the last."""
    raft = stage.replica.raft
    raft.committed = 7
    stage.untold.add(7)
    stage._pace.work()
    stage.untold.remove(7)
    raft.committed = 8
    stage.untold.add(8)
    stage.timers[0][1].act()
    assert (len(stage.timers), raft.tell_commit.mock_calls) == (2, [])
    stage.untold.remove(8)
    stage.timers[1][1].act()
    assert (len(stage.timers), raft.tell_commit.mock_calls) == (2, [])
