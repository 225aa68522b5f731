"""A file system in the cluster, for fsspec and everything built on it. Its protocol is ``raftfs``.

It runs in the client, on ordinary commands. docs/internals/file-system.md explains the design.

::

    filesystem.py   FileSystem: the methods of fsspec, and checkpoints
    files.py        open files
    unwinding.py    recognises wrappers that close a file because of an exception
    unclosed.py     commits files that are never closed
    copies.py       which file a copy writes where
    operands.py     refuses spellings that would mean another file
    transaction.py  changes that are committed together
    operations.py   what each operation does to the tree
    checkpoints.py  where checkpoints are, and what their operations do
    attempts.py     repeats an operation until no other client interferes
    draft.py        one attempt: what it has read, and the commands for what it has changed
    journal.py      applies those commands atomically, however many they are
    content.py      uploads and reads the chunks of files
    leases.py       keeps the content of open files from expiring
    sources.py      from a URL and options to a client, also in another process
    store.py        the client, and the requests that the other modules send
    layout.py       keys and the format of directory entries
    paths.py        URLs, paths and errors about them
"""

from __future__ import annotations

try:
    from raftkv.fs.filesystem import FileSystem
except ModuleNotFoundError:  # `raftkv import` uses the lower modules without fsspec

    def __getattr__(name: str) -> object:
        """Raise the error that says what to install."""
        if name == "FileSystem":
            import raftkv.fs.filesystem  # noqa: F401
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")


__all__ = ["FileSystem"]
