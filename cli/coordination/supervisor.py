"""Runs a program for as long as a lock is held.

The program gets its own process group, so that signals reach its children too. In the foreground of a terminal it stays
in ours instead, which lets it read the terminal and receive Ctrl-C and Ctrl-Z directly.
"""

import os
import shutil
import signal
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from typing import IO, Final, cast

import click

from raftkv.coordination.lost import LostEvent
from raftkv_cli.coordination import watchdog

STOP_SIGNALS: Final = ("SIGINT", "SIGTERM", "SIGHUP")
_FORWARDED: Final = (*STOP_SIGNALS, "SIGQUIT", "SIGUSR1", "SIGUSR2")
_POLL_S: Final = 0.05


class CannotRun(click.ClickException):
    """The program cannot be started. The exit code is that of a shell."""

    exit_code = 126


class NotFound(CannotRun):
    """The program does not exist."""

    exit_code = 127


def check_program(program: str) -> None:
    """Fail now, and not after the wait for the lock, if `program` cannot be run."""
    if os.name != "posix":
        raise click.UsageError("running a command under a lock needs Linux")
    if shutil.which(program) is None:
        if os.sep in program and os.path.exists(program):
            raise CannotRun(f"cannot run {program}: it is not executable")
        raise NotFound(f"cannot run {program}: it was not found")


@contextmanager
def handling(names: Sequence[str], handler: Callable[[int], None]) -> Iterator[None]:
    """Pass the signals `names` to `handler` during the block. One that is ignored, as under nohup, stays ignored."""
    numbers = [getattr(signal, name) for name in names if hasattr(signal, name)]
    before = {number: found for number in numbers if (found := signal.getsignal(number)) != signal.SIG_IGN}
    for number in before:
        signal.signal(number, lambda received, frame: handler(received))
    try:
        yield
    finally:
        for number, found in before.items():
            signal.signal(number, found)


def _in_terminal_foreground() -> bool:
    with suppress(OSError), open("/dev/tty", "rb", buffering=0) as terminal:
        return os.tcgetpgrp(terminal.fileno()) == os.getpgrp()
    return False


def _start(
    command: Sequence[str], variables: Mapping[str, str], pipe: int, *, own_group: bool
) -> subprocess.Popen[bytes]:
    try:
        return subprocess.Popen(  # the user's own command
            command,
            env={**os.environ, **variables},
            process_group=0 if own_group else None,
            close_fds=False,  # pass on the descriptors that we inherited; those that Python opens are not inheritable
            # The new process reports itself, so that there is no moment at which it runs unwatched.
            preexec_fn=lambda: os.write(pipe, b"pid %d\n" % os.getpid()),
        )
    except OSError as error:
        raise CannotRun(f"cannot run {command[0]}: {error.strerror}") from error


def supervise(
    command: Sequence[str], variables: Mapping[str, str], lost: threading.Event, kill_after_s: float
) -> int | None:
    """Run `command` with the additional environment `variables`, and forward signals to it.

    Returns:
        Its exit code, or 128 plus the signal that ended it. None if the lock was `lost` before it had ended.
    """
    own_group = not _in_terminal_foreground()
    signals: list[int] = []
    script = [sys.executable, "-I", "-S", watchdog.__file__, str(kill_after_s)]
    with (
        handling(_FORWARDED, signals.append),
        subprocess.Popen(
            script, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, bufsize=0, start_new_session=True
        ) as dog,
    ):
        pipe = cast("IO[bytes]", dog.stdin)

        def send(line: str) -> None:
            with suppress(BrokenPipeError):  # the watchdog has acted and ended
                pipe.write(f"{line}\n".encode())

        send(f"until {cast(LostEvent, lost).deadline_s}")
        if signals:  # a terminal's Ctrl-C that came before the program would otherwise be dropped
            return 128 + signals[0]
        process = _start(command, variables, pipe.fileno(), own_group=own_group)
        while process.returncode is None and not lost.is_set() and dog.poll() is None:
            send(f"until {cast(LostEvent, lost).deadline_s}")
            while signals:
                _forward(process.pid, signals.pop(0), own_group=own_group)
            with suppress(subprocess.TimeoutExpired):
                process.wait(_POLL_S)
        if process.returncode is not None and not lost.is_set():
            send("done")
        pipe.close()
        if dog.poll() not in (None, 0, watchdog.STOPPED) and process.returncode is None:  # the watchdog was killed
            watchdog.stop(process.pid, 0)
        code = process.wait()
    if dog.returncode != 0:
        return None
    return code if code >= 0 else 128 - code


def _forward(pid: int, number: int, *, own_group: bool) -> None:
    with suppress(OSError):
        if own_group:
            os.killpg(pid, number)
        elif number not in (signal.SIGINT, signal.SIGQUIT):  # the terminal has sent those to the program too
            os.kill(pid, number)
