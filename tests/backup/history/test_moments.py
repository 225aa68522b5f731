"""Times and positions as people write them."""

import re
import time
from datetime import UTC, datetime, timedelta

import pytest

from raftkv.backup.history.moments import localized, moment_of, parse_moment, shown, unix_time_advice
from raftkv.backup.history.protocol import Place, Time
from raftkv.errors import InvalidArguments

NOW = datetime(2026, 7, 1, 13, 0, tzinfo=UTC)


@pytest.fixture(autouse=True)
def central_european_time(monkeypatch):
    with monkeypatch.context() as patch:
        patch.setenv("TZ", "CET-1CEST,M3.5.0,M10.5.0/3")
        time.tzset()
        yield
    time.tzset()


@pytest.mark.parametrize(
    ("text", "meant"),
    [
        ("14:32:05", "2026-07-01 14:32:05.000+02:00"),
        ("2:32 PM", "2026-07-01 14:32:00.000+02:00"),
        ("2pm", "2026-07-01 14:00:00.000+02:00"),
        ("23:59", "2026-06-30 23:59:00.000+02:00"),
        ("yesterday 9:00", "2026-06-30 09:00:00.000+02:00"),
        ("12:00:00.25 UTC", "2026-07-01 14:00:00.250+02:00"),
        ("20260701T120000.787Z", "2026-07-01 14:00:00.787+02:00"),
        ("2026-07-01T12:00:00.320090Z", "2026-07-01 14:00:00.320+02:00"),
        ("2026-07-01 12:00:00 UTC", "2026-07-01 14:00:00.000+02:00"),
        ("2:32:05\u202fPM", "2026-07-01 14:32:05.000+02:00"),
        ("2026-10-25T02:30+0100", "2026-10-25 02:30:00.000+01:00"),
    ],
)
def test_a_time_is_local_unless_it_has_a_zone(text, meant):
    """A time of day is its last occurrence, and what is shown can be typed again."""
    moment = parse_moment(text, NOW)
    assert shown(moment.ms) == meant
    assert parse_moment(meant) == moment


@pytest.mark.long
def test_every_time_that_is_shown_is_read_exactly():
    """A millisecond less would be the moment before that write. A node's times are shown in the local zone."""
    for start in (1_782_910_800_000, 2_147_483_648_000):
        assert all(parse_moment(shown(ms)) == Time(ms) for ms in range(start, start + 1000))
    assert localized("is 2026-07-01 13:00:00.001+00:00 (position 1)") == "is 2026-07-01 15:00:00.001+02:00 (position 1)"


def test_ages_and_positions_are_distinct():
    """A number without a unit is a position."""
    assert (
        parse_moment("10m") == parse_moment("10 minutes ago") == moment_of(timedelta(minutes=10)) == Time(600_000, True)
    )
    assert parse_moment("now") == Time(0, True)
    assert (parse_moment("10.2"), moment_of(10), moment_of(NOW)) == (Place(10, 2), Place(10), Time(1_782_910_800_000))


@pytest.mark.parametrize(
    "when",
    [
        "2026-10-25 02:30",
        "2026-03-29 02:30",
        "03/04/2026 10:00",
        "14:00 CST",
        "25:00",
        "20261301T120000.787Z",
        "13:00 pm",
        "",
        -1,
        1.5,
        True,
        timedelta(-1),
    ],
)
def test_an_ambiguous_or_impossible_moment_is_refused(when):
    """That includes local times which a change of the clocks repeats or skips."""
    with pytest.raises(InvalidArguments):
        moment_of(when)


def advised(message):
    """Return the times that `message` advises, in UTC."""
    spellings = re.findall(r"'(.*?)'", message.partition(";")[2])
    return [shown(parse_moment(text, NOW).ms, UTC)[:16] for text in spellings]


@pytest.mark.parametrize(
    ("text", "meant"),
    [
        ("2026-06-30", ["2026-06-29 22:00"]),
        ("Yesterday", ["2026-06-29 22:00"]),
        ("2026-06-30 14:00:00 CEST", ["2026-06-30 12:00"]),
        ("2026-06-30 2pm EDT", ["2026-06-30 18:00"]),
        ("2026-06-30 14:00 CST", ["2026-06-30 20:00", "2026-06-30 06:00"]),
        ("2026-06-30 14:00 WAT", ["2026-06-30 13:00"]),
        ("raftkv-20260630T140000.787Z-a5766cac", ["2026-06-30 14:00"]),
    ],
)
def test_a_refusal_shows_the_spelling_that_works(text, meant):
    with pytest.raises(InvalidArguments) as refusal:
        parse_moment(text, NOW)
    assert advised(str(refusal.value)) == meant


def test_only_a_position_that_looks_like_a_unix_time_gets_advice():
    for number in "1782910800", "1782910800.25", "1782910800000":
        assert advised(unix_time_advice(parse_moment(number))) == ["2026-07-01 13:00"]
    assert unix_time_advice(Place(1042)) == unix_time_advice(Place(1_782_910_800_000_000)) == ""
