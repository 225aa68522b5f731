"""Writes an export as the Redis commands that create its keys, for `redis-cli --pipe`.

A key replaces the one of the same name, so a load can be repeated. A collection gets its TTL last: if it expired
half-way, its remaining parts would create a permanent key.
"""

from collections.abc import Callable, Iterator
from typing import IO

from raftkv.admin.transfer.destination import Request
from raftkv.admin.transfer.libraries import exported_libraries
from raftkv.admin.transfer.records import REGISTRY, Record
from raftkv.admin.transfer.report import counted_keys, key_name
from raftkv.admin.transfer.resp_streams import stream_requests
from raftkv.admin.transfer.snapshot import KeyFilter, Snapshot, keyspace_of, records_of
from raftkv.admin.transfer.write_commands import collection_commands, set_command
from raftkv.client.replies import encode_request
from raftkv.kv.state.keyspace import Keyspace


class RespExport:
    """The `wanted` keys that `snapshots` have in the database `only_db`, or all keys and libraries."""

    def __init__(self, snapshots: list[Snapshot], only_db: int | None, wanted: KeyFilter | None = None) -> None:
        self._snapshots = snapshots
        self._only_db = only_db
        self._wanted = wanted
        self._selected_db: int | None = None
        self._libraries, self._conflicts = exported_libraries(snapshots if only_db is None and wanted is None else [])
        self._highest_db = 0
        self._keys_with_field_ttls = 0
        self._last_with_field_ttls: tuple[int, bytes] | None = None

    def write(self, output: IO[bytes], count_key: Callable[[], None]) -> None:
        """Write the commands, and call `count_key` after each key."""
        output.writelines(_encode(("FUNCTION", "LOAD", "REPLACE", source)) for source in self._libraries.values())
        for snapshot in self._snapshots:
            keys = keyspace_of(snapshot)
            records = records_of(snapshot, self._only_db, self._wanted, read_streams=False)
            for first in records:
                if first.type != REGISTRY:
                    output.writelines(map(_encode, self._requests(keys, first, records)))
                    count_key()

    def warnings(self) -> Iterator[str]:
        """Yield what `write` has left out, and what not every Redis server can hold."""
        yield from self._conflicts
        if self._last_with_field_ttls is not None:
            db, key = self._last_with_field_ttls
            yield (
                f'hash fields have TTLs in {counted_keys(self._keys_with_field_ttls)}, such as "{key_name(key)}" in '
                f"database {db}; a server before Redis 7.4 or Valkey 9.0 refuses these TTLs, and keeps the fields"
            )
        if self._highest_db:
            yield (
                f"the export has keys in database {self._highest_db}; a server with fewer databases refuses SELECT, "
                "and stores them in another one"
            )

    def _requests(self, keys: Keyspace, first: Record, following: Iterator[Record]) -> Iterator[Request]:
        """Yield the requests for the key that begins with `first`, and take its other parts from `following`."""
        if first.db != self._selected_db:
            self._selected_db = first.db
            self._highest_db = max(self._highest_db, first.db)
            yield "SELECT", first.db
        if first.type == "string":
            yield set_command(first)
            return
        yield "DEL", first.key
        if first.type == "stream":
            yield from stream_requests(keys, first)
        else:
            yield from collection_commands(first.key, first, self._parts(first, following))
        if first.expires_at_ms:
            yield "PEXPIREAT", first.key, first.expires_at_ms

    def _parts(self, part: Record, following: Iterator[Record]) -> Iterator[Record]:
        while True:
            self._count_field_ttls(part)
            yield part
            if not part.more:
                return
            part = next(following)

    def _count_field_ttls(self, part: Record) -> None:
        is_counted = self._last_with_field_ttls == (part.db, part.key)
        if part.type == "hash" and not is_counted and any(len(field) > 2 for field in part.elements):
            self._keys_with_field_ttls += 1
            self._last_with_field_ttls = part.db, part.key


def _encode(request: Request) -> bytes:
    return encode_request([word if isinstance(word, bytes) else str(word).encode() for word in request])
