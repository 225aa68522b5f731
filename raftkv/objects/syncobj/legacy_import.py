"""What PySyncObj has left in its files: the state in the dump, and the calls in the journal that came after it.

A method is a number there: its place among all methods of the object and its consumers, ordered by version, consumer and name. So the
classes must be as they were when the files were written.
"""

from __future__ import annotations

import gzip
import shutil
import tempfile
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final

from msgspec import Struct
from pysyncobj.journal import APP_NAME, createJournal

from raftkv.errors import InvalidRequest
from raftkv.objects.syncobj.signed_pickle import Kind, own

_BEFORE_ALL: Final = 1
"""The entry with which every log begins."""
_VERSION: Final = "_SyncObj__enabledCodeVersion"
"""The member by which a dump says which version of the code was in use."""


class Left(Struct, frozen=True):
    """The members of the object, and what each consumer has; then what was called: a kind and a command each. `last` is the last entry."""

    members: dict[str, Any]
    parts: list[Any]
    calls: list[tuple[int, Any]]
    last: int


def read_files(journal: Path | None, dump: Path | None, methods: Sequence[str], newest: int, consumers: int) -> Left:
    """Read them, and change nothing.

    Args:
        journal: the `journalFile` of the node that was furthest along.
        dump: its `fullDumpFile`.
        methods: the names of the methods, in the order in which PySyncObj numbers them.
        newest: the newest version of the code that the program has.
        consumers: how many the object has.

    Raises:
        InvalidRequest: something is missing, or not what PySyncObj writes.
        OSError: a file cannot be read.
    """
    try:
        left = _read(journal, dump, methods, newest)
    except (InvalidRequest, OSError):
        raise
    except Exception as error:  # a file that is cut off, or a pickle, may raise anything
        hint = (
            "; what belongs to a script, and to no module, is found by takeOver in that script alone"
            if "__main__" in str(error)
            else ""
        )
        raise InvalidRequest(f"what PySyncObj has left cannot be read: {error!r}{hint}") from error
    if dump is not None and len(left.parts) != consumers:
        raise InvalidRequest(
            f"the dump has the state of {len(left.parts)} consumers, and there are {consumers}; are they as they were?"
        )
    return left


def _read(journal: Path | None, dump: Path | None, methods: Sequence[str], newest: int) -> Left:
    members, parts, last = ({}, [], _BEFORE_ALL) if dump is None else _dumped(dump)
    version = members.pop(_VERSION, 0)
    calls: list[tuple[int, Any]] = [(Kind.VERSION, version)] if version else []
    for command, index, _ in [] if journal is None else _entries(journal):
        if index > last + 1:
            raise InvalidRequest(f"the journal begins with entry {index}, and what came before it is not in the dump")
        if index <= last:
            continue
        last = index
        if command[0] == Kind.CALL:
            said = own(command[1:])
            number, *arguments = said if isinstance(said, tuple) else (said,)
            if number >= len(methods):
                raise InvalidRequest(
                    f"entry {index} calls method {number}, and there are {len(methods)}; are the classes as they were?"
                )
            calls.append((Kind.CALL, (methods[number], *arguments)))
        elif command[0] == Kind.VERSION:
            version = own(command[1:])
            calls.append((Kind.VERSION, version))
        else:
            calls.append((Kind.VERSION, version))  # changes nothing, and keeps the later calls at their indexes
    if version > newest:
        raise InvalidRequest(
            f"version {version} of the code was in use, and there is {newest}; are the classes as they were?"
        )
    return Left(members, parts, calls, last)


def _dumped(dump: Path) -> tuple[dict[str, Any], list[Any], int]:
    with gzip.open(dump) as file:
        state, newest, *_ = own(file.read())
    members, *parts = state if isinstance(state, list) else [state]
    return members, parts, newest[1]


def _entries(journal: Path) -> list[tuple[bytes, int, int]]:
    """All of a journal. PySyncObj reads it, which may lengthen the file, so it is given a copy."""
    if not journal.is_file():
        raise FileNotFoundError(f"there is no file {journal}")
    with journal.open("rb") as file:
        if file.read(len(APP_NAME)) != APP_NAME:
            raise InvalidRequest(f"{journal} is no journal of PySyncObj")
    with tempfile.TemporaryDirectory() as directory:
        found = createJournal(shutil.copy(journal, directory))
        try:
            return list(found[:])
        finally:
            found._destroy()
