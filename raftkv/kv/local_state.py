"""`LocalState`: what a node keeps beside the replicated state, and passes on when a snapshot replaces its machine."""

from __future__ import annotations

from collections.abc import Collection

from msgspec import Struct

from raftkv.kv.scripts.read_keys import ScriptSignature
from raftkv.kv.store import Writes


class LocalState(Struct):
    """One node's setting and counters. None of them affects a row or a reply.

    Attributes:
        notification_flags: the canonical `notify-keyspace-events`, unless CONFIG SET has stored other flags.
        lookups: the keys that this node's clients have looked up in reads.
        misses: how many of them did not exist.
        expired: the keys that expired in the entries that this process has applied.
        keeps_last_rows: whether each entry leaves its rows in `last_rows`, from where `router.tracking` takes them.
        tracked_scripts: the scripts for which it also leaves the keys that they have read, in `last_script_reads`.
    """

    notification_flags: str = ""
    lookups: int = 0
    misses: int = 0
    expired: int = 0
    keeps_last_rows: bool = False
    last_rows: Writes = {}
    tracked_scripts: Collection[ScriptSignature] = ()
    last_script_reads: dict[ScriptSignature, dict[bytes, None]] = {}
