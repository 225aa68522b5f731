"""Warns when a time is stored with its UTC offset only, so that adding days to it would ignore daylight saving time."""

from collections.abc import Callable
from datetime import time
from typing import Final
from zoneinfo import ZoneInfo

from raftkv.objects.values.value_parts import DICTS, SCALARS, contents, walk
from raftkv.support.dates import datetime
from raftkv.support.events import event_logger

_events: Final = event_logger()
_warned: Final[set[object]] = set()


def zone_name(value: datetime | time) -> str | None:
    """Return the IANA name of the time zone of `value`, if that is a `ZoneInfo` with a name."""
    return value.tzinfo.key if isinstance(value.tzinfo, ZoneInfo) else None


def has_rules(value: datetime | time) -> bool:
    """Return whether the UTC offset of the time zone of `value` depends on the date."""
    zone = value.tzinfo
    try:
        return zone is not None and zone.utcoffset(None) is None
    except AttributeError, TypeError:  # a zone that needs the date
        return True


def has_unnamed_rules(value: datetime | time) -> bool:
    """Like `has_rules`, for the zones that tagged JSON cannot name, such as those of pytz and dateutil."""
    return zone_name(value) is None and has_rules(value)


def warn_once(name: object, value: object, is_lost: Callable[[datetime | time], bool]) -> None:
    """Warn if `value` has a time whose zone `is_lost`, unless the object or task `name` has been warned about."""
    if name not in _warned and _has_any(value, is_lost):
        _warned.add(name)
        path = next((path for path, part in walk(value) if isinstance(part, datetime | time) and is_lost(part)), "")
        advice = "only its UTC offset is stored; after reading it, call astimezone(ZoneInfo(name)) before adding days"
        _events.warning("time_zone_not_stored", object=name, part=f"value{path}", advice=advice)


def _has_any(value: object, is_lost: Callable[[datetime | time], bool]) -> bool:
    if isinstance(value, datetime | time):
        return is_lost(value)
    parts = [*value, *value.values()] if isinstance(value, DICTS) else contents(value)
    return any(_has_any(part, is_lost) for part in parts if type(part) not in SCALARS)
