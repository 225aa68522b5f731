"""Reads a key of the source as records, to compare it with the cluster's or to merge it into the file system."""

from collections.abc import Iterator

from raftkv.admin.redis_import.collections import elements_of
from raftkv.admin.redis_import.source import Source
from raftkv.admin.redis_import.streams import entries_of, state_of
from raftkv.admin.transfer.records import Record, in_parts


def read_parts(source: Source, key: bytes, kind: str) -> Iterator[Record]:
    """Yield the parts of `key`, which has the type `kind`. The source's error replies are raised."""
    [expires_at_ms] = source.expiry_times([key])
    if not isinstance(expires_at_ms, int):
        raise expires_at_ms
    record = Record(key, type=kind, expires_at_ms=1 if expires_at_ms == -2 else max(expires_at_ms, 0))
    if kind == "string":
        record.value = source.call("GET", key) or b""
        yield record
    elif kind == "stream":
        record.stream = state_of(source, key)
        yield from in_parts(record, entries_of(source, key))
    else:
        yield from in_parts(record, elements_of(source, key, kind))
