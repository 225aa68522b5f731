"""Combines the reads of a transaction into few commands, such as one HMGET for the items of a dict."""

from collections.abc import Iterable, Iterator, Mapping
from typing import Any, Final, NamedTuple

Args = tuple[bytes, ...]
"""A command's name, its key and its other arguments."""

MAX_CALL_WORDS: Final = 4_000
"""Lua passes fewer than 8,000 arguments to a call. This is even, so that it splits no pair of HSET."""

_PLURALS: Final = {b"HGET": b"HMGET", b"SISMEMBER": b"SMISMEMBER"}


class Query(NamedTuple):
    """The command `args`, whose reply answers all of `reads`."""

    args: Args
    reads: list[Args]

    def split(self, reply: Any) -> Iterable[tuple[Args, Any]]:
        """Return each read with its part of `reply`."""
        if len(self.reads) == 1:
            return [(self.args, reply)]
        if self.args[0] == b"LRANGE":
            beyond = [None] * (len(self.reads) - len(reply))
            reply = beyond + reply if int(self.args[2]) < 0 else reply + beyond
        return zip(self.reads, reply, strict=True)

    def join(self, replies: Mapping[Args, Any]) -> Any:
        """Return the reply that `split` would turn into `replies`."""
        if len(self.reads) == 1:
            return replies[self.args]
        parts = [replies[read] for read in self.reads]
        return [part for part in parts if part is not None] if self.args[0] == b"LRANGE" else parts


def combine(reads: Iterable[Args]) -> list[Query]:
    """Return the queries for `reads`, which are distinct."""
    groups: dict[Args, list[Args]] = {}
    for read in reads:
        groups.setdefault(read[:2], []).append(read)
    return [_query(run) for group in groups.values() for run in _runs(group)]


def _runs(group: list[Args]) -> Iterator[list[Args]]:
    """Divide reads with one name and key into those that a single command can answer."""
    name = group[0][0]
    if name == b"LINDEX":
        run: list[Args] = []
        for index, read in sorted((int(read[2]), read) for read in group):
            if run and (index == 0 or index != int(run[-1][2]) + 1):
                yield run
                run = []
            run.append(read)
        yield run
    else:
        step = MAX_CALL_WORDS if name in _PLURALS else 1
        for start in range(0, len(group), step):
            yield group[start : start + step]


def _query(run: list[Args]) -> Query:
    if len(run) == 1:
        return Query(run[0], run)
    name, key, first = run[0]
    if name == b"LINDEX":
        return Query((b"LRANGE", key, first, run[-1][2]), run)
    return Query((_PLURALS[name], key, *[read[2] for read in run]), run)
