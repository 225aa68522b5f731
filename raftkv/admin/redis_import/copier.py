"""Copies the keys of one database, and counts the outcomes.

Strings are copied with GET and SET, and small collections with DUMP and RESTORE, many in one pipeline. Any other
collection is built under a temporary name and then renamed, so a key appears whole or not at all. That path also takes
the small collections for which DUMP or RESTORE fails, such as those in the encoding of a future server.
"""

from collections.abc import Sequence
from contextlib import suppress
from typing import Any, Final, NamedTuple, Protocol

from raftkv.admin.redis_import.keys import COLLECTIONS, KeyPage, WholeKey
from raftkv.admin.redis_import.source import Source
from raftkv.admin.redis_import.source_records import read_parts
from raftkv.admin.transfer.comparison import are_equal, is_equal
from raftkv.admin.transfer.database_loader import DatabaseLoader
from raftkv.admin.transfer.destination import EXISTS, KEY_ERRORS, Destination, check_kept, partial_name
from raftkv.admin.transfer.write_commands import exec_command
from raftkv.errors import InvalidRequest, RaftkvError, ReplyError
from raftkv.support.slots import FILE_KEYS

_LIST_ATTEMPTS: Final = 3


class Outcomes(Protocol):
    """Receives one outcome for each key."""

    def copied(self, count: int = 1) -> None:
        """Keys were copied."""

    def unchanged(self) -> None:
        """The cluster already had an equal key."""

    def vanished(self, count: int = 1) -> None:
        """Keys expired or were deleted before they could be copied."""

    def failed(self, key: bytes, reason: str) -> None:
        """A key was not copied, or not exactly."""


class _Key(NamedTuple):
    name: bytes
    type: bytes


class Copier:
    """Copies the selected database of `source` to `destination`. Existing keys are overwritten only with `replace`.

    If the source is a raftkv cluster with files, their keys go to `files`.
    """

    def __init__(
        self, source: Source, destination: Destination, outcomes: Outcomes, files: DatabaseLoader, *, replace: bool
    ) -> None:
        self._source = source
        self._destination = destination
        self._outcomes = outcomes
        self._files = files
        self._replace = replace
        self._joins_strings = True

    def run(self) -> None:
        """Copy every key.

        Raises:
            RaftkvError: The source or the cluster stopped answering.
        """
        for names in self._source.key_pages():
            page = KeyPage(self._source, names)
            for batch in page.batches():
                page.large |= {key.name: key.type for key in batch if key.name.startswith(FILE_KEYS)}
                self._copy_whole([key for key in batch if key.name not in page.large], page)
            self._outcomes.vanished(len(page.missing))
            for name, reason in page.failed.items():
                self._outcomes.failed(name, reason)
            for name, kind in page.large.items():
                copy = self._copy_file_key if name.startswith(FILE_KEYS) else self._copy_in_pages
                copy(_Key(name, kind))
        self._files.finish()

    def _copy_file_key(self, key: _Key) -> None:
        parts = read_parts(self._source, key.name, key.type.decode())
        if (first := next(parts)).more:
            self._files.write_parts(first, ([part] for part in parts))
        else:
            self._files.write([first])

    def _copy_whole(self, keys: Sequence[WholeKey], page: KeyPage) -> None:
        replies = self._write(keys) if keys else []
        self._outcomes.copied(replies.count(b"OK"))
        existing = []
        for key, reply in zip(keys, replies, strict=True):
            if reply == b"OK":
                continue
            if reply is not None and not (isinstance(reply, ReplyError) and reply.code == "BUSYKEY"):
                page.refused(key.name, key.type, reply)
            elif record := key.record():
                existing.append(record)
            else:
                page.large[key.name] = key.type
        for record, is_same in zip(existing, are_equal(self._destination, existing), strict=True):
            if is_same:
                self._outcomes.unchanged()
            else:
                self._outcomes.failed(record.key, EXISTS)

    def _write(self, keys: Sequence[WholeKey]) -> list[Any]:
        """Write keys of one type, and return the reply for each."""
        if keys[0].type == b"string" and self._joins_strings:
            try:
                return self._write_strings(keys)
            except KEY_ERRORS:  # nothing was written, for example because the cluster is sharded
                self._joins_strings = False
        return self._destination.pipeline([key.request(replace=self._replace) for key in keys])

    def _write_strings(self, keys: Sequence[WholeKey]) -> list[Any]:
        """Write strings with one request, which costs a fraction of one for each."""
        if not any(key.expires_at_ms for key in keys):
            pairs = [word for key in keys for word in (key.name, key.value)]
            if self._destination.write((b"MSET" if self._replace else b"MSETNX", *pairs)):
                return [b"OK"] * len(keys)
        return [*self._destination.write(exec_command(key.request(replace=self._replace) for key in keys))]

    def _copy_in_pages(self, key: _Key) -> None:
        partial = partial_name(key.name)
        try:
            if not self._replace and self._destination.run(("EXISTS", key.name)):
                if not is_equal(self._destination, read_parts(self._source, key.name, key.type.decode())):
                    raise InvalidRequest(EXISTS)
                self._outcomes.unchanged()
                return
            was_built, is_exact = self._build(key, partial)
            if not self._publish(key.name, partial, was_built):
                self._outcomes.vanished()
            elif is_exact:
                self._outcomes.copied()
            else:
                reason = "the list kept changing while it was read, so its copy may lack or repeat elements"
                self._outcomes.failed(key.name, reason)
        except KEY_ERRORS as error:
            self._discard(partial)
            if self._source.optional("EXISTS", key.name) == 0:
                self._outcomes.vanished()
            else:
                self._outcomes.failed(key.name, str(error))
        except KeyboardInterrupt:
            self._discard(partial)
            raise

    def _build(self, key: _Key, partial: bytes) -> tuple[bool, bool]:
        """Build a copy of `key` at `partial`. Return whether it exists, and whether no element can have moved."""
        source, requests = self._source, COLLECTIONS[key.type].requests
        for attempt in range(_LIST_ATTEMPTS):
            if attempt:
                self._destination.run(("DEL", partial))
            # Only lists are read by position. A scan finds every element that stays, whatever happens to the others.
            is_watched = key.type == b"list" and source.pipeline([("UNWATCH",), ("WATCH", key.name)])[1] == b"OK"
            exists = self._destination.build(partial, requests(source, key.name, partial))
            if not is_watched or source.pipeline([("MULTI",), ("EXEC",)])[1] is not None:
                return exists, True
        return exists, False

    def _publish(self, name: bytes, partial: bytes, was_built: bool) -> bool:
        """Give `partial` the TTL and the name of the source's key. Return False if nothing is left of that key."""
        [expires_at_ms] = self._source.expiry_times([name])
        if isinstance(expires_at_ms, ReplyError):
            raise expires_at_ms
        expiry = ("PERSIST", partial) if expires_at_ms == -1 else ("PEXPIREAT", partial, max(expires_at_ms, 1))
        was_kept, exists = self._destination.run_all(expiry, ("EXISTS", partial))
        check_kept(partial, was_built, was_kept)
        if not exists:
            return False
        if not self._destination.run(("RENAME" if self._replace else "RENAMENX", partial, name)):
            raise InvalidRequest(EXISTS)
        return True

    def _discard(self, partial: bytes) -> None:
        with suppress(RaftkvError):  # it expires anyway
            self._destination.run(("DEL", partial))
