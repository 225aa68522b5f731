"""Finds the node's own settings that stored ones override, and which of them the operator has edited in vain.

A note in the data directory has each stored value, with the node's own value at the time when it was stored. So
`raftkv config check` can compare them beside a running node. Nothing but messages depends on that note.
"""

from collections.abc import Iterator
from contextlib import suppress
from typing import Final

import msgspec
from msgspec import Struct

from raftkv.backup.stores.stored_location import stored_form
from raftkv.codec.overrides import Override
from raftkv.errors import DiskFull, StorageError
from raftkv.kv.cluster_settings import NUMBERS, ClusterSettings
from raftkv.server.config.effective_settings import as_reason
from raftkv.server.config.settings import NodeSettings, Tuning
from raftkv.storage.disk import Disk, read_file, replace_file
from raftkv.support.events import EventLogger

NOTE_PATH: Final = "stored_settings"
_MAX_BYTES: Final = 1 << 16

_Value = int | str | None


class _Note(Struct, frozen=True):
    """`values` has the stored value and the node's own by name, as of the entry `index` of the cluster `cluster_id`."""

    cluster_id: str = ""
    index: int = 0
    values: dict[str, tuple[_Value, _Value]] = {}


def decode_note(data: bytes) -> _Note:
    """Return the note in `data`, or an empty one if it is damaged."""
    try:
        return msgspec.json.decode(data, type=_Note)
    except ValueError, RecursionError:
        return _Note()


def _read(disk: Disk) -> _Note:
    with suppress(StorageError):
        if disk.exists(NOTE_PATH):
            return decode_note(read_file(disk, NOTE_PATH, _MAX_BYTES))
    return _Note()


def _own_values(own: NodeSettings) -> dict[str, _Value]:
    location = None if own.backup_to is None else as_reason(stored_form(own.backup_to))
    return {name: getattr(own.tuning, name) for name in NUMBERS} | {"backup_to": location}


def _default(name: str) -> _Value:
    return getattr(Tuning(), name, None)


def _compare(note: _Note, own: NodeSettings) -> Iterator[Override]:
    for name, value in _own_values(own).items():
        stored, earlier = note.values.get(name, (value, value))
        if value != stored and (value != earlier or value != _default(name)):
            yield Override(name, str(stored), "" if value is None else str(value), is_edited=value != earlier)


def noted_overrides(own: NodeSettings, disk: Disk) -> list[Override]:
    """Return the overrides that a node with the settings `own` would find in its data directory `disk`."""
    return [] if own.restore_if_empty else [*_compare(_read(disk), own)]


class Overrides:
    """Keeps the note of a running node, and logs each edit that has no effect.

    Attributes:
        found: the own settings that are overridden, unless they are unedited defaults.
    """

    def __init__(self, own: NodeSettings, disk: Disk, cluster_id: bytes, events: EventLogger) -> None:
        self._own = own
        self._disk = disk
        self._events = events
        self._cluster_id = cluster_id.hex()
        self._note = _read(disk)
        self.found: list[Override] = []

    def follow(self, stored: ClusterSettings, index: int, *, is_start: bool = False) -> None:
        """The node follows `stored`, which its state has at the entry `index`. Raises `StorageError`.

        At a start, a value without a note may have been stored at any time, so all but a default count as edited.
        """
        note, own = self._note, _own_values(self._own)
        if note.cluster_id != self._cluster_id or index >= note.index:  # otherwise the node is replaying its log
            values: dict[str, tuple[_Value, _Value]] = {}
            for name, value in (stored.numbers | {"backup_to": stored.backup_to or None}).items():
                if name in note.values and note.values[name][0] == value:
                    values[name] = note.values[name]
                elif value is not None:
                    values[name] = value, _default(name) if is_start else own.get(name)
            if values != note.values:
                self._note = _Note(self._cluster_id, index, values)
                with suppress(DiskFull):
                    replace_file(self._disk, NOTE_PATH, msgspec.json.encode(self._note))
        earlier, self.found = self.found, [*_compare(self._note, self._own)]
        for one in self.found:
            if one.is_edited and one not in earlier:
                self._events.warning("setting_overridden", setting=one.setting, reason=f"{one}; {one.advice}")
