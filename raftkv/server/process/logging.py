"""Logs of a node process: readable on a terminal, one JSON object a line for machines. Only `run` configures them: a program that embeds
raftkv keeps its own configuration.

A line that cannot be written is lost: that nobody reads a node's log, now or ever again, or that its disk is full, is no reason to stop
serving.
"""

from __future__ import annotations

import contextlib
import logging
import select
import sys
from typing import IO, Final

import structlog

from raftkv.server.settings import NodeSettings

_PIECE: Final = 1_000
"""So many characters a pipe takes at once if it says that it takes any."""


class _Lines(structlog.WriteLogger):
    """Standard error. It may break under the node at any time, also in the middle of a line."""

    _is_cut = False

    def msg(self, message: str) -> None:
        text = f"\n{message}\n" if self._is_cut else f"{message}\n"
        with contextlib.suppress(OSError):
            for begin in range(0, len(text), _PIECE):
                if not _would_take(self._file):
                    return
                self._is_cut = begin + _PIECE < len(text)
                self._write(text[begin : begin + _PIECE])
                self._flush()

    debug = info = warning = error = critical = msg


def _would_take(file: IO[str]) -> bool:
    """Whether `file` takes a line without keeping the node waiting, as a pipe does not that is full. Of a file this is always so."""
    if sys.platform == "win32":  # which tells it of sockets only
        return True
    try:
        return bool(select.select([], [file], [], 0)[1])
    except ValueError:  # it is none of the system's
        return True


def configure_logging(settings: NodeSettings) -> None:
    """Send events to standard error in the format and from the level that the settings name."""
    processors: list[structlog.typing.Processor] = [
        structlog.processors.add_log_level,
        structlog.processors.TimeStamper(fmt="iso", utc=True),
    ]
    if settings.log_format == "json":
        processors += [structlog.processors.format_exc_info, structlog.processors.JSONRenderer()]
    else:
        processors.append(
            structlog.dev.ConsoleRenderer(colors=sys.stderr.isatty(), exception_formatter=structlog.dev.plain_traceback)
        )
    lines = _Lines(sys.stderr)
    structlog.configure(
        processors=processors,
        wrapper_class=structlog.make_filtering_bound_logger(getattr(logging, settings.log_level.upper())),
        logger_factory=lambda *_: lines,
        cache_logger_on_first_use=False,
    )


def log_to_stdlib() -> None:
    """Hand events to the logger ``raftkv`` of the standard library, for a node inside of a program: what becomes of them is for the program
    to say. One that has configured structlog has said it."""
    if not structlog.is_configured():
        structlog.configure(
            processors=[
                structlog.stdlib.filter_by_level,
                structlog.processors.format_exc_info,
                structlog.processors.LogfmtRenderer(key_order=["event"]),
            ],
            wrapper_class=structlog.stdlib.BoundLogger,
            logger_factory=structlog.stdlib.LoggerFactory(),
            cache_logger_on_first_use=False,
        )
