"""The logger of raftkv's events. It follows the program's logging configuration and never changes it.

Events go to structlog if the program has configured that, and otherwise to the standard library's logger ``raftkv``.
"""

from __future__ import annotations

import logging
from typing import Any, Final, cast

import structlog
from structlog.typing import EventDict, FilteringBoundLogger

from raftkv.text.terminal import printable


def escape_controls(logger: object, level: str, event: EventDict) -> EventDict:
    """A processor that writes out the control characters in an event's text, which may come from clients or peers."""
    return {key: printable(value) if isinstance(value, str) else value for key, value in event.items()}


_NAME: Final = "raftkv"
_STANDARD: Final = structlog.stdlib.BoundLogger(
    logging.getLogger(_NAME),
    [
        structlog.stdlib.filter_by_level,
        escape_controls,
        structlog.processors.format_exc_info,
        structlog.processors.LogfmtRenderer(key_order=["event"]),
    ],
    {},
)


class _Logger:
    """Chooses the destination at each use, because a program may configure logging after it imports raftkv."""

    def __init__(self, context: dict[str, object]) -> None:
        self._context = context

    def bind(self, **more: object) -> Any:
        """Return a logger that adds `more` to each event. Once structlog is configured, that is its own, faster one."""
        context = self._context | more
        return structlog.get_logger(_NAME).bind(**context) if structlog.is_configured() else _Logger(context)

    def __getattr__(self, name: str) -> Any:
        logger = structlog.get_logger(_NAME) if structlog.is_configured() else _STANDARD
        return getattr(logger.bind(**self._context), name)


def event_logger() -> FilteringBoundLogger:
    """Return the logger."""
    return cast("FilteringBoundLogger", _Logger({}))
