"""Logging for a node: readable text on a terminal, or one JSON object per line.

Only a dedicated node process configures it. A program that embeds a node keeps its own configuration. A line that
cannot be written is dropped, because a blocked or broken log must not stop the node.
"""

import contextlib
import logging
import os
import select
import sys
from typing import IO, Final

import structlog

from raftkv.server.config.settings import NodeSettings
from raftkv.support.events import escape_controls

_CHUNK_CHARS: Final = 1_000
"""The number of characters that a writable pipe accepts without blocking."""
_SYSLOG_PRIORITIES: Final = {"critical": 2, "error": 3, "warning": 4, "info": 6, "debug": 7}


class _Lines(structlog.WriteLogger):
    """Writes to standard error, which may block or break at any time, even in the middle of a line."""

    _line_incomplete = False

    def msg(self, message: str) -> None:
        text = f"\n{message}\n" if self._line_incomplete else f"{message}\n"
        with contextlib.suppress(OSError):
            for begin in range(0, len(text), _CHUNK_CHARS):
                if not _is_writable(self._file):
                    return
                self._line_incomplete = begin + _CHUNK_CHARS < len(text)
                self._write(text[begin : begin + _CHUNK_CHARS])
                self._flush()

    debug = info = warning = error = critical = msg


def _is_writable(file: IO[str]) -> bool:
    """Return whether a write to `file` would not block. False for a full pipe, always true for a regular file."""
    if sys.platform == "win32":  # select works only on sockets there
        return True
    try:
        return bool(select.select([], [file], [], 0)[1])
    except ValueError:  # it has no file descriptor
        return True


def _is_journal(file: IO[str]) -> bool:
    """Return whether systemd has connected `file` to its journal. The variable alone may be inherited."""
    try:
        found = os.fstat(file.fileno())
    except OSError, ValueError:  # it has no file descriptor
        return False
    return os.environ.get("JOURNAL_STREAM") == f"{found.st_dev}:{found.st_ino}"


def _with_priority(render: structlog.typing.Processor) -> structlog.typing.Processor:
    """Begin each line from `render` with the event's priority, which the journal removes; see sd-daemon(3)."""

    def render_with_priority(logger: object, method: str, event: structlog.typing.EventDict) -> str:
        prefix = f"<{_SYSLOG_PRIORITIES[event['level']]}>"
        return prefix + str(render(logger, method, event)).replace("\n", f"\n{prefix}")

    return render_with_priority


def configure_logging(settings: NodeSettings) -> None:
    """Log to standard error, in the format and at the level that `settings` give."""
    processors: list[structlog.typing.Processor] = [
        structlog.processors.add_log_level,
        structlog.processors.TimeStamper(fmt="iso", utc=True),
    ]
    if settings.log_format == "json":
        processors += [structlog.processors.format_exc_info, structlog.processors.JSONRenderer()]
    else:
        processors += [
            escape_controls,
            structlog.dev.ConsoleRenderer(
                colors=sys.stderr.isatty(), exception_formatter=structlog.dev.plain_traceback
            ),
        ]
    if _is_journal(sys.stderr):
        processors[-1] = _with_priority(processors[-1])
    lines = _Lines(sys.stderr)
    structlog.configure(
        processors=processors,
        wrapper_class=structlog.make_filtering_bound_logger(getattr(logging, settings.log_level.upper())),
        logger_factory=lambda *_: lines,
        cache_logger_on_first_use=False,
    )
