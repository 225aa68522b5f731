"""Checks a connection's reads in flight again, after the permissions of its user have changed.

A request is checked when it is dispatched, but a read sees a later state. So a follower that has not yet heard of a
revocation would return a value that was written after it. That node applies the revocation before the value, and so
learns of it before the reply is delivered.

Invariant: only the replies to reads are replaced. A write has been applied by then, and keeps its reply. So do a
transaction with a write, and a read of keys that later writes in flight change: the reply may be the data's only copy.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from raftkv.kv.command import Kind
from raftkv.kv.commands.table import keys_of, spec_of
from raftkv.kv.replies import Failure, Reply
from raftkv.router.connection import UNFINISHED, Connection
from raftkv.router.long_requests import LongRequest
from raftkv.router.users.long_checks import PENDING

Objection = Callable[[LongRequest], Failure | None]
"""Returns the error for a request that is not allowed now, or `PENDING`."""


def check_again(connection: Connection, objection: Objection) -> None:
    """Have each undelivered reply to a read replaced, if there is an `objection` once that reply is ready."""
    connection.leave_fast_path()
    written_later: set[bytes] = set()
    for reads in reversed(connection.open_reads):
        if isinstance(reads.requests, dict):
            connection.convert(reads.last_ticket, _check_transaction(reads.requests, objection))
            continue
        first_ticket = reads.last_ticket + 1 - len(reads.requests)
        for offset in reversed(range(len(reads.requests))):
            if connection.has_delivered(first_ticket + offset):
                break
            request = reads.requests[offset]
            keys = keys_of(spec_of(request), request)
            if reads.kinds and reads.kinds[offset] is Kind.WRITE:
                written_later.update(keys)
            elif not keys or not written_later.issuperset(keys):
                connection.convert(first_ticket + offset, _check_read(request, objection))
    connection.open_reads.clear()


def _check_read(arguments: Sequence[bytes], objection: Objection) -> Callable[[Reply], Reply]:
    request = LongRequest(list(arguments))  # it keeps the outcome of a check in the background

    def convert(reply: Reply) -> Reply:
        failure = objection(request)
        return UNFINISHED if failure is PENDING else failure or reply

    return convert


def _check_transaction(reads: dict[int, Sequence[bytes]], objection: Objection) -> Callable[[Reply], Reply]:
    unchecked = [(position, LongRequest(list(arguments))) for position, arguments in reads.items()]
    failures: dict[int, Failure | None] = {}

    def convert(replies: Reply) -> Reply:
        if not isinstance(replies, list):  # the transaction was not applied
            return replies
        while unchecked:
            position, request = unchecked[-1]
            failures[position] = objection(request)
            if failures[position] is PENDING:
                return UNFINISHED
            unchecked.pop()
        return [failures.get(position) or reply for position, reply in enumerate(replies)]

    return convert
