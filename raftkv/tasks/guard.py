"""A process that kills the programs that a worker's children have started, even if the worker itself was killed.

It runs as a script in a session of its own, and imports only the standard library. Standard input brings one line at a
time: ``+ PID MARK`` for a new child, and ``- PID MARK`` for one that has ended. The end of input ends all of them.

A child leads a session and a process group, which most programs stay in. Where there is a /proc, those that have left
are found by the child's mark, which they inherit in their environment.
"""

import os
import signal
from contextlib import suppress

MARK_VARIABLE = "_RAFTKV_TASK_PROCESS"
_MAX_ROUNDS = 100


def _belongs(pid: int, children: dict[int, bytes], marks: set[bytes]) -> bool:
    try:
        if os.getsid(pid) in children:
            return True
        with open(f"/proc/{pid}/environ", "rb") as environment:
            return not marks.isdisjoint(environment.read().split(b"\0"))
    except OSError:  # it has ended, or is another user's
        return False


def kill_programs(children: dict[int, bytes]) -> None:
    """Kill what `children` have started. They are given as their marks by their process ids."""
    for pid in children:
        with suppress(OSError):
            os.killpg(pid, signal.SIGKILL)
    marks = {b"%b=%b" % (MARK_VARIABLE.encode(), mark) for mark in children.values()}
    killed: set[int] = set()
    for _ in range(_MAX_ROUNDS if children and os.path.isdir("/proc") else 0):  # a program may start others meanwhile
        pids = {int(name) for name in os.listdir("/proc") if name.isdigit()} - killed
        found = [pid for pid in pids if _belongs(pid, children, marks)]
        if not found:
            return
        for pid in found:
            with suppress(OSError):
                os.kill(pid, signal.SIGKILL)
        killed.update(found)


def main() -> None:
    """Follow the supervisor's messages."""
    for number in (signal.SIGINT, signal.SIGTERM):  # a service manager may send these to every process
        signal.signal(number, signal.SIG_IGN)
    children: dict[int, bytes] = {}
    pending = b""
    while received := os.read(0, 1 << 16):
        *lines, pending = (pending + received).split(b"\n")
        ended = {}
        for sign, pid, mark in map(bytes.split, lines):
            if sign == b"+":
                children[int(pid)] = mark
            else:
                ended[int(pid)] = children.pop(int(pid), mark)
        kill_programs(ended)
    kill_programs(children)


if __name__ == "__main__":
    main()
