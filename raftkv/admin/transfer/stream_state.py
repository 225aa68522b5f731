"""Decodes `Record.stream`. It is apart from `records`, so that `raftkv get` does not load the state machine."""

from raftkv.admin.transfer.records import Record
from raftkv.kv.rdb.stream_format import StreamContent, decode_stream_dump
from raftkv.kv.replies import CommandError


def stream_state(record: Record) -> StreamContent | None:
    """Return the counters and consumer groups of `record`, if it has any. Raises `ValueError` if they are invalid."""
    size = len(record.stream)
    try:
        return decode_stream_dump(record.stream, size, size) if size else None
    except CommandError as error:
        raise ValueError("a consumer group, a consumer or a pending entry is repeated") from error
