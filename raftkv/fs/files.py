"""Open files. A `Reader` keeps the version that it opened, and a `Writer` commits all of its content or none."""

import codecs
import io
import os
import sys
import warnings
import weakref
from collections.abc import Callable
from functools import partial
from typing import Any, ClassVar, Final

from fsspec import spec

from raftkv.fs import operations, unclosed
from raftkv.fs.batches import Batch
from raftkv.fs.claims import Claim, Displaced
from raftkv.fs.content import Content, Upload
from raftkv.fs.draft import Draft
from raftkv.fs.layout import CHUNK_BYTES, Entry
from raftkv.fs.operations import Mode
from raftkv.fs.transaction import Change, Transaction, commit_changes
from raftkv.fs.unwinding import aborting_error

_MARKED_ENCODINGS: Final = {"utf-8-sig": "utf-8", "utf-16": "utf-16-le", "utf-32": "utf-32-le"}
"""The encodings that begin a file with a byte order mark, and those of the text after it."""


class Reader(spec.AbstractBufferedFile):  # type: ignore[misc]
    """A file that is open for reading. It holds a lease on its version, and so does a pickled copy."""

    DEFAULT_BLOCK_SIZE = 4 << 20

    def __init__(self, fs: Any, details: dict[str, Any], content: Content, **options: Any) -> None:
        self._content = content
        self._lease = content.lease()
        self._details = details
        self._options = options
        self._ahead_bytes = None if options.get("block_size") or "cache_type" in options else 0
        """How far it reads ahead; None if the program has chosen the cache."""
        super().__init__(fs, details["name"], "rb", **options)

    def _fetch_range(self, start: int, end: int) -> bytes:
        self._lease.keep()
        return self._content.read(start, end)

    def _adapt_read_ahead(self, length: int) -> None:
        """Read further ahead while reads are in sequence, and not at all after a jump."""
        cache, end = self.cache, self.loc + length
        if self._ahead_bytes is not None and not cache.start <= self.loc <= end <= cache.end:
            continues = cache.end > 0 and cache.start <= self.loc <= cache.end + CHUNK_BYTES
            self._ahead_bytes = min(max(4 * self._ahead_bytes, CHUNK_BYTES), self.blocksize) if continues else 0
            cache.blocksize = self._ahead_bytes + -end % CHUNK_BYTES  # a chunk is fetched whole anyway

    def readline(self, size: int | None = -1) -> bytes:
        """Return the next line, or at most `size` bytes of it."""
        left = self.size if size is None or size < 0 else size
        parts: list[bytes] = []
        step = 256
        while left and (part := self.read(min(left, step))):
            line, newline, rest = part.partition(b"\n")
            parts += line, newline
            if newline:
                self.loc -= len(rest)
                break
            left, step = left - len(part), min(2 * step, CHUNK_BYTES)
        return b"".join(parts)

    def read(self, length: int | None = -1) -> bytes:
        """Return the next `length` bytes or all the rest. The result is shorter only at the end of the file."""
        if self.closed:
            raise ValueError("I/O operation on closed file")
        left = max(self.size - self.loc, 0)
        length = left if length is None or length < 0 else min(length, left)
        if length < self.blocksize:
            self._adapt_read_ahead(length)
            return bytes(super().read(length))
        data = self._fetch_range(self.loc, self.loc + length)  # the cache would only copy it
        self.loc += length
        return data

    def close(self) -> None:
        """End the lease."""
        self._lease.release()
        super().close()

    def __reduce__(self) -> tuple[Any, ...]:
        return _reopen, (self.fs, self.details, self._content.entry, self._content.index, self._options, self.loc)


def _reopen(fs: Any, details: dict[str, Any], entry: Any, index: int, options: dict[str, Any], position: int) -> Reader:
    reader = Reader(fs, details, Content(fs._store, details["name"], entry, index), **options)
    reader.seek(position)
    return reader


class _Target:
    """What the writers of one path share."""

    newest = 0
    """The highest serial number among those that have replaced the file."""


_targets = weakref.WeakValueDictionary[tuple[object, str], _Target]()


class Writer(spec.AbstractBufferedFile):  # type: ignore[misc]
    """A file that is open for writing. Closing it commits it, or adds it to the transaction `within`.

    It is discarded instead if a write has failed, or if its ``with`` block ends with an exception. `unclosed` closes it
    if the program does not. It then replaces a file only if something was written to it, and no later writer has.
    It must also still have its `Claim` to the path, at which it `found` an entry or None.
    Without `autocommit` or a transaction, `commit` must follow `close`. With a `batch`, that commits it.
    """

    closed: bool
    drops_writes = False

    def __init__(
        self,
        fs: Any,
        path: str,
        mode: Mode,
        found: Entry | None,
        within: Transaction | None,
        autocommit: bool,
        batch: Batch | None = None,
    ) -> None:
        self._upload = Upload(fs._store)
        self._change: Change | None = self._writing(path, mode)
        self._within, self._batch = within, batch
        self._process = os.getpid()
        self._handling = sys.exception()
        self._failed = False
        self.left_open = self.written = False
        self._claim = Claim(fs._store, path, found, within, appends=mode == "ab")
        self._target = _targets.setdefault((fs._store, path), _Target())
        super().__init__(fs, path, mode, autocommit=autocommit)
        self.loc = self.first_offset = found.size if found is not None and mode == "ab" else 0
        if within is not None:
            within.files.add(self)
        elif autocommit:
            unclosed.FINALISER.track(self)

    def _writing(self, path: str, mode: Mode) -> Change:
        return Change(
            partial(operations.write_file, location=path, upload=self._upload, mode=mode), [path], self._upload
        )

    def __hash__(self) -> int:
        return id(self)

    def write(self, data: Any) -> int:
        """Add `data`, which may be any buffer, and return its size."""
        view = memoryview(data)
        if self.drops_writes:
            return view.nbytes
        self.check_open()
        view = view.cast("B") if view.c_contiguous and view.nbytes else memoryview(view.tobytes())
        self._check()
        self._failed = True
        self._upload.write(view)
        self._failed = False
        self.written = self.written or len(view) > 0
        self.loc += len(view)
        return len(view)

    def check_open(self) -> None:
        """Raise `ValueError` unless this process may write."""
        if self.closed or self._process != os.getpid():
            raise ValueError("I/O operation on a file that is closed, or that the parent process opened")

    def flush(self, force: bool = False) -> None:
        """Do nothing: content is sent in the background, and becomes visible when the file is closed."""

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        self.abort(error)
        self.close()

    def abort(self, error: BaseException | None) -> None:
        """Discard the file if `error` is ending its ``with`` block, and say so in the traceback."""
        if error is not None and not self.closed:
            note = f"The file {self.path!r} was not written."
            error.add_note(note)
            self.discard()
            if isinstance(error, SystemExit | GeneratorExit):  # nothing shows their traceback
                warnings.warn(f"{note} Its with block ended with {type(error).__name__}.", RuntimeWarning, stacklevel=1)

    def close(self) -> None:
        """Finish the upload and commit it."""
        self.abort(aborting_error(self._handling))
        if self.closed or self._process != os.getpid():
            return
        if not self.left_open:
            self._finish()
        elif not unclosed.FINALISER.postpones(self):
            try:
                self._finish_unclosed()
            except Exception as error:
                unclosed.report_lost(self, error)

    def _finish_unclosed(self) -> None:
        if self._within is not None and self._claim.revoked:
            self._within.files.discard(self)
            self._within = None  # the transaction goes on without this file
            self._abandon()
            raise Displaced
        is_outdated = self._target.newest > self._claim.serial
        mode: Mode = "xb" if self.mode == "wb" and (is_outdated or not self.written) else self.mode
        write = self._writing(self.path, mode)

        def write_if_claimed(draft: Draft) -> None:
            self._claim.check(operations.check_writable(draft, self.path, mode))
            write.apply(draft)

        if self._change is not None:
            self._change = write._replace(apply=write_if_claimed) if self._within is None else write
        self._finish()

    def _finish(self) -> None:
        try:
            self._check()
            self._upload.finish(may_inline=self._within is None)
            if self._within is not None and self._change is not None:
                self._within.add(self._change)
                self._within.files.discard(self)
                self._change = None
        except BaseException:
            self._abandon()
            raise
        self.closed = True
        if self.autocommit:
            self.commit()

    def commit(self) -> None:
        """Make the content visible, unless it belongs to a transaction or was discarded."""
        self.close()
        change, self._change = self._change, None
        if change is not None and self._process == os.getpid():
            change = change._replace(committed=self._note_commit)
            if self._batch is None:
                commit_changes(self.fs._store, [change])
            else:
                self._batch.add(change)

    def _note_commit(self) -> None:
        if self.mode != "ab":
            self._target.newest = max(self._target.newest, self._claim.serial)

    def discard(self) -> None:
        """Close the file and delete its content, unless that was committed. This fails the file's transaction."""
        if self._change is not None and self._process == os.getpid():
            self._abandon()
            self._upload.discard()

    def _check(self) -> None:
        if self._failed:
            raise OSError(f"an earlier write to {self.path!r} has failed, so the file is not committed")

    def _abandon(self) -> None:
        """Close the file and leave its content to expire. It sends no request, so a finaliser may call it."""
        self.closed, self._change = True, None
        self._upload.release()
        if self._within is not None:
            self._within.files.discard(self)
            self._within.fail()

    def _dealloc_warn(self, wrapper: object) -> None:
        """A text wrapper calls this when it is collected, before it closes this file."""
        self.left_open = True

    def __del__(self) -> None:
        self.left_open = True
        if sys.is_finalizing() or not self.autocommit:
            self.closed = True
        else:
            self.close()


class TextWriter(io.TextIOWrapper):
    """Writes text to `file`, through a compressor if `buffer` is one."""

    def __init__(self, file: Writer, buffer: Any, encoding: str | None = None, **options: Any) -> None:
        # On a file that cannot seek, the base class omits the mark of UTF-16, and repeats that of UTF-8 in an append.
        unmarked = None if encoding in (None, "locale") else _MARKED_ENCODINGS.get(codecs.lookup(str(encoding)).name)
        # The cycle collector may finalise a compressor first, so no text may wait in front of one.
        super().__init__(buffer, unmarked or encoding, write_through=buffer is not file, **options)
        self._file = file
        if unmarked and not file.first_offset:
            buffer.write("\N{BYTE ORDER MARK}".encode(unmarked))
            buffer.written = False  # the mark is not content

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        self._file.abort(error)
        self.close()


class CompressingWriter(io.BufferedIOBase):
    """Writes to `file` through a compressor. Unlike most compressors, it closes the file when it is closed."""

    _in_use: ClassVar[dict[int, Any]] = {}
    """Keeps open compressors from the cycle collector. It clears weak references first, and gzip's buffer needs one."""

    def __init__(self, file: Writer, compress: Callable[..., Any]) -> None:
        self._file = file
        self.written = False
        self._compressor = self._in_use[id(self)] = compress(file, mode="w")

    def _dealloc_warn(self, wrapper: object) -> None:
        self._file._dealloc_warn(wrapper)

    @property
    def closed(self) -> bool:
        """Whether the file is closed."""
        return bool(self._file.closed)

    def writable(self) -> bool:
        """Return True."""
        return True

    def write(self, data: Any) -> int:
        """Compress and add `data`."""
        self._file.check_open()  # the compressor may only buffer it
        self._compressor.write(data)
        size = memoryview(data).nbytes
        self.written = self.written or size > 0
        return size

    def flush(self) -> None:
        """Do nothing, like `Writer.flush`."""

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        self._file.abort(error)
        self.close()

    def close(self) -> None:
        """End the compressed stream, and close the file."""
        compressor = self._in_use.pop(id(self), None)
        if compressor is None:
            return
        if self.closed:
            self._file.drops_writes = True  # it was discarded, and a compressor cannot be closed without a last write
            compressor.close()
        else:
            with self._file:
                compressor.close()
                self._file.written = self.written  # the compressor's header is not content

    def __del__(self) -> None:
        self._dealloc_warn(self)
        self.close()
