"""Read PySyncObj's own files for migration: the state in the dump and the later calls in the journal.

PySyncObj identifies a method by its index among all methods of the object and its consumers, sorted by version,
consumer and name. The classes must therefore be unchanged since the files were written.

Journal records pickle `Left` by its qualified name, so neither the class nor this module may be renamed.
"""

import gzip
import shutil
import tempfile
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final

from msgspec import Struct
from pysyncobj.journal import APP_NAME, createJournal

from raftkv.errors import InvalidRequest
from raftkv.objects.syncobj.signed_pickle import Kind, unpickle
from raftkv.storage.disk import temp_directory

_BEFORE_ALL: Final = 1
"""The index of the entry with which every PySyncObj log begins."""
_VERSION: Final = "_SyncObj__enabledCodeVersion"
"""The attribute in which a dump stores the active code version."""


class Left(Struct, frozen=True):
    """The contents of PySyncObj's files.

    Attributes:
        members: The object's attributes.
        parts: The state of each consumer.
        calls: The (kind, command) of each journal entry after the dump.
        last: The index of the last entry.
    """

    members: dict[str, Any]
    parts: list[Any]
    calls: list[tuple[int, Any]]
    last: int

    @property
    def call_count(self) -> int:
        """The number of method calls after the dump."""
        return sum(kind == Kind.CALL for kind, _ in self.calls)


def read_files(journal: Path | None, dump: Path | None, methods: Sequence[str], newest: int, consumers: int) -> Left:
    """Read the files without modifying them.

    Args:
        journal: The `journalFile` of the most up-to-date node.
        dump: The `fullDumpFile` of the same node.
        methods: The method names in PySyncObj's numbering order.
        newest: The program's newest code version.
        consumers: The number of consumers.

    Raises:
        InvalidRequest: The files are incomplete, malformed or do not match the classes.
        OSError: A file cannot be read.
    """
    try:
        left = _read(journal, dump, methods, newest)
    except InvalidRequest, OSError:
        raise
    except Exception as error:  # a truncated file or a pickle may raise anything
        hint = (
            "; classes defined in a script can be loaded only by calling takeOver in that script"
            if "__main__" in str(error)
            else ""
        )
        raise InvalidRequest(f"PySyncObj's files cannot be read: {error!r}{hint}") from error
    if dump is not None and len(left.parts) != consumers:
        raise InvalidRequest(
            f"the dump has the state of {len(left.parts)} consumers, but the object has {consumers}; have the "
            "consumers changed?"
        )
    return left


def _read(journal: Path | None, dump: Path | None, methods: Sequence[str], newest: int) -> Left:
    members, parts, last = ({}, [], _BEFORE_ALL) if dump is None else _dumped(dump)
    version = members.pop(_VERSION, 0)
    calls: list[tuple[int, Any]] = [(Kind.VERSION, version)] if version else []
    for command, index, _ in [] if journal is None else _entries(journal):
        if index > last + 1:
            raise InvalidRequest(f"the journal begins with entry {index}, and the earlier entries are not in the dump")
        if index <= last:
            continue
        last = index
        if command[0] == Kind.CALL:
            fields = unpickle(command[1:])
            number, *arguments = fields if isinstance(fields, tuple) else (fields,)
            if number >= len(methods):
                raise InvalidRequest(
                    f"entry {index} calls method {number}, but there are only {len(methods)}; have the classes changed?"
                )
            calls.append((Kind.CALL, (methods[number], *arguments)))
        elif command[0] == Kind.VERSION:
            version = unpickle(command[1:])
            calls.append((Kind.VERSION, version))
        else:
            calls.append((Kind.VERSION, version))  # a no-op that keeps later calls at their indexes
    if version > newest:
        raise InvalidRequest(
            f"version {version} of the code was in use, but this program has only {newest}; have the classes changed?"
        )
    return Left(members, parts, calls, last)


def _dumped(dump: Path) -> tuple[dict[str, Any], list[Any], int]:
    with gzip.open(dump) as file:
        state, newest, *_ = unpickle(file.read())
    members, *parts = state if isinstance(state, list) else [state]
    return members, parts, newest[1]


def _entries(journal: Path) -> list[tuple[bytes, int, int]]:
    """Return all entries of a journal. PySyncObj's reader may extend the file, so it reads a copy."""
    if not journal.is_file():
        raise FileNotFoundError(f"there is no file {journal}")
    with journal.open("rb") as file:
        if file.read(len(APP_NAME)) != APP_NAME:
            raise InvalidRequest(f"{journal} is not a PySyncObj journal")
    with tempfile.TemporaryDirectory(dir=temp_directory()) as directory:
        found = createJournal(shutil.copy(journal, directory))
        try:
            return list(found[:])
        finally:
            found._destroy()
