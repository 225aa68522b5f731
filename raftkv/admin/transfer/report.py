"""Counts and reports the outcomes of an import, from a server or from a file."""

import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Final

from raftkv.admin.reporter import Progress, Reporter
from raftkv.errors import RaftkvError
from raftkv.support.text.terminal import printable

_MAX_LISTED_PROBLEMS: Final = 1000
_MAX_SHOWN_KEY_BYTES: Final = 200


class ImportStopped(RaftkvError):
    """An import cannot begin or continue. The message is complete, with the cause and any next step."""


@dataclass
class Summary:
    """The result of an import, as --json prints it. `problems` holds only the first ones."""

    copied: int = 0
    vanished: int = 0
    failed: int = 0
    problems: list[dict[str, object]] = field(default_factory=list)
    unchanged: int = 0


class Report:
    """Counts the outcomes, reports the first `max_shown` problems as they arise, and advances the progress bar."""

    def __init__(self, reporter: Reporter, total: int, progress: Progress, max_shown: int = sys.maxsize) -> None:
        self.reporter = reporter
        self.summary = Summary()
        self.database = 0
        self._done, self._total, self._progress = 0, total, progress
        self._lines_left = max_shown
        self._lock = threading.Lock()  # a file is written by several threads
        progress(0, total)

    def copied(self, count: int = 1) -> None:
        """Count keys that were copied."""
        with self._lock:
            self.summary.copied += count
            self._advance(count)

    def unchanged(self, count: int = 1) -> None:
        """Count keys that the cluster already had with the same content."""
        with self._lock:
            self.summary.unchanged += count
            self._advance(count)

    def vanished(self, count: int = 1) -> None:
        """Count keys that expired or were deleted before they could be copied."""
        with self._lock:
            self.summary.vanished += count
            self._advance(count)

    def failed(self, key: bytes, reason: str, database: int | None = None) -> None:
        """Count and report a key that was not copied. By default it is in the current database."""
        with self._lock:
            self.summary.failed += 1
            self.problem(reason, self.database if database is None else database, key_name(key))
            self._advance(1)

    def problem(self, reason: str, database: int | None = None, key: str | None = None) -> None:
        """Report something that was not copied."""
        place = ("" if database is None else f" database {database}") + ("" if key is None else f', key "{key}"')
        if self._lines_left > 0:
            self.reporter.remark(f"problem{place and ' in' + place}: {reason}")
        elif self._lines_left == 0:
            self.reporter.remark(f"further problems are only counted; --json lists {_MAX_LISTED_PROBLEMS:,}")
        self._lines_left -= 1
        if len(self.summary.problems) < _MAX_LISTED_PROBLEMS:
            self.summary.problems.append({"database": database, "key": key, "reason": reason})

    def _advance(self, count: int) -> None:
        self._done += count
        self._progress(self._done, max(self._done, self._total))


@contextmanager
def explain_stop(summary: Summary) -> Iterator[None]:
    """Add to an error how far the import came, and what to do next."""
    try:
        yield
    except (RaftkvError, KeyboardInterrupt) as error:
        raise ImportStopped(
            f"the import stopped after {counted_keys(summary.copied)} ({printable(error) or 'it was interrupted'}); "
            "run it again to add the other keys"
        ) from error


def counted_keys(count: int) -> str:
    """Return "1 key" or "2 keys"."""
    return f"{count:,} {'key' if count == 1 else 'keys'}"


def key_name(key: bytes) -> str:
    """Return `key` as a message shows it."""
    return printable(key[:_MAX_SHOWN_KEY_BYTES]) + ("…" if len(key) > _MAX_SHOWN_KEY_BYTES else "")
