"""Writes to the cluster only while the importer's claim holds.

Each batch takes three steps: read the revisions of its keys, check the nodes' counts of writes, and send a transaction
that watches those revisions. So a program's write is either counted or aborts the transaction. The transaction also
checks the lock, which stops the late batch of a replaced importer.

In a sharded database a transaction cannot reach the lock. There it is checked before, and a late batch fails only for
the keys that have been written since.
"""

from collections.abc import Sequence
from typing import Any, Final

from raftkv.admin.redis_import.follow.claim import Claim
from raftkv.admin.redis_import.follow.early_writes import own_transaction
from raftkv.admin.shards.keys import is_cross_slot, revisions_of
from raftkv.admin.transfer.destination import KEY_ERRORS, Destination, Request
from raftkv.admin.transfer.write_commands import Words
from raftkv.client import Client
from raftkv.client.command import encode
from raftkv.errors import ReplyError
from raftkv.support.slots import routing_slot

_WATCHED_ATTEMPTS: Final = 3
"""Expiry aborts a watching transaction too, and may do so every time."""


class GuardedDestination(Destination):
    """A destination for requests of one key each. Those of the same key are applied in order."""

    def __init__(self, client: Client[bytes], claim: Claim) -> None:
        super().__init__(client)
        self._claim = claim
        self._is_sharded = False

    def pipeline(self, requests: Sequence[Request]) -> list[Any]:
        """Return the replies to `requests`, with `KEY_ERRORS` as values. Other errors are raised."""
        commands = [tuple(map(encode, request)) for request in requests]
        return self._apply(commands, _WATCHED_ATTEMPTS) if commands else []

    def _apply(self, commands: list[Words], attempts: int) -> list[Any]:
        keys = [*dict.fromkeys(map(_key_of, commands))] if attempts else []
        try:
            revisions = dict(zip(keys, revisions_of(self._client, keys), strict=True)) if keys else {}
        except KEY_ERRORS as error:
            return self._retry(commands, error, attempts)
        self._claim.check_writes()
        if self._is_sharded:
            return self._apply_by_slot(commands, revisions, attempts)
        try:
            reply = self.write(own_transaction([self._claim.guard, *commands], _watches(commands, revisions)))
        except KEY_ERRORS as error:
            reply = error
        return reply[1:] if isinstance(reply, list) else self._retry(commands, reply, attempts)

    def _apply_by_slot(self, commands: list[Words], revisions: dict[bytes, int], attempts: int) -> list[Any]:
        slots = [routing_slot(_key_of(command)) for command in commands]
        parts: dict[int, list[Words]] = {}
        for slot, command in zip(slots, commands, strict=True):
            parts.setdefault(slot, []).append(command)
        self._claim.check_lock()
        outcomes = super().pipeline([own_transaction(part, _watches(part, revisions)) for part in parts.values()])
        replies = {}
        for (slot, part), outcome in zip(parts.items(), outcomes, strict=True):
            replies[slot] = iter(outcome if isinstance(outcome, list) else self._retry(part, outcome, attempts))
        return [next(replies[slot]) for slot in slots]

    def _retry(self, commands: list[Words], error: Exception | None, attempts: int) -> list[Any]:
        """Apply the commands of a transaction that had no effect, because of `error` or else of a watch."""
        if error is None:
            return self._apply(commands, attempts - 1)
        if isinstance(error, ReplyError) and error.code == "LOCKLOST":
            self._claim.check_lock()
            return self._apply(commands, attempts)
        if is_cross_slot(error) and not self._is_sharded:
            self._is_sharded = True
            return self._apply(commands, attempts)
        if half := len(commands) // 2:  # the transaction is too large, or has one invalid command
            return self._apply(commands[:half], attempts) + self._apply(commands[half:], attempts)
        return [error]


def _key_of(command: Words) -> bytes:
    return command[2] if command[0] == b"XGROUP" else command[1]


def _watches(commands: list[Words], revisions: dict[bytes, int]) -> list[Words]:
    return [(key, b"%d" % revisions[key]) for key in {*map(_key_of, commands)} if key in revisions]
