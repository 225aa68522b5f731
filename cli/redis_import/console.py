"""What the user of `--follow` sees, and the request to finish: SIGUSR1, or Enter at a terminal."""

import os
import select
import signal
import sys
import termios
import time
from contextlib import suppress
from typing import Final

from raftkv_cli.output import print_line

_PROGRESS_INTERVAL_S: Final = 2.0
_POLL_S: Final = 0.02


class TerminalConsole:
    """Prints to standard output, or with `as_json` to standard error. It handles SIGUSR1 until it is closed."""

    def __init__(self, *, as_json: bool) -> None:
        self._as_json = as_json
        self._phase = ""
        self._next_line_s = 0.0
        self._is_asking = False
        self.requests = 0
        self.answered = 0
        self._previous_handler = signal.signal(signal.SIGUSR1, self._request)

    def close(self) -> None:
        """Restore the signal's handler, but not the default: a repeated signal would then replace the exit code."""
        is_default = self._previous_handler == signal.SIG_DFL
        signal.signal(signal.SIGUSR1, signal.SIG_IGN if is_default else self._previous_handler)

    def say(self, text: str) -> None:
        """Print a line."""
        print_line(text, err=self._as_json)
        self._phase = ""

    def progress(self, phase: str, text: str) -> None:
        """Print a line, unless one about the same phase was printed just before."""
        if phase != self._phase or time.monotonic() >= self._next_line_s:
            self.say(f"{phase}: {text}")
            self._phase, self._next_line_s = phase, time.monotonic() + _PROGRESS_INTERVAL_S

    def offer_cutover(self) -> None:
        """Say how to finish. An Enter that was pressed earlier does not count."""
        how = f"run `kill -USR1 {os.getpid()}`"
        if _has_terminal():
            termios.tcflush(sys.stdin, termios.TCIFLUSH)
            how = f"press Enter or {how}"
        self.say(f"to cut over, stop the source's writers, and then {how}")

    def wait(self, seconds: float) -> None:
        """Wait for `seconds`, or until the user asks to finish."""
        end_s = time.monotonic() + seconds
        while True:
            if _has_terminal() and select.select([sys.stdin], [], [], 0)[0]:
                for line in os.read(sys.stdin.fileno(), 4096).splitlines():
                    self._handle_line(line.strip().lower())
            if self.requests > self.answered or time.monotonic() >= end_s:
                return
            time.sleep(_POLL_S)

    def _handle_line(self, text: bytes) -> None:
        """A line with text may have been meant as a command, and a cutover is final."""
        if self._is_asking:
            self._is_asking = False
            if text in (b"y", b"yes"):
                self._request()
            else:
                self.say("still following; press Enter to cut over")
        elif text:
            self._is_asking = True
            self.say("the importer takes no commands. Cut over now, and stop following for good? [y/N]")
        else:
            self._request()

    def _request(self, *_: object) -> None:
        self.requests += 1


def _has_terminal() -> bool:
    """A background job must not read its terminal, because that would suspend it."""
    with suppress(OSError):
        return sys.stdin is not None and os.tcgetpgrp(sys.stdin.fileno()) == os.getpgrp()
    return False
