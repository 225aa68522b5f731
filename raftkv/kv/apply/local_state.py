"""`LocalState`: what a node keeps beside the replicated state, and passes on when a snapshot replaces its machine."""

from msgspec import Struct

from raftkv.kv.apply.kept_replies import KeepsReply
from raftkv.kv.limits.size_limits import UNLIMITED_BYTES
from raftkv.kv.state.access_log import Access, Authors


class LocalState(Struct):
    """One node's settings and counters. None of them affects a row.

    Attributes:
        notification_flags: the canonical `notify-keyspace-events`, unless CONFIG SET has stored other flags.
        lookups: the keys that this node's clients have looked up in reads.
        misses: how many of them did not exist.
        expired: the keys that expired in the entries that this process has applied.
        keeps_accesses: whether each entry sets the next two attributes, for `router.tracking`.
        last_accesses: the keys that the last entry has changed and read.
        last_flushed: whether it has flushed a database, and swapped none.
        authors: the commands in flight that get accesses of their own. Worker threads read it, so it is only replaced.
        keeps_reply: chooses the long replies that an entry keeps. Worker threads call it. Replaying a log keeps none.
        max_read_bytes: the memory that the elements of one background read may take.
    """

    notification_flags: str = ""
    lookups: int = 0
    misses: int = 0
    expired: int = 0
    keeps_accesses: bool = False
    last_accesses: list[Access] = []
    last_flushed: bool = False
    authors: Authors = {}
    keeps_reply: KeepsReply = lambda session, kept_bytes: False
    max_read_bytes: int = UNLIMITED_BYTES
