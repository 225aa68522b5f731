"""Reads times and positions as people write them, and shows times with their zone.

A time without a zone is local. One that could mean two moments, or none, is refused.
"""

import re
from contextlib import suppress
from datetime import UTC, time, timedelta, tzinfo
from typing import Final

from raftkv.backup.history.protocol import Moment, Place, Time
from raftkv.errors import InvalidArguments
from raftkv.support.dates import date, datetime
from raftkv.support.text.units import parse_duration_ms

_PLACE: Final = re.compile(r"([0-9]{1,18})(?:\.([0-9]{1,9}))?")
_TIME: Final = re.compile(
    r"(?:(?P<day>[0-9]{4}-[0-9]{2}-[0-9]{2}|today|yesterday)[ t]+)?"
    r"(?P<hour>[0-9]{1,2})(?P<rest>:[0-9]{2}(?::[0-9]{2}(?:[.,][0-9]{1,9})?)?|(?= *[ap]m)) *(?P<half>am|pm)?"
    r" *(?P<zone>z|utc|gmt|[+-][0-9]{2}(?::?[0-9]{2})?)?"
)
_STAMP: Final = re.compile(r"[0-9]{8}t[0-9]{6}(?:\.[0-9]{1,9})?z")
"""The time in the name of a scheduled backup."""
_DAY: Final = re.compile(r"[0-9]{4}-[0-9]{2}-[0-9]{2}|today|yesterday")
_ABBREVIATED: Final = re.compile(r"(?P<time>.{3,50}?) ?(?P<zone>[a-z]{2,5})")
_ABBREVIATIONS: Final = {
    "-08:00": "pst",
    "-07:00": "pdt mst",
    "-06:00": "mdt cst",
    "-05:00": "cdt est",
    "-04:00": "edt",
    "+00:00": "wet",
    "+01:00": "cet west bst ist",
    "+02:00": "cest eet ist",
    "+03:00": "eest msk",
    "+05:30": "ist",
    "+08:00": "cst hkt sgt pst",
    "+09:00": "jst kst",
    "+10:00": "aest",
    "+11:00": "aedt",
}
"""Only for the advice in errors, because many abbreviations have several meanings."""
_UNIX_SECONDS: Final = range(1_500_000_000, 4_000_000_000)
_SHOWN: Final = re.compile(r"[0-9]{4}-[0-9-]{5} [0-9:]{8}\.[0-9]{3}\+00:00")
_FORMS: Final = "write a time (14:32:05, 2026-03-01 14:32 +01:00), an age (10m) or a position (1042.3)"


def parse_moment(text: str, now: datetime | None = None) -> Moment:
    """Return the moment that `text` names. A time of day means its last occurrence up to `now`.

    Raises:
        InvalidArguments: it names none, or is ambiguous.
    """
    words = " ".join(text.lower().split())
    if place := _PLACE.fullmatch(words):
        return Place(int(place[1]), None if place[2] is None else int(place[2]))
    with suppress(ValueError):
        return _ago(int(parse_duration_ms(words.removesuffix("ago").removeprefix("-"))))
    if words == "now":
        return _ago(0)
    try:
        if _STAMP.fullmatch(words):
            return _at(datetime.fromisoformat(words.upper()))
        if found := _TIME.fullmatch(words):
            return _at(_datetime(found, now or datetime.now(UTC)))
    except (ValueError, OverflowError) as error:
        raise InvalidArguments(f"{text[:80]!r} is not a moment: {error}") from error
    raise InvalidArguments(f"{text[:80]!r} is not a moment; {_advice(words)}")


def _advice(words: str) -> str:
    """Return how to write what `words` may mean."""
    if _DAY.fullmatch(words):
        return f"add a time of day, as in '{words} 00:00' for the start of that day"
    if stamp := _STAMP.search(words):
        return f"write only the time, '{stamp[0].upper()}'"
    found = _ABBREVIATED.fullmatch(words)
    clock = found and _TIME.fullmatch(found["time"])
    if not found or not clock or clock["zone"]:
        return _FORMS
    offsets = [offset for offset, names in _ABBREVIATIONS.items() if found["zone"] in names.split()]
    spellings = " or ".join(f"'{clock[0]} {offset}'" for offset in offsets)
    spellings = spellings or f"'{clock[0]} +01:00' for one hour east of UTC"
    return f"write the zone as its offset, as in {spellings}"


def unix_time_advice(moment: Moment | None) -> str:
    """Return a sentence for the error about a position that was not found, if it looks like a Unix time.

    The parser cannot refuse such a number, because a log can be that long.
    """
    if isinstance(moment, Place):
        for time_ms in moment.index * 1000, moment.index:
            if time_ms // 1000 in _UNIX_SECONDS:
                return f". A number is a position; for the Unix time {moment.index}, write '{shown(time_ms, UTC)}'"
    return ""


def _datetime(found: re.Match[str], now: datetime) -> datetime:
    hour, zone = int(found["hour"]), found["zone"]
    if found["half"]:
        if not 1 <= hour <= 12:
            raise ValueError("with am or pm, the hour is from 1 to 12")
        hour = hour % 12 + (12 if found["half"] == "pm" else 0)
    clock = time.fromisoformat(f"{hour:02}{found['rest'] or ':00'}{'Z' if zone and zone.isalpha() else zone or ''}")
    today, day = now.astimezone(clock.tzinfo).date(), found["day"]
    if day == "yesterday" or (day is None and datetime.combine(today, clock).timestamp() > now.timestamp() + 1):
        return datetime.combine(today - timedelta(days=1), clock)
    return datetime.combine(today if day in (None, "today") else date.fromisoformat(day), clock)


def _at(when: datetime) -> Time:
    if when.tzinfo is None and when.replace(fold=0).timestamp() != when.replace(fold=1).timestamp():
        raise InvalidArguments(
            f"the clocks changed around {when}, so that local time occurred twice or never; add its offset, as in +01:00"
        )
    return Time(max(round(when.timestamp() * 1_000_000) // 1000, 0))


def _ago(ms: int) -> Time:
    if ms < 0:
        raise InvalidArguments("a timedelta says how long ago, so it must not be negative")
    return Time(min(ms, 1 << 61), ago=True)


def moment_of(when: datetime | timedelta | int | str) -> Moment:
    """Return the moment for a time, an age, a log index, or a text for `parse_moment`. Raises `InvalidArguments`."""
    if isinstance(when, datetime):
        return _at(when)
    if isinstance(when, timedelta):
        return _ago(when // timedelta(milliseconds=1))
    if isinstance(when, str | int) and not isinstance(when, bool):
        return parse_moment(str(when))
    raise InvalidArguments(f"when has type {type(when).__name__}; it must be a datetime, a timedelta or a position")


def shown(time_ms: int, zone: tzinfo | None = None) -> str:
    """Return a Unix time in `zone`, by default the local one, in a form that `parse_moment` reads."""
    when = datetime.fromtimestamp(0, UTC) + timedelta(milliseconds=time_ms)
    return when.astimezone(zone).isoformat(" ", "milliseconds")


def localized(message: str) -> str:
    """Return a node's `message` with its times, which are in UTC, in the local zone."""
    return _SHOWN.sub(lambda found: shown(_at(datetime.fromisoformat(found[0])).ms), message)
