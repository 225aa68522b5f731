"""Checks the permissions for a request off the event loop, if that takes long.

Every key is matched against every pattern of the user, so a million keys take seconds, and so do 10,000 keys and some
hundred patterns. Such a check is a background read, because it may look up tasks and leases. The request waits at the
head of its connection meanwhile.
"""

from collections.abc import Sequence
from functools import lru_cache
from itertools import pairwise
from typing import Any, Final, cast

from msgspec import structs

from raftkv.kv.acl.check import Denial, denial
from raftkv.kv.acl.owners import StoredOwners
from raftkv.kv.acl.users import User
from raftkv.kv.command import Read
from raftkv.kv.replies import Failure, Reply
from raftkv.kv.state.keyspace import Keyspace
from raftkv.node.router.connection import Connection
from raftkv.node.router.interfaces import ReplicaInterface
from raftkv.node.router.long_requests import LongRequest

MAX_INLINE_STEPS: Final = 20_000
"""The most that a check may take on the event loop. A step matches one short key against one pattern: a microsecond."""

_MATCHING_SHIFT: Final = 11
"""Matching costs one more step per 2**11 of the product of the lengths."""

_STEPS_PER_ID_BYTE: Final = 4
"""A task's parents are all in one argument, and each is looked up."""

PENDING: Final = Failure("CLUSTERDOWN", "the permissions are being checked")
"""Not a reply: the connection is dispatched again when the check has ended."""


def steps_to_check(user: User, request: Sequence[bytes]) -> int:
    """Estimate the time that `denial` takes."""
    patterns, pattern_bytes = _patterns_of(user)
    size = sum(map(len, request))
    steps = len(request) * (2 + patterns) + (size * pattern_bytes >> _MATCHING_SHIFT)
    if steps <= MAX_INLINE_STEPS < size * _STEPS_PER_ID_BYTE:
        lists = (ids for word, ids in pairwise(request) if len(word) == len(b"AFTER") and word.upper() == b"AFTER")
        steps += _STEPS_PER_ID_BYTE * sum(map(len, lists))
    return steps


@lru_cache(maxsize=1024)
def _patterns_of(user: User) -> tuple[int, int]:
    """Return the number and the bytes of the patterns that a key or channel may be matched against."""
    patterns = [one for each in user.selectors for one in (*(pattern for pattern, _ in each.keys), *each.channels)]
    return len(patterns) + len(user.selectors), sum(map(len, patterns))


class _Check(Read, frozen=True, array_like=True, gc=False):
    """Replies with the fields of the `Denial`, or None. It is never logged."""

    user: User
    request: Sequence[bytes]
    database: int

    def read(self, keys: Keyspace) -> Reply:
        found = denial(self.user, self.request, StoredOwners(lambda lookup: lookup.read(keys), self.database))
        return None if found is None else list(structs.astuple(found))


def checked_in_background(
    replica: ReplicaInterface, connection: Connection, user: User, request: LongRequest
) -> Denial | Failure | None:
    """Return the result of `denial`, an error if the check was impossible, or `PENDING`. A changed user is checked again."""
    if request.checked_for != user:
        request.checked_for, request.objection = user, PENDING

        def done(reply: Reply) -> None:
            if request.checked_for == user:
                request.objection = (
                    Denial(*cast("list[Any]", reply)) if isinstance(reply, list) else cast("Failure | None", reply)
                )
                if not connection.closed:
                    connection.mark_dirty()

        replica.read_in_background(_Check(user, request, connection.next_database), done)
    return request.objection
