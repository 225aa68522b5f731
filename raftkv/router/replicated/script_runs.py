"""Judges by a script's dry run whether its reply may carry what it has removed.

A script *takes* what its pops return, and what it reads from a key from which it then removes something. A list, sorted
set or stream to which it also adds is only being trimmed, as by a rate limiter or a feed.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterator
from typing import Final

from raftkv.kv.command import Kind
from raftkv.kv.commands.table import find_spec, keys_of
from raftkv.kv.replies import OK, Named, Pairs, Reply, SetReply, Simple
from raftkv.kv.scripts.dry_run import Trace
from raftkv.router.replicated.pops import POP_NAMES, REMOVAL_NAMES

_ADDITIONS: Final = frozenset(b"lpush rpush xadd zadd".split())
_NUMBER: Final = re.compile(rb"[-+.\de]*")


def has_popped(trace: Trace) -> bool:
    """Return whether the result has a value that the script took, or text that it may have derived from one.

    A script whose only writes are pops that found nothing counts too, like such an LPOP. Repeating it does no harm.
    """
    if taken := _taken(trace):
        return any(value in taken or not _NUMBER.fullmatch(value) for value in _values(trace.result))
    writes = [request for request, _ in trace.calls if (spec := find_spec(request[0])) and spec.kind is not Kind.READ]
    return bool(writes) and all(request[0].lower() in POP_NAMES - {b"getset"} for request in writes)


def _taken(trace: Trace) -> set[bytes]:
    taken: set[bytes] = set()
    read: defaultdict[bytes, list[Reply]] = defaultdict(list)
    removed: defaultdict[bytes, list[Reply]] = defaultdict(list)
    extended: set[bytes] = set()
    for request, reply in trace.calls:
        name = request[0].lower()
        if name in POP_NAMES or (name == b"set" and b"get" in map(bytes.lower, request[3:])):
            taken.update(_values(reply))
        elif (spec := find_spec(name)) is not None:
            for key in keys_of(spec, request):
                if spec.kind is Kind.READ and not isinstance(reply, int):
                    read[key].append(reply)
                elif name in REMOVAL_NAMES and reply != 0:
                    removed[key] += read.pop(key, [])
                elif name in _ADDITIONS:
                    extended.add(key)
    return taken.union(*(_values(replies) for key, replies in removed.items() if key not in extended))


def _values(reply: Reply) -> Iterator[bytes]:
    """Yield the strings and numbers in `reply`, as text."""
    pending: list[object] = [reply]
    while pending:
        part = pending.pop()
        if isinstance(part, bytes):
            yield part
        elif isinstance(part, int | float):
            yield str(part).encode()
        elif isinstance(part, Simple) and part != OK:
            yield part.text.encode()
        elif isinstance(part, list | tuple):
            pending += part
        elif isinstance(part, dict):
            pending += part.items()
        elif isinstance(part, SetReply):
            pending += part.members
        elif isinstance(part, Pairs | Named):
            pending += part.pairs
