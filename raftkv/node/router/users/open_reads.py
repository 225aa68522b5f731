"""Checks a connection's reads in flight again, after the permissions of its user have changed.

A request is checked when it is dispatched, but a read sees a later state. So a follower that has not yet heard of a
revocation would return a value that was written after it. That node applies the revocation before the value, and so
learns of it before the reply is delivered.

Invariant: only the replies to reads are replaced. A write has been applied by then, and keeps its reply. So do a
transaction with a write, and a read of a key that a later write in flight may change: the reply may be the only copy.
"""

from collections.abc import Callable, Sequence

from raftkv.kv.acl.targets import wrapped_in
from raftkv.kv.command import Kind
from raftkv.kv.commands.table import keys_of, spec_of
from raftkv.kv.replies import CommandError, Failure, Reply
from raftkv.node.router.connection import UNFINISHED, Connection
from raftkv.node.router.long_requests import LongRequest
from raftkv.node.router.users.long_checks import PENDING

Objection = Callable[[LongRequest], Failure | None]
"""Returns the error for a request that is not allowed now, or `PENDING`."""


def check_again(connection: Connection, objection: Objection) -> None:
    """Have each undelivered reply to a read replaced, if there is an `objection` once that reply is ready."""
    connection.leave_fast_path()
    _check_from_last_to_first(connection, objection)
    connection.open_reads.clear()


def _check_from_last_to_first(connection: Connection, objection: Objection) -> None:
    written_later: set[bytes] = set()
    for reads in reversed(connection.open_reads):
        if isinstance(reads.requests, dict):
            unchanged = {place: read for place, read in reads.requests.items() if written_later.isdisjoint(_keys(read))}
            connection.convert(reads.last_ticket, _check_transaction(unchanged, objection))
            continue
        first_ticket = reads.last_ticket + 1 - len(reads.requests)
        for offset in reversed(range(len(reads.requests))):
            if connection.has_delivered(first_ticket + offset):
                return
            request = reads.requests[offset]
            if reads.kinds and reads.kinds[offset] is Kind.WRITE:
                if (keys := _keys_changed_by(request)) is None:
                    return
                written_later.update(keys)
            elif written_later.isdisjoint(_keys(request)):
                connection.convert(first_ticket + offset, _check_read(request, objection))


def _keys(request: Sequence[bytes]) -> Sequence[bytes]:
    return keys_of(spec_of(request), request)


def _keys_changed_by(write: Sequence[bytes]) -> Sequence[bytes] | None:
    """Return None if `write` has no key arguments: like FLUSHDB, it may then change any key."""
    spec = spec_of(write)
    if spec.name == "raftkv.once":
        (write,) = wrapped_in(spec, write)
    try:
        return _keys(write) or None
    except CommandError:  # RAFTKV.ONCE is logged even if its request is invalid
        return ()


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
