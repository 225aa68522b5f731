"""The logger of raftkv's events. It follows the program's logging configuration and never changes it.

Events go to structlog if the program has configured that, and otherwise to the standard library's logger ``raftkv``,
or to one below it.
structlog takes longer to import than a client, so it is imported for the first event that the logger does not drop.

Logging never raises. If structlog fails, as on a full disk or in one of the program's processors, a warning or an error
goes to the standard library's logger as plain text.
"""

from __future__ import annotations

import logging
import sys
from contextlib import suppress
from functools import cache, partial
from typing import TYPE_CHECKING, Any, Final, cast

from raftkv.support.text.terminal import printable

if TYPE_CHECKING:
    from structlog.typing import EventDict
    from structlog.typing import FilteringBoundLogger as EventLogger
else:
    EventLogger = Any

__all__ = ["EventLogger", "escape_controls", "event_logger"]


def escape_controls(logger: object, level: str, event: EventDict) -> EventDict:
    """A processor that writes out the control characters in an event's text, which may come from clients or peers."""
    return {key: printable(value) if isinstance(value, str) else value for key, value in event.items()}


_LEVELS: Final = {
    "debug": logging.DEBUG,
    "info": logging.INFO,
    "warning": logging.WARNING,
    "error": logging.ERROR,
    "exception": logging.ERROR,
    "critical": logging.CRITICAL,
}


@cache
def _formatting_logger(standard: logging.Logger) -> Any:
    """Return a logger that formats events for the standard library."""
    import structlog

    processors: list[Any] = [
        structlog.stdlib.filter_by_level,
        escape_controls,
        structlog.processors.format_exc_info,
        structlog.processors.LogfmtRenderer(key_order=["event"]),
    ]
    return structlog.stdlib.BoundLogger(standard, processors, {})


def _configured_logger(name: str) -> Any:
    """Return structlog's logger if the program has configured it, and otherwise None."""
    structlog: Any = sys.modules.get("structlog")
    # Another thread may be in the middle of importing it.
    is_configured = getattr(structlog, "is_configured", None)
    return structlog.get_logger(name) if is_configured is not None and is_configured() else None


class _Logger:
    """Chooses the destination at each use, because a program may configure logging after it imports raftkv."""

    def __init__(self, standard: logging.Logger, context: dict[str, object]) -> None:
        self._standard = standard
        self._context = context

    def bind(self, **more: object) -> Any:
        """Return a logger that adds `more` to each event."""
        return _Logger(self._standard, self._context | more)

    def __getattr__(self, method: str) -> Any:
        if method not in _LEVELS:
            raise AttributeError(method)
        return partial(self._log, method)

    def _log(self, method: str, event: str, /, **fields: object) -> None:
        standard, level = self._standard, _LEVELS[method]
        try:
            logger = _configured_logger(standard.name)
            if logger is None:
                if not standard.isEnabledFor(level):
                    return
                logger = _formatting_logger(standard)
            getattr(logger.bind(**self._context), method)(event, **fields)
        except Exception:
            if level >= logging.WARNING:
                self._log_plainly(event, level, self._context | fields)

    def _log_plainly(self, event: str, level: int, fields: dict[str, object]) -> None:
        try:
            self._standard.log(level, "event=%s %r", event, fields)
        except Exception:  # a filter has failed, or a handler that does not report its own errors
            with suppress(ValueError):  # standard error is closed
                logging.Handler().handleError(logging.makeLogRecord({"msg": event}))


def event_logger(name: str = "raftkv") -> EventLogger:
    """Return the logger called `name`."""
    return cast("EventLogger", _Logger(logging.getLogger(name), {}))
