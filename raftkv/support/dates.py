"""The real `date` and `datetime`, whatever a test has frozen.

freezegun replaces both in the module `datetime` with subclasses. raftkv imports its modules on first use, so one that
took the classes from there during a freeze would keep those subclasses in every later test.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from datetime import date, datetime
else:
    from datetime import datetime

    datetime, date = (kind for kind in datetime.__mro__ if kind.__module__ == "datetime")

__all__ = ["date", "date_class", "datetime", "plain_date"]


def plain_date(value: date) -> date:
    """Return an instance of a subclass of `date` or `datetime` as one of that class itself."""
    if isinstance(value, datetime):
        return datetime.combine(datetime.date(value), datetime.timetz(value))
    return date(value.year, value.month, value.day)


def date_class(kind: object) -> type[date] | None:
    """Return `date` or `datetime` if `kind` is that class, or a replacement that counts real instances as its own."""
    if isinstance(kind, type):
        return next((real for real in (datetime, date) if real in kind.__mro__ and isinstance(real.min, kind)), None)
    return None
