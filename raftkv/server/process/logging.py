"""Logging for a node: readable text on a terminal, or one JSON object per line.

Only a dedicated node process configures it. A program that embeds a node keeps its own configuration. A line that
cannot be written is dropped, because a blocked or broken log must not stop the node.
"""

from __future__ import annotations

import contextlib
import logging
import select
import sys
from typing import IO, Final

import structlog

from raftkv.events import escape_controls
from raftkv.server.settings import NodeSettings

_CHUNK_CHARS: Final = 1_000
"""The number of characters that a writable pipe accepts without blocking."""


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
    lines = _Lines(sys.stderr)
    structlog.configure(
        processors=processors,
        wrapper_class=structlog.make_filtering_bound_logger(getattr(logging, settings.log_level.upper())),
        logger_factory=lambda *_: lines,
        cache_logger_on_first_use=False,
    )
