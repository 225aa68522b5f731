"""A process that stops a supervised program, with its descendants, once the program's lock may be lost.

It is separate from the supervisor so that it still acts when the supervisor is killed or paused. It runs as a script
and imports only the standard library.

Its argument is the seconds between SIGTERM and SIGKILL. Standard input brings one line at a time: ``pid N`` from the
program's process, ``until T`` with the lock's deadline on the monotonic clock, and ``done``. The deadline and the end
of input both stop the program. The exit code is `STOPPED` if that happened.
"""

import glob
import math
import os
import select
import signal
import sys
import time
from contextlib import suppress

STOPPED = 3
_POLL_S = 0.02


def _family(pid: int) -> list[int]:
    """Return `pid` and, where /proc lists them, its descendants."""
    found = [pid]
    for parent in found:
        for path in glob.glob(f"/proc/{parent}/task/*/children"):
            with suppress(OSError), open(path, encoding="ascii") as children:
                found += map(int, children.read().split())
    return found


def _send(targets: list[int], number: int) -> list[int]:
    """Signal each process, or process group if negative, and return those that exist."""
    reached = []
    for target in targets:
        with suppress(OSError):
            os.kill(target, number)
            reached.append(target)
    return reached


def _outside_group(pid: int, group: int) -> bool:
    try:
        return os.getpgid(pid) != group
    except OSError:
        return False


def stop(pid: int, kill_s: float) -> None:
    """Send SIGTERM to the program, its process group and its descendants, and SIGKILL to what is left at `kill_s`."""
    targets = _send([-pid, *(one for one in _family(pid) if _outside_group(one, pid))], signal.SIGTERM)
    while targets and time.monotonic() < kill_s:
        time.sleep(_POLL_S)
        targets = _send(targets, 0)
    _send([one for target in targets for one in (target, *_family(abs(target)))], signal.SIGKILL)


def main(kill_after_s: float) -> int:
    """Follow the supervisor's messages, and return the exit code."""
    pid, deadline_s, pending = 0, math.inf, b""
    while select.select([0], [], [], None if deadline_s == math.inf else max(deadline_s - time.monotonic(), 0))[0]:
        if not (received := os.read(0, 4096)):
            break
        *lines, pending = (pending + received).split(b"\n")
        for word, _, number in (line.partition(b" ") for line in lines):
            if word == b"done":
                return 0
            if word == b"pid":
                pid = int(number)
            else:
                deadline_s = float(number)
    now_s = time.monotonic()
    if pid:  # if the lock is still held, the program must be gone before it is lost
        stop(pid, min(now_s + kill_after_s, deadline_s if deadline_s > now_s else math.inf))
    return STOPPED


if __name__ == "__main__":
    sys.exit(main(float(sys.argv[1])))
