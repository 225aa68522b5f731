"""A file system in the cluster, for fsspec and everything built on it. Its protocol is ``raftfs``.

It runs in the client, on ordinary commands. `layout` has the stored format, and `draft` explains a commit.

::

    filesystem.py   FileSystem: the methods of fsspec, and checkpoints
    files.py        open files
    unwinding.py    recognises wrappers that close a file because of an exception
    unclosed.py     commits files that are never closed
    claims.py       whether such a file may still be written to its path
    copies.py       which file a copy writes where
    local_tree.py   the local files of an upload
    operands.py     refuses spellings that would mean another file
    transaction.py  changes that are committed together
    batches.py      commits the files of one call several at a time
    prefetch.py     reads the small files of one call many at a time
    operations.py   what each operation does to the tree
    checkpoints.py  where checkpoints are, and what their operations do
    attempts.py     repeats an operation until no other client interferes
    draft.py        one attempt: what it has read, and the commands for what it has changed
    journal.py      applies those commands atomically, however many they are
    content.py      uploads and reads the chunks of files
    leases.py       keeps the content of open files from expiring
    purge.py        waits for the content of deleted files to expire
    sources.py      from a URL and options to a client, also in another process
    store.py        the client, and the requests that the other modules send
    layout.py       keys and the format of directory entries
    paths.py        URLs, paths and errors about them
"""

from typing import TYPE_CHECKING

from raftkv.support.lazy import lazy_exports

if TYPE_CHECKING:
    from raftkv.fs.filesystem import FileSystem
else:  # `raftkv import` uses the lower modules, also without fsspec
    __getattr__, __dir__ = lazy_exports(__name__, {"filesystem": "FileSystem"})

__all__ = ["FileSystem"]
