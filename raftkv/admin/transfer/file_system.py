"""Imports the keys of the file system by merging their tree into the cluster's.

A directory is one key, and a blob counts the entries that name it. So copying these keys as they are would remove the
other files of a directory, and falsify the counts. Instead, blobs are written unreferenced and with a TTL, as uploads
are, and all entries are then added by one commit of the file system. The entries are held in memory until then.
"""

import re
import time
from collections.abc import Iterable, Iterator
from itertools import chain
from typing import Final

import msgspec
from msgspec import structs

from raftkv.admin.reporter import Hint
from raftkv.admin.transfer.destination import EXISTS
from raftkv.admin.transfer.loader import Loader, parts_of
from raftkv.admin.transfer.records import Element, Record
from raftkv.admin.transfer.report import Report
from raftkv.client import Client
from raftkv.errors import RaftkvError
from raftkv.fs import attempts
from raftkv.fs.draft import Draft
from raftkv.fs.journal import Step
from raftkv.fs.layout import JOURNAL, REFERENCES, Entry, blob_key, decode_entry, directory_key, new_directory
from raftkv.fs.paths import ROOT, decode_name, encode_name, is_root, lineage, parent_of
from raftkv.fs.store import Store
from raftkv.support.slots import FILE_KEYS

_DIRECTORY: Final = directory_key(ROOT)
_BLOB: Final = blob_key(b"")
_COMMIT_STATE: Final = re.compile(rb"raftfs:(version|epoch|gate|journal|undo|(staged|done):.*)", re.DOTALL)
"""The keys that describe the source's commits. The cluster's own commit writes what is needed of them."""
_BLOB_TTL_MS: Final = 86_400_000
"""How long a blob waits for the commit."""
_INCOMPLETE: Final = "its content is missing or incomplete"


class FileSystemLoader:
    """Takes the records of one database whose keys begin with ``raftfs:``. The arguments are those of `Loader`."""

    def __init__(self, client: Client[bytes], db: int, report: Report, *, replace: bool) -> None:
        self._store = Store(client)
        self._blobs = Loader(client, db, report, replace=False)
        self._others = Loader(client, db, report, replace=replace)
        self._db = db
        self._report = report
        self._replace = replace
        self._directories: dict[bytes, dict[bytes, bytes]] = {}
        self._journal: list[Element] = []
        self._state_keys = 0

    def write(self, batch: list[Record]) -> None:
        """Take whole keys."""
        self._blobs.write([*map(_unreferenced, self._missing([*filter(_is_blob, batch)]))])
        self._others.write([record for record in batch if not _is_blob(record) and not self._hold(record, [record])])

    def write_parts(self, first: Record, following: Iterator[list[Record]]) -> None:
        """Take the large collection that begins with `first`, and its other parts from `following`."""
        if not _is_blob(first):
            if not self._hold(first, parts_of(first, following)):
                self._others.write_parts(first, following)
        elif self._missing([first]):
            self._blobs.write_parts(_unreferenced(first), ([_unreferenced(part)] for [part] in following))
        else:
            for _ in parts_of(first, following):
                pass

    def commit(self) -> None:
        """Add the entries to the cluster's tree, and report those that conflict with it."""
        try:
            self._apply_journal()
            entries = self._entries()
            changes, problems = attempts.run(self._store, lambda draft: self._merge(draft, entries), writes=True)
        except (OSError, ValueError) as error:
            raise RaftkvError(f"the file system: {error}") from error
        for location, reason in problems.items():
            self._report.failed(FILE_KEYS + encode_name(location), reason, self._db)
        changed, failed = ({directory_key(parent_of(location)) for location in each} for each in (changes, problems))
        for key in self._directories.keys() - failed:
            (self._report.copied if self._replace or key in changed else self._report.unchanged)()
        (self._report.copied if self._replace or changes or not entries else self._report.unchanged)(self._state_keys)

    def _missing(self, blobs: list[Record]) -> list[Record]:
        """Return the `blobs` that the cluster lacks. A blob never changes, so the others only get time to be named."""
        self._store.write_each([(b"PEXPIRE", blob.key, b"%d" % _BLOB_TTL_MS, b"GT")] for blob in blobs)
        exists = self._store.read((b"EXISTS", blob.key) for blob in blobs)
        (self._report.copied if self._replace else self._report.unchanged)(sum(exists))
        return [blob for blob, found in zip(blobs, exists, strict=True) if not found]

    def _hold(self, first: Record, parts: Iterable[Record]) -> bool:
        """Keep `parts` for the commit, and return True. Return False, without reading them, for any other key."""
        elements = chain.from_iterable(part.elements for part in parts)
        if first.key.startswith(_DIRECTORY) and first.type == "hash":
            self._directories[first.key] = {each[0]: each[1] for each in elements}
        elif _COMMIT_STATE.fullmatch(first.key):
            self._state_keys += 1
            self._journal += (each for each in elements if first.key == JOURNAL)
        else:
            return False
        return True

    def _apply_journal(self) -> None:
        """Complete the commit that the source was applying at the moment of the export."""
        steps = (msgspec.msgpack.decode(element[0], type=Step) for element in self._journal)
        for name, key, *words in chain.from_iterable(step.commands for step in steps):
            if key.startswith(_DIRECTORY) and name == b"HSET":
                self._directories.setdefault(key, {}).update(zip(words[::2], words[1::2], strict=True))
            elif key.startswith(_DIRECTORY) and name == b"HDEL":
                for word in words:
                    self._directories.get(key, {}).pop(word, None)
            elif key.startswith(_BLOB) and name == b"HSET":
                self.write([Record(key, type="hash", elements=tuple(zip(words[::2], words[1::2], strict=True)))])

    def _entries(self) -> dict[str, Entry]:
        """Return the entries by location, parents first. Directories that an edited export lacks are added."""
        entries = {}
        for key, fields in self._directories.items():
            for name, data in fields.items():
                location = f"{decode_name(key.removeprefix(_DIRECTORY))}/{decode_name(name)}"
                entries[location] = decode_entry(data, location)
        parents = {above for directory in set(map(parent_of, entries)) for above in lineage(directory)}
        entries |= {above: new_directory() for above in parents - entries.keys() if not is_root(above)}
        return dict(sorted(entries.items()))

    def _merge(self, draft: Draft, entries: dict[str, Entry]) -> tuple[list[str], dict[str, str]]:
        """Set `entries` in `draft`. Return the locations that change, and the reason for each that cannot."""
        draft.load((), listing=set(map(parent_of, entries)))
        complete = self._complete_blobs(entries.values())
        changes: list[str] = []
        problems: dict[str, str] = {}
        for location, entry in entries.items():
            if problems and not problems.keys().isdisjoint(lineage(location)):
                continue
            found = draft.get(location)
            if found is not None and _is_equivalent(location, found, entry, exactly=self._replace):
                continue
            if found is not None and found.is_directory and not entry.is_directory:
                remove = self._report.reporter.hint(Hint.REMOVE_DIRECTORY, "PATH", url_db=self._db)
                problems[location] = f"it is a directory in the cluster; remove that with `{remove}` to import the file"
            elif found is not None and not self._replace:
                problems[location] = EXISTS
            elif not complete.issuperset(extent.blob for extent in entry.extents):
                problems[location] = _INCOMPLETE
            else:
                for below in draft.tree(location) if found and found.is_directory else ():  # only in a checkpoint
                    draft.set(below, None)
                draft.set(location, entry)
                changes.append(location)
        # The draft has listed directories, so it is repeated if another commit gives one of these a TTL again.
        named = {extent.blob for location in changes for extent in entries[location].extents}
        self._store.write_each([(b"PERSIST", blob_key(blob))] for blob in named)
        return changes, problems

    def _complete_blobs(self, entries: Iterable[Entry]) -> set[bytes]:
        """Return the blobs of `entries` that the cluster has whole."""
        extents = [*{extent for entry in entries for extent in entry.extents}]
        lengths = self._store.read((b"HLEN", blob_key(extent.blob)) for extent in extents)
        counted = self._store.read((b"HEXISTS", blob_key(extent.blob), REFERENCES) for extent in extents)
        found = zip(extents, lengths, counted, strict=True)
        return {extent.blob for extent, length, has_count in found if length - has_count == extent.chunks}


def _is_blob(record: Record) -> bool:
    return record.key.startswith(_BLOB) and record.type == "hash"


def _unreferenced(part: Record) -> Record:
    """Return a part of a blob that no entry names yet."""
    elements = tuple((REFERENCES, b"0") if each[0] == REFERENCES else each for each in part.elements)
    expires_at_ms = part.expires_at_ms or time.time_ns() // 1_000_000 + _BLOB_TTL_MS
    return structs.replace(part, elements=elements, expires_at_ms=expires_at_ms)


def _is_equivalent(location: str, found: Entry, entry: Entry, *, exactly: bool) -> bool:
    """Return whether `found` can stay in place of `entry`. Two directories merge, but two checkpoints never do."""
    is_checkpoint = not location.startswith("/") and location.count("/") == 2
    if is_checkpoint or (exactly and not found.is_directory):
        return found == entry
    return (found.is_directory, found.size, found.checksum) == (entry.is_directory, entry.size, entry.checksum)
