"""What a request selects: a database, keys and files. Every way into the history uses these rules.

A file is selected by the name ``raftfs:PATH``. The keys are those of `raftkv.fs.layout`, which a node cannot import
because it needs fsspec.
"""

import re
from collections.abc import Iterable
from typing import Final
from urllib.parse import parse_qs

from raftkv.backup.history.protocol import Selection
from raftkv.client.url import parse_url
from raftkv.kv.algorithms.glob import Pattern
from raftkv.support.slots import routing_slot

FILES: Final = b"raftfs:"
DIRECTORIES: Final = FILES + b"dir:"
FILE_MARKERS: Final = FILES + b"changed:"
FILE_JOURNAL: Final = FILES + b"journal"

_WILDCARD: Final = re.compile(rb"[*?[\\]")


def select_keys(url: str, patterns: Iterable[bytes], database: int | None) -> Selection:
    """Select the keys that match `patterns` in `database`, or else in the one that `url` names, or else in all."""
    location, _, options = url.partition("://")[2].partition("?")
    if database is None and (location.rpartition("@")[2].partition("/")[2] or "db" in parse_qs(options)):
        database = parse_url(url).db
    return Selection(tuple(patterns), database)


def literal_pattern(key: bytes) -> bytes:
    """Return the pattern that matches only `key`."""
    return _WILDCARD.sub(rb"\\\g<0>", key)


def file_name(key: bytes) -> bytes:
    """Return ``raftfs:PATH`` for the key that marks each change of that file, and any other key unchanged."""
    return FILES + key.removeprefix(FILE_MARKERS) if key.startswith(FILE_MARKERS) else key


def file_location(directory: bytes, name: bytes) -> bytes:
    """Return the path of the entry `name` in the hash with the key `directory`."""
    return directory.removeprefix(DIRECTORIES) + b"/" + name


class Matcher:
    """Decides which keys a `Selection` covers. In a sharded group, those are among the `slots` that it owns now."""

    def __init__(self, selection: Selection, slots: range | None = None) -> None:
        self._slots = slots
        self._database = selection.database
        self._names = {pattern for pattern in selection.patterns if not _WILDCARD.search(pattern)}
        self._patterns = [Pattern(pattern) for pattern in selection.patterns if pattern not in self._names]
        is_literal = not self._patterns and not any(name.startswith(FILES) for name in self._names)
        self.literal_keys = [*dict.fromkeys(selection.patterns)] if is_literal else []
        """All selected keys, if they are known without a scan."""

    def covers(self, database: int, key: bytes | None = None) -> bool:
        """Return whether `key` in `database` is selected, or without one, whether any key there may be."""
        if key is not None and self.is_foreign(database, key):
            return False
        if self._database not in (None, database):
            return False
        if key is None or not (self._names or self._patterns):
            return True
        return key in self._names or any(pattern.matches(key) for pattern in self._patterns)

    def is_foreign(self, database: int, key: bytes) -> bool:
        """Return whether another group owns `key`."""
        return self._slots is not None and not database and routing_slot(key) not in self._slots

    def covers_file(self, database: int, location: bytes) -> bool:
        """Return whether the file or directory at `location` is selected."""
        return self.covers(database, FILES + location)
