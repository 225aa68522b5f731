"""Reads and polls the keys of a running cluster with ordinary commands. Each value is read whole, by one command."""

import re
from collections.abc import Iterator, Sequence
from itertools import batched
from typing import Final

from raftkv.admin.shards.keys import revisions_of
from raftkv.admin.transfer.records import PART_ELEMENTS, Element, Record
from raftkv.client import Client
from raftkv.errors import RaftkvError, ReplyError

PAGE_KEYS: Final = 1000
"""The most keys that a node examines for one SCAN."""
_PIPELINE_KEYS: Final = 100


def prefix_pattern(prefix: bytes) -> bytes:
    """Return the glob pattern for the keys that start with `prefix`."""
    return re.sub(rb"[*?[\]\\]", rb"\\\g<0>", prefix) + b"*"


def keys_with_prefix(client: Client[bytes], prefix: bytes) -> list[bytes]:
    """Return the keys that start with `prefix`, sorted."""
    return sorted(client.scan_iter(match=prefix_pattern(prefix), count=PAGE_KEYS))


def read_keys(client: Client[bytes], keys: Sequence[bytes], db: int, *, with_ttls: bool) -> Iterator[Record]:
    """Yield a record for each of `keys` that exists. Records have no consumer groups."""
    for some in batched(keys, _PIPELINE_KEYS, strict=False):
        pipeline = client.pipeline()
        for key in some:
            pipeline.get(key)
        values = pipeline.execute(raise_on_error=False)
        for key in some if with_ttls else ():
            pipeline.add("PEXPIRETIME", key)
        times = pipeline.execute() if with_ttls else [0] * len(some)
        for key, value, expires_at_ms in zip(some, values, times, strict=True):
            if isinstance(value, ReplyError) and value.code == "WRONGTYPE":
                record = _read_by_type(client, key)
                if with_ttls and record is not None and record.type == "hash":
                    record = _with_field_ttls(client, record)
            elif isinstance(value, RaftkvError):
                raise value
            else:
                record = None if value is None else Record(key, value)
            if record is not None and expires_at_ms != -2:
                record.db, record.expires_at_ms = db, max(expires_at_ms, 0)
                yield record


def _read_by_type(client: Client[bytes], key: bytes) -> Record | None:
    while True:
        kind = client.execute("TYPE", key).decode()
        try:
            if kind in ("none", "string"):
                return None if (value := client.get(key)) is None else Record(key, value)
            elements = _elements(client, key, kind)
        except ReplyError as error:
            if error.code != "WRONGTYPE":  # otherwise the key was replaced between the two commands
                raise
        else:
            return Record(key, type=kind, elements=tuple(elements)) if elements or kind == "stream" else None


def _with_field_ttls(client: Client[bytes], record: Record) -> Record | None:
    """Return the hash `record` with the expiry times of its fields, and without those that are gone by now."""
    fields: list[Element] = []
    for some in batched(record.elements, PART_ELEMENTS, strict=False):
        try:
            times = client.execute("HPEXPIRETIME", record.key, "FIELDS", len(some), *(field[0] for field in some))
        except ReplyError as error:
            if error.code != "WRONGTYPE":  # otherwise the hash was replaced
                raise
            return None
        fields += (one if ms == -1 else (*one, b"%d" % ms) for one, ms in zip(some, times, strict=True) if ms != -2)
    record.elements = tuple(fields)
    return record if fields else None


def _elements(client: Client[bytes], key: bytes, kind: str) -> Sequence[Element]:
    if kind == "hash":
        return sorted(client.hgetall(key).items())
    if kind == "list":
        return list(zip(client.lrange(key, 0, -1)))
    if kind == "set":
        return sorted(zip(client.smembers(key)))
    if kind == "zset":
        scored = client.zrange_with_scores(key, 0, -1)
        return [(member, (b"%r" % score).removesuffix(b".0")) for member, score in scored]
    return [(entry_id, *fields) for entry_id, fields in client.execute("XRANGE", key, "-", "+")]


class KeyPoller:
    """Finds the changes of the keys that start with `prefix`, from now on, by comparing their revisions.

    Notifications would need a setting of the whole cluster. Each poll checks the known keys and `prefix` itself, and
    scans one more page of the database for new keys.
    """

    def __init__(self, client: Client[bytes], prefix: bytes) -> None:
        self._client = client
        self._prefix = prefix
        self._cursor = 0
        found = self._revisions(keys_with_prefix(client, prefix))
        self._known = {key: revision for key, revision in found if revision >= 0}

    def poll(self) -> list[tuple[bytes, bool]]:
        """Return the keys that have changed since the last call, oldest first, and whether each exists."""
        self._cursor, page = self._client.scan(self._cursor, match=prefix_pattern(self._prefix), count=PAGE_KEYS)
        changes = []
        for key, revision in self._revisions([*{self._prefix, *page, *self._known}]):
            if revision < 0:  # the key is missing, and this is -1 minus the revision of its deletion or a later one
                if self._known.pop(key, None) is not None:
                    changes.append((-1 - revision, key, False))
            elif self._known.get(key) != revision:
                self._known[key] = revision
                changes.append((revision, key, True))
        return [change[1:] for change in sorted(changes)]

    def _revisions(self, keys: Sequence[bytes]) -> Iterator[tuple[bytes, int]]:
        for some in batched(keys, PAGE_KEYS, strict=False):
            yield from zip(some, revisions_of(self._client, some), strict=True)
