"""The registry: ordered keys with revisions, in etcd's data model.

A command that changes anything makes exactly one new revision, however many keys it touches. A key has the revision of
its creation, that of its last change, a version that counts its puts, and optionally a lease. Values are in rows of
their own, so that deleting or comparing a key does not read its value. Only the present state can be read; `history`
keeps the recent changes.
"""

import re
from collections.abc import Iterator, Sequence
from itertools import islice
from typing import Final

from msgspec import Struct

from raftkv.kv.coordination import history, leases
from raftkv.kv.coordination.history import Event
from raftkv.kv.coordination.rows import REGISTRY_KEYS, REGISTRY_VALUES, Table, prefix_end
from raftkv.kv.replies import fail
from raftkv.kv.state.keyspace import Changes, Keyspace

MAX_KEY_BYTES: Final = 1 << 10
MAX_VALUE_BYTES: Final = 1 << 20
MAX_KEYS_PER_REVISION: Final = leases.MAX_ATTACHMENTS

ATTACHMENT: Final = b"k"

_BARRIER_PARTY: Final = re.compile(rb"(raftkv/barriers/[^/]*/open/)party/")


class Metadata(Struct, array_like=True):
    """What the registry knows of a key besides its value. `lease` is 0 for none."""

    create_revision: int
    mod_revision: int
    version: int
    lease: int


_KEYS: Final = Table(REGISTRY_KEYS, Metadata)


def metadata(keys: Keyspace, key: bytes) -> Metadata | None:
    """The metadata of `key`, if it exists."""
    return _KEYS.get(keys, key)


def value_of(keys: Keyspace, key: bytes) -> bytes:
    """The value of `key`, which exists."""
    value = keys.row(REGISTRY_VALUES + key) or b""
    keys.visit_value(len(value))
    return value


def scan(keys: Keyspace, start: bytes, end: bytes) -> Iterator[tuple[bytes, Metadata]]:
    """The keys with start <= key < end, in order; an empty `end` means no upper bound."""
    if end == start + b"\0":  # a single key needs no iterator
        if (found := metadata(keys, start)) is not None:
            yield start, found
        return
    for row, value in keys.ordered_rows(
        REGISTRY_KEYS + start, REGISTRY_KEYS + end if end else prefix_end(REGISTRY_KEYS)
    ):
        keys.visit(len(row))
        yield row[len(REGISTRY_KEYS) :], _KEYS.decode(value)


class Revision:
    """The changes of one command. They become one revision at `commit`."""

    def __init__(self, changes: Changes) -> None:
        self._changes = changes
        self._number = history.extent(changes).revision + 1
        self._events: list[Event] = []
        self._changed: set[bytes] = set()

    def put(self, key: bytes, value: bytes, lease: int) -> None:
        """Set `key`, and attach it to `lease` instead of any earlier one."""
        changes = self._changes
        old = metadata(changes, key)
        if old is not None and old.lease:
            leases.detach(changes, old.lease, ATTACHMENT, key)
        if lease:
            leases.attach(changes, lease, ATTACHMENT, key)
        new = Metadata(old.create_revision if old else self._number, self._number, old.version + 1 if old else 1, lease)
        _KEYS.put(changes, key, new)
        changes.put_row(REGISTRY_VALUES + key, value)
        self._record(Event(key, value, new.create_revision, new.mod_revision, new.version, lease))

    def delete_range(self, start: bytes, end: bytes) -> int:
        """Delete the keys in the range, and return how many there were."""
        found = list(islice(scan(self._changes, start, end), MAX_KEYS_PER_REVISION + 1))
        for key, old in found:
            if old.lease:
                leases.detach(self._changes, old.lease, ATTACHMENT, key)
            self.delete(key)
        return len(found)

    def delete(self, key: bytes) -> None:
        """Delete `key`, which exists and is not attached to a lease."""
        _KEYS.put(self._changes, key, None)
        self._changes.put_row(REGISTRY_VALUES + key, None)
        self._record(Event(key, b"", 0, self._number, 0, 0))

    def _record(self, event: Event) -> None:
        if event.key in self._changed:
            fail("a registry transaction may change each key only once")
        if len(self._events) == MAX_KEYS_PER_REVISION:
            fail(f"a registry command may change at most {MAX_KEYS_PER_REVISION} keys; delete a smaller range")
        self._changed.add(event.key)
        self._events.append(event)

    def commit(self) -> int:
        """Publish the changes to watches. Returns the registry's revision, which is a new one if anything changed."""
        return history.append(self._changes, self._events)


def lease_ended(changes: Changes, keys: Sequence[bytes]) -> None:
    """Delete the keys of a lease, in one revision. From version 3, a barrier's gate goes with its last party."""
    revision = Revision(changes)
    for key in keys:
        revision.delete(key)
    if changes.rules.deletes_barrier_gates:
        for gate in _unused_gates(changes, keys)[: MAX_KEYS_PER_REVISION - len(keys)]:
            revision.delete(gate)
    revision.commit()


def _unused_gates(changes: Changes, deleted: Sequence[bytes]) -> list[bytes]:
    """The gates of the barriers that had a party among the `deleted` keys and have none left.

    A gate must outlast each single party, so it cannot have a lease. See `raftkv.coordination.barrier` for the keys.
    """
    gates = []
    for root in dict.fromkeys(found[1] for found in map(_BARRIER_PARTY.match, deleted) if found):
        parties, gate = REGISTRY_KEYS + root + b"party/", metadata(changes, root + b"gate")
        if gate is not None and not gate.lease and not any(changes.ordered_rows(parties, prefix_end(parties))):
            gates.append(root + b"gate")
    return gates
