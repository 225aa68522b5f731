"""Erases the past calls of the machines in a database, for `raftkv history purge`.

Only a program that has the class can replace calls with a snapshot. So the purge appends a request to each journal, on
which every program saves a snapshot without a call history. It then deletes the entries that the snapshot covers, and
any call history that is still there. Calls that follow the request are newer than the purge.

A SyncObj's entries are signed, so it cannot be asked. Only what its snapshot already covers is deleted.

The request is a journal entry with one record, an empty `Control` named ``purge``. A program obeys at once, or when it
next opens the machine. The purge has succeeded if no call lies between the snapshot's entry and the request.
"""

from typing import Final

import msgspec
from msgspec import Raw, msgpack

from raftkv.client import Client
from raftkv.errors import RaftkvError
from raftkv.objects.machine.journal import PURGE_REQUEST, SYNCOBJ_JOURNAL, EntryId, Journal, journals_in
from raftkv.objects.machine.programs import has_processes
from raftkv.objects.machine.records import Call, Control, TypedSaved
from raftkv.support.polling import poll

SAVE_TIMEOUT_S = 60.0
"""How long the programs have for their snapshots. It exceeds the time for which a dead one stays registered."""
_POLL_S: Final = 0.1
_TIMEOUT_S: Final = 10.0
_HISTORY_AT: Final = TypedSaved.__struct_fields__.index("history")
_records: Final[msgpack.Decoder[Call | Control]] = msgpack.Decoder(Call | Control)

_NO_PROGRAM: Final = (
    "its journal has calls that no snapshot covers; open it in a program of this release, and purge again"
)
_NO_SNAPSHOT: Final = "its programs saved no snapshot within {:g} s; upgrade them or correct their state_not_saved events, and purge again"
_NOT_COMPACTED: Final = "its journal has calls that no snapshot covers; call forceLogCompaction(), and purge again"


def purge_machines(client: Client[bytes]) -> dict[str, str]:
    """Erase the past calls of the machines in the database of `client`. Return, by name, why some are left."""
    purges = [_Purge(client, name.decode()) for name in journals_in(client)]
    for purge in purges:
        purge.request()
    poll(lambda: not any(purge.awaits_snapshot() for purge in purges), SAVE_TIMEOUT_S, _POLL_S)
    return {purge.name: problem for purge in purges if (problem := purge.finish())}


class _Purge:
    """The purge of the journal `name`. The first error ends it."""

    def __init__(self, client: Client[bytes], name: str) -> None:
        self.name = name
        self._client, self._journal = client, Journal(client, name)
        self._requested: EntryId | None = None
        self._error = ""

    def request(self) -> None:
        if self.name != SYNCOBJ_JOURNAL:
            try:
                self._requested = self._journal.append_upkeep(msgpack.encode(Control()), _TIMEOUT_S, PURGE_REQUEST)
            except RaftkvError as error:
                self._error = str(error)

    def awaits_snapshot(self) -> bool:
        """Return whether a running program has yet to answer the request."""
        if self._requested is None or self._journal.saved() >= self._requested:
            return False
        return has_processes(self._client, self.name)

    def finish(self) -> str:
        """Delete what the snapshot covers. Return why calls are left, or ""."""
        try:
            return self._error or self._erase()
        except RaftkvError as error:
            return str(error)

    def _erase(self) -> str:
        saved = self._journal.erase_covered(_without_history)
        if self._requested is None:
            return _NOT_COMPACTED if self._journal.last(_TIMEOUT_S) > saved else ""
        if self.awaits_snapshot():
            return _NO_SNAPSHOT.format(SAVE_TIMEOUT_S)
        return _NO_PROGRAM if any(map(_is_call, self._journal.records_between(saved, self._requested))) else ""


def _is_call(record: bytes) -> bool:
    try:
        return isinstance(_records.decode(record), Call)
    except ValueError:  # it may hold anything
        return True


def _without_history(snapshot: bytes) -> bytes:
    """Return a machine's `snapshot` without its call history, and any other as it is."""
    try:
        if msgpack.decode(snapshot, type=TypedSaved).history is None:
            return snapshot
    except msgspec.DecodeError:
        return snapshot
    fields = msgpack.decode(snapshot, type=list[Raw])
    return msgpack.encode([*fields[:_HISTORY_AT], None, *fields[_HISTORY_AT + 1 :]])
