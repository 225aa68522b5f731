"""Writes checked records to one database.

Invariants:

- A key appears whole, with its TTL, or not at all. A large collection is built under a temporary name and renamed.
- Without `replace` no key is overwritten, not even one that another client creates during the import.
- A key that is already equal is no conflict, so an interrupted import can be repeated.
"""

from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from itertools import chain
from typing import Any

from raftkv.admin.shards.keys import is_cross_slot, revisions_of
from raftkv.admin.transfer.comparison import are_equal, is_equal
from raftkv.admin.transfer.destination import EXISTS, KEY_ERRORS, Destination, check_kept, partial_name
from raftkv.admin.transfer.records import REGISTRY, SCALARS, Record
from raftkv.admin.transfer.report import Report, key_name
from raftkv.admin.transfer.write_commands import (
    Words,
    collection_commands,
    exec_command,
    set_command,
    whole_key_commands,
)
from raftkv.client import Client
from raftkv.errors import InvalidRequest, RaftkvError, ReplyError


class Loader:
    """Writes through `client`, which uses `db`, and reports each key's outcome. Any error ends the import."""

    def __init__(self, client: Client[bytes], db: int, report: Report, *, replace: bool) -> None:
        self._client = client
        self._destination = Destination(client)
        self._db = db
        self._report = report
        self._replace = replace
        self._is_sharded = False
        [now] = self._destination.pipeline([("TIME",)])
        self._began_ms = 1000 * int(now[0]) if isinstance(now, list) else 0

    def write(self, batch: list[Record]) -> None:
        """Write whole keys. Several threads may call this at once."""
        live = [record for record in batch if not 0 < record.expires_at_ms < self._began_ms]
        self._report.vanished(len(batch) - len(live))
        if entries := [record for record in live if record.type == REGISTRY]:
            self._write_registry(entries)
        plain = [record for record in live if record.type == "string" and not record.expires_at_ms]
        self._write_small(plain)
        if len(plain) < len(live):
            self._write_small([record for record in live if record.type == "string" and record.expires_at_ms])
            self._write_small([record for record in live if record.type not in SCALARS])

    def write_parts(self, first: Record, following: Iterator[list[Record]]) -> None:
        """Write the large collection that begins with `first`, and take its other parts from `following`."""
        parts = parts_of(first, following)
        if 0 < first.expires_at_ms < self._began_ms:
            self._report.vanished()
        else:
            self._write_large(first, parts)
        for _ in parts:  # those of a key that was skipped
            pass

    def _write_small(self, records: list[Record]) -> None:
        """Write `records` of one kind in one transaction, or in halves if that meets a conflict or an error."""
        while records:
            if self._is_sharded:
                records = self._write_each(records)
                continue
            try:
                if records[0].type == "string":
                    self._write_strings(records)
                    return
                records = self._attempt(records)
            except KEY_ERRORS as error:
                self._is_sharded |= is_cross_slot(error)
                if len(records) == 1:
                    raise _refused(records[0], error) from error
            if half := len(records) // 2:
                self._write_small(records[:half])
                records = records[half:]

    def _write_each(self, records: list[Record]) -> list[Record]:
        """Write `records` of one kind with a request each, as their slots differ. Return those to try again."""
        if is_string := records[0].type == "string":
            requests = [set_command(record) + (() if self._replace else (b"NX",)) for record in records]
        elif self._replace:
            requests = [exec_command([(b"DEL", record.key), *whole_key_commands(record)]) for record in records]
        else:
            missing = self._missing(records)
            records = [record for record, _ in missing]
            requests = [exec_command(whole_key_commands(record), [watch]) for record, watch in missing]
        again, existing, errors = [], [], []
        for record, reply in zip(records, self._destination.pipeline(requests), strict=True):
            if found := [one for one in (reply if isinstance(reply, list) else [reply]) if isinstance(one, KEY_ERRORS)]:
                errors.append(_refused(record, found[0]))
            elif reply is not None:
                self._report.copied()
            elif is_string:
                existing.append(record)
            else:
                again.append(record)
        self._report_existing(existing)
        if errors:
            raise errors[0]
        return again

    def _missing(self, records: list[Record]) -> list[tuple[Record, Words]]:
        """Report the keys that exist. Return the others, each with the watch that fails if it is created."""
        found = [*zip(records, revisions_of(self._client, [one.key for one in records]), strict=True)]
        self._report_existing([record for record, revision in found if revision >= 0])
        return [(record, (record.key, b"%d" % revision)) for record, revision in found if revision < 0]

    def _report_existing(self, records: list[Record], reason: str = EXISTS) -> None:
        """Report whole keys that were not written because they exist."""
        for record, is_same in zip(records, are_equal(self._destination, records), strict=True):
            if is_same:
                self._report.unchanged()
            else:
                self._report.failed(record.key, reason, self._db)

    def _write_strings(self, records: list[Record]) -> None:
        """Write strings that all have a TTL, or that all have none."""
        if not records[0].expires_at_ms:
            pairs = [word for record in records for word in (record.key, record.value)]
            if self._destination.write((b"MSET" if self._replace else b"MSETNX", *pairs)):
                self._report.copied(len(records))
                return
        condition = () if self._replace else (b"NX",)
        replies = self._transaction(set_command(record) + condition for record in records)
        self._report.copied(replies.count(b"OK"))
        for record, reply in zip(records, replies, strict=True):
            if isinstance(reply, ReplyError):
                raise _refused(record, reply)
        self._report_existing([record for record, reply in zip(records, replies, strict=True) if reply is None])

    def _attempt(self, records: list[Record]) -> list[Record]:
        """Try to write the collections `records`, and return those that are left to write."""
        keys, watches = [record.key for record in records], []
        commands: list[Words] = [(b"DEL", *keys)] if self._replace else []
        if not self._replace:
            if len(missing := self._missing(records)) < len(records):
                return [record for record, _ in missing]
            watches = [watch for _, watch in missing]
        writes = [*map(whole_key_commands, records)]
        replies = self._transaction(chain(commands, *writes), watches)
        if replies is None:
            return records
        owners = (record for record, each in zip(records, writes, strict=True) for _ in each)
        for record, reply in zip(owners, replies[len(commands) :], strict=True):
            if isinstance(reply, ReplyError):
                raise _refused(record, reply)
        self._report.copied(len(records))
        return []

    def _write_large(self, first: Record, parts: Iterator[Record]) -> None:
        key, partial = first.key, partial_name(first.key)
        expiry = (b"PEXPIREAT", partial, b"%d" % first.expires_at_ms) if first.expires_at_ms else (b"PERSIST", partial)
        rename = b"RENAME" if self._replace else b"RENAMENX"
        try:
            if not self._replace and self._client.exists(key):
                if is_equal(self._destination, parts):
                    self._report.unchanged()
                else:
                    self._report.failed(key, EXISTS, self._db)
                return
            was_built = self._destination.build(partial, collection_commands(partial, first, parts))
            publish = [expiry, (b"EXISTS", partial), (rename, partial, key), (b"DEL", partial)]
            was_kept, exists, renamed, _ = self._transaction(publish)
            check_kept(partial, was_built, was_kept)
            if exists and isinstance(renamed, ReplyError):
                raise renamed
        except (ReplyError, InvalidRequest, KeyboardInterrupt) as error:
            with suppress(RaftkvError):  # it expires anyway
                self._client.delete(partial)
            raise _refused(first, str(error) or "it was interrupted") from error
        if not exists:
            self._report.vanished()
        elif renamed:
            self._report.copied()
        else:
            self._report.failed(key, EXISTS, self._db)

    def _write_registry(self, records: list[Record]) -> None:
        requests, existing = [], []
        for record in records:
            condition = () if self._replace else ("IF", record.key, "VERSION", "=", 0)
            requests.append(("RAFTKV.REGISTRY.TXN", *condition, "THEN", "PUT", record.key, record.value, 0))
        for record, reply in zip(records, self._destination.pipeline(requests), strict=True):
            if isinstance(reply, KEY_ERRORS):
                raise _refused(record, reply)
            if reply[1]:
                self._report.copied()
            else:
                existing.append(record)
        self._report_existing(existing, EXISTS.replace("cluster", "registry"))

    def _transaction(self, commands: Iterable[Words], watches: Sequence[Words] = ()) -> Any:
        """Return the replies to `commands`, or None if a key no longer has the revision in `watches`."""
        return self._destination.write(exec_command(commands, watches))


def _refused(record: Record, reason: object) -> RaftkvError:
    return RaftkvError(f'key "{key_name(record.key)}": {reason}')


def parts_of(record: Record, following: Iterator[list[Record]]) -> Iterator[Record]:
    """Yield `record`, and the other parts of its key from the batches `following`."""
    yield record
    while record.more:
        [record] = next(following)
        yield record
