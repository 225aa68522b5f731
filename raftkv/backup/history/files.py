"""Compares the file system of a past state with the present, file by file.

Its keys cannot go back one at a time, because they count references to each other. So this yields directory entries and
content, and the client commits them as it commits any file.
"""

from collections.abc import Iterator
from typing import Final

import msgspec
from msgspec import Struct

from raftkv.backup.history.protocol import REPLACE_FILE_ADVICE, Data, FileChange, Item, KeyChange, PlanRewind, Words
from raftkv.backup.history.replay import Undone
from raftkv.backup.history.selection import DIRECTORIES, FILE_JOURNAL, FILES, Matcher, file_location
from raftkv.kv.rows.encoding import HASH, LIST
from raftkv.kv.state.keyspace import Keyspace
from raftkv.kv.types.collection import Collection, decode_collection
from raftkv.kv.types.hash_set import items, value_of
from raftkv.kv.types.list import between

_CHECKSUM_BYTES: Final = 8

_Extents = tuple[tuple[bytes, int], ...]
_Difference = tuple[bytes, bytes | None, bytes | None]


class _Entry(Struct, frozen=True, array_like=True):
    is_directory: bool
    modified_ns: int
    checksum: int = 0
    extents: _Extents = ()

    @property
    def version(self) -> tuple[int, ...]:
        """What a file that has been put back has in common with the original. All directories are alike."""
        return () if self.is_directory else (self.modified_ns, self.checksum, sum(size for _, size in self.extents))


class _JournalStep(Struct, frozen=True, array_like=True):
    commands: list[Words]


_decode: Final = msgspec.msgpack.Decoder(_Entry).decode


def differences(matcher: Matcher, past: Keyspace, other: Keyspace, directories: list[bytes]) -> list[_Difference]:
    """Return the selected entries of `directories` that differ. A commit that has begun in `other` counts as complete."""
    pending, found = _pending(other), []
    for key in {*directories, *pending}:
        old, new = _entries(past, key), _entries(other, key)
        final = new | pending.get(key, {})
        for name in old | final:
            location = file_location(key, name)
            if _version(old.get(name)) != _version(final.get(name)) and matcher.covers_file(past.database, location):
                found.append((location, old.get(name), final.get(name)))
    return sorted(found)


def changes(
    request: PlanRewind, past: Keyspace, present: Keyspace, found: list[_Difference], undone: Undone | None
) -> Iterator[Item]:
    """Yield the changes that reverse the differences `found`: deletions from below, then parents first."""
    database = past.database
    if found and past.value(FILE_JOURNAL) is not None:
        yield KeyChange(database, FILES + b"*", "file", "skip", "a large commit was under way; choose another moment")
        return
    if undone:
        of_write, found, pending = found, [], _pending(undone.after)
        for location, old, after in of_write:
            parent, _, name = location.rpartition(b"/")
            key = DIRECTORIES + parent
            directory = _hash(present, key)
            new = value_of(present, directory, name) if directory else None
            written = None if name in pending.get(key, ()) else undone.later.of(database, key)
            if _version(new) == _version(old):
                continue
            is_written = database in undone.later.flushed or (written and name in written)
            if request.replace or (_version(new) == _version(after) and not is_written):
                found.append((location, old, new))
            else:
                yield KeyChange(
                    database, FILES + location, "file", "skip", f"it has been written since; {REPLACE_FILE_ADVICE}"
                )
    for one in reversed(found):
        if one[1] is None:
            yield FileChange(database, "delete" if request.delete_new or undone else "keep", [one])
    by_content: dict[_Extents, list[_Difference]] = {}
    for one in found:
        if one[1] is not None and (extents := _decode(one[1]).extents):
            by_content.setdefault(extents, []).append(one)
        elif one[1] is not None:
            yield FileChange(database, "replace" if one[2] else "create", [one])
    for extents, group in by_content.items():
        yield FileChange(database, "replace" if any(one[2] for one in group) else "create", group, request.content)
        if request.content:
            yield from map(Data, _chunks(past, extents))
            yield Data(b"")


def _hash(keys: Keyspace, key: bytes) -> Collection | None:
    value = keys.value(key)
    return decode_collection(key, value) if value is not None and value.type == HASH else None


def _entries(keys: Keyspace, key: bytes) -> dict[bytes, bytes]:
    directory = _hash(keys, key)
    return dict(items(keys, directory)) if directory else {}


def _version(entry: bytes | None) -> tuple[int, ...] | None:
    return None if entry is None else _decode(entry).version


def _pending(keys: Keyspace) -> dict[bytes, dict[bytes, bytes | None]]:
    """Return the entries that the journal of a large commit has yet to write or delete, by directory."""
    pending: dict[bytes, dict[bytes, bytes | None]] = {}
    if (value := keys.value(FILE_JOURNAL)) is not None and value.type == LIST:
        journal = decode_collection(FILE_JOURNAL, value)
        for step in between(keys, journal, 0, journal.count):
            for command, key, *words in msgspec.msgpack.decode(step, type=_JournalStep).commands:
                if key.startswith(DIRECTORIES):
                    entries = (
                        dict(zip(words[::2], words[1::2], strict=True)) if command == b"HSET" else dict.fromkeys(words)
                    )
                    pending.setdefault(key, {}).update(entries)
    return pending


def _chunks(keys: Keyspace, extents: _Extents) -> Iterator[bytes]:
    """Yield the content. The client compares it with the file's checksum, and so notices if a chunk is missing."""
    for blob, _ in extents:
        if (found := _hash(keys, FILES + b"blob:" + blob.hex().encode())) is not None:
            for number in range(found.count):
                if chunk := (value_of(keys, found, b"%d" % number) or b"")[_CHECKSUM_BYTES:]:
                    yield chunk
