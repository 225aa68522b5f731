"""Under random faults, a client reports correct outcomes in order. Mutants of each rule of the core are caught."""

import random
from collections.abc import Callable, Generator, Sequence

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from raftkv.client import retry as call_module
from raftkv.client.command import AnyCommand, Kind, blocking, read, write
from raftkv.client.protocol import ClientProtocol, Effect, Outcome, Slot
from raftkv.client.replies import Answer, as_integer, as_popped, as_string_or_none, encode_request
from raftkv.client.retry import Call
from raftkv.client.session import Session
from raftkv.errors import RaftkvError, Refused, Uncertain
from raftkv.kv.commands.sessions import Once
from raftkv.kv.sessions import Limits
from tests.client.network import Flow, Line, World
from tests.scale import scaled

LANES = 2
CALLS = 25
TIMEOUT_S = 1.0
QUEUE = "queue"
"""Where all programs push and pop."""


class Program:
    """What one lane of a client does, call after call, and what it was told."""

    def __init__(self, world: World, core: ClientProtocol, number: int) -> None:
        self.world = world
        self.core = core
        self.slot: Slot = core.slot()
        self.line = Line(world)
        self.own = f"own:{number}"
        self.number = number
        self.told: list[tuple[str, str, object]] = []
        """Command, key and outcome."""
        self._keys = 0

    def commands(self) -> list[AnyCommand]:
        """The commands of the next call."""
        rng = self.world.rng
        made: list[AnyCommand] = []
        for _ in range(1 if rng.random() < 0.4 else rng.randint(1, 9)):
            if rng.random() < 0.4:
                self._keys += 1
                made.append(write(as_integer, "INCR", f"once:{self.number}:{self._keys}"))
            elif rng.random() < 0.3:
                self._keys += 1
                made.append(write(as_integer, "RPUSH", QUEUE, f"{self.number}:{self._keys}"))
            elif rng.random() < 0.4:
                made.append(blocking(as_popped, 0.05, "BLPOP", QUEUE))
            elif rng.random() < 0.6:
                made.append(write(as_integer, "INCR", self.own))
            else:
                made.append(read(as_string_or_none, "GET", self.own))
        return made

    def steps(self) -> Generator[None]:
        """All calls, a step at a time. Now and then one is cancelled, and what it asked for may happen."""
        for _ in range(CALLS):
            commands = self.commands()
            patience = self.world.rng.randrange(20) if self.world.unlucky(0.2) else None
            outcomes = yield from self._drive(self.core.perform(self.slot, commands, TIMEOUT_S), patience)
            if outcomes is None:
                outcomes = [Uncertain("cancelled")] * len(commands)
            assert len(outcomes) == len(commands)
            self.told += [
                (command.name, command.args[1].decode(), outcome)
                for command, outcome in zip(commands, outcomes, strict=True)
            ]

    def _drive(self, flow: Flow, patience: int | None) -> Generator[None, None, list[object] | None]:
        outcome: Outcome = None
        while True:
            try:
                effect: Effect = flow.send(outcome)
            except StopIteration as stop:
                outcomes: list[object] = stop.value
                return outcomes
            outcome = self.line.do(effect)
            yield
            if patience is not None:
                patience -= 1
                if patience < 0:
                    flow.close()
                    self.line.address = None
                    return None

    def complaints(self, final: Callable[[str], int]) -> list[str]:
        """What is wrong with what was told, given what the keys hold in the end."""
        return self._once(final) + self._order(final)

    def _once(self, final: Callable[[str], int]) -> list[str]:
        found = []
        for _, key, outcome in self.told:
            if key.startswith("once:"):
                allowed = (1,) if outcome == 1 else (0, 1) if isinstance(outcome, Uncertain) else (0,)
                if final(key) not in allowed or not isinstance(outcome, int | Refused | Uncertain):
                    found.append(f"{key} was told {outcome!r} and is {final(key)} in the end")
        return found

    def _order(self, final: Callable[[str], int]) -> list[str]:
        """The program alone changes its counter: nothing is undone, forgotten, counted twice or seen before it happens."""
        found = []
        highest = issued = 0
        for name, _, outcome in [told for told in self.told if told[1] == self.own]:
            issued += name == "INCR" and not isinstance(outcome, Refused)
            if isinstance(outcome, RaftkvError):
                continue
            value = int(outcome or 0) if isinstance(outcome, int | bytes | None) else -1
            if not highest + (name == "INCR") <= value <= issued:
                found.append(f"{name} {self.own} gave {value} after {highest}; {issued} may have happened")
            highest = max(highest, value)
        if not highest <= final(self.own) <= issued:
            found.append(
                f"{self.own} is {final(self.own)} in the end; {highest} were told and {issued} may have happened"
            )
        return found


def complaints_of_queue(programs: Sequence[Program], left: Sequence[bytes]) -> list[str]:
    """What is wrong with what was told of the queue, which holds `left` in the end."""
    told = [one for program in programs for one in program.told]
    popped = [outcome[1] for name, _, outcome in told if name == "BLPOP" and isinstance(outcome, tuple)]
    lost = sum(name == "BLPOP" and isinstance(outcome, Uncertain) for name, _, outcome in told)
    pushed = sum(name == "RPUSH" and isinstance(outcome, int) for name, _, outcome in told)
    found = []
    if len({*popped, *left}) != len(popped) + len(left):
        found.append(f"an element of the queue was popped twice: {sorted(popped)}, and there are {left}")
    if pushed > len(popped) + len(left) + lost:
        found.append(
            f"{pushed} elements were pushed, {len(popped)} popped and {len(left)} left; only {lost} may have been lost"
        )
    return found


def run(seed: int, trouble: float | None = None, sessions: bool = True) -> tuple[list[str], list[Program]]:
    """A run of several programs that share a client; what was wrong, and the programs."""
    rng = random.Random(seed)
    limits = Limits(sessions=rng.choice([1, 10_000]))
    world = World(rng, rng.choice([0.0, 0.1, 0.3, 0.6]) if trouble is None else trouble, sessions, limits)
    core = world.core()
    programs = [Program(world, core, number) for number in range(LANES)]
    running = [program.steps() for program in programs]
    while running:
        steps = rng.choice(running)
        if next(steps, "over") == "over":
            running.remove(steps)
        world.happen()
    for node in world.nodes.values():
        world.settle(node)

    def final(key: str) -> int:
        found = world.apply([b"GET", key.encode()])
        return int(found) if isinstance(found, bytes) else 0

    left = world.apply([b"LRANGE", QUEUE.encode(), b"0", b"-1"])
    found = complaints_of_queue(
        programs, [one for one in left if isinstance(one, bytes)] if isinstance(left, list) else []
    )
    return found + [complaint for program in programs for complaint in program.complaints(final)], programs


@given(seed=st.integers(0, 2**32))
@settings(max_examples=scaled(150), deadline=None)
@pytest.mark.long
def test_a_client_reports_correct_outcomes(seed: int) -> None:
    """A write that was answered happened once, one that was refused did not and never will, and what a program sees is in order."""
    assert run(seed)[0] == []


@given(seed=st.integers(0, 2**32))
@settings(max_examples=scaled(50), deadline=None)
def test_a_client_without_sessions_reports_correct_outcomes(seed: int) -> None:
    """Without sessions less is known, and what is said is as true. (Order is not promised after a failure: the runs have none.)"""
    wrong, programs = run(seed, sessions=False)
    assert [complaint for complaint in wrong if "once:" in complaint] == []
    assert all(not program.slot.session.opened for program in programs)


@pytest.mark.long
@pytest.mark.exhaustive
def test_the_runs_reach_what_they_are_for() -> None:
    """In trouble there is each kind of outcome, and with less of it most calls succeed."""
    told = [outcome for seed in range(20) for program in run(seed, 0.6)[1] for _, _, outcome in program.told]
    assert min(sum(isinstance(outcome, kind) for outcome in told) for kind in (Refused, Uncertain, int)) > 20
    told = [outcome for seed in range(20) for program in run(seed, 0.1)[1] for _, _, outcome in program.told]
    assert sum(isinstance(outcome, RaftkvError) for outcome in told) < len(told) / 10


def test_without_trouble_everything_is_answered() -> None:
    told = [outcome for program in run(1, 0.0)[1] for _, _, outcome in program.told]
    assert [outcome for outcome in told if isinstance(outcome, Exception)] == []


# Faults.

Plant = Callable[[pytest.MonkeyPatch], None]


def go_on_in_a_session_with_open_outcomes(patch: pytest.MonkeyPatch) -> None:
    """The number of a command that may still happen is given to another."""

    def faulty(self: Call) -> None:
        numbers = [
            item.number for item in self._items if item.number is not None and isinstance(item.outcome, RaftkvError)
        ]
        if numbers and self._session is not None:
            self._session.release_from(min(numbers))

    patch.setattr(Call, "finish_session", faulty)


def retry_under_a_new_number(patch: pytest.MonkeyPatch) -> None:
    """What is sent again is renumbered."""
    request = Call.next_request

    def faulty(self: Call, wait_s: float = 0.0) -> tuple[bytes, int]:
        for item in self._items:
            if item.open and item.number is not None:
                item.number = None
        return request(self, wait_s)

    patch.setattr(Call, "next_request", faulty)


def retry_without_a_session(patch: pytest.MonkeyPatch) -> None:
    """A write is sent again as any client could, without a number."""
    patch.setattr(Call, "needs_session", False)
    patch.setattr(Call, "_may_repeat", lambda self, item: True)
    patch.setattr(Session, "once", lambda self, number, floor, args: encode_request(args))


def call_what_floats_definite(patch: pytest.MonkeyPatch) -> None:
    """At the end of its time a write that was sent is told not to have happened."""
    end = Call.time_out

    def faulty(self: Call, reason: str, timeout_s=None) -> None:
        for item in self._items:
            item.in_flight = False
        end(self, reason, timeout_s)

    patch.setattr(Call, "time_out", faulty)


def send_writes_behind_reads(patch: pytest.MonkeyPatch) -> None:
    """A write leaves before the read in front of it has been answered."""
    patch.setattr(call_module, "_may_pipeline", lambda before, after: True)


def keep_reads_behind_failed_writes(patch: pytest.MonkeyPatch) -> None:
    """A read is answered by what was there before the write in front of it, which is then sent again."""

    def faulty(self: Call, answers: Sequence[Answer], *, broken: str | None = None) -> str | None:
        problem = broken
        for item, answer in zip(self._sent, answers, strict=False):
            if item.open:
                self._answer(item, answer)
                problem = problem or ("again" if item.open else None)
        for item in self._sent[len(answers) :]:
            item.in_flight = item.command.kind is not Kind.READ
        self._sent = []
        return problem

    patch.setattr(Call, "answered", faulty)


def use_the_name_of_a_lost_session_again(patch: pytest.MonkeyPatch) -> None:
    """What takes the place of a session that was left behind has its name, and so numbers that mean two commands."""
    draw = Session.renew

    def faulty(self: Session) -> None:
        if not self._name:
            draw(self)
        self.opened = False
        self._next = 1

    patch.setattr(Session, "renew", faulty)


def trust_answers_that_are_missing(patch: pytest.MonkeyPatch) -> None:
    """When a connection breaks, what was not answered is sent again as if it had never left, and may be told not to have happened."""
    answered = Call.answered

    def faulty(self: Call, answers: Sequence[Answer], *, broken: str | None = None) -> str | None:
        sent = list(self._sent)
        problem = answered(self, answers, broken=broken)
        for item in sent:
            item.in_flight = False
        return problem

    patch.setattr(Call, "answered", faulty)


def forget_what_a_pop_took(patch: pytest.MonkeyPatch) -> None:
    """The number of a blocking pop is free also when an element was taken under it."""
    patch.setattr(Once, "leaves_free", lambda self, reply: self.waits)


PLANTS: tuple[Plant, ...] = (
    go_on_in_a_session_with_open_outcomes,
    retry_under_a_new_number,
    retry_without_a_session,
    call_what_floats_definite,
    send_writes_behind_reads,
    keep_reads_behind_failed_writes,
    use_the_name_of_a_lost_session_again,
    trust_answers_that_are_missing,
    forget_what_a_pop_took,
)


@pytest.mark.parametrize("plant", PLANTS, ids=lambda plant: plant.__name__)
@pytest.mark.long
def test_the_runs_catch_a_broken_rule(monkeypatch: pytest.MonkeyPatch, plant: Plant) -> None:
    """A client with this fault does not pass the runs that the real one passes."""
    plant(monkeypatch)
    assert any(run(seed, 0.6)[0] for seed in range(60))
