"""Notices real sockets, threads, processes and clocks in a simulated run. Any of them would keep a seed from repeating."""

import datetime
import sys
from contextlib import contextmanager

from tests.server_sim.world.clock import VIRTUAL

_AUDITED = frozenset(
    {
        "_thread.start_joinable_thread",
        "_thread.start_new_thread",
        "os.fork",
        "os.posix_spawn",
        "os.system",
        "socket.__new__",
        "socket.getaddrinfo",
        "socket.gethostbyaddr",
        "socket.gethostbyname",
        "socket.getnameinfo",
        "subprocess.Popen",
    }
)
_REAL_IDS = frozenset(map(id, VIRTUAL))
_CALENDAR = (datetime.datetime.now, datetime.datetime.utcnow, datetime.datetime.today, datetime.date.today)

found = []
"""The leaks of this run. They are also recorded here because the product may swallow an exception."""


class Leak(Exception):
    """The simulated code has reached for the real world."""


def _report(what):
    found.append(f"{what} is not simulated")
    raise Leak(found[-1])


def forbid_real_resources():
    """Refuse sockets, lookups, threads and processes for the rest of this process's life."""

    def audit(event, arguments):
        if event in _AUDITED:
            _report(event)

    sys.addaudithook(audit)


@contextmanager
def forbidding_real_clocks(is_on):
    """Check every call of a built-in function for a clock that was not replaced. That makes a run much slower."""

    def profile(frame, event, function):
        if event == "c_call" and (id(function) in _REAL_IDS or function in _CALENDAR):
            _report(f"{function.__qualname__} in {frame.f_code.co_filename}")

    sys.setprofile(profile if is_on else None)
    try:
        yield
    finally:
        sys.setprofile(None)
