"""Passes each record of one database to its loader: that of ordinary keys, or that of the file system."""

from __future__ import annotations

import threading
from collections.abc import Iterator
from typing import TYPE_CHECKING

from raftkv.admin.transfer.loader import Loader
from raftkv.admin.transfer.records import Record, is_file_key
from raftkv.admin.transfer.report import Report
from raftkv.client import Client

if TYPE_CHECKING:
    from raftkv.admin.transfer.file_system import FileSystemLoader


class DatabaseLoader:
    """Has the arguments and methods of `Loader`. Call `finish` after the last write."""

    def __init__(self, client: Client[bytes], db: int, report: Report, *, replace: bool) -> None:
        self._arguments = client, db, report
        self._replace = replace
        self._keys = Loader(client, db, report, replace=replace)
        self._files: FileSystemLoader | None = None
        self._files_lock = threading.Lock()

    def write(self, batch: list[Record]) -> None:
        """Write whole keys. Several threads may call this at once."""
        if files := [*filter(is_file_key, batch)]:
            batch = [record for record in batch if not is_file_key(record)]
            with self._files_lock:
                self._file_system().write(files)
        self._keys.write(batch)

    def write_parts(self, first: Record, following: Iterator[list[Record]]) -> None:
        """Write the large collection that begins with `first`, and take its other parts from `following`."""
        if is_file_key(first):
            with self._files_lock:
                self._file_system().write_parts(first, following)
        else:
            self._keys.write_parts(first, following)

    def finish(self) -> None:
        """Make the imported files visible."""
        if self._files is not None:
            self._files.commit()

    def _file_system(self) -> FileSystemLoader:
        if self._files is None:
            from raftkv.admin.transfer.file_system import FileSystemLoader  # slow to import, and rarely needed

            self._files = FileSystemLoader(*self._arguments, replace=self._replace)
        return self._files
