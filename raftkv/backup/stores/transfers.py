"""The limits that transfers have in every kind of store.

A request to S3 or SFTP fails after 60 seconds without progress, so a slow link may take as long as it needs. A `raftkv
backup` command stops retrying once the store has failed for 30 seconds in a row, and prints the reason once a read has
failed for 3 seconds. A continuous backup logs a failure after 2 seconds, and retries for as long as the node runs. A
start with `restore_if_empty` that reaches its timeout first raises `Unavailable`, with the store's last error.
"""

from collections.abc import Callable
from typing import BinaryIO, Final, NamedTuple

STALL_S = 60.0
"""How long a request to S3 or SFTP may make no progress. Its total time has no limit."""

RETRY_S = 30.0
"""How long a request to S3 is repeated after its first transient failure."""
BRIEF_RETRY_S = 2.0
"""The same, if the caller has its own retries, or if a wrong setting could be the cause."""

MAX_FILE_BYTES: Final = 2 << 30
"""The default limit for a file that is read into memory."""

CHUNK_BYTES: Final = 1 << 20

OnProgress = Callable[[], None]
"""Called in the requesting thread whenever data has moved, or a request has succeeded."""


def ignore_progress() -> None:
    """The default `OnProgress`."""


class Retries(NamedTuple):
    """How a caller limits and observes the retries of its requests. `on_retry` gets the reason before each pause."""

    brief: bool = False
    is_stopping: Callable[[], bool] = lambda: False
    on_retry: Callable[[str], None] = lambda reason: None


class FileTooLarge(OSError):
    """A file is larger than any that raftkv would have written under its name."""


def stalled(limit_s: float) -> TimeoutError:
    """Return the error of a request that has made no progress."""
    return TimeoutError(f"the request made no progress for {limit_s:g} s")


def read_whole(file: BinaryIO, size: Callable[[], int | None], max_bytes: int) -> bytes:
    """Return the content of `file`, or raise `FileTooLarge`.

    `size` may cost a request, so it is called only if the file fills the first chunk. It may be unknown or wrong.
    """
    chunks, total = [], 0
    while chunk := file.read(min(CHUNK_BYTES, max_bytes + 1 - total)):
        chunks.append(chunk)
        total += len(chunk)
        if total > max_bytes or (total == CHUNK_BYTES and (size() or 0) > max_bytes):
            raise FileTooLarge(f"the file has more than the limit of {max_bytes:,} bytes")
    return b"".join(chunks)
