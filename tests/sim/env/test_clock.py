"""Simulated time orders and cancels events and never goes back, and `FastRandom` matches `random.Random`."""

import random

import pytest

from raftkv.sim.env.clock import Schedule
from raftkv.sim.env.rng import FastRandom


def test_events_happen_in_the_order_of_their_time_and_then_of_their_scheduling() -> None:
    """Earlier events come first, and of two at one moment the one that was scheduled first."""
    schedule = Schedule()
    happened: list[str] = []
    for delay_us, name in ((20, "c"), (10, "a"), (20, "d"), (10, "b")):
        schedule.after(delay_us, lambda name=name: happened.append(name))  # type: ignore[misc]
    schedule.run_until(100)
    assert happened == ["a", "b", "c", "d"]
    assert (schedule.now_us, schedule.events) == (100, 4)


def test_time_stands_still_within_an_event_and_never_goes_back() -> None:
    """An event sees its own moment, and one that is scheduled for the past happens now."""
    schedule = Schedule()
    seen: list[int] = []

    def act() -> None:
        seen.append(schedule.now_us)
        schedule.after(-50, lambda: seen.append(schedule.now_us))

    schedule.after(30, act)
    schedule.run_until(30)
    assert seen == [30, 30]


def test_a_cancelled_event_does_not_happen() -> None:
    """Cancelling an event keeps it from happening, and the others happen."""
    schedule = Schedule()
    happened: list[str] = []
    number = schedule.after(10, lambda: happened.append("cancelled"))
    schedule.after(10, lambda: happened.append("kept"))
    schedule.cancel(number)
    schedule.run_until(20)
    assert happened == ["kept"]
    assert not schedule.step()


def test_fast_random_draws_the_standard_numbers() -> None:
    """Whole numbers are those of Python's own generator, so that a seed stays the same run."""
    dice, known = FastRandom(7), random.Random(7)
    bounds = [(low, low + width) for width in (0, 1, 2, 7, 8, 1_000, 1 << 40) for low in (-3, 0, 20_000)] * 20
    assert [dice.randint(*each) for each in bounds] == [known.randint(*each) for each in bounds]
    with pytest.raises(ValueError, match="empty range"):
        dice.randint(2, 1)
