"""`FileSystem`: the methods of fsspec, and checkpoints."""

import errno
import glob
import os
import threading
import weakref
from collections.abc import Callable
from contextlib import suppress
from datetime import UTC
from functools import partial
from pathlib import Path
from typing import Any, Final, TypeVar, cast

from raftkv.support.dates import datetime

try:
    from fsspec import AbstractFileSystem
    from fsspec.callbacks import DEFAULT_CALLBACK
    from fsspec.compression import compr
    from fsspec.core import get_compression
    from fsspec.implementations.local import LocalFileSystem
    from fsspec.utils import stringify_path
except ModuleNotFoundError as error:
    raise ModuleNotFoundError("the file system needs fsspec: pip install fsspec", name="fsspec") from error

from raftkv.client.source import portable_of
from raftkv.errors import RaftkvError
from raftkv.fs import attempts, checkpoints, claims, operations, prefetch, sources, unclosed
from raftkv.fs.batches import Batch
from raftkv.fs.content import Content
from raftkv.fs.copies import Copy
from raftkv.fs.draft import Draft
from raftkv.fs.files import CompressingWriter, Reader, TextWriter, Writer
from raftkv.fs.layout import CHUNK_BYTES, Entry
from raftkv.fs.operands import check_operand, check_target
from raftkv.fs.paths import PROTOCOL, check_length, path_error, split_url
from raftkv.fs.store import Store
from raftkv.fs.transaction import BoundTransactions, Change, Transaction, Transactions, commit_changes
from raftkv.support import hooks

_FSSPEC_OPTIONS: Final = frozenset({"asynchronous", "loop", "use_listings_cache", "listings_expiry_time", "max_paths"})
"""Options that libraries pass to every file system. This one is synchronous and caches no listings."""

_Result = TypeVar("_Result")
Details = dict[str, Any]


def _details(path: str, entry: Entry) -> Details:
    details = {"name": path or "/", "type": "directory", "size": entry.size, "mtime": entry.modified_ns / 1e9}
    return details if entry.is_directory else details | {"type": "file", "checksum": f"{entry.checksum:016x}"}


def _check_depth(maxdepth: int | None) -> None:
    if maxdepth is not None and maxdepth < 1:
        raise ValueError("maxdepth must be at least 1")


def _open_mode(mode: str) -> operations.Mode:
    if mode not in ("overwrite", "create"):
        raise ValueError(f"the mode is {mode!r}; it must be 'overwrite' or 'create'")
    return "xb" if mode == "create" else "wb"


def _refuse_checkpoint(options: dict[str, Any]) -> None:
    if options.get("checkpoint") is not None:
        raise ValueError("copy and mv do not read checkpoints; use restore, which also takes a single file")


class _CachedByUrl(type(AbstractFileSystem)):  # type: ignore[misc]
    """fsspec reuses an instance if the text of its arguments is the same, which does not identify a client or node."""

    def __call__(cls, *args: Any, **options: Any) -> Any:
        if not isinstance(args[0] if args else options.get("url", options.get("server", "")), str):
            options["skip_instance_cache"] = True
        return super().__call__(*args, **options)


class _StripProtocol:
    """fsspec calls ``_strip_protocol`` on the class and on instances. Only an instance knows which nodes are its own."""

    def __get__(self, fs: FileSystem | None, kind: type[FileSystem]) -> Callable[[Any], Any]:
        return partial(self._strip, fs)

    def _strip(self, fs: FileSystem | None, path: Any) -> Any:
        if isinstance(path, list):
            return [self._strip(fs, one) for one in path]
        nodes, normal = split_url(stringify_path(path))
        if fs is not None and nodes not in fs._known_nodes:
            sources.check_nodes(fs._store.client, nodes)
            fs._known_nodes.add(nodes)
        return normal


class FileSystem(AbstractFileSystem, metaclass=_CachedByUrl):  # type: ignore[misc]
    """An fsspec file system in a raftkv cluster::

        fs = raftkv.fs.FileSystem(client)
        with fs.open("/reports/q3.csv", "w") as file:
            file.write("...")

    It is thread-safe, and survives pickling and fork. Methods raise `OSError` about files, and the errors of
    `raftkv.client.Client` about the cluster. `open`, `cat`, `get`, `info` and the listings take
    ``checkpoint=name``; see `at`.

    Args:
        url: A ``raftkv://`` URL, a client or an embedded node. In ``storage_options`` call it ``server``, because
            fsspec's own functions have an argument ``url``.
        nodes: Instead of `url`, the ``host:port,…`` of a ``raftfs://`` URL.
        checkpoint: Show the files as of the checkpoint with this name, read-only.
        options: With a URL, ``spread`` and the arguments of `raftkv.connect`. Reads are spread round-robin by default.

    Raises:
        InvalidSettings: An argument is invalid.

    **Paths.** A name is any Unicode text without a slash, other than ``.`` and ``..``, and is not normalised. A path
    that exists means itself, even if it looks like a pattern. What follows ``raftfs://`` must be nodes of the cluster,
    so write a path without nodes as ``raftfs:///path``.

    `rm`, `mv`, `copy`, `put` and `get` refuse to destroy what coreutils would keep. So they refuse two sources with one
    target, the removal of an empty path, ``.`` or ``..``, and a slash after a file's name. As everywhere in fsspec, a
    pattern means what ``glob`` lists, including names with a leading dot, and copying ``dir/`` copies the directory's
    entries.

    `copy`, `put` and `get` are not atomic, and raise if a file vanishes meanwhile. To download a consistent state of a
    directory that is being written, read a checkpoint.

    **Permissions.** All keys start with ``raftfs:``. So the access rule ``~raftfs:*`` grants the file system, and
    ``%R~raftfs:* +@read`` grants reading.

    **Leases.** Open readers, uploads and transactions hold a lease on their content, and may raise `OSError` if their
    process is paused or disconnected for about 20 seconds. They also raise after FLUSHALL or FLUSHDB. A reader without
    write permission cannot renew leases, and keeps a replaced version for only 30 seconds.

    **Speed and space.** `cat` of a list or pattern, `pipe` of a dictionary, and `copy`, `put` and `get` of a directory
    share their round trips. But they take one file at a time if you pass a callback or further options, or if a
    subclass overrides a method for one file, such as `pipe_file`. Other operations may have to wait for a transaction,
    or for a change to a large tree. Compaction frees the disk space of content that no file or checkpoint uses, even on
    an idle node.
    """

    protocol = PROTOCOL
    root_marker = "/"

    def __init__(self, url: Any = None, *, nodes: str = "", checkpoint: str | None = None, **options: Any) -> None:
        super().__init__()
        self._checkpoint = None if checkpoint is None else checkpoints.check_name(checkpoint)
        self._transactions = Transactions()
        self._known_nodes = {""}
        options = {name: value for name, value in options.items() if name not in _FSSPEC_OPTIONS}
        source, owned = sources.open_source(url, nodes, options)
        self._store = Store(source)
        if owned:
            weakref.finalize(self._store, source.close).atexit = False

    def __reduce__(self) -> tuple[Any, ...]:
        if isinstance(self._transactions, BoundTransactions):
            raise TypeError("the file system of a transaction cannot be pickled or copied; share it between threads")
        args, options = self.storage_args, dict(self.storage_options)
        source = args[0] if args else options.get("url", options.get("server"))
        if (source is None or isinstance(source, str)) and hooks.current.redirected(self._store.client) is None:
            return cast("tuple[Any, ...]", super().__reduce__())
        return partial(type(self), checkpoint=self._checkpoint), (portable_of(self._store.source),)

    # Paths.

    _strip_protocol = _StripProtocol()

    @staticmethod
    def _get_kwargs_from_urls(path: str) -> dict[str, str]:
        return sources.options_in(path)

    def unstrip_protocol(self, name: str) -> str:
        """Return the ``raftfs://`` URL of a path, without credentials."""
        return f"{PROTOCOL}://{sources.addresses(self._store.client)}{self._strip_protocol(name)}"

    def _location(self, path: Any) -> str:
        check_length(path := self._strip_protocol(path))
        return cast("str", path).rstrip("/")

    def _is_pattern(self, path: Any) -> bool:
        """Return whether `path` is a glob pattern. The name of an existing file is not, whatever its characters."""
        return glob.has_magic(self._strip_protocol(path)) and not self.exists(path)

    def expand_path(self, path: Any, recursive: bool = False, maxdepth: int | None = None, **kwargs: Any) -> list[str]:
        """Return the paths that one or more paths or glob patterns stand for."""
        if (name := kwargs.pop("checkpoint", None)) is not None:
            return self.at(name).expand_path(path, recursive, maxdepth, **kwargs)
        _check_depth(maxdepth)
        found: set[str] = set()
        paths = [*path] if isinstance(path, list | tuple | set) else [path]
        for one in paths:
            if not kwargs.get("assume_literal") and self._is_pattern(one):
                matches = self.glob(stringify_path(one), maxdepth=maxdepth, detail=True)
                found.update(matches)
                tops = [name for name, details in matches.items() if details["type"] == "directory"]
                depth = None if maxdepth is None else maxdepth - 1
            else:
                tops, depth = [self._strip_protocol(one)], maxdepth
                found.update(() if recursive else tops)
            for top in tops if recursive and depth != 0 else ():
                found.update(self.find(top, maxdepth=depth, withdirs=True))
        if not found:
            raise path_error(errno.ENOENT, ", ".join(self._strip_protocol(paths)) or "[]")  # a URL may hold a password
        return sorted(found)

    # Reading.

    def _look(self, path: Any, options: dict[str, Any], read: Callable[[Draft, str, str], _Result]) -> _Result:
        """Call `read` with a consistent tree, the place of `path` in it, and the location that users know it by."""
        location, name = self._location(path), options.get("checkpoint", self._checkpoint)

        def operation(draft: Draft) -> _Result:
            try:
                return read(draft, location if name is None else checkpoints.resolve(draft, location, name), location)
            except OSError as error:
                error.filename = location or "/"
                raise

        return self._read(operation)

    def _read(self, operation: Callable[[Draft], _Result]) -> _Result:
        within = self._active_transaction(writes=False)
        return attempts.run(self._store, operation, writes=False) if within is None else within.read(operation)

    def info(self, path: Any, **kwargs: Any) -> Details:
        """Return ``name``, ``type``, ``size``, ``mtime`` in Unix seconds, and a file's CRC-64/XZ as ``checksum``."""
        return self._look(path, kwargs, lambda draft, place, location: _details(location, draft.require(place)))

    def _type(self, path: Any, options: dict[str, Any]) -> str | None:
        """Return the type of `path` or None. Unlike in the base class, an outage does not mean that it is missing."""
        try:
            return cast("str", self.info(path, **options)["type"])
        except FileNotFoundError:
            return None

    def exists(self, path: Any, **kwargs: Any) -> bool:
        """Return whether there is a file or directory at `path`."""
        return self._type(path, kwargs) is not None

    def isfile(self, path: Any, **kwargs: Any) -> bool:
        """Return whether there is a file at `path`."""
        return self._type(path, kwargs) == "file"

    def isdir(self, path: Any, **kwargs: Any) -> bool:
        """Return whether there is a directory at `path`."""
        return self._type(path, kwargs) == "directory"

    def modified(self, path: Any) -> datetime:
        """Return when a file was written or a directory created, by the writer's clock."""
        return datetime.fromtimestamp(self.info(path)["mtime"], UTC)

    def checksum(self, path: Any) -> int:
        """Return the CRC-64/XZ of a file's content, or 0 for a directory."""
        return int(self.info(path).get("checksum", "0"), 16)

    def ls(self, path: Any, detail: bool = True, **kwargs: Any) -> list[Any]:
        """Return the entries of a directory, or a file itself, sorted by name."""

        def read(draft: Draft, place: str, location: str) -> list[Details]:
            draft.load([place], with_parents=False, listing=[place])
            entry = draft.require(place)
            entries = draft.children(place) if entry.is_directory else {place: entry}
            return [_details(location + at[len(place) :], entries[at]) for at in sorted(entries)]

        found = self._look(path, kwargs, read)
        return found if detail else [details["name"] for details in found]

    def find(
        self, path: Any, maxdepth: int | None = None, withdirs: bool = False, detail: bool = False, **kwargs: Any
    ) -> Any:
        """Return the files at and below `path`. The result has all or none of the changes of any transaction."""
        _check_depth(maxdepth)

        def read(draft: Draft, place: str, location: str) -> list[Details]:
            entries = sorted(draft.tree(place, maxdepth).items())
            return [
                _details(location + at[len(place) :], one) for at, one in entries if withdirs or not one.is_directory
            ]

        found = {details["name"]: details for details in self._look(path, kwargs, read)}
        return found if detail else [*found]

    def du(self, path: Any, total: bool = True, maxdepth: int | None = None, withdirs: bool = False, **kw: Any) -> Any:
        """Return the bytes in the files at and below `path`, or without `total`, the size of each."""
        sizes = {name: one["size"] for name, one in self.find(path, maxdepth, withdirs, True, **kw).items()}
        return sum(sizes.values()) if total else sizes

    def _content(self, path: Any, options: dict[str, Any]) -> Content:
        def read(draft: Draft, place: str, location: str) -> Content:
            if (entry := draft.require(place)).is_directory:
                raise path_error(errno.EISDIR, location)
            return draft.content(location, entry)

        return self._look(path, options, read)

    def cat_file(self, path: Any, start: int | None = None, end: int | None = None, **kwargs: Any) -> bytes:
        """Return the content of a file, or ``content[start:end]``."""
        content = self._content(path, kwargs)
        lease = content.lease()
        try:
            return content.read(*slice(start, end).indices(content.entry.size)[:2])
        finally:
            lease.release()

    def cat(self, path: Any, recursive: bool = False, on_error: str = "raise", **kwargs: Any) -> Any:
        """Return the content of a file, or for several files a dictionary by path."""
        if (name := kwargs.pop("checkpoint", None)) is not None:
            return self.at(name).cat(path, recursive, on_error, **kwargs)
        if recursive and (files := self._without_directories(self.expand_path(path, True))) != [path]:
            return self._cat_many(files, on_error, kwargs) if files else {}
        if isinstance(path, list) or (isinstance(path, str) and self._is_pattern(path)):
            return self._cat_many(path, on_error, kwargs)
        return super().cat(path, on_error=on_error, **kwargs)

    def _without_directories(self, paths: list[str]) -> list[str]:
        known = prefetch.are_directories(self._read, paths) if self._may_combine({}, "isdir") else [None] * len(paths)
        return [
            one for one, found in zip(paths, known, strict=True) if not (self.isdir(one) if found is None else found)
        ]

    def _cat_many(self, path: Any, on_error: str, options: dict[str, Any]) -> Any:
        if not self._may_combine(options, "cat_file"):
            return super().cat(path, on_error=on_error, **options)
        paths = self.expand_path(path)
        found: dict[str, Any] = {}
        with suppress(*(() if on_error == "raise" else (RaftkvError,))):
            pairs = zip(paths, prefetch.small_files(self._read, paths), strict=True)
            found.update(pair for pair in pairs if pair[1] is not None)
        if rest := [one for one in paths if one not in found]:
            found |= super().cat(rest, on_error=on_error)
        return {one: found[one] for one in paths if one in found}

    def _may_combine(self, options: dict[str, Any], *methods: str) -> bool:
        """Return whether a call may handle several files at once, and so bypass `options` and its `methods` for one."""
        is_own = all(getattr(getattr(self, name), "__func__", None) is getattr(FileSystem, name) for name in methods)
        return is_own and not options and self._checkpoint is None

    def _may_batch(self, options: dict[str, Any], *methods: str) -> bool:
        return self._may_combine(options, *methods) and self._active_transaction() is None

    def get(
        self,
        rpath: Any,
        lpath: Any,
        recursive: bool = False,
        *args: Any,
        **kwargs: Any,
    ) -> None:
        """Copy files to the local file system."""
        if (name := kwargs.pop("checkpoint", None)) is not None:
            self.at(name).get(rpath, lpath, recursive, *args, **kwargs)
            return
        copy = Copy(self, LocalFileSystem(), recursive, args[1] if args[1:] else kwargs.pop("maxdepth", None))
        origins, targets = copy.plan(rpath, lpath)
        if args or not self._may_combine(kwargs, "get_file", "open", "_open"):
            super().get(origins, targets, recursive, *args, **kwargs)
            return
        for origin, target, data in zip(origins, targets, prefetch.small_files(self._read, origins), strict=True):
            if data is None:
                self.get_file(origin, target)
            else:
                Path(target).parent.mkdir(parents=True, exist_ok=True)
                Path(target).write_bytes(data)

    def put(
        self,
        lpath: Any,
        rpath: Any,
        recursive: bool = False,
        callback: Any = DEFAULT_CALLBACK,
        maxdepth: int | None = None,
        **kwargs: Any,
    ) -> None:
        """Copy files from the local file system.

        Links are followed, also to directories. Nothing is written if links form a loop, or if a directory is
        unreadable.
        """
        self._check_operands(rpath)
        copy = Copy(LocalFileSystem(), self, recursive, maxdepth)
        origins, targets = copy.plan(lpath, rpath)
        if callback is not DEFAULT_CALLBACK or not self._may_batch(kwargs, "put_file", "open", "_open", "makedirs"):
            super().put(origins, targets, recursive, callback, **kwargs)
            return
        with Batch(self._store) as batch:
            for origin, target in zip(map(Path, origins), targets, strict=True):
                if origin.is_dir():
                    batch.add(self._as_change(operations.make_directory, target))
                elif origin.is_file() and origin.stat().st_size <= CHUNK_BYTES:
                    self._write_whole(self._writable(target), origin.read_bytes(), "wb", None, batch)
                else:
                    batch.commit()
                    self.put_file(str(origin), target)

    def put_file(
        self, lpath: Any, rpath: Any, callback: Any = DEFAULT_CALLBACK, mode: str = "overwrite", **kwargs: Any
    ) -> None:
        """Copy one local file. With the `mode` ``create``, the target must not exist."""
        open_mode = _open_mode(mode)
        if os.path.isdir(lpath):
            self._writable(rpath, kwargs)
            self.makedirs(rpath, exist_ok=mode != "create")
            return
        with open(lpath, "rb") as local, self.open(rpath, open_mode, **kwargs) as file:
            callback.set_size(os.fstat(local.fileno()).st_size)
            while block := local.read(self.blocksize):
                callback.relative_update(file.write(block))

    def _check_operands(self, paths: Any, *, removes: bool = False) -> None:
        for path in paths if isinstance(paths, list | tuple | set) else [paths]:
            self._strip_protocol(path)
            check_operand(self, stringify_path(path), removes=removes)

    # Open files.

    def open(
        self,
        path: Any,
        mode: str = "rb",
        block_size: int | None = None,
        cache_options: dict[str, Any] | None = None,
        compression: str | None = None,
        **kwargs: Any,
    ) -> Any:
        """Open a file in mode r, w, x or a, as text or with b as bytes. Writing creates the parent directories.

        A reader can seek, and can be pickled and forked. While reads are in sequence, the reader reads ahead by up to 4
        MiB, or by a fixed `block_size`. A read is never short: a missing or corrupt chunk raises `OSError` with EIO.

        Of several exclusive creates, one succeeds, and the others raise `FileExistsError`, at the latest when they
        close. Concurrent appends each add their content whole.

        **Closing.** Write in a ``with`` block. An exception discards the file in a block of this method,
        ``fsspec.open``, pandas or ``contextlib.closing``. If the exception comes from ``sys.exit()`` or the closing of
        a generator, there is also a warning.

        As with a local file, any other ``close()`` commits the file, even in a ``finally`` clause or from a wrapper
        such as ``io.TextIOWrapper``. To drop a binary file, call its ``discard()``. ``simplecache::`` uploads its local
        copy even after an exception. To be sure that an exception keeps the old file, whatever a library closes, write
        in a `transaction`.

        **A file that you never close** is committed when Python collects it, or when the program ends. So
        ``json.dump(x, fs.open(path, "w"))`` works. If that commit fails, the next operation raises `OSError`. If no
        variable holds the file, as in that example, even an uncaught exception commits the half-written file. A caught
        exception never protects an unclosed file.

        An unclosed file does not replace a file that was opened later through the same object and has been committed.
        An unclosed file is also discarded, with a warning, in these cases:

        - Nothing was written to the file, or the file is still open when the program ends with an uncaught exception.
        - Since the file was opened, the same object has removed its path, or has put something there with `mv` or
          `restore`.
        - The file does not append, and the same object has copied another file to its path.
        - The file does not append, and another `FileSystem` has placed the file that is now at the path, with `mv`,
          `copy` or `restore`.
        - The file does not append, the path has not been written again, and the old file was removed by another
          `FileSystem` or moved away by another process.
        """
        if "r" in mode:
            return super().open(path, mode, block_size, cache_options, compression, **kwargs)
        check_target(self, stringify_path(path))
        text = {name: kwargs.pop(name) for name in ("encoding", "errors", "newline") if name in kwargs}
        compression = get_compression(self._strip_protocol(path), compression)
        file = self._open(path, mode if "b" in mode else mode.replace("t", "") + "b", **kwargs)
        try:
            binary = file if compression is None else CompressingWriter(file, compr[compression])
            return binary if "b" in mode else TextWriter(file, binary, **text)
        except BaseException:
            file.discard()
            raise

    def _open(self, path: Any, mode: str = "rb", autocommit: bool = True, **kwargs: Any) -> Any:
        if mode == "rb":
            content = self._content(path, kwargs)
            options = {name: kwargs[name] for name in ("block_size", "cache_type", "cache_options") if name in kwargs}
            return Reader(self, _details(self._location(path), content.entry), content, **options)
        if mode not in ("wb", "xb", "ab"):
            raise ValueError(f"the mode is {mode!r}; a file can be opened with r, w, x or a, but not changed in place")
        location, within = self._writable(path, kwargs), self._active_transaction()
        check = partial(operations.check_writable, location=location, mode=cast("operations.Mode", mode))
        old = attempts.run(self._store, check, writes=False) if within is None else within.preview(check)
        return Writer(self, location, cast("operations.Mode", mode), old, within, autocommit)

    def pipe(self, path: Any, value: Any = None, **kwargs: Any) -> None:
        """Write the bytes `value` to a file, or each value of a dictionary to its path."""
        for one in path if isinstance(path, dict) else [path]:
            check_target(self, stringify_path(one))
        if not isinstance(path, dict) or not self._may_batch(kwargs, "pipe_file"):
            super().pipe(path, value, **kwargs)
            return
        with Batch(self._store) as batch:
            for one, data in path.items():
                self._write_whole(self._writable(one), data, "wb", None, batch)

    def pipe_file(self, path: Any, value: Any, mode: str = "overwrite", **kwargs: Any) -> None:
        """Write the bytes `value` to a file. With the `mode` ``create``, the file must not exist."""
        open_mode = _open_mode(mode)
        check_target(self, stringify_path(path))
        self._write_whole(self._writable(path, kwargs), value, open_mode, self._active_transaction(), None)

    def _write_whole(
        self, location: str, value: Any, mode: operations.Mode, within: Transaction | None, batch: Batch | None
    ) -> None:
        with Writer(self, location, mode, None, within, autocommit=True, batch=batch) as file:
            file.write(value)

    # Changing the tree.

    @property
    def transaction(self) -> Transaction:
        """A context manager. The changes made through this instance within it appear together, or not at all.

        It belongs to the thread or asyncio task that enters it, and its reads see its changes. Another thread joins it
        by using its ``fs``, or by entering the same object. A write of a thread without a transaction waits for the
        commit, or raises `OSError`.

        Everything that goes through the transaction's ``fs`` belongs to the transaction, in any thread. That object
        cannot be pickled, and can only read after the block or in a forked child. Through this instance itself, the
        transaction also covers what its owner starts with ``asyncio.to_thread`` or ``create_task``.

        A thread that has entered no transaction reads the committed files. Its writes through this instance raise
        `OSError` with EBUSY if the transaction fails, or is still open after 5 seconds. To avoid that, give an
        independent thread its own transaction or its own instance.

        pyarrow and DuckDB write from native threads, which join the open transaction. If other threads use this
        instance meanwhile, those writes raise `OSError`, so give these libraries the transaction's ``fs``.
        """
        return self._transactions.own() or Transaction(self)

    def start_transaction(self) -> Transaction:
        """Begin a transaction of this thread that lasts until `end_transaction`."""
        (started := self.transaction).start()
        started.thread = threading.get_ident()
        return started

    def end_transaction(self) -> None:
        """Commit the transaction."""
        if (own := self._transactions.own()) is not None:
            own.complete()
        elif any(not one.inherited for one in self._transactions.open.copy()):
            raise OSError("the transaction belongs to another thread; call complete() on it")

    def _bound_to(self, transaction: Transaction) -> FileSystem:
        view = FileSystem(self._store.source, checkpoint=self._checkpoint)
        view._store, view._transactions = self._store, BoundTransactions(transaction)
        return view

    def invalidate_cache(self, path: str | None = None) -> None:
        """Do nothing: no listing is cached."""

    def _active_transaction(self, *, writes: bool = True) -> Transaction | None:
        """Begin an operation, and return its transaction."""
        unclosed.FINALISER.wait()
        if self._store.lost_files:
            raise OSError(errno.EIO, self._store.lost_files.pop(0))
        return self._transactions.current(writes=writes)

    def _writable(self, path: Any, options: dict[str, Any] | None = None) -> str:
        location = self._location(path)
        if (options or {}).get("checkpoint", self._checkpoint) is not None:
            raise path_error(errno.EROFS, location, "A checkpoint is read-only")
        return location

    def _change(self, operation: Callable[..., object], *paths: Any, **arguments: Any) -> None:
        """Commit ``operation(draft, *locations, **arguments)``, or add it to the transaction."""
        self._submit(self._as_change(operation, *paths, **arguments))

    def _as_change(self, operation: Callable[..., object], *paths: Any, **arguments: Any) -> Change:
        locations = [*map(self._writable, paths)]
        return Change(lambda draft: operation(draft, *locations, **arguments), locations)

    def _submit(self, change: Change) -> None:
        if (within := self._active_transaction()) is None:
            commit_changes(self._store, [change])
        else:
            within.add(change)

    def mkdir(self, path: Any, create_parents: bool = True, **kwargs: Any) -> None:
        """Create a directory. Raise `FileExistsError` if the path exists."""
        self._change(operations.make_directory, path, parents=create_parents, exist_ok=False)

    def makedirs(self, path: Any, exist_ok: bool = False) -> None:
        """Create a directory and its parents."""
        self._change(operations.make_directory, path, exist_ok=exist_ok)

    def rmdir(self, path: Any) -> None:
        """Remove an empty directory."""
        self._change(operations.remove_directory, path)

    def touch(self, path: Any, truncate: bool = True, **kwargs: Any) -> None:
        """Make `path` an empty file. Without `truncate`, only set the time of an existing one."""
        if truncate:
            self.pipe_file(path, b"", **kwargs)
        else:
            self._change(operations.touch, path)

    def cp_file(self, path1: Any, path2: Any, **kwargs: Any) -> None:
        """Copy a file. The copy shares its content."""
        _refuse_checkpoint(kwargs)
        check_target(self, stringify_path(path2))
        self._change(operations.copy_entry, path1, path2)

    def copy(
        self,
        path1: Any,
        path2: Any,
        recursive: bool = False,
        maxdepth: int | None = None,
        on_error: str | None = None,
        **kwargs: Any,
    ) -> None:
        """Copy files, but not atomically. One that vanishes meanwhile is an error, unless `on_error` is ``ignore``."""
        _refuse_checkpoint(kwargs)
        self._check_operands(path1)
        self._check_operands(path2)
        copy = Copy(self, self, recursive, maxdepth)
        (origins, targets), on_error = copy.plan(path1, path2), on_error or "raise"
        if not self._may_batch(kwargs, "cp_file"):
            super().copy(origins, targets, on_error=on_error, **kwargs)
            return
        with Batch(self._store, () if on_error == "raise" else (FileNotFoundError,)) as batch:
            for origin, target in zip(origins, targets, strict=True):
                batch.add(self._as_change(operations.copy_entry, origin, target))

    def rm_file(self, path: Any) -> None:
        """Remove a file."""
        self._check_operands(path, removes=True)
        self._remove([path], recursive=False)

    def rm(self, path: Any, recursive: bool = False, maxdepth: int | None = None) -> None:
        """Remove the files that one or more paths or patterns stand for, and if `recursive`, directories. Atomic."""
        _check_depth(maxdepth)
        self._check_operands(path, removes=True)
        if path not in ([], ()):
            self._remove(self.expand_path(path), recursive=recursive, depth=maxdepth)

    def _remove(self, paths: list[Any], **options: Any) -> None:
        serial = next(claims.serials)
        try:
            self._change(lambda draft, *locations: operations.remove(draft, [*locations], **options), *paths)
        except FileNotFoundError as error:  # it may be a new file that is still open
            claims.report(self._store, serial, {error.filename}, set(), {})
            raise

    def mv(self, path1: Any, path2: Any, recursive: bool = False, maxdepth: int | None = None, **kwargs: Any) -> None:
        """Rename files or whole directories, atomically.

        They are moved into `path2` if that is a directory or ends with a slash, or if `path1` is a list or pattern. Two
        lists are renamed pair by pair.
        """
        _refuse_checkpoint(kwargs)
        if maxdepth is not None:
            raise ValueError("mv moves whole directories, so it takes no maxdepth")
        self._check_operands(path1, removes=True)
        self._check_operands(path2)
        if isinstance(path2, list):
            pairs = [*zip(map(self._writable, path1), map(self._writable, path2), strict=True)]
            into: bool | None = False
        else:
            several = isinstance(path1, list | tuple | set) or self._is_pattern(path1)
            pairs = [(self._writable(one), self._writable(path2)) for one in self.expand_path(path1)]
            into = True if several or stringify_path(path2).endswith("/") else None
        self._submit(
            Change(partial(operations.move_all, pairs=pairs, into=into), [one for pair in pairs for one in pair])
        )

    # Checkpoints.

    def checkpoint(self, path: Any, name: str) -> None:
        """Record the present state of a directory or file under `name`, atomically and without copying content.

        The checkpoint cannot be changed. It belongs to `path`, and stays there when the file or directory is renamed or
        removed.

        Raises:
            FileExistsError: The path has a checkpoint with this name.
        """
        self._change(checkpoints.create, path, name=name)

    def restore(self, path: Any, name: str) -> None:
        """Return `path` to the nearest checkpoint `name` at or above it, atomically. Newer files are removed."""
        self._change(checkpoints.restore, path, name=name)

    def delete_checkpoint(self, path: Any, name: str) -> None:
        """Delete the checkpoint `name` of `path`, and the content that only it names."""
        self._change(checkpoints.delete, path, name=name)

    def checkpoints(self, path: Any = None, detail: bool = False) -> list[Any]:
        """Return the names of the checkpoints of `path`, or of all paths, oldest first.

        With `detail`, each is a dictionary of ``name``, ``path``, and ``created`` in Unix seconds.
        """
        location = None if path is None else self._location(path)
        found = self._read(partial(checkpoints.listed, location=location))
        if detail:
            return [{"name": one.name, "path": one.path, "created": one.created_ns / 1e9} for one in found]
        return [one.name for one in found]

    def at(self, name: str) -> FileSystem:
        """Return a read-only file system that shows each path as of the nearest checkpoint `name` at or above it."""
        view = FileSystem(self._store.source, checkpoint=name)
        view._store = self._store
        return view
