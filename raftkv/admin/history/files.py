"""Puts back files with the file system's own commits, which keep its tree and its reference counts right."""

from collections.abc import Iterator
from functools import partial

from raftkv.admin.history.transactions import CHANGED
from raftkv.backup.history.protocol import FileChange
from raftkv.client import Client
from raftkv.fs import attempts
from raftkv.fs.content import Upload
from raftkv.fs.draft import Draft
from raftkv.fs.layout import Entry, decode_entry
from raftkv.fs.operations import make_parents
from raftkv.fs.paths import decode_name
from raftkv.fs.store import Store


def put_back(client: Client[bytes], change: FileChange, content: Iterator[bytes]) -> list[str]:
    """Upload `content` and commit `change`. Return the problem of each of its entries, or "" if it was made."""
    store = Store(client)
    upload = Upload(store)
    try:
        for data in content:
            upload.write(memoryview(data))
        upload.finish(may_inline=True)
        return attempts.run(store, partial(_change, change, upload), writes=True)
    except OSError as error:
        return [str(error)] * len(change.entries)
    finally:
        upload.release()


def _version(entry: Entry | None) -> tuple[int, ...] | None:
    if entry is None:
        return None
    return () if entry.is_directory else (entry.modified_ns, entry.checksum, entry.size)


def _change(change: FileChange, upload: Upload, draft: Draft) -> list[str]:
    extents = []
    if upload.size:
        extents.append(draft.add_upload(upload.extent) if upload.inline is None else draft.add_inline(upload.inline))
    problems = []
    for name, *entries in change.entries:
        location = decode_name(name)
        old, present = (None if entry is None else decode_entry(entry, location) for entry in entries)
        found = draft.get(location)
        if _version(found) == _version(old):  # perhaps from an interrupted run
            problems.append("")
        elif found != present:
            problems.append(CHANGED)
        elif found and found.is_directory and draft.children(location):
            problems.append("it is now a directory that is not empty")
        elif old and not old.is_directory and (old.size, old.checksum) != (upload.size, upload.checksum):
            problems.append("its old content does not match its checksum")
        else:
            if old is not None:
                make_parents(draft, location)
            draft.set(location, old and Entry(old.is_directory, old.modified_ns, old.checksum, tuple(extents)))
            problems.append("")
    return problems
