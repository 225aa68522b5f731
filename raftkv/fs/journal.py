"""Applies the commands of a commit atomically, however many they are.

A small commit is one write. A large one is stored as a list of steps, and takes place when that list becomes the
journal. No operation proceeds while there is a journal, and any client completes one that makes no progress.

The first steps take the TTL off the new blobs and then check them, and change nothing visible. If a blob has expired,
the journal is replaced by the steps that undo the earlier ones.

A commit is large if it has more than 256 KiB or 64 new blobs. Its list of steps is staged with a TTL, and renamed to
``journal`` under the draft's watches. Each step is then applied and popped in one write that watches the journal, so no
step is applied twice. A waiting client takes over after a second without progress. It applies only steps that stay
within ``raftfs:``, so a journal cannot borrow that client's rights.

A cluster without space still accepts the steps of a journal. It also stages a commit that only removes files, whose ID
begins with ``removal:`` (`kv.apply.growth`).
"""

import errno
import os
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from typing import Final

import msgspec
from msgspec import Struct

from raftkv.errors import Busy, RaftkvError, ReplyError, Uncertain, WatchFailed
from raftkv.fs.layout import EPOCH, JOURNAL, PREFIX, UNDO, VERSION, Extent, blob_key, marker_key
from raftkv.fs.leases import expire
from raftkv.fs.paths import ROOT
from raftkv.fs.store import Store, Words
from raftkv.support import polling

STEP_BYTES = 256 << 10
"""The approximate size of one write."""
_WORD_BYTES: Final = 32
"""Counted for each argument on top of its length, which also limits their number."""
_WATCHED_UPLOADS: Final = 64
"""One write must watch its new blobs. With many, the renewal of some lease would always interfere."""
STALLED_S = 1.0
_POLL_S: Final = 0.02
_RECEIPT_MS: Final = 86_400_000
_STEP_COMMANDS: Final = frozenset(
    {b"DEL", b"HDEL", b"HINCRBY", b"HSET", b"INCR", b"PERSIST", b"PEXPIRE", b"RPUSH", b"SET"}
)
"""Each has its key as the first argument."""


class Step(Struct, frozen=True, array_like=True):
    """Commands that are applied atomically, provided that the blobs in `uploads`, which have no TTL, are complete."""

    commands: list[Words]
    uploads: Sequence[Extent] = ()


class UploadExpired(OSError):
    """New content was gone before it could be committed."""

    def __init__(self) -> None:
        super().__init__(
            errno.EIO, "The uploaded content was deleted, or its lease expired, before the commit; nothing was changed"
        )

    def __reduce__(self) -> tuple[type[UploadExpired], tuple[()]]:
        return type(self), ()


def weight(words: Words) -> int:
    """Return the share of `STEP_BYTES` that `words` use."""
    return sum(map(len, words)) + _WORD_BYTES * len(words)


def batches[Item](items: Iterable[Item], weigh: Callable[[Item], int]) -> Iterator[list[Item]]:
    """Split `items` into lists that fit a step. An item that is larger has a list to itself."""
    batch: list[Item] = []
    total = 0
    for item in items:
        size = weigh(item)
        if batch and total + size > STEP_BYTES:
            yield batch
            batch, total = [], 0
        batch.append(item)
        total += size
    if batch:
        yield batch


def touch(key: bytes) -> list[Words]:
    """Return commands that change the revision of `key` and store nothing."""
    return [(b"SET", key, b""), (b"DEL", key)]


def _persist(upload: Extent) -> Words:
    return b"PERSIST", blob_key(upload.blob)


def commit(store: Store, commands: list[Words], uploads: Sequence[Extent], watches: Mapping[bytes, int]) -> None:
    """Make `uploads` permanent and apply `commands`, all or nothing.

    Raises:
        WatchFailed: A key does not have its revision in `watches`. Nothing was changed.
        UploadExpired: Nothing was changed.
        Uncertain: The commit may have taken place, or may be completed by another client.
    """
    whole = [*map(_persist, uploads), *commands]
    if sum(map(weight, whole)) <= STEP_BYTES and len(uploads) <= _WATCHED_UPLOADS:
        store.write([*whole, (b"INCR", VERSION)], {**watches, **_check_uploads(store, uploads)})
        return
    name = os.urandom(16).hex().encode()
    # A cluster without space accepts only the list of a removal, which it recognizes by its key (`kv.apply.growth`).
    kind = b"staged:" if any(words[0] == b"HSET" for words in commands) else b"staged:removal:"
    staged, receipt = PREFIX + kind + name, PREFIX + b"done:" + name
    steps = _steps([*commands, (b"SET", receipt, b"", b"PX", b"%d" % _RECEIPT_MS)], uploads)
    for step in steps:
        store.write([(b"RPUSH", staged, msgspec.msgpack.encode(step)), expire(staged)])
    [revision], length = store.read([(b"RAFTKV.REVISIONS", staged), (b"LLEN", staged)])
    if length != len(steps):
        raise UploadExpired
    begin: list[Words] = [(b"RENAME", staged, JOURNAL), (b"PERSIST", JOURNAL), (b"INCR", EPOCH), (b"INCR", VERSION)]
    store.write([*begin, *touch(marker_key(ROOT))], {**watches, staged: revision})
    try:
        _complete(store)
        [done] = store.read([(b"EXISTS", receipt)])
    except RaftkvError as error:
        raise Uncertain(f"{error}; the commit has begun, and the next client will complete it") from error
    if not done:
        raise UploadExpired
    with suppress(RaftkvError):
        store.write([(b"DEL", receipt)])


def _steps(commands: list[Words], uploads: Sequence[Extent]) -> list[Step]:
    steps = []
    for batch in batches(uploads, lambda upload: 2 * weight(_persist(upload))):
        undo = Step([expire(blob_key(upload.blob)) for upload in batch])
        steps.append(Step([*map(_persist, batch), (b"RPUSH", UNDO, msgspec.msgpack.encode(undo))]))
        steps.append(Step([], batch))
    return [*steps, *map(Step, batches([(b"DEL", UNDO), *commands], weight))]


def _check_uploads(store: Store, uploads: Sequence[Extent]) -> dict[bytes, int]:
    """Return the revisions of the blobs' keys. Raise `UploadExpired` unless they are complete."""
    if not uploads:
        return {}
    keys = [blob_key(upload.blob) for upload in uploads]
    revisions, *lengths = store.read([(b"RAFTKV.REVISIONS", *keys), *((b"HLEN", key) for key in keys)])
    if lengths != [upload.chunks for upload in uploads]:
        raise UploadExpired
    return dict(zip(keys, revisions, strict=True))


def _decode(data: bytes) -> Step:
    """Decode a step. Another user may have written it, so it must not reach beyond the file system's keys."""
    with suppress(msgspec.DecodeError):
        step = msgspec.msgpack.decode(data, type=Step)
        if all(
            len(words) > 1
            and words[0] in _STEP_COMMANDS
            and all(key.startswith(PREFIX) for key in words[1 : None if words[0] == b"DEL" else 2])
            for words in step.commands
        ):
            return step
    raise OSError(errno.EIO, f"The file system's journal, the key {JOURNAL.decode()}, is corrupt")


def _complete(store: Store) -> None:
    """Apply the steps of the journal until there is none. Several clients may do so at once."""
    while True:
        [revision], data, undo = store.read(
            [(b"RAFTKV.REVISIONS", JOURNAL), (b"LINDEX", JOURNAL, b"0"), (b"EXISTS", UNDO)]
        )
        if data is None:
            return
        step, watches = _decode(data), {JOURNAL: revision}
        with suppress(WatchFailed):
            try:
                _check_uploads(store, step.uploads)
                store.write([*step.commands, (b"LPOP", JOURNAL), (b"INCR", VERSION)], watches)
            except UploadExpired:
                store.write([(b"RENAME", UNDO, JOURNAL) if undo else (b"DEL", JOURNAL)], watches)


def wait_for_journal(store: Store) -> None:
    """Return once there is no journal. Complete it if its writer has stopped.

    Raises:
        Busy: Its writer has stopped, and this user may not write.
    """
    seen, progress_s = None, time.monotonic()
    while True:
        version, exists = store.read([(b"GET", VERSION), (b"EXISTS", JOURNAL)])  # each step increments the version
        if not exists:
            return
        if version != seen:
            seen, progress_s = version, time.monotonic()
        elif (stalled_s := time.monotonic() - progress_s) >= STALLED_S:
            try:
                _complete(store)
            except Uncertain as error:  # the caller's own operation has not begun
                raise Busy(f"another client's commit could not be completed: {error}") from error
            except ReplyError as error:
                if error.code != "NOPERM":
                    raise
                if stalled_s >= store.timeout_s:
                    raise Busy("an interrupted commit must be completed first, by a user who may write") from error
        polling.sleep(_POLL_S)
