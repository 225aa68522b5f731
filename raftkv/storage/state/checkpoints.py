"""Copies the files of an open RocksDB database, as its own checkpoint does, but without holding the GIL.

The MANIFEST is only appended to, and names a file only once that is complete and durable. So a copy of it, with links
to the files that it names, is what a crash at that moment would have left. A compaction may delete such a file before
it is linked, so the caller must open the copy, and pass the files that it needs to `finish`.

Only opening that copy, to check it and read its position, holds the GIL: for up to 20 ms per MiB of MANIFEST. A new
MANIFEST begins at 1 MiB (1 KiB per file in a larger store) and after a purge.
"""

import os
import shutil
from contextlib import suppress
from pathlib import Path

from raftkv.storage.disk import sync_directory, sync_file
from raftkv.storage.state.directory import IMMUTABLE_SUFFIXES


def link_files(source: Path, target: Path) -> None:
    """Fill the empty directory `target` from the database in `source`. Raises `OSError`."""
    linked: set[str] = set()
    _link_new(source, target, linked)
    current = (source / "CURRENT").read_bytes()
    manifest = current.decode("ascii", "replace").strip()
    if manifest not in os.listdir(source):
        raise FileNotFoundError(f"{source / 'CURRENT'} names no file")
    (target / manifest).write_bytes((source / manifest).read_bytes())
    (target / "CURRENT").write_bytes(current)
    _link_new(source, target, linked)
    for options in sorted(source.glob("OPTIONS-*[0-9]"))[-1:]:
        shutil.copyfile(options, target / options.name)


def _link_new(source: Path, target: Path, linked: set[str]) -> None:
    for name in os.listdir(source):
        if name.endswith(IMMUTABLE_SUFFIXES) and name not in linked:
            with suppress(FileNotFoundError):
                os.link(source / name, target / name)
                linked.add(name)


def finish(target: Path, needed: set[str]) -> None:
    """Keep only the `needed` tables and blob files, and make the copy durable. Raises `OSError` if one is missing."""
    names = set(os.listdir(target))
    if missing := needed - names:
        raise FileNotFoundError(f"{min(missing)} was deleted before it could be linked")
    for name in names - needed:
        if name.endswith(IMMUTABLE_SUFFIXES):  # obsolete, or still being written
            (target / name).unlink()
        else:
            with (target / name).open("ab") as file:
                sync_file(file.fileno())
    sync_directory(target)
    sync_directory(target.parent)
