"""The signs that an RDB file does not hold the current or the whole data."""

import re
import time
from collections.abc import Iterator
from datetime import timedelta
from typing import Final

from raftkv.admin.reporter import Reporter
from raftkv.admin.transfer.other_inputs import from_redis
from raftkv.admin.transfer.records import Note

ONE_SHARD: Final = Note("the file is from one node of a Redis Cluster, and has only some keys; import each primary's")
_RECENT_S: Final = 60


def field_notes(name: bytes, value: bytes, reporter: Reporter) -> Iterator[Note]:
    """Yield what the user should know about one of the file's auxiliary fields."""
    if (name, value) == (b"aof-base", b"1"):
        yield Note(
            "this is the base file of Redis's append-only directory, and lacks the writes since its last rewrite; "
            f"to get those too, {from_redis(reporter)}"
        )
    elif name == b"slot-info":  # Valkey's; Redis has an opcode for it
        yield ONE_SHARD
    elif name == b"ctime" and re.fullmatch(rb"[0-9]{1,10}", value):
        age_s = int(time.time()) - int(value)
        if age_s > _RECENT_S:
            yield Note(f"the file was saved {timedelta(seconds=age_s)} ago, and lacks any later writes")
