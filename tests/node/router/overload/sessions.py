"""Writes in client sessions, as raftkv's own clients send them."""

from tests.node.router.overload.committing import commit_all

_CONNECTION = 1 << 30


def open_sessions(harness, count):
    """Open the sessions from 0 to `count` - 1 on a leader."""
    harness.router.open(_CONNECTION, "")
    harness.do(*[f"RAFTKV.SESSION {number:032x}" for number in range(count)], connection=_CONNECTION)
    commit_all(harness)
    harness.router.closed(_CONNECTION)
    del harness.replies[_CONNECTION]


def once(line, session=0):
    """Return `line` as the first write of `session`."""
    return f"RAFTKV.ONCE {session:032x} 1 0 {line}"
