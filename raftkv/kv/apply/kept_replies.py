"""Measures the replies of an entry as they are made, and drops the long ones that this node does not need.

A short command can have a reply of many megabytes, and an entry has thousands of commands. Every replica computes every
reply, but only the node of a session passes them on.

Invariants:

* Dropping a reply changes no row. A reply is dropped only once its session has stored it, or certainly will not.
* Beyond `_FREE_BYTES`, an entry holds only short replies, and those that its `KeepsReply` asks for.
"""

from collections.abc import Callable
from typing import Final

from msgspec import Struct

from raftkv.kv.replies import Reply, data_bytes
from raftkv.kv.sessions import DROPPED, Limits

KeepsReply = Callable[[bytes, int], bool]
"""Takes a session and the bytes that the entry has kept. Returns whether to keep that long reply."""

_FREE_BYTES: Final = 1 << 20
"""An entry may hold this much of anybody's replies, so that the usual one need not be checked."""


class KeptReplies(Struct):
    """The replies of one entry. All sizes are `data_bytes`.

    Attributes:
        batch_bytes: the size of the new replies of the current session batch, whether or not they were kept.
        entry_bytes: the same for the finished session batches, with their duplicates.
    """

    _limits: Limits
    _is_wanted: KeepsReply
    batch_bytes: int = 0
    entry_bytes: int = 0
    _session: bytes = b""
    _kept_bytes: int = 0
    """What the finished session batches have kept."""

    def begin_batch(self, session: bytes) -> None:
        """Count the following replies as those of a batch of `session`."""
        self._session, self.batch_bytes = session, 0

    def add(self, reply: Reply) -> Reply:
        """Count the reply to a command that was just applied. Return it, or `DROPPED`."""
        size = data_bytes(reply)
        kept_bytes = self._kept_bytes + self.batch_bytes
        self.batch_bytes += size
        is_stored = self.batch_bytes <= self._limits.replies_bytes
        return reply if is_stored or self._keeps(size, kept_bytes) else DROPPED

    def end_batch(self, stored: list[Reply], new: list[Reply]) -> list[Reply]:
        """Return the replies to a session batch: the `stored` ones of its duplicates, and the `new` ones.

        The session must have stored the new ones by now.
        """
        size = self.batch_bytes + sum(map(data_bytes, stored)) if stored else self.batch_bytes
        replies = stored + new if stored else new
        self.entry_bytes += size
        if self._kept_bytes + size <= _FREE_BYTES:
            self._kept_bytes += size
            return replies
        for place, size in enumerate(map(data_bytes, replies)):
            if self._keeps(size, self._kept_bytes):
                self._kept_bytes += size
            else:
                replies[place] = DROPPED
        return replies

    def _keeps(self, size: int, kept_bytes: int) -> bool:
        is_short = size <= self._limits.reply_bytes or kept_bytes + size <= _FREE_BYTES
        return is_short or self._is_wanted(self._session, kept_bytes)
