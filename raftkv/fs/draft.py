"""`Draft`: one attempt at an operation. It reads entries, collects changes, and commits them if nothing has interfered.

A *narrow* draft has read a few entries, and conflicts only with changes to those. So writers of different files in one
directory never meet. A *wide* draft has listed a directory or read many entries, and conflicts with every commit.

A draft derives the blobs' reference counts from the changed entries, and commits with `RAFTKV.EXEC`:

- A narrow draft watches the ``changed:`` keys of its entries and of all directories above them. It also watches the
  blobs whose counts it lowers.
- A wide draft watches ``version``, and its commit invalidates every narrow draft.
- A draft that changes nothing is valid if the revision of ``epoch`` stayed the same during its reads. If the user may
  not read revisions, the key's value is compared instead.
"""

import errno
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from typing import Any, Final

from raftkv.errors import ReplyError
from raftkv.fs import journal
from raftkv.fs.content import Content, chunk_command, new_blob
from raftkv.fs.layout import (
    EPOCH,
    GATE,
    JOURNAL,
    REFERENCES,
    ROOT_ENTRY,
    VERSION,
    Entry,
    Extent,
    blob_key,
    decode_entry,
    directory_key,
    encode_entry,
    marker_key,
)
from raftkv.fs.leases import expire
from raftkv.fs.paths import ROOT, decode_name, encode_name, is_root, lineage, name_of, parent_of, path_error
from raftkv.fs.store import Store, Words

NARROW_KEYS: Final = 64
"""The most keys that a narrow draft watches."""
_ROOT_MARKER: Final = marker_key(ROOT)


class Blocked(Exception):
    """The draft cannot begin, because there is a journal or, if `by_gate`, because another writer has the gate."""

    def __init__(self, *, by_gate: bool) -> None:
        super().__init__()
        self.by_gate = by_gate


class Draft:
    """A view of the tree with uncommitted changes. Unless `passes_gate`, it yields to a writer that has the gate.

    Attributes:
        wide: Whether it conflicts with every commit.
        consistent: Whether no commit of several changes has come between its reads.
        has_independent_changes: Whether its changes stand for separate commits, which readers may see apart.
        index: A log index that covers its reads.
        displaced: The locations that it has removed, or to which it has moved or restored a file.
        copied_to: The locations to which it has copied a file.
        moved_away: The entries that it has moved elsewhere, by their old locations.
    """

    def __init__(self, store: Store, *, passes_gate: bool, read_only: bool = False) -> None:
        self.wide = False
        self.consistent = True
        self.has_independent_changes = False
        self.index = 0
        self.displaced: set[str] = set()
        self.copied_to: set[str] = set()
        self.moved_away: dict[str, Entry] = {}
        self._store = store
        self._passes_gate = passes_gate
        self._read_only = read_only
        self._start: dict[bytes, int] = {}
        self._watches: dict[bytes, int] = {}
        self._stored: dict[str, Entry | None] = {}
        self._known_with_parents: set[str] = set()
        self._listed: dict[str, list[str]] = {}
        self._changes: defaultdict[str, dict[str, Entry | None]] = defaultdict(dict)
        """The new entries by directory and location."""
        self._uploads: list[Extent] = []
        self._inline: dict[bytes, bytes] = {}

    # Reading.

    def _read(self, commands: Sequence[Words], watch: Sequence[bytes] = ()) -> list[Any]:
        """Run `commands` in one round trip with the reads that detect interference. Revisions come before values."""
        if self._read_only and not self._store.may_read_revisions:
            return self._read_without_revisions(commands)
        try:
            return self._read_with_revisions(commands, watch)
        except ReplyError as error:
            if error.code != "NOPERM" or not self._read_only or self._start:
                raise
        replies = self._read_without_revisions(commands)
        self._store.may_read_revisions = False
        return replies

    def _read_without_revisions(self, commands: Sequence[Words]) -> list[Any]:
        """Detect interference by the value of the epoch, which is enough for a draft that never commits."""
        first, has_journal, *replies, last, self.index = self._store.read(
            [(b"GET", EPOCH), (b"EXISTS", JOURNAL), *commands, (b"GET", EPOCH), (b"RAFTKV.INDEX",)]
        )
        if has_journal and not self._start:
            raise Blocked(by_gate=False)
        self.consistent &= self._start.setdefault(EPOCH, int(first or 0)) == int(last or 0)
        return replies

    def _read_with_revisions(self, commands: Sequence[Words], watch: Sequence[bytes]) -> list[Any]:
        self.wide |= len(self._watches) + len(watch) > NARROW_KEYS
        first = not self._start
        fixed = [JOURNAL, EPOCH] if first else []
        if first and not self._read_only:
            fixed += VERSION, GATE, _ROOT_MARKER
        keys = [*fixed, *([] if self.wide or self._read_only else watch)]
        before: list[Words] = [(b"RAFTKV.REVISIONS", *keys)] if keys else []
        *replies, (epoch, self.index) = self._store.read([*before, *commands, (b"RAFTKV.REVISIONS", EPOCH, VERSION)])
        revisions = dict(zip(keys, replies[0], strict=True)) if keys else {}
        if first:
            has_journal = revisions[JOURNAL] >= 0  # only a missing key has a negative revision
            if has_journal or (not self._passes_gate and revisions[GATE] >= 0):
                raise Blocked(by_gate=not has_journal)
            self._start = {key: revisions.pop(key) for key in fixed}
        self._watches = revisions | self._watches
        self.consistent &= epoch == self._start[EPOCH]
        return replies[len(before) :]

    def _is_known(self, location: str) -> bool:
        for above in lineage(location):
            if above in self._stored or is_root(above) or parent_of(above) in self._listed:
                break
        # Nothing is below a missing directory.
        return above == location or not (is_root(above) or self._stored.get(above))

    def load(self, locations: Iterable[str], *, with_parents: bool = True, listing: Iterable[str] = ()) -> None:
        """Read the entries at `locations` and in the directories `listing`, unless they are known already."""
        locations = [location for location in locations if location not in self._known_with_parents]
        if with_parents:
            locations = [above for location in locations for above in lineage(location)]
        entries = [location for location in dict.fromkeys(locations) if not self._is_known(location)]
        directories = [location for location in listing if location not in self._listed]
        if entries or directories:
            self._fetch(entries, directories)
        if with_parents:
            self._known_with_parents.update(locations)

    def _fetch(self, entries: list[str], directories: list[str]) -> None:
        self.wide |= bool(directories)
        siblings: defaultdict[str, list[str]] = defaultdict(list)
        for location in entries:
            siblings[parent_of(location)].append(location)
        parts = [
            (parent, whole[start : start + NARROW_KEYS])
            for parent, whole in siblings.items()
            for start in range(0, len(whole), NARROW_KEYS)
        ]
        commands = [_lookup(parent, part) for parent, part in parts]
        commands += [(b"HGETALL", directory_key(one)) for one in directories]
        replies = self._read(commands, [*map(marker_key, entries)])
        for (_, part), reply in zip(parts, replies, strict=False):
            for location, data in zip(part, reply if len(part) > 1 else [reply], strict=True):
                self._stored[location] = None if data is None else decode_entry(data, location)
        for directory, fields in zip(directories, replies[len(parts) :], strict=True):
            children = self._listed[directory] = [f"{directory}/{decode_name(name)}" for name in fields]
            for location, data in zip(children, fields.values(), strict=True):
                self._stored.setdefault(location, decode_entry(data, location))

    def get(self, location: str) -> Entry | None:
        """Return the entry at `location`, or None."""
        if is_root(location):
            return ROOT_ENTRY
        changes = self._changes.get(parent_of(location), {})
        if location in changes:
            return changes[location]
        if not self._is_known(location):
            self.load([location], with_parents=False)
        return self._stored.get(location)

    def require(self, location: str) -> Entry:
        """Return the entry at `location`, or raise `FileNotFoundError`."""
        if (entry := self.get(location)) is None:
            raise path_error(errno.ENOENT, location)
        return entry

    def children(self, directory: str) -> dict[str, Entry]:
        """Return the entries in `directory` by location."""
        self.load((), listing=[directory])
        found = {location: self._stored[location] for location in self._listed[directory]}
        found.update(self._changes.get(directory, {}))
        return {location: entry for location, entry in found.items() if entry is not None}

    def tree(self, top: str, depth: int | None = None) -> dict[str, Entry]:
        """Return the entries at `top` and up to `depth` levels below it, parents first. A level is one round trip."""
        entry = self.get(top)
        found = {} if entry is None else {top: entry}
        level = dict(found)
        while depth != 0 and (directories := [location for location, one in level.items() if one.is_directory]):
            self.load((), listing=directories)
            level = {location: one for above in directories for location, one in self.children(above).items()}
            found.update(level)
            depth = None if depth is None else depth - 1
        return found

    def content(self, path: str, entry: Entry) -> Content:
        """Return the content of a committed or uploaded `entry` that this draft has read."""
        return Content(self._store, path, entry, self.index)

    # Changing.

    def show_changes_of(self, other: Draft) -> None:
        """Let this read-only draft see the changes of `other` on top of the tree as it is now."""
        self._changes = other._changes

    def set(self, location: str, entry: Entry | None) -> None:
        """Put `entry` at `location`, or with None, remove what is there. The caller keeps the tree well-formed."""
        self.get(location)
        self._changes[parent_of(location)][location] = entry

    @contextmanager
    def atomic(self) -> Iterator[None]:
        """Undo the changes of the block if it raises, so that a transaction can go on after it."""
        before = {directory: dict(entries) for directory, entries in self._changes.items()}
        try:
            yield
        except BaseException:
            self._changes = defaultdict(dict, before)
            raise

    def add_upload(self, extent: Extent) -> Extent:
        """Declare an uploaded blob, which becomes permanent if an entry names it."""
        self._uploads.append(extent)
        return extent

    def add_inline(self, data: bytes) -> Extent:
        """Return a new blob of one chunk, which the commit itself writes."""
        blob = new_blob()
        self._inline[blob] = data
        return Extent(blob, len(data))

    def commit(self) -> bool:
        """Commit the changes, and return whether there were any. See `journal.commit` for the errors."""
        if self._read_only:
            return False
        changes = {
            location: entry
            for entries in self._changes.values()
            for location, entry in entries.items()
            if entry != self._stored.get(location)
        }
        if not changes:
            return False
        references: Counter[bytes] = Counter()
        for location, entry in changes.items():
            references.update(extent.blob for extent in (entry or ROOT_ENTRY).extents)
            references.subtract(extent.blob for extent in (self._stored.get(location) or ROOT_ENTRY).extents)
        commands = [*_entry_commands(changes), *self._reference_commands(references)]
        # Every narrow draft watches the root's marker.
        for location in [ROOT] if self.wide else changes:
            commands += journal.touch(marker_key(location))
        parents = sum(bool(new and new.is_directory and not self._stored.get(at)) for at, new in changes.items())
        are_several = len(changes) - parents > 1  # a file and its new parents cannot be seen apart
        if self.wide or (are_several and not self.has_independent_changes):
            commands.append((b"INCR", EPOCH))
        if self.wide:
            watches = {VERSION: self._start[VERSION]}
        else:
            watches = self._watches | {key: self._start[key] for key in (GATE, _ROOT_MARKER)}
        journal.commit(self._store, commands, [one for one in self._uploads if references[one.blob]], watches)
        return True

    def _reference_commands(self, references: Counter[bytes]) -> list[Words]:
        """Return the commands that change the blobs' reference counts, and start the TTL of those that reach zero."""
        commands = [chunk_command(blob, 0, data) for blob, data in self._inline.items() if references[blob]]
        commands += [(b"HINCRBY", blob_key(blob), REFERENCES, b"%d" % by) for blob, by in references.items() if by]
        dropped = {blob_key(blob): -by for blob, by in references.items() if by < 0}
        if dropped:
            counts = self._read([(b"HGET", key, REFERENCES) for key in dropped], [*dropped])
            commands += [
                expire(key) for key, count in zip(dropped, counts, strict=True) if int(count or 0) <= dropped[key]
            ]
        return commands


def _lookup(directory: str, locations: list[str]) -> Words:
    names = [encode_name(name_of(location)) for location in locations]
    return b"HMGET" if len(names) > 1 else b"HGET", directory_key(directory), *names


def _entry_commands(changes: dict[str, Entry | None]) -> list[Words]:
    fields: defaultdict[tuple[bytes, str], list[Words]] = defaultdict(list)
    for location, entry in changes.items():
        name = encode_name(name_of(location))
        if entry is None:
            fields[b"HDEL", parent_of(location)].append((name,))
        else:
            fields[b"HSET", parent_of(location)].append((name, encode_entry(entry)))
    return [
        (command, directory_key(directory), *(word for words in batch for word in words))
        for (command, directory), items in fields.items()
        for batch in journal.batches(items, journal.weight)
    ]
